//! The one way to wait in a test.
//!
//! A slow or paused machine must not fail a test, so the only deadline is [`HANG`]. A test that
//! needs an upper bound of time is named `timed_*` and ignored; `tests/run timed` runs it alone.

use std::fmt::Debug;
use std::panic::Location;
use std::time::{Duration, Instant};

/// A wait that takes this long is a hang. Also the timeout of clients, unless a test is about it.
pub const HANG: Duration = Duration::from_secs(180);

/// [`HANG`] as the value of a flag.
pub const HANG_FLAG: &str = "180s";

/// The result of one look at a condition: `true`, `Some` or `Ok` ends the wait.
pub trait Observation {
    type Value;

    /// The error describes what was seen instead.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Observation for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Debug> Observation for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| format!("; last seen: {error:?}"))
    }
}

/// Blocks until `look` sees the condition, and returns its value.
#[track_caller]
pub fn wait_until<O: Observation>(what: &str, mut look: impl FnMut() -> O) -> O::Value {
    let wait = Wait::new(what);
    loop {
        match look().into_result() {
            Ok(value) => return value,
            Err(seen) => std::thread::sleep(wait.next_pause(&seen)),
        }
    }
}

/// [`wait_until`] for async tests.
#[track_caller]
pub fn eventually<O: Observation>(
    what: &str,
    mut look: impl AsyncFnMut() -> O,
) -> impl Future<Output = O::Value> {
    let wait = Wait::new(what);
    async move {
        loop {
            let pause = match wait.limit(look()).await.into_result() {
                Ok(value) => return value,
                Err(seen) => wait.next_pause(&seen),
            };
            tokio::time::sleep(pause).await;
        }
    }
}

/// Awaits `work`, and fails the test if it hangs.
#[track_caller]
pub fn wait_for<F: IntoFuture>(what: &str, work: F) -> impl Future<Output = F::Output> + use<F> {
    let (wait, work) = (Wait::new(what), Box::pin(work.into_future()));
    async move { wait.limit(work).await }
}

struct Wait {
    what: String,
    caller: &'static Location<'static>,
    started: Instant,
}

impl Wait {
    #[track_caller]
    fn new(what: &str) -> Self {
        Self { what: what.to_owned(), caller: Location::caller(), started: Instant::now() }
    }

    /// The pauses grow, so that a short wait ends promptly and a long one costs little CPU time.
    fn next_pause(&self, seen: &str) -> Duration {
        let waited = self.started.elapsed();
        if waited > HANG {
            self.fail(seen);
        }
        (waited / 10).clamp(Duration::from_millis(5), Duration::from_millis(200))
    }

    async fn limit<F: Future>(&self, work: F) -> F::Output {
        tokio::time::timeout(HANG, work).await.unwrap_or_else(|_| self.fail(""))
    }

    fn fail(&self, seen: &str) -> ! {
        panic!("{}: still waiting for {} after {HANG:?}{seen}", self.caller, self.what)
    }
}
