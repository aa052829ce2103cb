//! A key with a TTL does not expire early on any clock, and expires soon after its deadline.
//!
//! - Not early: between the request and the expiry, there was a leader for at least the TTL. Clocks
//!   that run fast or jumped reduce this time.
//! - Not late: when the key expires, cluster time exceeds its deadline by at most `late_ms_max`.
//!   This allows for slow disks, paused leaders and elections. Only a restart moves a deadline, and only
//!   ahead. An entry expires a limited number of keys, so a key that waits behind a full entry is late only
//!   from that entry on.
//!
//! In the last phase of a run, all keys must expire. This checks that cluster time advances while
//! there is a leader.

use quorate_core::store::{Action, Event, Key};
use std::collections::HashMap;

/// The total time with a leader, and the total of all clock jumps.
pub type Moment = (u64, u64);

pub struct TimesToLive {
    drift_permille: u64,
    late_ms_max: u64,
    expiries_per_entry: u32,
    /// The time of the last entry that has expired keys, and their number.
    last_entry: (u64, u32),
    /// The time of the last full entry before that one.
    full_at: u64,
    /// Total time with a leader.
    led_ms: u64,
    /// Total of all clock jumps.
    jumped_ms: u64,
    /// `led_ms` and `jumped_ms` at the time of each request, by key and TTL. Requests for the same
    /// key have different TTLs.
    requested: HashMap<(Key, u64), (u64, u64)>,
    /// Number of expired keys.
    pub expired: u64,
    /// How many of them had a TTL that began again.
    pub restarted: u64,
    /// Maximum delay of an expiry.
    pub latest_ms: u64,
}

impl TimesToLive {
    pub fn new(drift_permille: u64, late_ms_max: u64, expiries_per_entry: u32) -> Self {
        Self {
            drift_permille,
            late_ms_max,
            expiries_per_entry,
            last_entry: (0, 0),
            full_at: 0,
            led_ms: 0,
            jumped_ms: 0,
            requested: HashMap::new(),
            expired: 0,
            restarted: 0,
            latest_ms: 0,
        }
    }

    pub fn time_passed(&mut self, ms: u64, led: bool) {
        if led {
            self.led_ms += ms;
        }
    }

    pub fn clock_jumped(&mut self, ms: u64) {
        self.jumped_ms += ms;
    }

    pub fn now(&self) -> Moment {
        (self.led_ms, self.jumped_ms)
    }

    /// The most cluster time that can have passed since a moment.
    pub fn elapsed_max(&self, (led, jumped): Moment) -> u64 {
        let led = self.led_ms - led;
        led + led * self.drift_permille / 1_000 + (self.jumped_ms - jumped) + 2
    }

    pub fn requested(&mut self, key: Key, ttl: u64) {
        let before = self.requested.insert((key, ttl), (self.led_ms, self.jumped_ms));
        assert!(before.is_none(), "requests for a key must have different TTLs");
    }

    /// Call when the first member applies an event. `event_at` returns the event at an index.
    /// For an expiry, returns the cluster time at which it was due.
    pub fn applied<'a>(&mut self, event: &Event, event_at: impl Fn(u64) -> Option<&'a Event>) -> Option<u64> {
        if event.action != Action::Expire {
            return None;
        }
        let before = event.prev_node.as_ref().expect("an expired key has a previous node");
        let deadline = before.deadline().expect("an expired key had a deadline").0;
        let key = &event.node.to_key();
        // `leases` checks that a lease does not expire early.
        if before.lease() == 0 {
            let written = event_at(before.modified()).expect("an expired key was written");
            let first_deadline = written.node.deadline().expect("it was written with a TTL").0;
            let is_restarted = before.parts().ttl.restarts() > 0;
            assert_eq!(deadline.cmp(&first_deadline), is_restarted.cmp(&false), "the deadline of {key:?}");
            self.restarted += u64::from(is_restarted);
            let ttl = first_deadline - written.time.0;
            let elapsed = self.elapsed_max(self.requested[&(key.clone(), ttl)]);
            assert!(elapsed >= ttl, "{key:?} expired after at most {elapsed} of its {ttl} ms");
        }
        assert!(event.time.0 >= deadline, "{key:?} expired before its deadline by cluster time");
        if self.last_entry.0 != event.time.0 {
            let (time, count) = std::mem::replace(&mut self.last_entry, (event.time.0, 0));
            if count >= self.expiries_per_entry {
                self.full_at = time;
            }
        }
        self.last_entry.1 += 1;
        let due = deadline.max(self.full_at);
        let late = event.time.0 - due;
        self.expired += 1;
        self.latest_ms = self.latest_ms.max(late);
        assert!(late <= self.late_ms_max, "{key:?} expired {late} ms late");
        Some(due)
    }
}
