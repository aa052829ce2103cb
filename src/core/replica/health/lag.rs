//! Whether a member keeps up with the leader.

/// Compares the log of this member with the commit index of the leader.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// A commit index that the leader reported and this member has not applied yet, and the tick of
    /// the report.
    target: Option<(u64, u64)>,
    /// The tick of the newest report whose commit index is applied.
    current_at: Option<u64>,
}

impl Lag {
    /// The leader reported its commit index.
    pub(crate) fn on_report(&mut self, commit: u64, tick: u64) {
        // An older target stays. Under load, this member would never reach one that always moves.
        self.target.get_or_insert((commit, tick));
    }

    pub(crate) fn on_leader_changed(&mut self) {
        self.target = None;
    }

    pub(crate) fn on_applied(&mut self, applied: u64) {
        if let Some((_, tick)) = self.target.take_if(|(commit, _)| *commit <= applied) {
            self.current_at = Some(tick);
        }
    }

    /// Whether this member had caught up with the leader within the last `ticks`.
    pub(crate) fn is_current(&self, now: u64, ticks: u64) -> bool {
        self.current_at.is_some_and(|tick| now - tick <= ticks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_current_while_it_follows_the_reports_of_the_leader() {
        let mut lag = Lag::default();
        assert!(!lag.is_current(0, 10), "there was no report");
        lag.on_report(5, 1);
        lag.on_applied(4);
        assert!(!lag.is_current(1, 10), "one entry is missing");
        lag.on_report(9, 3);
        lag.on_applied(5);
        assert!(lag.is_current(11, 10));
        assert!(!lag.is_current(12, 10), "entry 5 was the newest at tick 1, not at tick 3");
        lag.on_report(9, 12);
        lag.on_applied(20);
        assert!(lag.is_current(22, 10) && !lag.is_current(23, 10));
    }
}
