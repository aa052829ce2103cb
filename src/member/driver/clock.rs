//! Times that the driver reports to the threads that serve clients.

use crate::member::ClockReading;
use crate::store::ClusterTime;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// Computes the cluster time from the monotonic clock of this member.
#[derive(Debug)]
pub(crate) struct ClusterClock {
    origin: Instant,
    /// Cluster time minus monotonic time, in microseconds. Updated by the driver.
    offset_micros: AtomicI64,
    /// When the driver last ran, in microseconds of monotonic time.
    driver_ran: AtomicU64,
    /// When the watchdog last saw it apply a request, in the same unit.
    progressed: AtomicU64,
    /// When this member last had contact with a leader, in microseconds of monotonic time. 0 means
    /// never.
    leader_contact: AtomicU64,
}

impl ClusterClock {
    pub(crate) fn new() -> Self {
        Self {
            origin: Instant::now(),
            offset_micros: AtomicI64::new(0),
            driver_ran: AtomicU64::new(0),
            progressed: AtomicU64::new(0),
            leader_contact: AtomicU64::new(0),
        }
    }

    /// Monotonic time since the start of the member, for the replica.
    pub(crate) fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    pub(crate) fn set_offset(&self, micros: i64) {
        self.offset_micros.store(micros, Ordering::Relaxed);
    }

    /// The driver has run at this monotonic time.
    pub(crate) fn on_driver_ran(&self, now: Duration, leader_contact: Option<Duration>) {
        let micros = |time: Duration| time.as_micros() as u64;
        self.driver_ran.store(micros(now), Ordering::Relaxed);
        self.leader_contact.store(leader_contact.map_or(0, |time| micros(time).max(1)), Ordering::Relaxed);
    }

    /// The monotonic time at which the driver last ran.
    pub(crate) fn driver_ran(&self) -> Duration {
        Duration::from_micros(self.driver_ran.load(Ordering::Relaxed))
    }

    /// Time since the driver last ran.
    pub(crate) fn driver_delay(&self) -> Duration {
        self.now().saturating_sub(self.driver_ran())
    }

    /// The driver has applied a request, but may be far from the end of its turn.
    pub(crate) fn on_progress(&self) {
        self.progressed.store(self.now().as_micros() as u64, Ordering::Relaxed);
    }

    /// Time since the driver last ran or applied a request.
    pub(crate) fn since_progress(&self) -> Duration {
        let progressed = Duration::from_micros(self.progressed.load(Ordering::Relaxed));
        self.now().saturating_sub(progressed.max(self.driver_ran()))
    }

    /// Time since the last contact with a leader. `None` if there was none since the start.
    pub(crate) fn since_leader_contact(&self) -> Option<Duration> {
        let contact = Some(self.leader_contact.load(Ordering::Relaxed)).filter(|micros| *micros > 0)?;
        Some(self.now().saturating_sub(Duration::from_micros(contact)))
    }

    /// Returns the cluster time and the wall-clock time, both at the last full millisecond of
    /// cluster time. The expiration time of a key is therefore the same in every response.
    pub(crate) fn read(&self) -> ClockReading {
        let wall = SystemTime::now();
        let micros =
            (self.now().as_micros() as i64).saturating_add(self.offset_micros.load(Ordering::Relaxed));
        let micros = u64::try_from(micros).unwrap_or(0);
        let wall = wall.checked_sub(Duration::from_micros(micros % 1_000)).unwrap_or(wall);
        ClockReading { cluster: ClusterTime(micros / 1_000), wall }
    }
}
