//! Checks the recorded results against the guarantees of the store.

use super::clients::{SERVICES, TTL};
use super::scenario::{Measurements, STOPPED_SERVICE, seconds};
use super::state::{ServiceState, State};
use super::watch_log::{V3Change, WatchLog};
use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

/// Maximum time without writes or linearizable reads. An election takes one to two seconds, and
/// twice as long after a split vote.
const MAX_PAUSE: Duration = Duration::from_secs(8);
/// Maximum time without local reads, which need no leader. Long, because the machine may be busy.
const MAX_LOCAL_PAUSE: Duration = Duration::from_secs(2);
/// Maximum time between the end of a TTL and the notification of the watchers.
const MAX_EXPIRY_DELAY: Duration = Duration::from_secs(1);

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) passed: bool,
    pub(super) text: String,
}

pub(super) fn check_all(state: &State, measured: &Measurements) -> Vec<Check> {
    let [old_leader, new_leader] = &measured.leaders;
    let mut checks = vec![
        Check {
            passed: true,
            text: format!(
                "three members formed a cluster from a discovery URL in {}",
                seconds(measured.formed)
            ),
        },
        check_expiry(measured),
        Check {
            passed: measured.write_pause <= MAX_PAUSE,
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
            passed: true,
            text: format!(
                "{old_leader} started again: caught up to log position {} in {}",
                measured.caught_up_to,
                seconds(measured.caught_up)
            ),
        },
        Check {
            passed: true,
            text: format!(
                "a machine was lost for good: a new one had its vote after {}",
                seconds(measured.healed)
            ),
        },
    ];
    checks.extend(state.v3_changes.as_deref().map(|changes| check_v3(&state.services, changes)));
    checks
}

/// Checks that the v3 client saw each write of v2 once, and only the stopped service expire, not early.
fn check_v3(services: &BTreeMap<&'static str, ServiceState>, changes: &[V3Change]) -> Check {
    let is_complete = |name: &str, service: &ServiceState| {
        let mut own: Vec<&V3Change> = changes.iter().filter(|change| change.service == name).collect();
        let expiry = own.pop_if(|change| change.address.is_none());
        let is_due = |expiry: &V3Change| {
            service.last_refresh.is_some_and(|last| expiry.received >= last + Duration::from_secs(TTL))
        };
        let is_next = |(version, put): (i64, &&V3Change)| {
            put.version == version && put.address.as_deref() == Some(service.address)
        };
        let ends_right = if service.stopped { expiry.is_some_and(is_due) } else { expiry.is_none() };
        // A refresh that was sent again can be applied twice.
        ends_right && own.len() as u64 >= service.refreshes && (1..).zip(&own).all(is_next)
    };
    let wrong = services.iter().filter(|(name, service)| !is_complete(name, service));
    let wrong: Vec<&str> = wrong.map(|(name, _)| *name).collect();
    let text = if wrong.is_empty() {
        format!(
            "a v3 client saw the v2 announcements of {} services and the expiry of {STOPPED_SERVICE}: {} events, \
             none missing or repeated",
            services.len(),
            changes.len()
        )
    } else {
        format!("a v3 client saw WRONG events of {}", wrong.join(", "))
    };
    Check { passed: wrong.is_empty(), text }
}

fn check_expiry(measured: &Measurements) -> Check {
    let ttl = Duration::from_secs(TTL);
    let early = measured.expired.iter().any(|time| *time < ttl);
    let latest = measured.expired.iter().max().copied().unwrap_or(Duration::MAX);
    let delay = latest.saturating_sub(ttl);
    let result =
        if early { "EARLY".to_owned() } else { format!("at most {} late, never early", seconds(delay)) };
    Check {
        passed: !early && delay <= MAX_EXPIRY_DELAY,
        text: format!(
            "the stopped service {STOPPED_SERVICE} expired {} after its last refresh ({result})",
            seconds(latest)
        ),
    }
}

fn check_reads(state: &State) -> Check {
    let gap = state.reads.longest_gap(Instant::now());
    let passed =
        state.reads.ok > 0 && state.reads.failed == 0 && state.missing_services == 0 && gap <= MAX_PAUSE;
    Check {
        passed,
        text: format!(
            "linearizable reads: {} ok, {} failed, {} running services missing; longest pause {}, for the election",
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
        passed: state.local_reads.ok > 0 && state.local_reads.failed == 0 && gap <= MAX_LOCAL_PAUSE,
        text: format!(
            "local reads (quorum=false): {} ok, {} failed; longest pause {}",
            state.local_reads.ok,
            state.local_reads.failed,
            seconds(gap)
        ),
    }
}

fn check_services(state: &State) -> Check {
    let running: Vec<_> = state.services.iter().filter(|(_, service)| !service.stopped).collect();
    let has_expired = |name: &str| {
        let key = format!("{SERVICES}/{name}");
        state.watchers.iter().any(|log| log.expired.contains_key(&key))
    };
    let expired = running.iter().filter(|(name, _)| has_expired(name)).count();
    let refreshes: u64 = running.iter().map(|(_, service)| service.refreshes).sum();
    Check {
        passed: expired == 0,
        text: format!(
            "{} running services, refreshed {refreshes} times: {expired} of them expired",
            running.len()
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
    let first = errors.first().map(|first| format!("; the first: {first}")).unwrap_or_default();
    Check {
        passed: same && errors.is_empty() && common > 0,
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
        passed: missing == 0 && !acknowledged.is_empty(),
        text: format!("{missing} of {} acknowledged writes are missing in these events", acknowledged.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(indexes: &[u64]) -> WatchLog {
        let mut log = WatchLog::new(0);
        log.indexes = indexes.to_vec();
        log
    }

    #[test]
    fn watchers_must_receive_the_same_events_and_all_writes() {
        let agree = |a: &[u64], b: &[u64]| check_watchers(&[log(a), log(b)]).passed;
        assert!(agree(&[1, 2, 3], &[1, 2, 3]));
        assert!(agree(&[1, 2, 3, 4], &[1, 2, 3]), "one is an event ahead");
        assert!(!agree(&[1, 2, 3], &[1, 3]), "they differ");
        assert!(!agree(&[], &[]), "no events");
        let mut repeated = log(&[1, 2]);
        repeated.errors.push("event 2 came after event 2".to_owned());
        assert!(!check_watchers(&[repeated, log(&[1, 2])]).passed);

        assert!(check_acknowledged(&[log(&[1, 2, 3]), log(&[1, 2, 3])], &[1, 3]).passed);
        assert!(!check_acknowledged(&[log(&[1, 2, 3]), log(&[1, 2])], &[1, 3]).passed, "one misses a write");
        assert!(!check_acknowledged(&[log(&[1])], &[]).passed, "no writes");
    }

    #[test]
    fn the_v3_client_must_see_each_refresh_once_and_then_the_expiry() {
        let start = Instant::now();
        // The version 0 is a removal.
        let passes = |stopped: bool, versions: &[i64], seconds: u64| {
            let service = ServiceState {
                last_refresh: Some(start),
                refreshes: 2,
                stopped,
                ..ServiceState::new("host", 0)
            };
            let change = |&version: &i64| V3Change {
                service: "web".to_owned(),
                address: (version > 0).then(|| "host".to_owned()),
                version,
                received: start + Duration::from_secs(seconds),
            };
            check_v3(&[("web", service)].into(), &versions.iter().map(change).collect::<Vec<_>>()).passed
        };
        assert!(passes(true, &[1, 2, 0], TTL) && passes(false, &[1, 2, 3], 0));
        assert!(!passes(true, &[1, 2, 0], TTL - 1), "it expired early");
        assert!(!passes(true, &[1, 2], TTL), "it did not expire");
        for versions in [&[1][..], &[1, 3], &[1, 1, 2], &[1, 2, 0], &[1, 0, 1]] {
            assert!(!passes(false, versions, TTL), "{versions:?}");
        }
    }

    #[test]
    fn keys_must_not_expire_early_or_much_too_late() {
        let expired = |ms: [u64; 2]| Measurements {
            formed: Duration::ZERO,
            expired: ms.map(Duration::from_millis).to_vec(),
            leaders: [String::new(), String::new()],
            elected: Duration::ZERO,
            write_pause: Duration::ZERO,
            caught_up: Duration::ZERO,
            caught_up_to: 0,
            healed: Duration::ZERO,
        };
        assert!(check_expiry(&expired([3001, 3040])).passed);
        assert!(!check_expiry(&expired([3001, 2990])).passed);
        assert!(!check_expiry(&expired([3001, 4100])).passed);
    }
}
