//! The inputs that the driver receives from other threads. Client requests have a separate queue
//! (`request_queue`).

use super::change::{Change, ChangeReply};
use super::waiters::ReadReply;
use crate::proto::peer::Report;
use crate::replica::{DroppedKeys, Input, LogPosition, Obstacle, State, Survivors};
use raft::eraftpb::Message;
use tokio::sync::oneshot;

/// Capacity of the driver's queues. When they are full, clients get an error and messages of peers
/// are dropped.
pub(crate) const QUEUE_MAX: usize = 65_536;

/// An input of the driver.
pub(crate) enum DriverInput {
    /// An input for the replica.
    Replica(Input),
    /// Wakes the driver, because enough requests are in the [request queue](super::request_queue).
    RequestsWaiting,
    /// Another member requests a report of this member's view of the cluster.
    Report { reply: oneshot::Sender<Report> },
    /// An operator needs a survey. The reply has the members to ask.
    Surveyed { reply: oneshot::Sender<crate::transport::Survey> },
    /// Whether this member may continue alone, according to the answers to that survey.
    Assess { reports: Vec<(u64, Report)>, reply: oneshot::Sender<Result<Survivors, Obstacle>> },
    /// A reader needs the applied state while none is published.
    ReadView { reply: ReadReply },
    /// An archive needs the whole state. There is none while the member loads a snapshot.
    CloneState { reply: oneshot::Sender<Option<State>> },
    /// A change of the cluster, and where to send its result.
    Change { change: Change, reply: ChangeReply },
    /// A snapshot needs the memory of the present keys. `head` is its state without keys.
    DropKeys { message: Box<Message>, head: Box<State>, reply: oneshot::Sender<DroppedKeys> },
    /// A snapshot has arrived. The reply is `false` if the log thread will not install it.
    Snapshot { message: Box<Message>, state: Box<State>, reply: oneshot::Sender<bool> },
    /// A checkpoint is on disk. The log is not needed up to this position.
    CheckpointDone { upto: LogPosition },
    /// A checkpoint could not be written.
    CheckpointFailed,
    /// The disk failed: the member must stop.
    Fatal(String),
    /// The member must not go on, for example because another process runs it.
    End(crate::member::ServerError),
    /// The member shuts down.
    Stop,
}
