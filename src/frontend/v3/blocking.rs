//! Keeps long computations off the threads that serve connections.

use super::error::Result;
use crate::frontend::shared::shares::{Budget, ClientId, Limits};
use crate::member::BackendError;
use crate::store::v3::Cancellation;
use std::sync::{Arc, LazyLock};

/// Limits the computations at the same time, and with them the memory for unfinished responses.
static THREADS: LazyLock<Arc<Budget>> =
    LazyLock::new(|| Budget::new(Limits { connection: 2, address: 4, all: 6 }));

/// Runs `work` on another thread, unless it is cheap.
pub(super) async fn unless<T: Send + 'static>(
    client: ClientId,
    is_cheap: bool,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    if is_cheap { work() } else { cancellable(client, |_| work()).await }
}

/// Runs `work` on another thread. Dropping the future cancels it.
pub(super) async fn cancellable<T: Send + 'static>(
    client: ClientId,
    work: impl FnOnce(&Cancellation) -> Result<T> + Send + 'static,
) -> Result<T> {
    // The port polls once for further small messages before a client has read the last one. That must not
    // start the work, or its large result would wait here without being counted.
    tokio::task::yield_now().await;
    let thread = Box::pin(THREADS.take(client, 1)).await;
    let (work, _cancels) = Cancellation::guard(work);
    let (sender, result) = tokio::sync::oneshot::channel();
    let task: Box<dyn FnOnce() + Send> = Box::new(move || {
        _ = sender.send(work());
        drop(thread);
    });
    tokio::task::spawn_blocking(task);
    result.await.map_err(|_| BackendError::Stopped)?
}

#[cfg(test)]
#[tokio::test]
async fn one_client_cannot_take_all_threads() {
    let client = |connection| ClientId::new([192, 0, 2, 1].into(), connection);
    let gate = Arc::new(tokio::sync::RwLock::new(()));
    let closed = gate.write().await;
    let busy = futures_util::future::join_all((0..20).map(|_| {
        let gate = Arc::clone(&gate);
        unless(client(1), false, move || {
            drop(gate.blocking_read());
            Ok(())
        })
    }));
    let other = async {
        let work = unless(client(2), false, || Ok(()));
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
    let work = unless(ClientId::new([192, 0, 2, 3].into(), 3), false, move || Ok(sender.send(())));
    assert!(futures_util::FutureExt::now_or_never(work).is_none());
    assert!(started.await.is_err());
}
