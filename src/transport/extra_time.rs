//! Extends the timeouts for connecting to a peer whose TLS handshakes are slow.
//!
//! Handshakes need CPU time, and wait behind the tasks of a program that embeds the member. With a
//! fixed timeout, busy members would abort each handshake and begin another one that is as slow.

use std::collections::HashMap;
use std::time::Duration;

/// Upper bound of the extra time. A frozen peer delays each attempt by this much.
const EXTRA_MAX: Duration = Duration::from_secs(15);

/// The time that is added to the timeouts of the next attempt, by member id.
#[derive(Default)]
pub(super) struct ExtraTime(HashMap<u64, Duration>);

impl ExtraTime {
    pub(super) fn for_peer(&self, peer: u64) -> Duration {
        self.0.get(&peer).copied().unwrap_or_default()
    }

    /// Only a success reduces the extra time, because another URL of the peer may fail at once.
    pub(super) fn record(&mut self, peer: u64, took: Duration, succeeded: bool) {
        let needed = (took * 2).min(EXTRA_MAX);
        let extra = self.0.entry(peer).or_default();
        if succeeded || needed > *extra {
            *extra = needed;
        }
    }
}

#[cfg(test)]
#[test]
fn the_extra_time_grows_up_to_a_limit_and_shrinks_after_a_success() {
    let mut extra = ExtraTime::default();
    for (took, succeeded, expected) in [(2, false, 4), (0, false, 4), (14, false, 15), (1, true, 2)] {
        extra.record(0xb, Duration::from_secs(took), succeeded);
        assert_eq!(extra.for_peer(0xb), Duration::from_secs(expected), "after {took} s");
    }
    assert_eq!(extra.for_peer(0xc), Duration::ZERO);
}
