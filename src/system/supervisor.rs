//! Starts the threads and long-lived tasks of a member, and notices their panics.
//!
//! std and tokio report a panic only to the owner of the `JoinHandle`, and a member must not look healthy
//! without one of its parts. So each start has a [`Supervisor`], and the driver stops when it reports a panic.
//!
//! Threads and tasks inherit the supervisor and the log span from the code that starts them here. The task of a
//! client connection has no supervisor: its panic only closes that connection.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use tokio::sync::SetOnce;
use tracing::{Instrument as _, Span};

tokio::task_local! {
    static CURRENT: Supervisor;
}

/// Records the name of the first thread or task that has panicked. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Supervisor(Arc<SetOnce<&'static str>>);

impl Supervisor {
    /// Returns the supervisor of the caller. Outside of a member, it is one that nobody observes.
    pub(crate) fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Runs `start` under a new supervisor. Fails with the name of a part that panics before `start` ends.
    pub(crate) async fn run<T>(start: impl Future<Output = T>) -> Result<T, &'static str> {
        let supervisor = Self::default();
        tokio::select! {
            name = supervisor.0.wait() => Err(*name),
            started = CURRENT.scope(supervisor.clone(), start) => Ok(started),
        }
    }

    pub(crate) fn panicked(&self) -> Option<&'static str> {
        self.0.get().copied()
    }

    /// Waits for [`Self::panicked`].
    pub(crate) async fn await_panic(&self) -> &'static str {
        self.0.wait().await
    }

    /// Starts a thread.
    pub(crate) fn thread(
        &self,
        name: &'static str,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        let (supervisor, span) = (self.clone(), Span::current());
        Builder::new().name(name.into()).spawn(move || {
            let work = || CURRENT.sync_scope(supervisor.clone(), || span.in_scope(work));
            if catch_unwind(AssertUnwindSafe(work)).is_err() {
                _ = supervisor.0.set(name);
            }
        })
    }

    /// Returns a task for the caller to spawn on its runtime or in its `JoinSet`.
    pub(crate) fn task(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        self.boxed_task(name, work.boxed())
    }

    fn boxed_task(&self, name: &'static str, work: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let (supervisor, work) = (self.clone(), CURRENT.scope(self.clone(), work.in_current_span()));
        Box::pin(async move {
            if AssertUnwindSafe(work).catch_unwind().await.is_err() {
                _ = supervisor.0.set(name);
            }
        })
    }
}

/// [`Supervisor::thread`] with the supervisor of the caller.
pub(crate) fn thread(name: &'static str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    Supervisor::current().thread(name, work)
}

/// [`Supervisor::task`] with the supervisor of the caller.
pub(crate) fn task(
    name: &'static str,
    work: impl Future<Output = ()> + Send + 'static,
) -> BoxFuture<'static, ()> {
    Supervisor::current().task(name, work)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wait::wait_for;

    #[tokio::test]
    async fn the_panic_of_a_descendant_fails_the_start() {
        let runtime = tokio::runtime::Handle::current();
        let start = Supervisor::run(async {
            let child = move || drop(runtime.spawn(task("grandchild", async { panic!("on purpose") })));
            tokio::spawn(task("parent", async { drop(thread("child", child).unwrap()) }));
            std::future::pending::<()>().await;
        });
        assert_eq!(wait_for("the panic", start).await, Err("grandchild"));
    }

    #[test]
    fn only_the_first_panic_is_recorded() {
        let supervisor = Supervisor::default();
        supervisor.thread("returns", || {}).unwrap().join().unwrap();
        assert_eq!(supervisor.panicked(), None);
        for name in ["first", "second"] {
            supervisor.thread(name, || panic!("on purpose")).unwrap().join().unwrap();
        }
        assert_eq!(supervisor.panicked(), Some("first"));
    }
}
