//! The task behind a registration, a leadership or a lock.
//!
//! One task acquires, keeps and releases. So it also releases what it acquires after the program has
//! dropped its future.

use super::error::Error;
use super::local::{Local, until_stopped};
use crate::server::Releases;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, Span};

/// Dropping this lets the task release.
#[derive(Debug)]
pub(super) struct Keeper {
    stop: Stop,
    task: JoinHandle<Result<(), Error>>,
}

#[derive(Debug)]
struct Stop {
    token: CancellationToken,
    /// For an embedded member: its count of releases, and the way to leave one with the task.
    release: Option<(Releases, oneshot::Sender<watch::Receiver<()>>)>,
}

impl Drop for Stop {
    fn drop(&mut self) {
        // The release must count now, because the task may not run before the shutdown.
        if let Some((releases, task)) = self.release.take() {
            _ = task.send(releases.subscribe());
        }
        self.token.cancel();
    }
}

impl Keeper {
    /// Starts `work`, and waits until it sends what it has acquired. It must release that when its
    /// token is cancelled.
    pub(super) async fn start<T, F>(
        member: Option<Local>,
        work: impl FnOnce(oneshot::Sender<T>, CancellationToken) -> F,
    ) -> Result<(Self, T), Error>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let (sender, acquired) = oneshot::channel();
        let (to_task, release) = oneshot::channel();
        let stop = Stop {
            token: CancellationToken::new(),
            release: member.as_ref().map(|member| (member.releases.clone(), to_task)),
        };
        let span = member.as_ref().map_or_else(Span::none, |member| member.span.clone());
        let work = until_stopped(member, Box::pin(work(sender, stop.token.clone())));
        let task = tokio::spawn(async move {
            let _release = release;
            work.instrument(span).await
        });
        let keeper = Self { stop, task };
        match acquired.await {
            Ok(acquired) => Ok((keeper, acquired)),
            Err(_) => Err(keeper.release().await.expect_err("only an error ends the work before its stop")),
        }
    }

    pub(super) async fn release(self) -> Result<(), Error> {
        drop(self.stop);
        self.task.await.map_err(|error| Error::of_task(&error))?
    }
}
