//! Keeps long computations off the threads that serve connections, and limits them.
//!
//! A handler only describes its [`Work`]. The thresholds in this file decide where it runs.

use super::error::BackendError;
use super::shares::{Budget, ClientId, Limits, Share};
use crate::store::v3::Cancellation;
use std::sync::Arc;

/// A larger request or response is not handled on the core thread, in bytes.
pub(crate) const LARGE_BYTES: usize = 64 * 1024;
/// A larger response is encoded on another thread, in bytes.
pub(crate) const SMALL_RESPONSE_BYTES: usize = 256 * 1024;
/// A larger request is parsed as JSON or decompressed on another thread, in bytes.
pub(crate) const SMALL_INPUT_BYTES: usize = 32 * 1024;
/// The cost of a larger command is estimated on another thread, in bytes.
const SMALL_COMMAND_BYTES: usize = 8 * 1024;

/// The computations at the same time. This also limits the memory for unfinished responses.
const THREADS: Limits = Limits { connection: 2, address: 4, all: 6 };
/// The writing transactions with large ranges, whose results are not counted until they are rendered.
const LARGE_TXNS: Limits = Limits { connection: 8, address: 12, all: 16 };

/// What a handler is about to do. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    /// Copies a value, a form or a response.
    Copy(usize),
    /// Encodes a v3 response that is large enough to need a share of the memory.
    Encode(usize),
    /// Parses a request in JSON.
    Parse(usize),
    /// Estimates the cost of a command.
    Estimate(usize),
    /// Responds without Raft, so nothing slows down a client that repeats its request.
    Local,
    /// Takes a time that the size of the request does not bound.
    Long,
}

impl Work {
    /// Whether the thread that serves the connection can do it.
    pub(crate) fn is_small(self) -> bool {
        match self {
            Self::Copy(bytes) | Self::Encode(bytes) => bytes <= SMALL_RESPONSE_BYTES,
            Self::Parse(bytes) => bytes <= SMALL_INPUT_BYTES,
            Self::Estimate(bytes) => bytes <= SMALL_COMMAND_BYTES,
            Self::Local => true,
            Self::Long => false,
        }
    }

    /// Whether this thread may be the core thread.
    pub(crate) fn fits_core(self) -> bool {
        match self {
            Self::Copy(bytes) => bytes <= LARGE_BYTES,
            Self::Encode(_) | Self::Local => false,
            _ => self.is_small(),
        }
    }
}

/// The long computations of one member.
#[derive(Debug)]
pub(crate) struct LongWork {
    threads: Arc<Budget>,
    large_txns: Arc<Budget>,
}

/// The right to one thread.
pub(crate) struct Thread(Share);

impl LongWork {
    pub(crate) fn new() -> Self {
        Self { threads: Budget::new(THREADS), large_txns: Budget::new(LARGE_TXNS) }
    }

    /// Runs `compute` at once if the work is small, and otherwise on another thread. Dropping the future
    /// cancels it.
    pub(crate) async fn run<T: Send + 'static, E: From<BackendError> + Send + 'static>(
        &self,
        client: ClientId,
        work: Work,
        compute: impl FnOnce(&Cancellation) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        if work.is_small() {
            return compute(&Cancellation::default());
        }
        Box::pin(self.thread(client)).await.run(compute).await?
    }

    /// Waits for a thread. Unlike with [`Self::run`], the caller can read the state afterwards, so it
    /// keeps no old state while it waits.
    pub(crate) async fn thread(&self, client: ClientId) -> Thread {
        // The port polls once for further small messages before a client has read the last one. That must not
        // start the work, or its large result would wait here without being counted.
        tokio::task::yield_now().await;
        Thread(self.threads.take(client, 1).await)
    }

    /// Waits for the turn of a writing transaction with large ranges. It must be kept until the response is
    /// rendered.
    pub(crate) async fn large_txn(&self, client: ClientId) -> Share {
        self.large_txns.take(client, 1).await
    }
}

impl Thread {
    /// Dropping the future cancels the computation.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        compute: impl FnOnce(&Cancellation) -> T + Send + 'static,
    ) -> Result<T, BackendError> {
        on_blocking_thread(move |stop| {
            let _share = self.0;
            compute(stop)
        })
        .await
    }
}

/// Runs `compute` without a limit, so the caller must have a turn. Dropping the future cancels it.
pub(super) async fn on_blocking_thread<T: Send + 'static>(
    compute: impl FnOnce(&Cancellation) -> T + Send + 'static,
) -> Result<T, BackendError> {
    let (compute, _cancels) = Cancellation::guard(compute);
    let (sender, result) = tokio::sync::oneshot::channel();
    // With a box, the code of a task is compiled once instead of for each computation.
    let task: Box<dyn FnOnce() + Send> = Box::new(move || drop(sender.send(compute())));
    tokio::task::spawn_blocking(task);
    result.await.map_err(|_| BackendError::Stopped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use futures_util::future::{join, join_all};

    fn client(connection: usize) -> ClientId {
        ClientId::new([192, 0, 2, 1].into(), connection)
    }

    #[tokio::test]
    async fn one_client_cannot_take_all_threads() {
        let (long_work, gate) = (LongWork::new(), Arc::new(tokio::sync::RwLock::new(())));
        let closed = gate.write().await;
        let busy = join_all((0..20).map(|_| {
            let gate = Arc::clone(&gate);
            long_work.run(client(1), Work::Long, move |_| {
                drop(gate.blocking_read());
                Ok::<_, BackendError>(())
            })
        }));
        let other = async {
            let work = long_work.run(client(2), Work::Long, |_| Ok::<_, BackendError>(()));
            let result = crate::wait::wait_for("the work of the other client", work).await;
            drop(closed);
            result
        };
        let (busy, other) = join(busy, other).await;
        assert!(other.is_ok() && busy.iter().all(Result::is_ok));
    }

    #[tokio::test]
    async fn the_first_poll_starts_only_small_work() {
        for (work, is_small) in [
            (Work::Copy(SMALL_RESPONSE_BYTES), true),
            (Work::Copy(SMALL_RESPONSE_BYTES + 1), false),
            (Work::Parse(SMALL_INPUT_BYTES + 1), false),
            (Work::Estimate(SMALL_COMMAND_BYTES + 1), false),
            (Work::Long, false),
        ] {
            let (sender, started) = tokio::sync::oneshot::channel();
            let long_work = LongWork::new();
            let running = long_work.run(client(3), work, move |_| Ok::<_, BackendError>(sender.send(())));
            assert_eq!(running.now_or_never().is_some(), is_small, "{work:?}");
            assert_eq!(started.await.is_ok(), is_small, "{work:?}");
        }
    }
}
