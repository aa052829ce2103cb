//! The clock for the deadlines of locks and leases.
//!
//! `Instant` and tokio's timers stop while the machine is suspended, but the cluster keeps counting TTLs.

use serde::{Deserialize, Serialize};
use std::ops::{Add, Sub};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long after a resume [`BootTime::reached`] may still sleep.
const RESUME_CHECK: Duration = Duration::from_millis(250);

/// The time since the machine booted, including suspends. Its arithmetic saturates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(clippy::unsafe_derive_deserialize, reason = "the only unsafe code is inside `select!`")]
pub(crate) struct BootTime(Duration);

impl BootTime {
    pub(crate) const NEVER: Self = Self(Duration::MAX);

    pub(crate) fn now() -> Self {
        Self(rustix::time::clock_gettime(crate::system::BOOT_CLOCK).try_into().unwrap_or_default())
    }

    pub(crate) fn remaining(self) -> Duration {
        self.0.saturating_sub(Self::now().0)
    }

    pub(crate) fn has_passed(self) -> bool {
        self <= Self::now()
    }

    /// Converts this time for a timer that may fire late after a suspend. A past time becomes now.
    pub(crate) fn to_instant(self) -> Instant {
        let remaining = self.remaining().min(Duration::from_secs(u32::MAX.into()));
        Instant::now() + remaining
    }

    /// Waits until this time.
    pub(crate) async fn reached(self) {
        while !self.has_passed() {
            sleep(self.remaining().min(RESUME_CHECK)).await;
        }
    }

    /// Runs `work` until this time. Returns `None` if it has not finished by then.
    pub(crate) async fn limit<T>(self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.reached() => None,
        }
    }
}

impl Add<Duration> for BootTime {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

impl Sub<Duration> for BootTime {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self(self.0.saturating_sub(time))
    }
}
