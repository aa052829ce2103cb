//! When a daemon tells its service manager that it has started.
//!
//! An update may take that signal as the permission to stop its next machine. So it needs the same proof as a
//! health check, with one exception: the machines of a cluster must be able to start one after the other.

use std::time::Duration;

/// What the start of a process has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// It serves its clients, and the cluster survives the loss of another machine.
    Ready,
    /// It is a founder or a member with data, and waits for machines that may not have been started yet.
    Alone,
    /// Anything else. The cluster may run, and may need this machine.
    Needed,
}

/// What a running member knows about its start.
#[derive(Clone, Copy, Debug)]
pub struct MemberStart {
    /// A member that has just joined has none.
    pub has_data: bool,
    /// Whether it has known a leader since its start, or another member has proved that there is one.
    pub has_met_cluster: bool,
    /// Whether the cluster has applied the announcement of this process.
    pub is_announced: bool,
    /// See [`Probation`](crate::replica::Probation).
    pub is_on_probation: bool,
}

impl MemberStart {
    /// The readiness of this member.
    #[must_use]
    pub fn readiness(self) -> Readiness {
        if self.is_announced && !self.is_on_probation {
            Readiness::Ready
        } else if !self.has_data || (self.is_on_probation && self.has_met_cluster) {
            Readiness::Needed
        } else {
            Readiness::Alone
        }
    }
}

/// Decides when to give the signal. It is never taken back.
#[derive(Clone, Copy, Debug, Default)]
pub struct StartSignal {
    alone_since: Option<Duration>,
    is_given: bool,
}

impl StartSignal {
    /// A process gives the signal when it has been [`Readiness::Alone`] for this time.
    pub const ALONE_MAX: Duration = Duration::from_secs(30);

    /// Takes the readiness at a time of a monotonic clock.
    pub fn update(&mut self, now: Duration, readiness: Readiness) {
        self.alone_since = (readiness == Readiness::Alone).then(|| self.alone_since.unwrap_or(now));
        let has_waited = self.alone_since.is_some_and(|since| now >= since + Self::ALONE_MAX);
        self.is_given |= readiness == Readiness::Ready || has_waited;
    }

    /// Whether the service manager may go on.
    #[must_use]
    pub fn is_given(&self) -> bool {
        self.is_given
    }
}

#[cfg(test)]
#[test]
fn only_a_process_that_is_alone_gives_the_signal_after_a_time() {
    // One letter for each ten seconds.
    for (history, is_given) in [
        ("r", true),
        ("rn", true),
        ("aaa", false),
        ("aaaa", true),
        ("nnnnnnnnaaa", false),
        ("aaanaaa", false),
    ] {
        let mut signal = StartSignal::default();
        for (step, letter) in (0..).zip(history.chars()) {
            let readiness = match letter {
                'r' => Readiness::Ready,
                'a' => Readiness::Alone,
                _ => Readiness::Needed,
            };
            signal.update(Duration::from_secs(10 * step), readiness);
        }
        assert_eq!(signal.is_given(), is_given, "{history}");
    }
}
