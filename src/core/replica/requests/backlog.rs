//! Keeps a member useful while it gets more keep-alives than the cluster can apply.
//!
//! In the log, a backlog of keep-alives would delay all other writes, the expiry of dead leases, and the
//! heartbeats. So only a limited number are *running* (`load` sets the limit), and the others wait here. Each
//! lease is then renewed less often.
//!
//! Keep-alives leave in the order of their *turns*. The turn is when a third of the TTL has passed, and clients
//! usually renew. So repeated keep-alives, and those of a client that renews without a pause, use only the room
//! that the others leave. Their stream gets no answers meanwhile, and stops reading. After a stall, the leases
//! that clients would give up first go first, whichever stream was read first.
//!
//! Only the leader can keep a lease alive while its keep-alive waits. So a keep-alive passes the limit before
//! its lease is in danger.
//!
//! etcd's Go client and jetcd give up if the first keep-alive of a lease has no answer after 5 s, whatever the
//! TTL is. So its turn is at once, and it passes the limit soon. It cannot skip the backlog: a stream of new
//! leases would then fill the log. A member refuses grants during a long backlog, so few must pass the limit.

use crate::proto::command::request::Body;
use crate::replica::effects::Token;
use crate::replica::thresholds::Thresholds;
use crate::store::ClusterTime;
use crate::store::v3::Lease;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A keep-alive passes the limit this many election timeouts before its lease ends.
const MARGIN_TIMEOUTS: u32 = 2;

/// The first keep-alive of a lease passes the limit after this time.
const FIRST_WAIT: Duration = Duration::from_secs(2);

/// A member remembers at least this many grants, and at most twice as many. That takes about 2 MiB.
const GRANTS_KEPT: usize = 1 << 15;

/// The turn of a keep-alive, and a number that follows its arrival.
type Place = (Duration, u64);

#[derive(Debug)]
struct Waiting {
    arrived: Duration,
    /// When it passes the limit.
    due: Duration,
    token: Token,
    body: Body,
}

/// The keep-alives that are not pending yet.
#[derive(Debug)]
pub(super) struct Backlog {
    margin: Duration,
    /// Boxed, because the map moves its values.
    waiting: BTreeMap<Place, Box<Waiting>>,
    by_due: BTreeSet<(Duration, Place)>,
    next_number: u64,
    /// The initial deadlines of the latest leases, in two generations. A lease that still has its initial
    /// deadline was never renewed, through any member.
    grants: [BTreeMap<i64, ClusterTime>; 2],
}

impl Backlog {
    pub(super) fn new(election_timeout: Duration) -> Self {
        let (waiting, by_due, grants) = Default::default();
        Self { margin: election_timeout * MARGIN_TIMEOUTS, waiting, by_due, next_number: 0, grants }
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn on_granted(&mut self, lease: Lease) {
        if self.grants[0].len() >= GRANTS_KEPT {
            self.grants[1] = std::mem::take(&mut self.grants[0]);
        }
        self.grants[0].insert(lease.id, lease.deadline);
    }

    /// Whether this is the first keep-alive of a lease. Returns `true` at most once for each grant.
    fn take_first(&mut self, lease: &Lease) -> bool {
        self.grants.iter_mut().any(|grants| grants.remove(&lease.id) == Some(lease.deadline))
    }

    /// Adds a keep-alive at the cluster time `time`. Without a lease, it does not wait: this member may not
    /// have applied the grant yet.
    pub(super) fn push(
        &mut self,
        token: Token,
        body: Body,
        lease: Option<Lease>,
        time: ClusterTime,
        now: Duration,
    ) {
        let is_first = lease.as_ref().is_some_and(|lease| self.take_first(lease));
        let (left, ttl) = lease.map_or_else(Default::default, |lease| {
            let left = Duration::from_millis(lease.deadline.0.saturating_sub(time.0));
            (left, Duration::from_secs(lease.ttl.unsigned_abs()))
        });
        let turn = (now + left).saturating_sub(ttl / 3 * 2);
        let due = turn.max(now + left.saturating_sub(self.margin));
        let (turn, due) = if is_first { (turn.min(now), due.min(now + FIRST_WAIT)) } else { (turn, due) };
        let place = (turn, self.next_number);
        self.next_number += 1;
        self.waiting.insert(place, Box::new(Waiting { arrived: now, due, token, body }));
        self.by_due.insert((due, place));
    }

    /// Removes a keep-alive that should run now. The cluster has this number of `leases`.
    pub(super) fn pop(&mut self, has_room: bool, leases: usize, now: Duration) -> Option<(Token, Body)> {
        let &(due, most_urgent) = self.by_due.first()?;
        // Streams that have ended leave their keep-alives here, so the memory needs a bound.
        let is_full = self.len() > leases.max(Thresholds::DEFAULT.pending_requests);
        let (place, waiting) = if due <= now {
            self.waiting.remove_entry(&most_urgent)?
        } else if has_room || is_full {
            self.waiting.pop_first()?
        } else {
            return None;
        };
        self.by_due.remove(&(waiting.due, place));
        Some((waiting.token, waiting.body))
    }

    /// How long the first keep-alive has waited since its turn. A client that was late is no delay.
    pub(super) fn delay(&self, now: Duration) -> Duration {
        let since = self.waiting.first_key_value().map(|((turn, _), first)| first.arrived.max(*turn));
        since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Fails all keep-alives.
    pub(super) fn drain(&mut self, failed: impl FnMut(Token)) {
        self.by_due.clear();
        std::mem::take(&mut self.waiting).into_values().map(|waiting| waiting.token).for_each(failed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::command::WriteV3;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Each lease has a TTL and a time left, in seconds. That time is the token of its keep-alive.
    fn backlog(leases: &[(i64, u64)]) -> Backlog {
        let mut backlog = Backlog::new(ms(1000));
        for &(ttl, left) in leases {
            let lease = Lease { id: 1, ttl, deadline: ClusterTime(left * 1000), restarts: 0 };
            let body = Body::WriteV3(WriteV3::default());
            backlog.push(Token(left), body, (ttl > 0).then_some(lease), ClusterTime(0), ms(0));
        }
        backlog
    }

    fn take(backlog: &mut Backlog, room: usize, now: Duration) -> Vec<u64> {
        (0..).map_while(|taken| backlog.pop(taken < room, 0, now)).map(|(token, _)| token.0).collect()
    }

    #[test]
    fn keep_alives_wait_until_there_is_room_or_their_lease_is_in_danger() {
        let cases: [(&str, usize, u64, &[u64]); 5] = [
            ("no room", 0, 0, &[]),
            ("room for two", 2, 0, &[60, 7]),
            ("no lease is in danger", 0, 999, &[]),
            ("a lease is in danger", 0, 1000, &[3]),
            ("two leases are in danger", 0, 5000, &[3, 7]),
        ];
        for (case, room, now, expected) in cases {
            let mut backlog = backlog(&[(90, 60), (15, 7), (9, 3), (15, 10)]);
            assert_eq!(take(&mut backlog, room, ms(now)), expected, "{case}");
        }
    }

    #[test]
    fn short_and_unknown_leases_do_not_wait() {
        assert_eq!(take(&mut backlog(&[(90, 60), (3, 2), (0, 0)]), 0, ms(0)), [2, 0]);
    }

    #[test]
    fn keep_alives_of_fresh_leases_go_last_and_are_no_delay() {
        let mut backlog = backlog(&[(600, 599), (3, 3), (9, 9), (9, 6)]);
        assert_eq!(backlog.delay(ms(900)), ms(900));
        assert_eq!(take(&mut backlog, 1, ms(900)), [6]);
        assert_eq!(backlog.delay(ms(900)), ms(0));
        assert_eq!(take(&mut backlog, 3, ms(900)), [3, 9, 599]);
    }

    #[test]
    fn the_latest_keep_alive_goes_first_but_only_its_wait_is_a_delay() {
        let (mut backlog, now) = (Backlog::new(ms(1000)), ms(60_000));
        for left in [6, 3, 5] {
            let lease = Lease { id: 1, ttl: 9, deadline: ClusterTime(left * 1000), restarts: 0 };
            backlog.push(Token(left), Body::WriteV3(WriteV3::default()), Some(lease), ClusterTime(0), now);
        }
        assert_eq!(backlog.delay(now + ms(100)), ms(100));
        assert_eq!(take(&mut backlog, 3, now), [3, 5, 6]);
    }

    #[test]
    fn only_the_first_keep_alive_of_a_lease_has_its_turn_at_once() {
        let mut backlog = Backlog::new(ms(1000));
        let lease = |id, deadline| Lease { id, ttl: 60, deadline: ClusterTime(deadline), restarts: 0 };
        (1..=3).for_each(|id| backlog.on_granted(lease(id, 60_000)));
        let (new, renewed_elsewhere) = (lease(1, 60_000), lease(2, 60_500));
        for (token, lease) in [(1, renewed_elsewhere), (2, new), (3, new), (4, lease(3, 60_000))] {
            let body = Body::WriteV3(WriteV3::default());
            backlog.push(Token(token), body, Some(lease), ClusterTime(1000), ms(0));
        }
        assert_eq!(backlog.delay(ms(300)), ms(300));
        assert_eq!(take(&mut backlog, 1, ms(1999)), [2]);
        assert_eq!(take(&mut backlog, 0, ms(2000)), [4]);
    }

    #[test]
    fn the_size_is_limited() {
        let mut backlog = backlog(&vec![(90, 60); Thresholds::DEFAULT.pending_requests + 2]);
        assert!(
            backlog.pop(false, Thresholds::DEFAULT.pending_requests + 2, ms(0)).is_none(),
            "each lease may have one"
        );
        assert_eq!(take(&mut backlog, 0, ms(0)).len(), 2);
    }
}
