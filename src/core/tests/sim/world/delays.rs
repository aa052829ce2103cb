//! A key that expires later than usual needs a cause near its deadline: a pause, a clock that jumps, a slow or
//! full disk, or held entries.

use super::World;
use crate::excuses::Excuse;

pub(super) struct Delays {
    /// An expiry that is later than this needs a cause.
    usual_ms: u64,
    /// When the last cause ends, in the time of the simulation.
    ends_at: Option<u64>,
    /// The highest cluster time that any member knew during a cause.
    last_time: Option<u64>,
}

impl Delays {
    pub(super) fn new(usual_ms: u64) -> Self {
        Self { usual_ms, ends_at: None, last_time: None }
    }
}

impl World {
    /// Call when a cause begins.
    pub(super) fn note_delay(&mut self, until: u64) {
        self.delays.ends_at = self.delays.ends_at.max(Some(until));
        self.follow_delays();
    }

    /// Call when time has passed.
    pub(super) fn follow_delays(&mut self) {
        let Some(ends_at) = self.delays.ends_at else { return };
        let times = self.members.iter().filter_map(|member| {
            let (_, time) = member.replica.as_ref()?.known_time(member.clock.read(self.now));
            Some(time.0)
        });
        self.delays.last_time = self.delays.last_time.max(times.max());
        self.delays.ends_at = (self.now < ends_at).then_some(ends_at);
    }

    /// Checks an expiry. Both arguments are in cluster time.
    pub(super) fn check_delay(&mut self, due: u64, expired: u64) {
        let Delays { usual_ms, last_time, .. } = self.delays;
        if expired > due + usual_ms {
            // An election may follow the cause.
            let has_cause = last_time.is_some_and(|time| time + usual_ms >= due);
            assert!(has_cause, "a key has expired {} ms late", expired - due);
            self.excuse(Excuse::LateExpiry);
        }
    }
}
