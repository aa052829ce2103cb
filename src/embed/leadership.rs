//! What the winner of an election holds, in both APIs.

use super::error::Error;
use super::keeper::Keeper;
use crate::system::boot_time::BootTime;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The leadership of this process. Created by [`Client::campaign`](crate::Client::campaign).
///
/// A task renews it. When this is dropped, the task ends the leadership, and another process can be
/// elected at once.
#[derive(Debug)]
#[must_use = "the leadership ends when this is dropped"]
pub struct Leadership {
    pub(super) token: u64,
    /// The time until which this process is certainly the leader; `None` when the leadership is lost.
    pub(super) valid_until: watch::Receiver<Option<BootTime>>,
    /// Cancelled when the embedded member is replaced. The task notices that a moment later.
    pub(super) restart: CancellationToken,
    pub(super) keeper: Keeper,
}

impl Leadership {
    /// The fencing token: greater than that of every previous leader.
    ///
    /// A process may notice too late that it is no longer the leader, for example after it was
    /// suspended. So send the token with each request to a storage or service that must obey only the
    /// leader, and let it reject tokens that are less than the greatest one it has seen.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Whether this process is still the leader. The time during which the machine was suspended counts.
    #[must_use]
    pub fn is_held(&self) -> bool {
        let is_renewed = self.valid_until.has_changed().is_ok() && !self.restart.is_cancelled();
        is_renewed && self.valid_until.borrow().is_some_and(|end| BootTime::now() < end)
    }

    /// Waits until this process must stop acting as the leader.
    ///
    /// If the key cannot be renewed, this returns a third of the TTL before it expires. Stop the work in
    /// that time, and then drop the leadership. If somebody deletes or replaces the key, this returns at
    /// once, and another process may be the leader already. It also returns when the embedded member begins
    /// to [shut down](crate::Server::shutdown) or to [restart](crate::ServerHandle#restarts).
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn lost(&self) {
        // An error means that the task has ended.
        let _ = self.valid_until.clone().wait_for(Option::is_none).await;
    }

    /// Ends the leadership, so that another process can be elected at once.
    ///
    /// # Errors
    /// The key could not be deleted now. During an outage, a task keeps trying while the program runs.
    /// Otherwise, the key expires after its time to live.
    ///
    /// # Cancel safety
    /// If the future is dropped, a task still deletes the key.
    pub async fn resign(self) -> Result<(), Error> {
        self.keeper.release().await
    }
}
