//! Runs the work for a program in tasks.
//!
//! Requests wait in queues: for threads, for memory, for a connection. If that happened inside the
//! program's future, a turn could be granted to a future that nobody polls, and block all others.
//! Only small requests to an embedded member need no task, because they wait for no turn.

use super::error::Error;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use std::task::{Poll, ready};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use tracing::{Instrument as _, Span};

impl Error {
    /// The runtime has stopped, or the task has panicked.
    pub(super) fn of_task(error: &JoinError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Lets a task poll a future. Dropping the result cancels that.
#[cfg(feature = "v3")]
pub(super) async fn in_task<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, JoinError> {
    let mut task = JoinSet::new();
    task.spawn(work);
    task.join_next().await.expect("the set has a task")
}

/// Lets a task poll a stream, at most one item ahead. Dropping the result cancels that.
///
/// `interrupted` creates the last item if the task ends before the stream.
pub(super) fn read_ahead<T: Send + 'static>(
    mut items: BoxStream<'static, T>,
    span: &Span,
    interrupted: fn(&JoinError) -> T,
) -> BoxStream<'static, T> {
    // Simple requests to an embedded member also work with other executors.
    if tokio::runtime::Handle::try_current().is_err() {
        return items;
    }
    let (sender, mut receiver) = mpsc::channel(1);
    let forward = async move {
        while let Ok(permit) = sender.reserve().await
            && let Some(item) = items.next().await
        {
            permit.send(item);
        }
    };
    let mut task = JoinSet::new();
    task.spawn(forward.instrument(span.clone()));
    let items = stream::poll_fn(move |context| match ready!(receiver.poll_recv(context)) {
        None => task.poll_join_next(context).map(|end| Some(interrupted(&end?.err()?))),
        item => Poll::Ready(item),
    });
    items.boxed()
}
