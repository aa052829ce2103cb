//! Runs short calls, and the receivers of all requests, in the task of their connection.
//!
//! With its own task, a call goes back and forth between tasks, and often between threads: the
//! connection reads it, the stream answers it, and the connection writes the answer.
//!
//! Other calls keep their own task. tokio gives each task a budget per turn, and a busy stream,
//! such as a watch that searches the history, would use up that of the connection again and again.

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::task::AtomicWaker;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use tracing::Instrument as _;

/// The connection and its streams take turns at most this often before other tasks may run.
const PASSES_MAX: usize = 3;

/// Starts the work of streams. Only their connection may use it, because it does not wake its task.
#[derive(Clone, Default)]
pub(super) struct Spawner(Arc<Mutex<Vec<BoxFuture<'static, ()>>>>);

impl Spawner {
    /// Work is short if it needs little processor time between two events of its connection.
    pub(super) fn spawn(&self, is_short: bool, work: impl Future<Output = ()> + Send + 'static) {
        if is_short {
            self.lock().push(Box::pin(work));
        } else {
            tokio::spawn(work.in_current_span());
        }
    }

    /// Only one task uses this, so it never waits.
    fn lock(&self) -> MutexGuard<'_, Vec<BoxFuture<'static, ()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Records that the connection or a stream can continue. Wakes their task only if it waits: tokio
/// would wake another thread for a task that wakes itself.
#[derive(Default)]
struct Signal {
    is_set: AtomicBool,
    waiting_task: AtomicWaker,
}

impl Signal {
    fn take(&self) -> bool {
        self.is_set.swap(false, Ordering::AcqRel)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_set.store(true, Ordering::Release);
        self.waiting_task.wake();
    }
}

/// The short work of one connection. Dropping this cancels it.
#[derive(Default)]
pub(super) struct Tasks {
    spawner: Spawner,
    streams: FuturesUnordered<BoxFuture<'static, ()>>,
    /// For the connection, and for the streams.
    signals: [Arc<Signal>; 2],
}

impl Tasks {
    pub(super) fn spawner(&self) -> Spawner {
        self.spawner.clone()
    }

    /// Runs the connection and its streams, until the connection ends. While `must_pause` returns
    /// true, this does nothing and arranges no wake-up.
    pub(super) async fn run<F: Future>(
        &mut self,
        mut connection: Pin<&mut F>,
        must_pause: impl Fn() -> bool,
    ) -> F::Output {
        let [connection_waker, streams_waker] = self.signals.clone().map(Waker::from);
        let [connection_signal, streams_signal] = &self.signals;
        std::future::poll_fn(|context| {
            for signal in &self.signals {
                signal.waiting_task.take();
            }
            for pass in 0..=PASSES_MAX {
                if must_pause() {
                    return Poll::Pending;
                }
                let new = std::mem::take(&mut *self.spawner.lock());
                if streams_signal.take() || !new.is_empty() {
                    self.streams.extend(new);
                    let mut context = Context::from_waker(&streams_waker);
                    while self.streams.poll_next_unpin(&mut context) == Poll::Ready(Some(())) {}
                }
                if pass < PASSES_MAX && (connection_signal.take() || pass == 0) {
                    let output = connection.as_mut().poll(&mut Context::from_waker(&connection_waker));
                    if output.is_ready() {
                        return output;
                    }
                }
            }
            for signal in &self.signals {
                signal.waiting_task.register(context.waker());
                if signal.is_set.load(Ordering::Acquire) {
                    context.waker().wake_by_ref();
                }
            }
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::sync::atomic::AtomicUsize;
    use tokio::sync::oneshot;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    impl Wakes {
        fn poll<F: Future>(self: &Arc<Self>, future: Pin<&mut F>) -> Poll<F::Output> {
            future.poll(&mut Context::from_waker(&Arc::clone(self).into()))
        }

        fn count(&self) -> usize {
            self.0.load(Ordering::Relaxed)
        }
    }

    /// A connection with one stream, which passes on what it receives.
    async fn forward(spawner: Spawner, input: oneshot::Receiver<u8>) -> u8 {
        let (sender, output) = oneshot::channel();
        spawner.spawn(true, async move { sender.send(input.await.unwrap()).unwrap() });
        output.await.unwrap()
    }

    #[test]
    fn the_task_is_woken_only_from_outside() {
        let (mut tasks, wakes, (sender, input)) =
            (Tasks::default(), Arc::<Wakes>::default(), oneshot::channel());
        let connection = pin!(forward(tasks.spawner(), input));
        let mut running = pin!(tasks.run(connection, || false));
        assert_eq!((wakes.poll(running.as_mut()), wakes.count()), (Poll::Pending, 0));
        sender.send(7).unwrap();
        assert_eq!(wakes.count(), 1);
        assert_eq!((wakes.poll(running), wakes.count()), (Poll::Ready(7), 1));
    }

    #[test]
    fn a_busy_stream_lets_other_tasks_run() {
        let (mut tasks, wakes) = (Tasks::default(), Arc::<Wakes>::default());
        tasks.spawner().spawn(
            true,
            std::future::poll_fn(|context| {
                context.waker().wake_by_ref();
                Poll::Pending
            }),
        );
        let connection = pin!(std::future::pending::<()>());
        assert_eq!(wakes.poll(pin!(tasks.run(connection, || false))), Poll::Pending);
        assert_eq!(wakes.count(), 1);
    }

    #[tokio::test]
    async fn a_long_stream_does_not_use_the_budget_of_the_connection() {
        let mut tasks = Tasks::default();
        tasks.spawner().spawn(false, async {
            loop {
                tokio::task::coop::consume_budget().await;
            }
        });
        let connection = pin!(tokio::time::sleep(std::time::Duration::from_millis(1)));
        tasks.run(connection, || false).await;
        assert!(tasks.streams.is_empty());
    }

    #[test]
    fn a_new_stream_does_not_start_during_a_pause() {
        let (mut tasks, wakes, (sender, input)) =
            (Tasks::default(), Arc::<Wakes>::default(), oneshot::channel());
        let (spawner, is_paused) = (tasks.spawner(), AtomicBool::new(false));
        sender.send(7).unwrap();
        let connection = pin!(async {
            is_paused.store(true, Ordering::Relaxed);
            forward(spawner, input).await
        });
        let mut running = pin!(tasks.run(connection, || is_paused.load(Ordering::Relaxed)));
        assert_eq!(wakes.poll(running.as_mut()), Poll::Pending);
        is_paused.store(false, Ordering::Relaxed);
        assert_eq!(wakes.poll(running), Poll::Ready(7));
    }
}
