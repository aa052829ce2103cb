//! The reasons for a hand-over, and what keeps it from repeating.

use crate::replica::peers::links::Standing;
use std::fmt;
use std::time::Duration;

/// A leader is slow if it needs more than this many times as long as others.
pub(crate) const RATIO: u32 = 4;

/// For how many election timeouts a member that was slow does not get the leadership back, the first time.
const SLOW_TIMEOUTS: u32 = 60;

/// That time becomes four times as long with each repetition, at most this often.
const REPETITIONS_MAX: u32 = 4;

/// Why a leader hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverReason {
    /// Its disk is slow, or hangs.
    Disk,
    /// It is cut off from a voter.
    Reach,
    /// Its network is slow, or it gets too little processor time.
    RoundTrip,
    /// Heartbeats pass its links, but entries or writes do not.
    Stall,
}

impl fmt::Display for HandoverReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disk => "the other members have much faster disks",
            Self::Reach => "another member reaches more of the members",
            Self::RoundTrip => "another member gets answers from a quorum much sooner",
            Self::Stall => "large packets between this member and the others seem to be lost; check the MTU",
        })
    }
}

/// Why `other` is clearly better than `own`. It must not be clearly worse in the other respect.
pub(crate) fn advantage(own: Standing, other: Standing, tick: Duration) -> Option<HandoverReason> {
    // A busy machine causes smaller differences.
    let is_slower = |a: Standing, b: Standing| a.round_trip > b.round_trip * RATIO + tick / 2;
    if other.reach < own.reach || is_slower(other, own) {
        None
    } else if other.reach > own.reach {
        Some(HandoverReason::Reach)
    } else {
        is_slower(own, other).then_some(HandoverReason::RoundTrip)
    }
}

/// The condition of this member when an operator made it the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Choice {
    term: u64,
    pub(crate) standing: Option<Standing>,
    pub(crate) has_slow_disk: bool,
}

/// What this member remembers about hand-overs from one term to the next.
#[derive(Debug, Default)]
pub(crate) struct Placement {
    choice: Option<Choice>,
    /// Until then, this member does not get the leadership back for its round trips.
    slow_until: Duration,
    repetitions: u32,
}

impl Placement {
    /// An operator wants this member to lead in this term.
    pub(crate) fn on_chosen(&mut self, term: u64, standing: Option<Standing>, has_slow_disk: bool) {
        self.choice = Some(Choice { term, standing, has_slow_disk });
    }

    /// Returns the choice of an operator for this term, and forgets that for another one.
    pub(crate) fn choice_for(&mut self, term: u64) -> Option<Choice> {
        self.choice.take_if(|choice| choice.term != term);
        self.choice
    }

    /// The load may be what makes a leader slow, and it moves with the leadership.
    pub(crate) fn on_too_slow(&mut self, now: Duration, election_timeout: Duration) {
        let duration = |repetitions| election_timeout * SLOW_TIMEOUTS * 4_u32.pow(repetitions);
        if now > self.slow_until + duration(self.repetitions) {
            self.repetitions = 0;
        }
        self.slow_until = now + duration(self.repetitions);
        self.repetitions = (self.repetitions + 1).min(REPETITIONS_MAX);
    }

    pub(crate) fn was_slow(&self, now: Duration) -> bool {
        now < self.slow_until
    }
}

#[cfg(test)]
#[test]
fn only_a_clear_advantage_counts() {
    let standing = |(reach, ms)| Standing { reach, round_trip: Duration::from_millis(ms) };
    for (own, other, expected) in [
        ((3, 100), (3, 2), Some(HandoverReason::RoundTrip)),
        ((3, 40), (3, 1), None),
        ((3, 150), (3, 40), None),
        ((3, 400), (2, 2), None),
        ((2, 2), (3, 40), Some(HandoverReason::Reach)),
        ((4, 2), (5, 150), None),
    ] {
        let found = advantage(standing(own), standing(other), Duration::from_millis(100));
        assert_eq!(found, expected, "{own:?} {other:?}");
    }
}
