//! Receives the snapshot of a leader, in one pass: while its records arrive, they are written as a
//! checkpoint, and a second thread builds the state.
//!
//! The state goes to the driver when both are done. If raft accepts it, the log thread only has to
//! rename the checkpoint. Until then, the member and its disk are as before.
//!
//! Only one state is built at a time. It shares equal keys and events with the current state, so it
//! needs memory only for those that differ, and a few words for each key. If two states could exceed
//! the memory, the second thread stops. When all records are on disk, the current state is dropped,
//! and the new one is built from the disk.

use super::codec::decode;
use crate::member::disk::background::BackgroundThread;
use crate::member::driver::input::DriverInput;
use crate::member::driver::published::Published;
use crate::member::memory::MemoryBudget;
use crate::member::progress::{Progress, key_count};
use crate::proto::state::Record;
use crate::proto::state::record::Body;
use crate::replica::{DroppedKeys, State};
use crate::storage::{Checkpoints, CompleteCheckpoint, IncomingCheckpoint, Records};
use crate::store::{HistoryLimits, NODE_BYTES, Store};
use crate::transport::SnapshotSink;
use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender};
use prost::Message as _;
use raft::eraftpb::Message;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How often a member that is busy with a checkpoint is asked again to drop its keys.
const DROP_RETRY: Duration = Duration::from_millis(100);

/// Maximum number of chunks that wait for the thread that builds the state.
const WAITING_CHUNKS_MAX: usize = 8;

const STOPPING: &str = "the member is stopping";

/// Opens an [`IncomingSnapshot`] for each snapshot that arrives.
#[derive(Clone)]
pub(crate) struct SnapshotReceiver {
    /// Weak, since a connection may outlive the member, and must then leave the directory alone.
    checkpoints: Weak<Checkpoints>,
    builder: Arc<StateBuilder>,
    /// Locked while a state is built.
    building: Arc<Mutex<()>>,
}

impl SnapshotReceiver {
    pub(crate) fn new(checkpoints: &Arc<Checkpoints>, builder: StateBuilder) -> Self {
        Self {
            checkpoints: Arc::downgrade(checkpoints),
            builder: Arc::new(builder),
            building: Arc::default(),
        }
    }

    pub(crate) fn open(&self) -> Result<IncomingSnapshot, String> {
        Ok(IncomingSnapshot {
            checkpoint: self.checkpoints()?.begin_receiving().map_err(|error| error.to_string())?,
            early: EarlyBuild::start(self),
            memory_bytes: 0,
            progress: Progress::start("receiving a snapshot", "keys"),
            receiver: self.clone(),
        })
    }

    fn checkpoints(&self) -> Result<Arc<Checkpoints>, &'static str> {
        self.checkpoints.upgrade().ok_or(STOPPING)
    }

    /// Passes a state to the driver, after it has left its checkpoint for the log thread.
    fn install(&self, message: Message, state: State, checkpoint: CompleteCheckpoint) -> Result<(), String> {
        let progress = Progress::start("saving a snapshot", "keys");
        progress.add(state.store.node_count() as u64);
        match checkpoint.seal(state.applied, state.store.digest()) {
            Ok(received) => self.checkpoints()?.set_received(Some(received)),
            // The member may have dropped its keys for this state. The log thread saves it from memory.
            Err(error) => {
                tracing::warn!(%error, "could not save a snapshot while it arrived; saving it again");
            }
        }
        drop(progress);

        let (reply, is_accepted) = oneshot::channel();
        self.builder.send(DriverInput::Snapshot {
            message: Box::new(message),
            state: Box::new(state),
            reply,
        })?;
        if !is_accepted.blocking_recv().map_err(|_| STOPPING)? {
            self.checkpoints()?.set_received(None);
        }
        Ok(())
    }
}

/// Receives one snapshot.
pub(crate) struct IncomingSnapshot {
    checkpoint: IncomingCheckpoint,
    /// `None` if the state must be built from the checkpoint.
    early: Option<EarlyBuild>,
    /// Estimated memory for the records so far.
    memory_bytes: u64,
    progress: Progress,
    receiver: SnapshotReceiver,
}

impl IncomingSnapshot {
    fn install(self, message: Message) -> Result<(), String> {
        let Self { checkpoint, early, memory_bytes, progress, receiver } = self;
        let checkpoint = checkpoint.complete().map_err(|error| error.to_string())?;
        let built = early.and_then(EarlyBuild::finish);
        drop(progress);

        let _only = receiver.building.lock().unwrap_or_else(PoisonError::into_inner);
        let state = match built {
            Some(state) => Some(state?),
            None => receiver.builder.load(&message, &checkpoint, memory_bytes)?,
        };
        state.map_or(Ok(()), |state| receiver.install(message, state, checkpoint))
    }
}

impl SnapshotSink for IncomingSnapshot {
    fn add(&mut self, encoded_records: &[Bytes]) -> Result<(), String> {
        let mut records = Vec::with_capacity(encoded_records.len());
        for encoded in encoded_records {
            let record = Record::decode(encoded.clone());
            let record = record.map_err(|error| format!("a record cannot be decoded: {error}"))?;
            // The checkpoint would end there.
            if matches!(record.body, Some(Body::Tail(_))) {
                return Err("it continues after a tail".to_owned());
            }
            self.checkpoint.append(encoded).map_err(|error| error.to_string())?;
            self.memory_bytes += encoded.len() as u64 + key_count(&record) * NODE_BYTES;
            self.progress.count(&record);
            records.push(record);
        }

        self.early.take_if(|early| !early.fits(&self.receiver.builder, self.memory_bytes));
        if let Some(early) = &self.early {
            // Fails if the thread has ended. `EarlyBuild::finish` tells why.
            let _ = early.records.send(records);
        }
        Ok(())
    }

    fn complete(self: Box<Self>, from: u64, raft: Bytes) -> Result<(), String> {
        let message = decode(&raft).filter(|message| message.from == from);
        let message = message.ok_or("its raft message is invalid or has another sender")?;
        self.install(message).inspect_err(|error| {
            tracing::error!(peer = format_args!("{from:x}"), error, "could not load a snapshot");
        })
    }
}

/// Builds a state while its records arrive. Dropping it ends the thread, and frees the state.
struct EarlyBuild {
    /// Before `_thread`, which ends when this is closed.
    records: Sender<Vec<Record>>,
    result: Receiver<Result<State, String>>,
    /// [`Store::replaced_bytes`] of the keys that the thread shares.
    replaced_bytes: u64,
    _thread: BackgroundThread,
}

impl EarlyBuild {
    /// Returns `None` if the member has no keys to share at the moment.
    fn start(receiver: &SnapshotReceiver) -> Option<Self> {
        let older = receiver.builder.published.blocking_view().ok()?.store.clone();
        let (replaced_bytes, limits) = (older.replaced_bytes(), receiver.builder.limits);
        let (records, chunks) = crossbeam_channel::bounded::<Vec<Record>>(WAITING_CHUNKS_MAX);
        let (reply, result) = crossbeam_channel::bounded(1);
        let building = Arc::clone(&receiver.building);
        let thread = BackgroundThread::spawn("snapshot", move || {
            // Waiting for an earlier snapshot would stall the connection.
            let Ok(_only) = building.try_lock() else { return };
            let _ = reply.send(State::from_stream(chunks.into_iter().flatten().map(Ok), limits, Some(older)));
        });
        Some(Self { records, result, replaced_bytes, _thread: thread })
    }

    /// Whether the memory holds this much of the new state, the current one, and the keys that only the
    /// thread still has.
    fn fits(&self, builder: &StateBuilder, memory_bytes: u64) -> bool {
        let current = builder.published.summary();
        let kept = current.replaced_bytes.saturating_sub(self.replaced_bytes);
        builder.memory.holds_both(current.memory_bytes + kept, memory_bytes)
    }

    /// Waits for the state, after all records were sent. Returns `None` if the thread has not built it.
    fn finish(self) -> Option<Result<State, String>> {
        drop(self.records);
        self.result.recv().ok()
    }
}

/// Builds the states of snapshots.
pub(crate) struct StateBuilder {
    pub driver: mpsc::Sender<DriverInput>,
    pub limits: HistoryLimits,
    pub published: Arc<Published>,
    pub memory: MemoryBudget,
}

impl StateBuilder {
    /// Builds a state from the disk. Returns `None` if the member does not need it.
    fn load(
        &self,
        message: &Message,
        checkpoint: &CompleteCheckpoint,
        memory_bytes: u64,
    ) -> Result<Option<State>, String> {
        let progress = Progress::start("loading a snapshot", "keys");
        let mut has_dropped_keys = false;
        let build = |records: Records| {
            let head = records.next().ok_or("it is empty")?;
            let older = if self.memory.holds_both(self.published.summary().memory_bytes, memory_bytes) {
                self.published.blocking_view().map_err(|error| error.to_string())?.store.clone()
            } else {
                let Some(empty) = self.drop_keys(message, &head)? else { return Ok(None) };
                has_dropped_keys = true;
                empty
            };
            let records = std::iter::once(head).chain(records).inspect(|record| progress.count(record));
            State::from_stream(records.map(Ok), self.limits, Some(older)).map(Some)
        };
        let state = checkpoint.read(build).unwrap_or_else(|error| Err(error.to_string()));
        if has_dropped_keys && let Err(error) = &state {
            let text = format!("it has dropped its keys for an invalid snapshot ({error}); start it again");
            let _ = self.send(DriverInput::Fatal(text));
        }
        state
    }

    /// Frees the present keys. Returns the empty store that continues their `replaced_bytes`, or `None` if the
    /// member does not need the snapshot.
    fn drop_keys(&self, message: &Message, head: &Record) -> Result<Option<Store>, String> {
        let head = Box::new(State::from_records(std::slice::from_ref(head), self.limits)?);
        loop {
            let (reply, answer) = oneshot::channel();
            self.send(DriverInput::DropKeys {
                message: Box::new(message.clone()),
                head: head.clone(),
                reply,
            })?;
            match answer.blocking_recv().map_err(|_| STOPPING)? {
                DroppedKeys::Dropped { old, empty } => {
                    tracing::warn!(
                        keys_mib = old.memory_bytes() >> 20,
                        "a snapshot needs the memory of the present keys: this member serves no reads until it is loaded"
                    );
                    return Ok(Some(*empty));
                }
                DroppedKeys::Busy => std::thread::sleep(DROP_RETRY),
                DroppedKeys::Unneeded => return Ok(None),
            }
        }
    }

    fn send(&self, input: DriverInput) -> Result<(), String> {
        self.driver.blocking_send(input).map_err(|_| STOPPING.to_owned())
    }
}
