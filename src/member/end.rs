//! Why a member no longer runs.

/// The reason why a member has stopped, for example a failure of its disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ServerError {
    cause: StopCause,
    text: String,
}

/// The kind of a [`ServerError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopCause {
    /// The program has shut the member down, or has dropped it.
    Shutdown,
    /// The member was removed from its cluster. It cannot return with its data.
    Removed,
    /// Its files could not be read or written. It can start again when the disk works.
    Disk,
    /// Its directory lacks writes that it has acknowledged. Remove the member, and add a new one.
    LostData,
    /// A thread has panicked or is stuck, or an invariant was broken. Restarting the process may help.
    Internal,
    /// Another process runs this member, with a copy of its directory. Either directory may be the newer one.
    Copied,
    /// An operator has [recovered](crate::Server::recover) the cluster from another member. If the cluster heals
    /// itself, start this member again: it then moves its data aside, and joins.
    Superseded,
    /// [`Config::restore`](crate::Config::restore()) is set, but the member belongs to a cluster that began empty, and still is.
    NotRestored,
    /// The member of a [`ServerHandle`](crate::ServerHandle) could not start. The message comes from its
    /// [`StartError`](crate::StartError).
    NotStarted,
}

impl ServerError {
    pub(crate) fn new(cause: StopCause, text: impl Into<String>) -> Self {
        Self { cause, text: text.into() }
    }

    pub(crate) fn panic_of(part: &str) -> Self {
        Self::new(
            StopCause::Internal,
            format!("the thread or task `{part}` panicked; this log contains its message"),
        )
    }

    pub(crate) fn stuck(thread: super::stall::Thread) -> Self {
        Self::new(StopCause::Internal, format!("{thread} is stuck; restart the process"))
    }

    /// The kind of this error.
    #[must_use]
    pub fn cause(&self) -> StopCause {
        self.cause
    }

    /// Fails unless the program or an operator wanted the member to stop.
    pub(crate) fn into_failure(self) -> Result<(), Self> {
        if matches!(self.cause, StopCause::Shutdown | StopCause::Removed) { Ok(()) } else { Err(self) }
    }
}
