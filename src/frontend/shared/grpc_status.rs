//! The gRPC status of errors that any call can have. Clients compare the texts with those of etcd.

use super::access::Refusal;
use crate::member::BackendError;
use tonic::Status;

impl From<BackendError> for Status {
    fn from(error: BackendError) -> Self {
        match error {
            BackendError::Store(_) => Self::internal(error.to_string()),
            BackendError::Overloaded => Self::resource_exhausted(error.to_string()),
            BackendError::NoSpace | BackendError::Quota => {
                Self::resource_exhausted(BackendError::Quota.to_string())
            }
            BackendError::CorruptAlarm => Self::data_loss(error.to_string()),
            // Clients repeat reads on another member, but no writes. So a member that cannot serve
            // also refuses their connections.
            BackendError::Timeout
            | BackendError::NoLeader
            | BackendError::Stopped
            | BackendError::Corrupt
            | BackendError::Removed
            | BackendError::Suspended
            | BackendError::LoadingSnapshot
            | BackendError::UnsupportedByMembers
            | BackendError::UpgradeNotFinished => Self::unavailable(error.to_string()),
        }
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Denied | Refusal::Forbidden(_) => {
                Self::permission_denied("etcdserver: permission denied")
            }
            Refusal::Anonymous => Self::invalid_argument("etcdserver: user name is empty"),
            Refusal::InvalidToken => Self::unauthenticated("etcdserver: invalid auth token"),
            Refusal::TooManyLogins => BackendError::Overloaded.into(),
            Refusal::Migrating => Self::unavailable(format!("etcdserver: {}", refusal.describe().1)),
            Refusal::Backend(error) => error.into(),
        }
    }
}
