//! Keeps long computations off the threads that serve connections.

use super::error::Result;
use crate::api::BackendError;
use tokio::sync::Semaphore;

/// Limits the computations at the same time, and with them the memory for unfinished responses.
static THREADS: Semaphore = Semaphore::const_new(4);

/// Runs `work` on another thread, unless it is cheap.
pub(super) async fn unless<T: Send + 'static>(
    is_cheap: bool,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    if is_cheap {
        return work();
    }
    let permit = THREADS.acquire().await;
    let (sender, result) = tokio::sync::oneshot::channel();
    let task: Box<dyn FnOnce() + Send> = Box::new(move || {
        _ = sender.send(work());
        drop(permit);
    });
    tokio::task::spawn_blocking(task);
    result.await.map_err(|_| BackendError::Stopped)?
}
