//! Keeps long computations off the threads that serve connections.

use super::error::Result;
use crate::api::BackendError;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use tokio::sync::Semaphore;

/// Limits the computations at the same time, and with them the memory for unfinished responses.
static THREADS: Semaphore = Semaphore::const_new(6);

/// The share of the threads for a client, by the hash of its address. So the long queue of one client
/// does not delay the others.
static SHARES: [Semaphore; 256] = [const { Semaphore::const_new(3) }; 256];

/// Runs `work` on another thread, unless it is cheap.
pub(super) async fn unless<T: Send + 'static>(
    client: IpAddr,
    is_cheap: bool,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    if is_cheap {
        return work();
    }
    // The port polls once for further small messages before a client has read the last one. That must not
    // start the work, or its large result would wait here without being counted.
    tokio::task::yield_now().await;
    let share = BuildHasherDefault::<DefaultHasher>::new().hash_one(client) as usize % SHARES.len();
    let permits = (SHARES[share].acquire().await, THREADS.acquire().await);
    let (sender, result) = tokio::sync::oneshot::channel();
    let task: Box<dyn FnOnce() + Send> = Box::new(move || {
        _ = sender.send(work());
        drop(permits);
    });
    tokio::task::spawn_blocking(task);
    result.await.map_err(|_| BackendError::Stopped)?
}

#[cfg(test)]
#[tokio::test]
async fn one_client_cannot_take_all_threads() {
    let gate = std::sync::Arc::new(tokio::sync::RwLock::new(()));
    let closed = gate.write().await;
    let busy = futures_util::future::join_all((0..20).map(|_| {
        let gate = std::sync::Arc::clone(&gate);
        unless(IpAddr::from([192, 0, 2, 1]), false, move || {
            drop(gate.blocking_read());
            Ok(())
        })
    }));
    let other = async {
        let work = unless(IpAddr::from([192, 0, 2, 2]), false, || Ok(()));
        let result = tokio::time::timeout(std::time::Duration::from_secs(60), work).await;
        drop(closed);
        result
    };
    let (busy, other) = futures_util::future::join(busy, other).await;
    assert!(other.is_ok() && busy.iter().all(Result::is_ok));
}

#[cfg(test)]
#[tokio::test]
async fn the_first_poll_does_not_start_the_work() {
    let (sender, started) = tokio::sync::oneshot::channel();
    let work = unless(IpAddr::from([192, 0, 2, 3]), false, move || Ok(sender.send(())));
    assert!(futures_util::FutureExt::now_or_never(work).is_none());
    assert!(started.await.is_err());
}
