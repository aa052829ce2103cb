//! Takes the v3 lock with the same name, if that has other keys.
//!
//! v2 cleans a name, and v3 does not. For `job`, v2 uses the path `/job`, and v3 clients the prefix `job/`. The
//! path comes first, as in `etcdctl lock`, so that two processes never wait for each other.

use super::retry::RETRY;
use crate::embed::Error;
use crate::embed::v3::{Client, Lock};
use crate::store::is_clean_path;
use crate::tools::cli::failure::{Failure, SERVER_ERROR};
use crate::tools::cli::job::options::AT_LEAST_MARKER;
use crate::tools::cli::job::{Waiting, holder_name};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::sleep;

/// Time between two reads of the holder.
const POLL: Duration = Duration::from_millis(500);

pub(super) struct V3Name<'a> {
    pub(super) v2: &'a crate::embed::Client,
    pub(super) client: Client,
    pub(super) name: &'a str,
    pub(super) value: &'a str,
    pub(super) waiting: &'a Waiting,
}

impl V3Name<'_> {
    /// Returns `None` if no v3 client can hold a separate lock, as far as this process can see. `ttl` is that
    /// of the v2 key.
    pub(super) async fn acquire(
        &self,
        ttl: Duration,
        at_least: Option<Duration>,
    ) -> Result<Option<Lock>, Failure> {
        if is_clean_path(self.name.as_bytes()) || !self.is_usable().await? {
            return Ok(None);
        }
        // This lock is renewed after a third of its TTL, and so never ends before the v2 key would.
        let turn = Box::pin(self.wait_for_turn(ttl.saturating_add(ttl / 2), at_least));
        let lock = tokio::select! {
            biased;
            lock = turn => lock,
            Err(busy) = Box::pin(self.report_holder()) => return Err(busy),
        };
        match lock {
            Err(Error::PermissionDenied(_)) => Ok(None),
            lock => lock.map(Some).map_err(|error| Failure::error(SERVER_ERROR, error)),
        }
    }

    /// Fails if `--wait` has ended. The process then leaves no key in the queue.
    async fn is_usable(&self) -> Result<bool, Failure> {
        let (mut backoff, mut v2_has_answered) = (RETRY, false);
        loop {
            match self.client.oldest_in_queue(self.name).await {
                Ok(None) => return Ok(true),
                // A key without a lease blocks all v3 clients.
                Ok(Some(oldest)) if oldest.lease.is_none() => return Ok(false),
                Ok(Some(holder)) => {
                    return self.waiting.blocked_by(&holder_name(holder.key, holder.value)).map(|()| true);
                }
                Err(Error::NoQuorum(_)) => sleep(backoff.pause()).await,
                // A member may have failed, or a proxy may pass only v2. The second try tells them apart.
                Err(error) if error.is_transient() && !v2_has_answered => {
                    v2_has_answered = !self.v2.get(self.name).await.is_err_and(|error| error.is_transient());
                    if !v2_has_answered {
                        sleep(backoff.pause()).await;
                    }
                }
                // The cluster may have no v3 API, or the user no permission for these keys.
                Err(_) => return Ok(false),
            }
        }
    }

    fn marker(&self) -> String {
        format!("{}/{AT_LEAST_MARKER}", self.name)
    }

    /// Treats the marker of `--at-least` as `ctl lock` does.
    async fn wait_for_turn(&self, ttl: Duration, at_least: Option<Duration>) -> Result<Lock, Error> {
        let v3 = &self.client;
        let lock = v3.campaign(self.name, self.value, ttl).await?;
        loop {
            match v3.get(self.marker()).await {
                Ok(None) => break,
                Err(error) if !error.is_transient() => return Err(error),
                _ => sleep(POLL).await,
            }
        }
        if let Some(time) = at_least {
            let marker = v3.put(self.marker(), self.value).lease(v3.grant(time).await?.id);
            v3.txn().when(lock.is_owner()).then(marker).await?;
        }
        Ok(lock)
    }

    async fn report_holder(&self) -> Result<Infallible, Failure> {
        loop {
            self.waiting.next_check().reached().await;
            let found = (self.client.get(self.marker()).await, self.client.oldest_in_queue(self.name).await);
            if let (Ok(marker), Ok(oldest)) = found
                && let Some(holder) = marker.or(oldest).filter(|holder| holder.value != self.value)
            {
                self.waiting.blocked_by(&holder_name(holder.key, holder.value))?;
            }
            sleep(POLL).await;
        }
    }
}
