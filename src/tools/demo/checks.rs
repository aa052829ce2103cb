//! Checks the recorded results against the guarantees of the store.
//!
//! No guarantee is an upper bound of time. A result that only comes late is [`Verdict::Slow`].

use super::clients::{TTL, service_key};
use super::scenario::{Measurements, STOPPED_SERVICE, seconds};
use super::state::{ServiceState, State};
use super::watch_log::{Change, V3Change, WatchLog};
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// A longer time without writes or linearizable reads is slow. An election takes one to two seconds,
/// and twice as long after a split vote.
const SLOW_PAUSE: Duration = Duration::from_secs(8);
/// The same for local reads, which need no leader.
const SLOW_LOCAL_PAUSE: Duration = Duration::from_secs(2);
/// The same for the time between the end of a TTL and the notification of the watchers.
const SLOW_EXPIRY: Duration = Duration::from_secs(1);

/// Ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Ok,
    /// The guarantee holds, but an idle machine is faster.
    Slow,
    Failed,
}

impl Verdict {
    fn required(holds: bool) -> Self {
        if holds { Self::Ok } else { Self::Failed }
    }

    fn slow_if(self, is_slow: bool) -> Self {
        if is_slow { self.max(Self::Slow) } else { self }
    }
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) verdict: Verdict,
    pub(super) text: String,
}

pub(super) fn worst(checks: &[Check]) -> Verdict {
    checks.iter().map(|check| check.verdict).max().unwrap_or(Verdict::Failed)
}

pub(super) fn check_all(state: &State, measured: &Measurements) -> Vec<Check> {
    let [old_leader, new_leader] = &measured.leaders;
    let mut checks = vec![
        Check {
            verdict: Verdict::Ok,
            text: format!(
                "three members formed a cluster from a discovery URL in {}",
                seconds(measured.formed)
            ),
        },
        check_expiry(measured),
        Check {
            verdict: Verdict::Ok.slow_if(measured.write_pause > SLOW_PAUSE),
            text: format!(
                "leader {old_leader} killed: {new_leader} was elected after {}, writes paused for {}",
                seconds(measured.elected),
                seconds(measured.write_pause)
            ),
        },
        check_reads(state),
        check_local_reads(state),
        check_services(state),
        check_watchers(&state.watchers),
        check_acknowledged(&state.watchers, &state.acknowledged),
        Check {
            verdict: Verdict::Ok,
            text: format!(
                "{old_leader} started again: caught up to log position {} in {}",
                measured.caught_up_to,
                seconds(measured.caught_up)
            ),
        },
        Check {
            verdict: Verdict::Ok,
            text: format!(
                "a machine was lost for good: a new one had its vote after {}",
                seconds(measured.healed)
            ),
        },
    ];
    checks.extend(state.v3_changes.as_deref().map(|changes| check_v3(state, changes)));
    checks
}

/// Whether this is a removal that arrived within the TTL of an earlier acknowledged refresh.
fn is_early_expiry(service: &ServiceState, change: &Change) -> bool {
    let refresh = service.refreshes.iter().rfind(|refresh| refresh.index < change.index);
    change.is_removal
        && refresh.is_some_and(|refresh| change.received < refresh.sent + Duration::from_secs(TTL))
}

/// Checks that the v3 client saw each event of the first v2 watcher once, and no early expiry.
fn check_v3(state: &State, changes: &[V3Change]) -> Check {
    let is_complete = |name: &str, service: &ServiceState| {
        let mut own = changes.iter().filter(|change| change.service == name);
        let mut version = 0;
        state.watchers[0].changes(&service_key(name)).iter().all(|v2| {
            version = if v2.is_removal { 0 } else { version + 1 };
            own.next().is_some_and(|v3| {
                v3.version == version
                    && v3.address.as_deref() == (!v2.is_removal).then_some(service.address)
                    && !is_early_expiry(service, &Change { received: v3.received, ..*v2 })
            })
        })
    };
    let wrong = state.services.iter().filter(|(name, service)| !is_complete(name, service));
    let wrong: Vec<&str> = wrong.map(|(name, _)| *name).collect();
    let text = if wrong.is_empty() {
        format!(
            "a v3 client saw the v2 announcements of {} services and the expiry of {STOPPED_SERVICE}: {} events, \
             none missing or repeated",
            state.services.len(),
            changes.len()
        )
    } else {
        format!("a v3 client saw WRONG events of {}", wrong.join(", "))
    };
    Check { verdict: Verdict::required(wrong.is_empty()), text }
}

fn check_expiry(measured: &Measurements) -> Check {
    let ttl = Duration::from_secs(TTL);
    let early = measured.expired.iter().any(|time| *time < ttl);
    let latest = measured.expired.iter().max().copied().unwrap_or(Duration::MAX);
    let delay = latest.saturating_sub(ttl);
    let result =
        if early { "EARLY".to_owned() } else { format!("at most {} late, never early", seconds(delay)) };
    Check {
        verdict: Verdict::required(!early).slow_if(delay > SLOW_EXPIRY),
        text: format!(
            "the stopped service {STOPPED_SERVICE} expired {} after its last refresh ({result})",
            seconds(latest)
        ),
    }
}

fn check_reads(state: &State) -> Check {
    let gap = state.reads.longest_gap(Instant::now());
    let passed = state.reads.ok > 0 && state.reads.failed == 0 && state.missing_services == 0;
    Check {
        verdict: Verdict::required(passed).slow_if(gap > SLOW_PAUSE),
        text: format!(
            "linearizable reads: {} ok, {} failed, {} running services missing; longest pause {}",
            state.reads.ok,
            state.reads.failed,
            state.missing_services,
            seconds(gap)
        ),
    }
}

fn check_local_reads(state: &State) -> Check {
    let gap = state.local_reads.longest_gap(Instant::now());
    Check {
        verdict: Verdict::required(state.local_reads.ok > 0 && state.local_reads.failed == 0)
            .slow_if(gap > SLOW_LOCAL_PAUSE),
        text: format!(
            "local reads (quorum=false): {} ok, {} failed; longest pause {}",
            state.local_reads.ok,
            state.local_reads.failed,
            seconds(gap)
        ),
    }
}

/// On a slow machine, a refresh can come after the end of the TTL. The key then rightly expires.
fn check_services(state: &State) -> Check {
    let (mut running, mut refreshes, mut expired, mut early) = (0, 0, 0, false);
    for (name, service) in &state.services {
        let key = service_key(name);
        let changes = || state.watchers.iter().flat_map(|log| log.changes(&key));
        early |= changes().any(|change| is_early_expiry(service, change));
        if !service.stopped {
            running += 1;
            refreshes += service.refreshes.len();
            expired += usize::from(changes().any(|change| change.is_removal));
        }
    }
    let reason = match (early, expired) {
        (true, _) => "; a key expired EARLY",
        (false, 0) => "",
        (false, _) => ", because a refresh came after the end of the TTL",
    };
    Check {
        verdict: Verdict::required(!early).slow_if(expired > 0),
        text: format!(
            "{running} running services, refreshed {refreshes} times: {expired} of them expired{reason}"
        ),
    }
}

/// Checks that both watchers received the same events, without a gap.
fn check_watchers(watchers: &[WatchLog]) -> Check {
    // One watcher may be ahead of the other.
    let common = watchers.iter().map(|log| log.indexes.len()).min().unwrap_or(0);
    let same = watchers.windows(2).all(|pair| pair[0].indexes[..common] == pair[1].indexes[..common]);
    let errors: Vec<&str> = watchers.iter().flat_map(|log| &log.errors).map(String::as_str).collect();
    let reconnects: u64 = watchers.iter().map(|log| log.reconnects).sum();
    let first = errors.first().map_or_default(|first| format!("; the first: {first}"));
    Check {
        verdict: Verdict::required(same && errors.is_empty() && common > 0),
        text: format!(
            "two watchers received {} {common} events and continued at another member {reconnects} time(s); {} events \
             were missing, repeated or out of order{first}",
            if same { "the same" } else { "DIFFERENT" },
            errors.len()
        ),
    }
}

/// Checks that every watcher received every acknowledged write.
fn check_acknowledged(watchers: &[WatchLog], acknowledged: &[u64]) -> Check {
    let missing_in = |log: &WatchLog| {
        let received: HashSet<u64> = log.indexes.iter().copied().collect();
        acknowledged.iter().filter(|index| !received.contains(index)).count()
    };
    let missing: usize = watchers.iter().map(missing_in).sum();
    Check {
        verdict: Verdict::required(missing == 0 && !acknowledged.is_empty()),
        text: format!("{missing} of {} acknowledged writes are missing in these events", acknowledged.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::embed::Event;
    use crate::store::Action::{self, Expire, Set};
    use crate::tools::demo::state::{Refresh, SharedState};
    use crate::v2_client::Node;

    fn log(indexes: &[u64]) -> WatchLog {
        let mut log = WatchLog::new(0);
        log.indexes = indexes.to_vec();
        log
    }

    #[test]
    fn watchers_must_receive_the_same_events_and_all_writes() {
        let agree = |a: &[u64], b: &[u64]| check_watchers(&[log(a), log(b)]).verdict != Verdict::Failed;
        assert!(agree(&[1, 2, 3], &[1, 2, 3]));
        assert!(agree(&[1, 2, 3, 4], &[1, 2, 3]), "one is an event ahead");
        assert!(!agree(&[1, 2, 3], &[1, 3]), "they differ");
        assert!(!agree(&[], &[]), "no events");
        let mut repeated = log(&[1, 2]);
        repeated.errors.push("event 2 came after event 2".to_owned());
        assert_eq!(check_watchers(&[repeated, log(&[1, 2])]).verdict, Verdict::Failed);

        let verdict = |second: &[u64], writes: &[u64]| {
            check_acknowledged(&[log(&[1, 2, 3]), log(second)], writes).verdict
        };
        assert_eq!(verdict(&[1, 2, 3], &[1, 3]), Verdict::Ok);
        assert_eq!(verdict(&[1, 2], &[1, 3]), Verdict::Failed, "one misses a write");
        assert_eq!(verdict(&[1, 2, 3], &[1, 4]), Verdict::Failed, "a write is lost");
        assert_eq!(verdict(&[1, 2, 3], &[]), Verdict::Failed, "no writes");
    }

    /// A service and its watcher after these events, each with its time in seconds.
    fn history(start: Instant, events: &[(Action, u64)]) -> SharedState {
        let (mut service, mut log) = (ServiceState::new("host", 0), WatchLog::new(0));
        for (index, &(action, seconds)) in (1..).zip(events) {
            let time = start + Duration::from_secs(seconds);
            let node = Node { key: service_key("web"), modified_index: index, ..Node::default() };
            log.record(&Event { action, node: node.into(), prev_node: None }, time);
            if action == Set {
                service.refreshes.push(Refresh { index, sent: time });
            }
        }
        let shared = SharedState::new(Vec::new(), false);
        shared.lock().services.insert("web", service);
        shared.lock().watchers.push(log);
        shared
    }

    #[test]
    fn a_running_service_may_expire_only_if_its_refresh_is_late() {
        for (events, verdict) in [
            (&[(Set, 0), (Set, 9)][..], Verdict::Ok),
            (&[(Set, 0), (Expire, TTL), (Set, 1)], Verdict::Slow),
            (&[(Set, 0), (Set, 1), (Expire, TTL)], Verdict::Failed),
            (&[(Set, 0), (Expire, TTL - 1), (Set, 5), (Expire, 5 + TTL)], Verdict::Failed),
        ] {
            assert_eq!(
                check_services(&history(Instant::now(), events).lock()).verdict,
                verdict,
                "{events:?}"
            );
        }
    }

    #[test]
    fn the_v3_client_must_see_each_refresh_and_expiry_once() {
        let start = Instant::now();
        let state = history(start, &[(Set, 0), (Set, 0), (Expire, TTL), (Set, TTL)]);
        // The version 0 is a removal.
        let verdict = |versions: &[i64], seconds: u64| {
            let change = |&version: &i64| V3Change {
                service: "web".to_owned(),
                address: (version > 0).then(|| "host".to_owned()),
                version,
                received: start + Duration::from_secs(seconds),
            };
            check_v3(&state.lock(), &versions.iter().map(change).collect::<Vec<_>>()).verdict
        };
        assert_eq!(verdict(&[1, 2, 0, 1], TTL), Verdict::Ok);
        assert_eq!(verdict(&[1, 2, 0, 1, 2], TTL), Verdict::Ok, "it is an event ahead");
        assert_eq!(verdict(&[1, 2, 0, 1], TTL - 1), Verdict::Failed, "it expired early");
        for versions in [&[1, 2, 0][..], &[1, 0, 1, 2], &[1, 1, 2, 0, 1], &[1, 2, 1, 2], &[1, 2, 0, 0, 1]] {
            assert_eq!(verdict(versions, TTL), Verdict::Failed, "{versions:?}");
        }
    }

    #[test]
    fn an_early_expiry_fails_and_a_late_one_is_slow() {
        for (ms, verdict) in [
            ([3001, 3040], Verdict::Ok),
            ([3001, 4100], Verdict::Slow),
            ([3001, 2990], Verdict::Failed),
            ([2990, 4100], Verdict::Failed),
        ] {
            let expired = ms.map(Duration::from_millis).to_vec();
            assert_eq!(check_expiry(&Measurements { expired, ..Measurements::default() }).verdict, verdict);
        }
    }
}
