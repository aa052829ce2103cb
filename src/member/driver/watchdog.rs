//! Notices that the driver no longer runs, or that the watch thread no longer delivers its events.
//!
//! After a short time, the thread has *stalled*: health checks and requests fail, and clients move to other members.
//! That ends when it runs again. After a long time, it is *stuck*, and the member stops. A driver that applies many
//! requests in one turn can stall, but is not stuck.
//!
//! A pause, a CPU limit, a hanging disk or a long transaction may hit all members at once, and a restart would not help.
//! So the watchdog reads no clock. It counts its own ticks, by what the thread does at each of them:
//!
//! | the thread | stalled after | stuck after |
//! | --- | --- | --- |
//! | is blocked | 5 s | 30 s |
//! | computes | 10 s of CPU time | 5 minutes of CPU time |
//! | waits for a disk | 5 s | never |
//! | waits for a CPU, or the process is paused | never | never |
//!
//! All times grow in proportion if three election timeouts are longer than 5 s.

use super::clock::ClusterClock;
use crate::member::alarms::Alarms;
use crate::member::stall::Thread;
use crate::member::watch::WatchDispatcher;
use crate::member::{ServerError, StopCause};
use crate::system::supervisor::{self, Supervisor};
use crate::system::thread_state::{Activity, ThreadState};
use crossbeam_channel::{Receiver, RecvTimeoutError};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const TICK: Duration = Duration::from_millis(500);

/// A short election timeout must not turn a hiccup into failed requests.
const STALL_MIN: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Working,
    Stalled,
    Stuck,
}

/// What a thread has done since some moment.
#[derive(Default)]
struct Delay {
    blocked: Duration,
    on_disk: Duration,
    computed: Duration,
    first_cpu_time: Option<Duration>,
}

impl Delay {
    fn add_tick(&mut self, ThreadState { activity, cpu_time }: ThreadState) {
        self.computed = cpu_time.saturating_sub(*self.first_cpu_time.get_or_insert(cpu_time));
        match activity {
            Activity::Runnable => {}
            Activity::Disk => self.on_disk += TICK,
            Activity::Blocked => self.blocked += TICK,
        }
    }

    fn verdict(&self, election_timeout: Duration) -> Verdict {
        let stall = election_timeout.saturating_mul(3).max(STALL_MIN);
        if self.blocked / 6 >= stall || self.computed / 60 >= stall {
            Verdict::Stuck
        } else if self.blocked + self.on_disk >= stall || self.computed / 2 >= stall {
            Verdict::Stalled
        } else {
            Verdict::Working
        }
    }
}

/// What the watchdog remembers of one thread.
#[derive(Default)]
struct Observed {
    /// Identifies the turn that the thread must finish; `None` if it has no work.
    turn: Option<u64>,
    /// Counts the steps within its turns.
    steps: u64,
    since_turn: Delay,
    since_step: Delay,
}

impl Observed {
    fn add_tick(&mut self, turn: Option<u64>, steps: u64, state: impl FnOnce() -> Option<ThreadState>) {
        if turn.is_none() || turn != self.turn {
            *self = Self { turn, steps, ..Self::default() };
        } else if let Some(state) = state() {
            if std::mem::replace(&mut self.steps, steps) != steps {
                self.since_step = Delay::default();
            }
            self.since_turn.add_tick(state);
            self.since_step.add_tick(state);
        }
    }

    fn verdict(&self, election_timeout: Duration) -> Verdict {
        let at_most_stalled = self.since_turn.verdict(election_timeout).min(Verdict::Stalled);
        at_most_stalled.max(self.since_step.verdict(election_timeout))
    }
}

/// Without `/proc`, a thread counts as blocked.
fn thread_state(file: &OnceLock<PathBuf>) -> Option<ThreadState> {
    file.get().map_or(Some(ThreadState::default()), |file| ThreadState::read(file))
}

pub(crate) struct Watchdog {
    pub clock: Arc<ClusterClock>,
    pub alarms: Arc<Alarms>,
    pub watches: Arc<WatchDispatcher>,
    /// See [`Replica::applied_requests`](crate::replica::Replica::applied_requests).
    pub applied_requests: Arc<AtomicU64>,
    pub election_timeout: Duration,
    /// Closed when the driver is dropped.
    pub stopped: Receiver<()>,
}

impl Watchdog {
    pub(crate) fn run(self) {
        let (mut core, mut watches) = (Observed::default(), Observed::default());
        while self.stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) && !self.is_shut_down() {
            let applied = self.applied_requests.load(Ordering::Relaxed);
            if applied != core.steps {
                self.clock.on_progress();
            }
            core.add_tick(Some(self.clock.driver_ran().as_micros() as u64), applied, || self.core_state());
            watches.add_tick(self.watches.due_batch(), 0, || thread_state(&self.watches.state_file));

            // If both are equally late, the last one counts.
            let (thread, verdict) = [(Thread::Watches, &watches), (Thread::Core, &core)]
                .map(|(thread, observed)| (thread, observed.verdict(self.election_timeout)))
                .into_iter()
                .max_by_key(|(_, verdict)| *verdict)
                .expect("there are two threads");
            if self.alarms.stall.set((verdict != Verdict::Working).then_some(thread)) {
                self.send_clients_away(thread);
            }
            if verdict == Verdict::Stuck && self.alarms.stopped.set(ServerError::stuck(thread)).is_ok() {
                self.watches.set_open(false);
            }
        }
        // A member that stops waits for its threads only until one of them has stalled.
        if watches.verdict(self.election_timeout) == Verdict::Working {
            self.alarms.stall.set(None);
        }
        // The watch thread ends the watches after its last events, but it may be the one that has panicked.
        if Supervisor::current().panicked().is_some() {
            self.watches.set_open(false);
        }
    }

    /// The driver then still frees the keys, which may take long.
    fn is_shut_down(&self) -> bool {
        self.alarms.stopped.get().is_some_and(|end| end.cause() == StopCause::Shutdown)
    }

    fn core_state(&self) -> Option<ThreadState> {
        let stall = &self.alarms.stall;
        let mut state = thread_state(&stall.state_file)?;
        // On some file systems, such as FUSE, the kernel reports this wait as an ordinary sleep.
        if stall.uses_disk.load(Ordering::Relaxed) {
            state.activity = Activity::Disk;
        }
        Some(state)
    }

    /// Uses another thread, because the core may be blocked in the host's log, which would block the watchdog too.
    fn send_clients_away(&self, thread: Thread) {
        let alarms = Arc::clone(&self.alarms);
        // If this fails, the clients stay until the member stops.
        _ = supervisor::thread("stalled", move || {
            // The first batch of the driver after the stall resets this.
            alarms.set_cut_off(true);
            tracing::error!("{thread} has stalled: refusing requests until it continues");
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After how many seconds the core has stalled and is stuck, within an hour.
    fn seconds(activity: Activity, cpu_percent: u32, election_ms: u64) -> [Option<u64>; 2] {
        [Verdict::Stalled, Verdict::Stuck].map(|wanted| {
            let mut delay = Delay::default();
            let time = (1..=7200).map(|ticks| TICK * ticks).find(|time| {
                delay.add_tick(ThreadState {
                    activity,
                    cpu_time: Duration::from_secs(9999) + *time * cpu_percent / 100,
                });
                delay.verdict(Duration::from_millis(election_ms)) == wanted
            });
            time.map(|time| time.as_secs())
        })
    }

    #[test]
    fn a_blocked_or_spinning_core_is_stuck() {
        assert_eq!(seconds(Activity::Blocked, 0, 1000), [Some(5), Some(30)]);
        assert_eq!(seconds(Activity::Blocked, 0, 50), [Some(5), Some(30)]);
        assert_eq!(seconds(Activity::Blocked, 0, 10_000), [Some(30), Some(180)]);
        assert_eq!(seconds(Activity::Runnable, 100, 1000), [Some(10), Some(300)]);
    }

    #[test]
    fn only_a_thread_with_work_and_without_progress_is_stuck() {
        let after_an_hour = |turn: fn(u64) -> Option<u64>, steps: fn(u64) -> u64| {
            let mut thread = Observed::default();
            for tick in 0..7200 {
                let state = ThreadState { activity: Activity::Runnable, cpu_time: TICK * tick };
                thread.add_tick(turn(tick.into()), steps(tick.into()), || Some(state));
            }
            thread.verdict(Duration::from_secs(1))
        };
        assert_eq!(after_an_hour(|_| None, |_| 0), Verdict::Working);
        assert_eq!(after_an_hour(Some, |_| 0), Verdict::Working);
        assert_eq!(after_an_hour(|_| Some(1), |tick| tick / 100), Verdict::Stalled);
        assert_eq!(after_an_hour(|_| Some(1), |tick| tick.min(100)), Verdict::Stuck);
    }

    #[test]
    fn waiting_for_a_cpu_or_a_disk_stops_no_member() {
        assert_eq!(seconds(Activity::Runnable, 0, 1000), [None, None]);
        assert_eq!(seconds(Activity::Runnable, 1, 1000), [Some(1000), None]);
        assert_eq!(seconds(Activity::Disk, 0, 1000), [Some(5), None]);
    }
}
