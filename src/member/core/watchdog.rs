//! Notices that the driver no longer runs.
//!
//! After a short time, the core has *stalled*: health checks and requests fail, and clients move to other members.
//! That ends when the driver runs again. After a long time, the core is *stuck*, and the member stops.
//!
//! A pause, a CPU limit, a hanging disk or a long transaction may hit all members at once, and a restart would not help.
//! So the watchdog reads no clock. It counts its own ticks, by what the core thread does at each of them:
//!
//! | the core thread | stalled after | stuck after |
//! | --- | --- | --- |
//! | is blocked | 5 s | 30 s |
//! | computes | 10 s of CPU time | 5 minutes of CPU time |
//! | waits for a disk | 5 s | never |
//! | waits for a CPU, or the process is paused | never | never |
//!
//! All times grow in proportion if three election timeouts are longer than 5 s.

use super::clock::ClusterClock;
use crate::member::alarms::Alarms;
use crate::member::watch::WatchDispatcher;
use crate::member::{ServerError, StopCause};
use crate::system::supervisor::{self, Supervisor};
use crate::system::thread_state::{Activity, ThreadState};
use crossbeam_channel::{Receiver, RecvTimeoutError};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(500);

/// A short election timeout must not turn a hiccup into failed requests.
const STALL_MIN: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Working,
    Stalled,
    Stuck,
}

/// What the core thread has done since the driver last ran.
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

pub(crate) struct Watchdog {
    pub clock: Arc<ClusterClock>,
    pub alarms: Arc<Alarms>,
    pub watches: Arc<WatchDispatcher>,
    pub election_timeout: Duration,
    /// Closed when the driver is dropped.
    pub stopped: Receiver<()>,
}

impl Watchdog {
    pub(crate) fn run(self) {
        let (mut last_run, mut delay) = (self.clock.driver_ran(), Delay::default());
        while self.stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) && !self.is_shut_down() {
            let ran = self.clock.driver_ran();
            if ran != last_run {
                (last_run, delay) = (ran, Delay::default());
            } else if let Some(state) = self.core_state() {
                delay.add_tick(state);
            }

            let verdict = delay.verdict(self.election_timeout);
            if self.alarms.stall.set(verdict != Verdict::Working) {
                self.send_clients_away();
            }
            if verdict == Verdict::Stuck && self.alarms.stopped.set(ServerError::stuck()).is_ok() {
                self.watches.set_open(false);
            }
        }
        self.alarms.stall.set(false);
        // The watch thread ends the watches after its last events, but it may be the one that has panicked.
        if Supervisor::current().panicked().is_some() {
            self.watches.set_open(false);
        }
    }

    /// The driver then still frees the keys, which may take long.
    fn is_shut_down(&self) -> bool {
        self.alarms.stopped.get().is_some_and(|end| end.cause() == StopCause::Shutdown)
    }

    /// Without `/proc`, the thread counts as blocked.
    fn core_state(&self) -> Option<ThreadState> {
        let stall = &self.alarms.stall;
        let mut state =
            stall.state_file.get().map_or(Some(ThreadState::default()), |file| ThreadState::read(file))?;
        // On some file systems, such as FUSE, the kernel reports this wait as an ordinary sleep.
        if stall.uses_disk.load(Ordering::Relaxed) {
            state.activity = Activity::Disk;
        }
        Some(state)
    }

    /// Uses another thread, because the core may be blocked in the host's log, which would block the watchdog too.
    fn send_clients_away(&self) {
        let alarms = Arc::clone(&self.alarms);
        // If this fails, the clients stay until the member stops.
        _ = supervisor::thread("stalled", move || {
            // The next batch of the driver resets this.
            alarms.set_cut_off(true);
            tracing::error!("the thread that runs Raft has stalled: refusing requests until it continues");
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
    fn waiting_for_a_cpu_or_a_disk_stops_no_member() {
        assert_eq!(seconds(Activity::Runnable, 0, 1000), [None, None]);
        assert_eq!(seconds(Activity::Runnable, 1, 1000), [Some(1000), None]);
        assert_eq!(seconds(Activity::Disk, 0, 1000), [Some(5), None]);
    }
}
