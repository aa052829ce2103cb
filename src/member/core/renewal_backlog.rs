//! Keeps a member useful while it gets more keep-alives than the cluster can apply.
//!
//! In the replica, a backlog of keep-alives would delay all other writes and the expiry of dead leases. It would
//! also grow by itself, because the leader renews the lease of a late keep-alive a second time. So the replica gets
//! only a limited number, and the others wait here in their order. Each lease is then renewed less often.
//!
//! Only the replica can keep a lease alive while its keep-alive waits. So a keep-alive passes the limit before its
//! lease is in danger, and all of them do while the cluster applies no entries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Number of keep-alives in the replica from which further ones wait. More would delay other writes for longer.
const RUNNING_MAX: usize = 4096;

/// A keep-alive passes the limit this many election timeouts before its lease ends.
const MARGIN_TIMEOUTS: u32 = 2;

/// What decides whether a keep-alive has to wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) now: Duration,
    /// Number of keep-alives that the replica has not answered yet.
    pub(super) running: usize,
    /// Number of leases in the cluster.
    pub(super) leases: usize,
}

struct Waiting<R> {
    arrived: Duration,
    /// When it passes the limit.
    due: Duration,
    request: R,
}

/// The keep-alives `R` that the replica has not got yet.
pub(super) struct RenewalBacklog<R> {
    election_timeout: Duration,
    /// By their number, which follows their arrival.
    waiting: BTreeMap<u64, Waiting<R>>,
    by_due: BTreeSet<(Duration, u64)>,
    next_number: u64,
    /// The last applied entry, and when it was applied.
    progress: (u64, Duration),
}

impl<R> RenewalBacklog<R> {
    pub(super) fn new(election_timeout: Duration) -> Self {
        let (waiting, by_due, progress) = Default::default();
        Self { election_timeout, waiting, by_due, next_number: 0, progress }
    }

    pub(super) fn on_applied(&mut self, index: u64, now: Duration) {
        if index != self.progress.0 {
            self.progress = (index, now);
        }
    }

    /// Whether a new keep-alive may skip the backlog.
    pub(super) fn is_open(&self, load: Load) -> bool {
        self.waiting.is_empty() && load.running < RUNNING_MAX
    }

    /// Adds a keep-alive whose lease ends after `left`.
    pub(super) fn push(&mut self, request: R, left: Duration, now: Duration) {
        let due = now + left.saturating_sub(self.election_timeout * MARGIN_TIMEOUTS);
        self.waiting.insert(self.next_number, Waiting { arrived: now, due, request });
        self.by_due.insert((due, self.next_number));
        self.next_number += 1;
    }

    /// Whether [`Self::pop`] would return a keep-alive.
    pub(super) fn has_next(&self, load: Load) -> bool {
        self.next(load).is_some()
    }

    /// Removes a keep-alive that the replica should get now.
    pub(super) fn pop(&mut self, load: Load) -> Option<R> {
        let number = self.next(load)?;
        let Waiting { due, request, .. } = self.waiting.remove(&number)?;
        self.by_due.remove(&(due, number));
        Some(request)
    }

    fn next(&self, load: Load) -> Option<u64> {
        let &(due, most_urgent) = self.by_due.first()?;
        if due <= load.now {
            return Some(most_urgent);
        }
        let has_stalled = load.now >= self.progress.1 + self.election_timeout;
        // A stream sends one keep-alive of a lease at a time. Only clients that give up can add more.
        let is_flooded = self.waiting.len() > load.leases;
        let oldest = self.waiting.keys().next().copied();
        oldest.filter(|_| load.running < RUNNING_MAX || has_stalled || is_flooded)
    }

    /// Whether the backlog is more than a burst, so that the cluster should get no further leases.
    pub(super) fn is_long(&self, now: Duration) -> bool {
        self.waiting.values().next().is_some_and(|oldest| now >= oldest.arrived + self.election_timeout / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    const FULL: Load = Load { now: ms(0), running: RUNNING_MAX, leases: 100 };

    /// Each keep-alive is named after the seconds that its lease has left.
    fn backlog(seconds_left: &[u64]) -> RenewalBacklog<u64> {
        let mut backlog = RenewalBacklog::new(ms(1000));
        for left in seconds_left {
            backlog.push(*left, Duration::from_secs(*left), ms(0));
        }
        backlog
    }

    /// Passes keep-alives to the replica, as the driver does.
    fn take(backlog: &mut RenewalBacklog<u64>, mut load: Load) -> Vec<u64> {
        let mut taken = Vec::new();
        while backlog.has_next(load) {
            taken.push(backlog.pop(load).unwrap());
            load.running += 1;
        }
        taken
    }

    #[test]
    fn keep_alives_wait_until_there_is_room_or_a_reason_to_pass() {
        let cases: [(&str, Load, u64, &[u64]); 7] = [
            ("no room", FULL, 0, &[]),
            ("room for two", Load { running: RUNNING_MAX - 2, ..FULL }, 0, &[60, 7]),
            ("no lease is in danger", Load { now: ms(999), ..FULL }, 999, &[]),
            ("a lease is in danger", Load { now: ms(1000), ..FULL }, 999, &[3]),
            ("two leases are in danger", Load { now: ms(5000), ..FULL }, 4999, &[3, 7]),
            ("no entry is applied", Load { now: ms(1000), ..FULL }, 0, &[3, 60, 7, 10]),
            ("more keep-alives than leases", Load { leases: 3, ..FULL }, 0, &[60]),
        ];
        for (case, load, applied_at, expected) in cases {
            let mut backlog = backlog(&[60, 7, 3, 10]);
            backlog.on_applied(1, ms(applied_at));
            backlog.on_applied(1, load.now);
            assert_eq!(take(&mut backlog, load), expected, "{case}");
        }
    }

    #[test]
    fn short_and_unknown_leases_never_wait() {
        assert_eq!(take(&mut backlog(&[60, 2, 0]), FULL), [2, 0]);
    }

    #[test]
    fn new_keep_alives_and_leases_wait_behind_a_backlog() {
        let (mut backlog, idle) = (backlog(&[60]), Load { running: 0, ..FULL });
        assert!(!backlog.is_open(idle));
        assert_eq!([backlog.is_long(ms(249)), backlog.is_long(ms(250))], [false, true]);

        assert_eq!(take(&mut backlog, idle), [60]);
        assert_eq!([backlog.is_open(idle), backlog.is_open(FULL)], [true, false]);
        assert!(!backlog.is_long(ms(250)));
    }
}
