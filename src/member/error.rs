//! Errors of a member. Responses to clients contain their texts.

use crate::replica::ChangeError;
use crate::store::{StoreError, v3};

/// Why a member did not serve a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The store rejected the request, for example because the key does not exist.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// No quorum responded in time. A write may still be applied.
    #[error("etcdserver: request timed out")]
    Timeout,
    /// There was no leader. A write was not applied.
    #[error("etcdserver: no leader")]
    NoLeader,
    /// The member is shutting down.
    #[error("etcdserver: server stopped")]
    Stopped,
    /// The queue of the member is full. A write was not applied.
    #[error("etcdserver: too many requests")]
    Overloaded,
    /// The disks of too many members are nearly full. The write was not applied. Reads and deletes
    /// still work.
    #[error("etcdserver: no space: the disks of the members are nearly full")]
    NoSpace,
    /// The keyspace has reached its quota, or an operator has raised the alarm `NOSPACE`. The write was not
    /// applied. Reads, deletes and renewals still work.
    #[error("etcdserver: mvcc: database space exceeded")]
    Quota,
    /// The state of the member differs from the state of the other members, so it serves no keys.
    #[error("etcdserver: corrupt cluster: the state of this member differs from its leader's, ask another")]
    Corrupt,
    /// An operator has raised the alarm `CORRUPT`. The write was not applied.
    #[error("etcdserver: corrupt cluster")]
    CorruptAlarm,
    /// The member was removed from its cluster. A write may still be applied.
    #[error("etcdserver: the member has been permanently removed from the cluster")]
    Removed,
    /// The member does not know whether it still belongs to its cluster. A write may still be
    /// applied.
    #[error("etcdserver: this member is checking whether it still belongs to the cluster, ask another")]
    Suspended,
    /// The member has dropped its keys to make room for a snapshot, so it cannot read them.
    #[error("etcdserver: this member is loading a snapshot, ask another")]
    LoadingSnapshot,
    /// Some members run a version that does not support the request. The write was not applied.
    #[error("etcdserver: some members are too old for this request, upgrade them first")]
    UnsupportedByMembers,
    /// The request needs a feature of the new version. The write was not applied.
    // Clients compare the whole text.
    #[error("etcdserver: this feature is disabled until the upgrade is finished: etcdctl upgrade finish")]
    UpgradeNotFinished,
}

impl BackendError {
    /// Returns the error with this text, as a client gets it. Returns `None` for an unknown text.
    pub(crate) fn from_text(text: &str) -> Option<Self> {
        const ALL: [BackendError; 13] = [
            BackendError::Timeout,
            BackendError::NoLeader,
            BackendError::Stopped,
            BackendError::Overloaded,
            BackendError::NoSpace,
            BackendError::Quota,
            BackendError::Corrupt,
            BackendError::CorruptAlarm,
            BackendError::Removed,
            BackendError::Suspended,
            BackendError::LoadingSnapshot,
            BackendError::UnsupportedByMembers,
            BackendError::UpgradeNotFinished,
        ];
        ALL.into_iter().find(|error| error.to_string() == text)
    }
}

/// Why a request of the v3 API failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum V3Error {
    /// The store rejected the request.
    #[error(transparent)]
    Store(#[from] v3::Error),
    /// The member did not serve the request.
    #[error(transparent)]
    Backend(#[from] BackendError),
}

/// Why a change of the members failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// The cluster refused the change.
    #[error(transparent)]
    Refused(#[from] ChangeError),
    /// The member did not serve the request.
    #[error(transparent)]
    Backend(#[from] BackendError),
}
