//! A leader that has applied the first entry of its term. It stands for the `Lessor` of the core.

use crate::lease::{Entry, Lease};
use crate::product::EarlyAckReport;
use std::time::Duration;

/// The applied state of a leader, and its entries after that state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Log {
    pub(crate) lease: Lease,
    pub(crate) unapplied: Vec<Entry>,
}

/// A keep-alive whose renewal is not applied, and which has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Waiting {
    number: u8,
    index: u8,
    announced: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Leader {
    pub(crate) report: EarlyAckReport,
    pub(crate) log: Log,
    /// Indexes count from the first entry of the term, which has index 0.
    applied: u8,
    /// Its monotonic clock, in ticks of a microsecond.
    pub(crate) now: u8,
    waiting: Vec<Waiting>,
}

impl Leader {
    pub(crate) fn new(lease: Lease, must_restart: bool) -> Self {
        let mut leader = Self { log: Log { lease, unapplied: Vec::new() }, ..Self::default() };
        if must_restart {
            leader.report.require_restart();
        }
        leader
    }

    fn propose(&mut self, entry: Entry) -> u8 {
        self.log.unapplied.push(entry);
        self.applied + self.log.unapplied.len() as u8
    }

    /// Proposes the restart that is due, after this many keep-alives were sent.
    pub(crate) fn propose_restart(&mut self, keep_alives: u8) {
        let index = self.propose(Entry::Restart(keep_alives));
        self.report.on_restart_proposed(index.into(), self.applied.into());
    }

    /// Advances the clock, and announces a keep-alive that is late. Returns what the next ping reports.
    pub(crate) fn tick(&mut self, keep_alive: Option<u8>) -> bool {
        self.now += 1;
        if let Some(number) = keep_alive {
            let index = self.propose(Entry::Renewal(number));
            self.report.announce(index.into());
            self.waiting.push(Waiting { number, index, announced: self.now });
        }
        self.report.is_open(self.applied.into())
    }

    /// Commits and applies the next entry. Its keep-alive gets an ordinary answer, which needs no note.
    pub(crate) fn apply(&mut self) {
        self.log.lease = self.log.lease.after(&[self.log.unapplied.remove(0)]);
        self.applied += 1;
        self.waiting.retain(|late| late.index > self.applied);
    }

    pub(crate) fn owes_answer(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the number of the last keep-alive that is acknowledged early now. With three voters, the
    /// leader and any follower are a quorum.
    pub(crate) fn take_answers(&mut self, followers: [u64; 2]) -> Option<u8> {
        let (report, applied) = (&self.report, self.applied.into());
        let is_safe = |late: &mut Waiting| {
            let since = Duration::from_micros(late.announced.into());
            followers.iter().any(|id| report.is_noted_by(*id, since))
                && report.leaves_restart(self.log.lease.restarts, applied)
        };
        self.waiting.extract_if(.., is_safe).map(|late| late.number).max()
    }
}
