//! The error of a request.

use crate::member::{BackendError, MembersError, ServerError};
use crate::replica::ChangeError;
use crate::store::{ErrorCode, OVER_QUOTA, StoreError};
use crate::text::setting::Audience;
use crate::v2_client::{self, ApiError, EndpointError, FailureKind};

/// What does not exist, if a request names an unknown member.
const MEMBER: &str = "the member";

/// etcd's text for [`ChangeError::NoQuorum`], which adds its details.
const NO_QUORUM_AFTER_CHANGE: &str = "etcdserver: re-configuration failed due to not enough started members";

/// Why a request failed.
///
/// After [`Error::MaybeApplied`], a write may or may not take effect. After every other error, it has
/// changed nothing.
///
/// # Retries
///
/// Retry a request while [`Error::is_transient`] is true and
/// [`Client::is_stopped`](crate::Client::is_stopped) is false. Both checks are needed: requests to
/// an embedded member that has stopped fail with a transient error, but never succeed again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The key, the lease, or the member of the cluster does not exist.
    #[error("{0} does not exist")]
    NotFound(String),
    /// The key exists already.
    #[error("{0} exists already")]
    AlreadyExists(String),
    /// The condition of the write is not met. Contains the expected and the actual state.
    #[error("compare failed: {0}")]
    CompareFailed(String),
    /// The key is a directory.
    #[error("{0} is a directory")]
    IsDirectory(String),
    /// The key, or a part of its path, is not a directory.
    #[error("{0} is not a directory")]
    NotADirectory(String),
    /// The cluster has no leader, or no quorum has confirmed the request in time. Try again later.
    #[error("no quorum: {0}")]
    NoQuorum(String),
    /// Nobody has confirmed the write in time, and it may still take effect. Read the key before you
    /// retry the write.
    #[error("the write may have been applied: {0}")]
    MaybeApplied(String),
    /// No member could serve the request: the connections failed, or the member is overloaded, is
    /// stopping, or has stopped.
    #[error("not available: {0}")]
    Unavailable(String),
    /// The watch has missed events, because the cluster no longer has them. Read the keys again, and
    /// start a new watch.
    #[error("events were lost: {0}")]
    EventsLost(String),
    /// The keyspace has reached its quota, or the disks are full. Reads and deletes still work.
    #[error("no space: {0}")]
    NoSpace(String),
    /// The user has no permission for this request.
    #[error("permission denied: {0}")]
    PermissionDenied(String),
    /// The request or the configuration of the client is invalid, or the cluster refused it for
    /// another reason.
    #[error("{0}")]
    Invalid(String),
    /// The cluster no longer has the revision that a request of the v3 API names.
    #[error("the revision was compacted")]
    Compacted,
    /// The embedded member has stopped for good; see [`ServerError::cause`].
    ///
    /// This ends the calls that would wait through an outage: campaigns, locks and views. Single
    /// requests and watches fail with [`Error::Unavailable`], as they do over a network.
    #[error(transparent)]
    Stopped(ServerError),
}

impl Error {
    /// Whether the cause is temporary, so that the request may succeed later.
    ///
    /// This includes [`Error::MaybeApplied`]. After that error, retry only an idempotent write.
    ///
    /// If an embedded member has stopped, only a new client can succeed. So a retry loop must also check
    /// [`Client::is_stopped`](crate::Client::is_stopped).
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::NoQuorum(_) | Self::MaybeApplied(_) | Self::Unavailable(_))
    }

    /// The error for an error code of the v2 API.
    fn from_code(code: u16, message: &str, cause: String) -> Self {
        const fn number(code: ErrorCode) -> u16 {
            code as u16
        }
        match code {
            code if code == number(ErrorCode::KeyNotFound) => Self::NotFound(cause),
            code if code == number(ErrorCode::NodeExist) => Self::AlreadyExists(cause),
            code if code == number(ErrorCode::TestFailed) => Self::CompareFailed(cause),
            code if code == number(ErrorCode::NotFile) => Self::IsDirectory(cause),
            code if code == number(ErrorCode::NotDir) => Self::NotADirectory(cause),
            code if code == number(ErrorCode::Unauthorized) => Self::PermissionDenied(cause),
            code if code == number(ErrorCode::EventIndexCleared)
                || code == number(ErrorCode::WatcherCleared) =>
            {
                Self::EventsLost(cause)
            }
            _ if code == number(ErrorCode::RaftInternal) && cause.starts_with(OVER_QUOTA) => {
                Self::NoSpace(cause)
            }
            _ if code == number(ErrorCode::RaftInternal)
                && cause.starts_with(&BackendError::Overloaded.to_string()) =>
            {
                Self::Unavailable(cause)
            }
            _ => Self::Invalid(format!("{message}: {cause}")),
        }
    }

    /// The error of an embedded member.
    pub(super) fn from_member(error: &BackendError, is_write: bool) -> Self {
        let text = || Audience::Program.reword(error.to_string().trim_start_matches("etcdserver: "));
        match error {
            BackendError::Store(error) => error.into(),
            BackendError::Timeout
            | BackendError::Stopped
            | BackendError::Removed
            | BackendError::Suspended
            | BackendError::Corrupt
                if is_write =>
            {
                Self::MaybeApplied(text())
            }
            BackendError::Timeout | BackendError::NoLeader => Self::NoQuorum(text()),
            BackendError::NoSpace | BackendError::Quota => Self::NoSpace(text()),
            BackendError::Stopped
            | BackendError::Overloaded
            | BackendError::LoadingSnapshot
            | BackendError::Removed
            | BackendError::Suspended
            | BackendError::Corrupt
            | BackendError::CorruptAlarm => Self::Unavailable(text()),
            BackendError::UnsupportedByMembers | BackendError::UpgradeNotFinished => Self::Invalid(text()),
        }
    }

    /// The error of a request over HTTP.
    pub(super) fn from_http(error: v2_client::Error, is_write: bool) -> Self {
        match error {
            v2_client::Error::Api(ApiError { code, message, cause, .. }) => {
                Self::from_code(code, &message, cause)
            }
            v2_client::Error::Refused { status: 401 | 403, message } => Self::PermissionDenied(message),
            v2_client::Error::Refused { status: 404 | 410, .. } => Self::NotFound(MEMBER.to_owned()),
            v2_client::Error::Refused { message, .. } if message.starts_with(NO_QUORUM_AFTER_CHANGE) => {
                Self::NoQuorum(message)
            }
            v2_client::Error::Refused { message, .. } => Self::Invalid(message),
            v2_client::Error::Cluster(failures) => {
                let errors = failures.into_iter().map(|failure| Self::from_endpoint(failure, is_write));
                errors.max_by_key(Self::priority).unwrap_or_else(|| Self::Unavailable("no endpoints".into()))
            }
            v2_client::Error::Uncertain(failure) => Self::from_endpoint(failure, is_write),
            error @ (v2_client::Error::Timeout | v2_client::Error::InvalidResponse { .. }) if is_write => {
                Self::MaybeApplied(error.to_string())
            }
            v2_client::Error::Timeout => Self::NoQuorum("request timed out".into()),
            error @ v2_client::Error::InvalidResponse { .. } => Self::Unavailable(error.to_string()),
            error @ (v2_client::Error::NoEndpoints
            | v2_client::Error::InvalidEndpoint { .. }
            | v2_client::Error::InvalidConfig(_)) => Self::Invalid(error.to_string()),
        }
    }

    /// The error for the failure of one endpoint.
    fn from_endpoint(failure: EndpointError, is_write: bool) -> Self {
        if let Some(known) = failure.cause.as_deref().and_then(BackendError::from_text) {
            return Self::from_member(&known, is_write);
        }
        match failure.kind {
            FailureKind::Connect
            | FailureKind::Tls { .. }
            | FailureKind::OtherCluster
            | FailureKind::NoCluster => Self::Unavailable(failure.text),
            _ if is_write => Self::MaybeApplied(failure.text),
            FailureKind::NoLeader | FailureKind::Timeout => Self::NoQuorum(failure.text),
            FailureKind::Broken | FailureKind::Status(_) => Self::Unavailable(failure.text),
        }
    }

    /// Which error describes a request that several endpoints did not serve. If one of them may have
    /// applied a write, the caller must know.
    fn priority(&self) -> u8 {
        match self {
            Self::MaybeApplied(_) => 3,
            Self::NoSpace(_) | Self::Invalid(_) => 2,
            Self::NoQuorum(_) => 1,
            _ => 0,
        }
    }
}

impl From<&StoreError> for Error {
    fn from(error: &StoreError) -> Self {
        let cause = String::from_utf8_lossy(&error.cause).into_owned();
        Self::from_code(error.code.number(), error.code.message(), cause)
    }
}

impl From<MembersError> for Error {
    fn from(error: MembersError) -> Self {
        match error {
            MembersError::Backend(error) => Self::from_member(&error, true),
            MembersError::Refused(ChangeError::NotFound | ChangeError::Removed) => {
                Self::NotFound(MEMBER.to_owned())
            }
            MembersError::Refused(error @ ChangeError::NoQuorum { .. }) => Self::NoQuorum(error.to_string()),
            MembersError::Refused(error) => Self::Invalid(error.to_string()),
        }
    }
}

#[cfg(test)]
#[test]
fn a_refused_change_of_the_members_has_the_same_error_over_http() {
    let refusal = ChangeError::NoQuorum { voters: 3, reachable: 1 };
    let response = v2_client::Error::Refused { status: 409, message: refusal.to_string() };
    assert_eq!(Error::from_http(response, true), MembersError::Refused(refusal).into());
}
