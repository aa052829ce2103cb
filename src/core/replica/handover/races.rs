//! Compares the disk of a leader with the other members.

use crate::replica::handover::placement::RATIO;
use std::time::Duration;

/// A race that is lost by less than this is not worth an election.
const LOSS_MIN: Duration = Duration::from_millis(25);

/// Minimum number of lost races that show a slow disk.
const LOSSES_MIN: u32 = 3;

/// The races of this leader's disk against the other members.
#[derive(Debug, Default)]
pub(crate) struct Races {
    /// An entry that is neither committed nor on this disk, and when it was proposed.
    open: Option<(u64, Duration)>,
    /// A committed entry that is not on this disk, and when this disk loses its race.
    behind: Option<(u64, Duration)>,
    /// When the first of the consecutive losses happened, and their number.
    losses: Option<(Duration, u32)>,
}

impl Races {
    /// Takes the last, the committed and the persisted index of the leader's log.
    pub(crate) fn update(&mut self, now: Duration, last: u64, committed: u64, persisted: u64) {
        if let Some((_, lost_at)) = self.behind.take_if(|(index, _)| *index <= persisted) {
            let (since, count) = self.losses.unwrap_or((now, 0));
            self.losses = (now >= lost_at).then_some((since, count.saturating_add(1)));
        }
        match self.open.take_if(|(index, _)| *index <= committed.max(persisted)) {
            Some((index, _)) if index <= persisted => self.losses = None,
            Some((index, proposed)) => {
                let lost_at = proposed + now.saturating_sub(proposed) * RATIO + LOSS_MIN;
                if self.behind.is_none_or(|(_, earlier)| lost_at < earlier) {
                    self.behind = Some((index, lost_at));
                }
            }
            None => {}
        }
        if self.open.is_none() && last > committed.max(persisted) {
            self.open = Some((last, now));
        }
    }

    pub(crate) fn has_lost(&self, now: Duration) -> bool {
        self.behind.is_some_and(|(_, lost_at)| now >= lost_at)
    }

    pub(crate) fn has_lost_all_for(&self, time: Duration, now: Duration) -> bool {
        self.losses.is_some_and(|(since, count)| count >= LOSSES_MIN && now >= since + time)
    }
}

#[cfg(test)]
#[test]
fn a_leader_loses_only_against_a_much_faster_quorum() {
    const MS: Duration = Duration::from_millis(1);
    // Milliseconds until each entry is committed, and until it is on the leader's disk.
    let table: [(&[(u32, u32)], bool); 6] = [
        (&[(3, 300); 10], true),
        (&[(3, 20); 200], false),
        (&[(300, 600); 10], false),
        (&[(300, 300); 10], false),
        (&[(3, 3_000); 2], false),
        (&[(3, 900), (3, 900), (3, 900), (3, 3), (3, 900), (3, 900)], false),
    ];
    for (entries, is_slow) in table {
        let (mut races, mut now) = (Races::default(), Duration::ZERO);
        for (index, (committed, persisted)) in (1..).zip(entries) {
            races.update(now, index, index - 1, index - 1);
            races.update(now + MS * *committed, index, index, index - 1);
            now += MS * *persisted;
            races.update(now, index, index, index);
        }
        assert_eq!(races.has_lost_all_for(MS * 2_000, now), is_slow, "{:?}", entries[0]);
    }
}
