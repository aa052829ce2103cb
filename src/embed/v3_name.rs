//! Takes the v3 lock with the name of a v2 lock or election, if that has other keys.
//!
//! v2 cleans a name, and v3 does not. For `job`, v2 uses the path `/job`, and v3 clients the prefix `job/`. Below
//! `/_etcd`, each API has its own keys. The path comes first, as in `etcdctl lock`, so that two processes never
//! wait for each other.

use super::AT_LEAST_MARKER;
use super::client::Client;
use super::error::Error;
use super::v3::{KeyValue, Lock};
use crate::net::backoff::Backoff;
use crate::store::{is_clean_path, is_reserved};
use std::time::Duration;
use tokio::time::sleep;

/// Time between two reads of the holder.
pub(crate) const POLL: Duration = Duration::from_millis(500);

pub(crate) struct V3Name<'a> {
    pub(crate) client: &'a Client,
    /// As the user has spelled it.
    pub(crate) name: &'a str,
    pub(crate) value: &'a str,
}

/// The state of a v3 lock that has other keys than the v2 lock.
pub(crate) struct Separate {
    pub(crate) holder: Option<KeyValue>,
}

impl V3Name<'_> {
    /// Returns `None` if no v3 client can hold a separate lock, as far as this process can see.
    pub(crate) async fn look(&self) -> Option<Separate> {
        if is_clean_path(self.name.as_bytes()) && !is_reserved(self.name.as_bytes()) {
            return None;
        }
        let (v3, mut backoff, mut v2_has_answered) = (self.client.v3(), Backoff::OUTAGE, false);
        loop {
            match v3.oldest_in_queue(self.name).await {
                // A key without a lease blocks all v3 clients.
                Ok(Some(oldest)) if oldest.lease.is_none() => return None,
                Ok(holder) => return Some(Separate { holder }),
                Err(Error::NoQuorum(_)) => sleep(backoff.pause()).await,
                // A member may have failed, or a proxy may pass only v2. The second try tells them apart.
                Err(error) if error.is_transient() && !v2_has_answered => {
                    v2_has_answered =
                        !self.client.get(self.name).await.is_err_and(|error| error.is_transient());
                    if !v2_has_answered {
                        sleep(backoff.pause()).await;
                    }
                }
                // The cluster may have no v3 API, or the user no permission for these keys.
                Err(_) => return None,
            }
        }
    }

    /// Waits for the lock, and treats the marker of `--at-least` as `ctl lock` does. `ttl` is the v2 key's TTL.
    ///
    /// Returns `None` if the user may not take the lock.
    pub(crate) async fn lock(&self, ttl: Duration) -> Result<Option<Lock>, Error> {
        let v3 = self.client.v3();
        let turn = async {
            // This lock is renewed after a third of its TTL, and so never ends before the v2 key would.
            let ttl = ttl.saturating_add(ttl / 2);
            let lock = v3.lock_with_value(self.name.as_bytes(), self.value.as_bytes(), ttl).await?;
            loop {
                match v3.get(self.marker()).await {
                    Ok(None) => return Ok(lock),
                    Err(error) if !error.is_transient() => return Err(error),
                    _ => sleep(POLL).await,
                }
            }
        };
        match turn.await {
            Err(Error::PermissionDenied(_)) => Ok(None),
            lock => lock.map(Some),
        }
    }

    pub(crate) fn marker(&self) -> String {
        format!("{}/{AT_LEAST_MARKER}", self.name)
    }
}
