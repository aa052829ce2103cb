//! The task behind a registration, a leadership or a lock.
//!
//! One task acquires, keeps and releases. So it also releases what it acquires after the program has
//! dropped its future. The shutdown of an embedded member stops these tasks, and waits for them.

use super::error::Error;
use super::local::{Local, supervisor_task, until_stopped};
use crate::member::{ServerError, StopCause};
use futures_util::FutureExt as _;
use std::panic::AssertUnwindSafe;
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Dropping this lets the task release.
#[derive(Debug)]
pub(super) struct Keeper {
    guard: DropGuard,
    /// The public handles are unwind safe. A panic cannot leave this half changed, because only `release` uses it.
    ended: AssertUnwindSafe<oneshot::Receiver<Result<(), Error>>>,
}

/// Tells the task when to end.
#[derive(Clone)]
pub(super) struct Stop {
    /// The program has dropped the [`Keeper`], or the embedded member shuts down.
    pub(super) requested: CancellationToken,
    /// The program has dropped the [`Keeper`]. The key of an owner must stay until then, because the
    /// program may still be working.
    pub(super) dropped: CancellationToken,
}

impl Keeper {
    /// Starts `work`, and waits until it sends what it has acquired. It must release that at its [`Stop`].
    pub(super) async fn start<T, F>(
        member: Option<Local>,
        work: impl FnOnce(oneshot::Sender<T>, Stop) -> F,
    ) -> Result<(Self, T), Error>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        // The shutdown waits until this receiver is dropped.
        let shutdown = member.as_ref().map(|member| member.releases().subscribe());
        if shutdown.as_ref().is_some_and(|has_begun| *has_begun.borrow()) {
            return Err(member.and_then(|member| member.end()).map_or_else(shutting_down, Error::Stopped));
        }

        let dropped = CancellationToken::new();
        let stop = Stop { requested: dropped.child_token(), dropped: dropped.clone() };
        let (sender, acquired) = oneshot::channel();
        let work = until_stopped(member.clone(), Box::pin(work(sender, stop.clone())));
        let work = async move {
            let Some(mut shutdown) = shutdown else { return work.await };
            let mut work = std::pin::pin!(work);
            tokio::select! {
                ended = &mut work => return ended,
                _ = shutdown.wait_for(|has_begun| *has_begun) => stop.requested.cancel(),
            }
            work.await
        };
        let (end, ended) = oneshot::channel();
        let work = work.map(|result| _ = end.send(result));
        tokio::spawn(supervisor_task(member.as_ref(), "keeper", Box::pin(work)));

        let keeper = Self { guard: dropped.drop_guard(), ended: AssertUnwindSafe(ended) };
        match acquired.await {
            Ok(acquired) => Ok((keeper, acquired)),
            Err(_) => Err(keeper.release().await.err().unwrap_or_else(shutting_down)),
        }
    }

    pub(super) async fn release(self) -> Result<(), Error> {
        drop(self.guard);
        self.ended
            .await
            .map_err(|_| Error::Unavailable("the task has panicked, or its runtime has stopped".to_owned()))?
    }
}

fn shutting_down() -> Error {
    Error::Stopped(ServerError::new(StopCause::Shutdown, "the member is shutting down"))
}
