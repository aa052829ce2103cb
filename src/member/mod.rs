//! The interface of a running member, for front ends and for programs that embed it.
//!
//! The module `frontend` uses the trait [`Backend`] and the plain types of this module.
//! `server` implements the trait for a real member. Tests of a front end can use a simpler
//! implementation.

pub(crate) mod alarms;
pub(crate) mod core;
pub(crate) mod disk;
mod error;
pub(crate) mod handle;
pub mod ids;
mod metrics;
pub(crate) mod notes;
pub(crate) mod peers;
pub(crate) mod stats;
mod status;
mod view;
pub(crate) mod watch;

pub use error::{BackendError, MembersError, V3Error};
pub use handle::Handle;
pub use metrics::{DurationCounts, Durations, Labels, Metrics};
pub use status::{Alarm, Appends, Latency, PeerTraffic, Status, Traffic};
pub use view::{ClockReading, Consistency, Member, Summary, View, WatchRequest};
pub use watch::{QUEUED_BYTES_MAX, RangeWatches, ServerWatch, Watch, WatchEvent, WatchItem, WatchStream};

use crate::auth::{Auth, TokenChange};
use crate::replica::{MemberChange, MigrationStep};
use crate::store::{Command, Event, Key, StoreError, v3};
use std::future::Future;
use std::sync::Arc;

/// The result of a write.
#[derive(Clone, Debug)]
pub struct Written {
    /// The event of the write.
    pub event: Arc<Event>,
    /// The member's applied log index after the write (X-Raft-Index).
    pub raft_index: u64,
    /// The member's Raft term after the write (X-Raft-Term).
    pub raft_term: u64,
}

/// A running member.
pub trait Backend: Clone + Send + Sync + 'static {
    /// The type of a watch.
    type Watch: Watch;
    /// Replicates a command. Returns when this member has applied it. Needs no rights.
    fn write(&self, command: Command) -> impl Future<Output = Result<Written, BackendError>> + Send;
    /// Replicates a command of a client that has the right to it by this revision of the users and
    /// roles; 0 if authentication is disabled. Fails with
    /// [`ErrorCode::Unauthorized`](crate::store::ErrorCode) if they have changed in the meantime.
    fn write_for_client(
        &self,
        command: Command,
        auth_revision: u64,
    ) -> impl Future<Output = Result<Written, BackendError>> + Send;
    /// Replaces the users and roles with a state that [`Auth::changed`] has returned. Returns
    /// `false` if others have changed them before.
    fn change_auth(&self, _auth: Auth) -> impl Future<Output = Result<bool, BackendError>> + Send {
        std::future::ready(Err(BackendError::UnsupportedByMembers))
    }
    /// Adds or renews tokens. Returns `false` if the users have changed since the login.
    fn change_tokens(&self, _change: TokenChange) -> impl Future<Output = Result<bool, BackendError>> + Send {
        std::future::ready(Err(BackendError::UnsupportedByMembers))
    }
    /// Begins to transfer the leadership to a voter, if this member leads. [`Self::status`] shows the result.
    fn move_leader(&self, _to: u64) -> Result<(), BackendError> {
        Err(BackendError::UnsupportedByMembers)
    }
    /// Returns the users and roles if this revision is not the current one. Does not wait.
    fn auth_if_changed(&self, revision: u64) -> Option<Arc<Auth>> {
        Some(Arc::clone(&self.summary().auth)).filter(|auth| auth.revision != revision)
    }
    /// Whether [`Self::auth_if_changed`] is valid. It is not while this member starts or joins a cluster, because
    /// it has no state yet.
    fn knows_users(&self) -> bool {
        true
    }
    /// Changes the members of the cluster. Returns when this member has applied the change.
    fn change_members(
        &self,
        change: MemberChange,
    ) -> impl Future<Output = Result<Member, MembersError>> + Send;
    /// Applies a step of a migration from an etcd. A step that does not fit the state changes nothing,
    /// so look at [`Summary::migration`] afterwards.
    fn migrate(&self, _step: MigrationStep) -> impl Future<Output = Result<(), BackendError>> + Send {
        std::future::ready(Err(BackendError::UnsupportedByMembers))
    }
    /// Enables the commands that all members support. Returns when this member has applied that.
    fn finish_upgrade(&self) -> impl Future<Output = Result<(), BackendError>> + Send;
    /// Returns the id for a new member with these peer URLs.
    fn new_member_id(&self, peer_urls: &[String]) -> u64;
    /// Returns a snapshot of the keyspace to read from.
    fn read(&self, consistency: Consistency) -> impl Future<Output = Result<Arc<View>, BackendError>> + Send;
    /// Like [`Self::read`], for a client that reads `key`. The member may log the key if this is slow.
    fn read_for_client(
        &self,
        consistency: Consistency,
        _key: &Key,
    ) -> impl Future<Output = Result<Arc<View>, BackendError>> + Send {
        self.read(consistency)
    }
    /// Returns statistics of the state that this member has applied. Does not wait.
    fn summary(&self) -> Arc<Summary>;
    /// Registers a watcher. It gets past events from the history, and then new events, without gaps
    /// or duplicates.
    fn watch(&self, request: WatchRequest) -> Result<Self::Watch, StoreError>;
    /// Like [`Self::read`], but fails while the v3 API is off.
    fn read_v3(&self, _consistency: Consistency) -> impl Future<Output = Result<Arc<View>, V3Error>> + Send {
        std::future::ready(Err(v3::Error::NotStarted.into()))
    }
    /// Replicates a v3 command. Returns its complete result when this member has applied it.
    fn write_v3(&self, _write: v3::Write) -> impl Future<Output = Result<v3::Applied, V3Error>> + Send {
        std::future::ready(Err(v3::Error::NotStarted.into()))
    }
    /// Opens a stream for v3 watches.
    fn watch_v3(&self) -> WatchStream {
        WatchStream::default()
    }
    /// Reads the cluster time and the wall clock.
    fn clock(&self) -> ClockReading;
    /// Returns the member's view of the cluster.
    fn status(&self) -> Status;
    /// Returns statistics of the messages exchanged with the other members.
    fn traffic(&self) -> Traffic {
        Traffic::default()
    }
    /// Waits until the cluster knows the client URLs of this member. Clients are not served before.
    fn announced(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
    /// Returns why this member refuses all requests for keys, including reads of its own state.
    /// Returns `None` if it serves keys.
    fn refusal(&self) -> Option<BackendError> {
        None
    }
    /// Changes the log level of the process. `level` is a value of `-log-level`.
    ///
    /// # Errors
    /// The level is invalid, or the process has another log.
    fn set_log_level(&self, _level: &str) -> Result<(), String> {
        Err("the log level cannot be changed".to_owned())
    }
    /// Adds the member's own metrics.
    fn metrics(&self, _metrics: &mut Metrics) {}
}
