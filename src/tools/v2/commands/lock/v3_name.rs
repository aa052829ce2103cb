//! Adds `--wait` and `--at-least` to the [v3 lock with the same name](V3Name).

use crate::embed::Error;
use crate::embed::v3::Lock;
use crate::embed::v3_name::{POLL, V3Name};
use crate::tools::cli::failure::{Failure, SERVER_ERROR};
use crate::tools::cli::job::{Waiting, holder_name};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::sleep;

/// Returns `None` if no v3 client can hold a separate lock, as far as this process can see. `ttl` is that
/// of the v2 key.
pub(super) async fn acquire(
    name: &V3Name<'_>,
    waiting: &Waiting,
    ttl: Duration,
    at_least: Option<Duration>,
) -> Result<Option<Lock>, Failure> {
    let Some(separate) = name.look().await else { return Ok(None) };
    // If `--wait` has ended, the process leaves no key in the queue.
    if let Some(holder) = separate.holder {
        waiting.blocked_by(&holder_name(holder.key, holder.value))?;
    }
    tokio::select! {
        biased;
        lock = Box::pin(wait_for_turn(name, ttl, at_least)) => match lock {
            Err(Error::PermissionDenied(_)) => Ok(None),
            lock => lock.map_err(|error| Failure::error(SERVER_ERROR, error)),
        },
        Err(busy) = Box::pin(report_holder(name, waiting)) => Err(busy),
    }
}

async fn wait_for_turn(
    name: &V3Name<'_>,
    ttl: Duration,
    at_least: Option<Duration>,
) -> Result<Option<Lock>, Error> {
    let (v3, lock) = (name.client.v3(), name.lock(ttl).await?);
    if let Some((lock, time)) = lock.as_ref().zip(at_least) {
        let marker = v3.put(name.marker(), name.value).lease(v3.grant(time).await?.id);
        v3.txn().when(lock.is_owner()).then(marker).await?;
    }
    Ok(lock)
}

async fn report_holder(name: &V3Name<'_>, waiting: &Waiting) -> Result<Infallible, Failure> {
    let v3 = name.client.v3();
    loop {
        waiting.next_check().reached().await;
        let found = (v3.get(name.marker()).await, v3.oldest_in_queue(name.name).await);
        if let (Ok(marker), Ok(oldest)) = found
            && let Some(holder) = marker.or(oldest).filter(|holder| holder.value != name.value)
        {
            waiting.blocked_by(&holder_name(holder.key, holder.value))?;
        }
        sleep(POLL).await;
    }
}
