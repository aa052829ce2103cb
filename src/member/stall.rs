//! Whether a thread on which all clients depend has stalled. `driver::watchdog` decides that.

use super::error::BackendError;
use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use tokio::sync::Notify;

/// A [`Notify`] locks a mutex for each waiter, so the threads spread their requests over this many.
const SHARDS: usize = 16;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static OWN_SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

/// Aligned, so that no two locks share a cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard(Notify);

/// A thread that the watchdog observes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Thread {
    Core = 1,
    Watches = 2,
}

impl Display for Thread {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Core => "the thread that runs Raft",
            Self::Watches => "the thread that delivers events to watchers",
        })
    }
}

/// Shared by the core thread, its watchdog, and the requests that wait for the core.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    /// A [`Thread`], or 0.
    thread: AtomicU8,
    began: [Shard; SHARDS],
    /// Where the kernel reports the state of the core thread.
    pub state_file: OnceLock<PathBuf>,
    /// Whether the core thread reads or writes a note.
    pub uses_disk: AtomicBool,
}

impl Stall {
    pub(crate) fn is_active(&self) -> bool {
        self.thread().is_some()
    }

    /// The thread that has stalled.
    pub(crate) fn thread(&self) -> Option<Thread> {
        let stalled = self.thread.load(Ordering::SeqCst);
        [Thread::Core, Thread::Watches].into_iter().find(|thread| *thread as u8 == stalled)
    }

    /// Returns whether a stall has just begun.
    pub(crate) fn set(&self, stalled: Option<Thread>) -> bool {
        let begins = self.thread.swap(stalled.map_or(0, |thread| thread as u8), Ordering::SeqCst) == 0
            && stalled.is_some();
        if begins {
            self.began.iter().for_each(|shard| shard.0.notify_waiters());
        }
        begins
    }

    /// Waits until a thread has stalled.
    pub(crate) async fn wait(&self) {
        // It gets notifications from its creation on, so none is lost after the check.
        let began = OWN_SHARD.with(|shard| self.began[*shard].0.notified());
        if !self.is_active() {
            began.await;
        }
    }

    /// Waits for an answer of the core. The core runs the request timeouts itself, so a stall counts as a timeout.
    pub(crate) async fn limit<T>(&self, answer: impl Future<Output = T>) -> Result<T, BackendError> {
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            () = self.wait() => Err(BackendError::Timeout),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn a_stall_ends_the_requests_of_all_threads() {
        let stall = Stall::default();
        let mut requests = [(); SHARDS + 1].map(|()| stall.limit(std::future::pending::<()>()).boxed());
        std::thread::scope(|scope| {
            for request in &mut requests {
                scope.spawn(move || assert!(request.now_or_never().is_none()));
            }
        });
        stall.set(Some(Thread::Core));
        for request in requests {
            assert!(matches!(request.now_or_never(), Some(Err(BackendError::Timeout))));
        }
    }
}
