//! The shared state of the demonstration. Tasks record their results in it; the steps, the checks
//! and the view read it.

use super::api::RaftStatus;
use super::watch_log::{V3Change, WatchLog};
use crate::text::printable;
use std::collections::{BTreeMap, VecDeque};
use std::io::Write as _;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Maximum number of log lines that are kept for the view.
const MAX_LOG: usize = 100;

/// The state, shared by the tasks of the demonstration.
#[derive(Debug)]
pub(super) struct SharedState {
    state: Mutex<State>,
    /// Whether log lines are printed.
    prints: bool,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) started: Instant,
    /// Number, title and description of the current step.
    pub(super) step: (usize, &'static str, &'static str),
    /// Log lines, with the time since the start.
    pub(super) log: VecDeque<(Duration, String)>,
    pub(super) members: Vec<MemberState>,
    pub(super) services: BTreeMap<&'static str, ServiceState>,
    pub(super) writes: RequestStats,
    pub(super) reads: RequestStats,
    pub(super) local_reads: RequestStats,
    /// How often a linearizable read did not return a registered service.
    pub(super) missing_services: u64,
    /// The index of every acknowledged write.
    pub(super) acknowledged: Vec<u64>,
    pub(super) watchers: Vec<WatchLog>,
    /// The events of the v3 client; `None` until it watches, and in a program without the v3 API.
    pub(super) v3_changes: Option<Vec<V3Change>>,
    /// An error in a task, which ends the demonstration.
    pub(super) error: Option<String>,
}

#[derive(Clone, Debug)]
pub(super) struct MemberState {
    pub(super) name: String,
    /// The address for clients.
    pub(super) address: String,
    /// The process ID; `None` while the member is down.
    pub(super) pid: Option<u32>,
    /// The last status; `None` while the member does not respond.
    pub(super) status: Option<RaftStatus>,
}

impl MemberState {
    pub(super) fn is_leader(&self) -> bool {
        // A member that still starts has the id 0, like an unknown leader.
        self.knows_leader() && self.status.as_ref().is_some_and(|status| status.lead == status.id)
    }

    pub(super) fn knows_leader(&self) -> bool {
        self.status.as_ref().is_some_and(|status| !matches!(status.lead.as_str(), "" | "0"))
    }
}

/// A service that registers itself.
#[derive(Clone, Debug)]
pub(super) struct ServiceState {
    pub(super) address: &'static str,
    /// The acknowledged registrations, oldest first.
    pub(super) refreshes: Vec<Refresh>,
    /// The member that acknowledged the last registration.
    pub(super) member: usize,
    /// The number of registrations that needed a retry at another member.
    pub(super) retried: u64,
    /// Whether the service has stopped renewing its registration.
    pub(super) stopped: bool,
    /// The remaining TTL, as last read from the cluster.
    pub(super) ttl: Option<Duration>,
}

impl ServiceState {
    pub(super) fn new(address: &'static str, member: usize) -> Self {
        Self { address, refreshes: Vec::new(), member, retried: 0, stopped: false, ttl: None }
    }

    /// When the last acknowledged registration was sent.
    pub(super) fn last_refresh(&self) -> Option<Instant> {
        self.refreshes.last().map(|refresh| refresh.sent)
    }
}

/// An acknowledged write of a service's key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refresh {
    pub(super) index: u64,
    pub(super) sent: Instant,
}

/// Statistics about requests of one kind, which are sent one after the other.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestStats {
    pub(super) ok: u64,
    pub(super) failed: u64,
    last_success: Option<Instant>,
    longest_gap: Duration,
}

impl RequestStats {
    pub(super) fn record_success(&mut self, now: Instant) {
        self.longest_gap = self.longest_gap(now);
        self.last_success = Some(now);
        self.ok += 1;
    }

    /// The longest time between two successful requests. Includes the time since the last one.
    pub(super) fn longest_gap(&self, now: Instant) -> Duration {
        let current = self.last_success.map_or(Duration::ZERO, |last| now.saturating_duration_since(last));
        self.longest_gap.max(current)
    }

    pub(super) fn reset_longest_gap(&mut self) {
        self.longest_gap = Duration::ZERO;
    }
}

impl SharedState {
    pub(super) fn new(members: Vec<MemberState>, prints: bool) -> Self {
        Self {
            state: Mutex::new(State {
                started: Instant::now(),
                step: (0, "", ""),
                log: VecDeque::new(),
                members,
                services: BTreeMap::new(),
                writes: RequestStats::default(),
                reads: RequestStats::default(),
                local_reads: RequestStats::default(),
                missing_services: 0,
                acknowledged: Vec::new(),
                watchers: Vec::new(),
                v3_changes: None,
                error: None,
            }),
            prints,
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        // A panic cannot leave the state inconsistent, because its fields are independent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin_step(&self, title: &'static str, description: &'static str) {
        let number = {
            let mut state = self.lock();
            state.step = (state.step.0 + 1, title, description);
            state.step.0
        };
        self.print(&format!("\n{number}. {title}\n   {description}\n"));
    }

    pub(super) fn log(&self, text: impl Into<String>) {
        let text = printable(&text.into()).into_owned();
        let time = {
            let mut state = self.lock();
            let time = state.started.elapsed();
            if state.log.len() == MAX_LOG {
                state.log.pop_front();
            }
            state.log.push_back((time, text.clone()));
            time
        };
        self.print(&format!("{:8.3}  {text}\n", time.as_secs_f64()));
    }

    /// Ends the demonstration with an error. Only the first error is kept.
    pub(super) fn fail(&self, error: String) {
        self.lock().error.get_or_insert(error);
    }

    fn print(&self, text: &str) {
        if self.prints {
            // A closed pipe does not end the demonstration.
            let _ = std::io::stdout().lock().write_all(text.as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_includes_the_current_one() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let mut stats = RequestStats::default();
        assert_eq!(stats.longest_gap(start + ms(900)), Duration::ZERO, "no request yet");
        stats.record_success(start);
        stats.record_success(start + ms(30));
        stats.record_success(start + ms(50));
        assert_eq!((stats.ok, stats.longest_gap(start + ms(60))), (3, ms(30)));
        assert_eq!(stats.longest_gap(start + ms(150)), ms(100));
        stats.reset_longest_gap();
        assert_eq!(stats.longest_gap(start + ms(60)), ms(10));
    }
}
