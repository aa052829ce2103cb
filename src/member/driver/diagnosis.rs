//! Logs problems of other members, and an overload: once when one has lasted for a while, and once when it has ended.

use crate::member::PeerTraffic;
use crate::member::peers::connections::Peers;
use crate::replica::{MemberInfo, Replica};
use std::collections::BTreeMap;
use std::time::Duration;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// A problem, or its end, is logged after this time.
const PATIENCE: Duration = Duration::from_secs(10);

/// A member is far behind if it lacks more committed entries.
const LAG_MAX: u64 = 1_000;

/// Messages are slow if the last one took longer until its acknowledgement, and longer than two
/// heartbeat intervals.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(250);

/// A condition that must last before it counts.
#[derive(Debug, Default)]
struct Problem {
    /// Whether the last line says that the problem exists.
    is_logged: bool,
    /// Since when that line has been wrong.
    wrong_since: Option<Duration>,
}

impl Problem {
    /// Returns whether to write a line.
    fn observe(&mut self, now: Duration, exists: bool) -> bool {
        if exists == self.is_logged {
            self.wrong_since = None;
            return false;
        }
        let since = *self.wrong_since.get_or_insert(now);
        let has_lasted = now.saturating_sub(since) >= PATIENCE;
        if has_lasted {
            *self = Self { is_logged: exists, wrong_since: None };
        }
        has_lasted
    }
}

/// The known problems.
#[derive(Debug, Default)]
pub(crate) struct Diagnosis {
    checked_at: Duration,
    lagging: BTreeMap<u64, Problem>,
    slow: BTreeMap<u64, Problem>,
    one_way: BTreeMap<u64, Problem>,
    backlog: Problem,
}

impl Diagnosis {
    /// Called with each tick.
    pub(crate) fn check(&mut self, now: Duration, tick: Duration, replica: &Replica, peers: &Peers) {
        if now < self.checked_at + INTERVAL {
            return;
        }
        self.checked_at = now;
        self.check_lag(now, replica);
        self.check_backlog(now, replica);

        let traffic = peers.traffic().peers;
        self.slow.retain(|id, _| traffic.contains_key(id));
        self.one_way.retain(|id, _| traffic.contains_key(id));
        for (id, peer) in traffic {
            self.check_directions(now, id, &peer);
            self.check_round_trip(now, tick, id, &peer);
        }
    }

    fn check_lag(&mut self, now: Duration, replica: &Replica) {
        // Only the leader knows the progress of the others.
        let (progress, commit) = (replica.progress(), replica.status().commit);
        self.lagging.retain(|id, _| progress.contains_key(id));
        let state = replica.state();
        let is_spare = |id| {
            state.healing.is_some_and(|it| it.is_on)
                && state.members.get(&id).is_some_and(MemberInfo::is_spare)
        };
        for (id, matched) in progress {
            let entries = commit.saturating_sub(matched);
            // Self-healing drops a dead standby, so nobody has to start it.
            let is_behind = entries > LAG_MAX && !is_spare(id);
            let changed = self.lagging.entry(id).or_default().observe(now, is_behind);
            let member = format_args!("{id:x}");
            if changed && is_behind {
                tracing::warn!(
                    member,
                    entries,
                    "a member lacks many log entries: start it, or check its disk and its network"
                );
            } else if changed {
                tracing::info!(member, "the member has caught up with the log");
            }
        }
    }

    fn check_backlog(&mut self, now: Duration, replica: &Replica) {
        let backlog = replica.backlog(now);
        let changed = self.backlog.observe(now, backlog.is_long);
        if changed && backlog.is_long {
            tracing::warn!(
                waiting = backlog.waiting,
                delay_ms = backlog.delay.as_millis() as u64,
                "this member gets more keep-alives than the cluster can apply, and refuses new leases: add \
                 processor time, check the disks, or use longer TTLs"
            );
        } else if changed {
            tracing::info!("the cluster keeps up with the keep-alives again");
        }
    }

    fn check_directions(&mut self, now: Duration, id: u64, peer: &PeerTraffic) {
        let is_one_way = peer.connected != peer.is_calling;
        if self.one_way.entry(id).or_default().observe(now, is_one_way) && is_one_way {
            tracing::warn!(
                member = format_args!("{id:x}"),
                missing = if peer.connected { "from it" } else { "to it" },
                "connections with a member work in only one direction: a firewall must allow both"
            );
        }
    }

    fn check_round_trip(&mut self, now: Duration, tick: Duration, id: u64, peer: &PeerTraffic) {
        let is_slow = peer.connected && peer.latency.last > ROUND_TRIP_MAX.max(tick * 2);
        let changed = self.slow.entry(id).or_default().observe(now, is_slow);
        let member = format_args!("{id:x}");
        if changed && is_slow {
            tracing::warn!(
                member,
                round_trip_ms = peer.latency.last.as_millis() as u64,
                "messages to a member are slow: check the network to it, and whether its machine is overloaded"
            );
        } else if changed {
            tracing::info!(member, "messages to the member are fast again");
        }
    }
}

#[cfg(test)]
#[test]
fn a_problem_is_logged_once_when_it_lasts() {
    let mut problem = Problem::default();
    let seconds =
        [(0, true), (5, false), (6, true), (15, true), (16, true), (30, true), (31, false), (41, false)];
    let lines = seconds.map(|(at, exists)| problem.observe(Duration::from_secs(at), exists));
    assert_eq!(lines, [false, false, false, false, true, false, false, true]);
}
