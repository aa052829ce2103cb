//! Requests take effect one after another, each one between its start and its answer.
//!
//! Each answer contains an index: that of the event of a write, or that of the state that was read.
//! `history` checks the content for this index. This invariant checks the order: a read must not
//! return an older state than any client had observed when the read started, and a write must have
//! a newer index than that. A request without an answer may take effect at any later time, once
//! (`exactly_once`).

#[derive(Default)]
pub struct Linearizable {
    /// The highest index in any answer.
    observed: u64,
}

impl Linearizable {
    /// Call when a request starts, and pass the result with its answer.
    pub fn observed(&self) -> u64 {
        self.observed
    }

    pub fn read(&mut self, observed: u64, index: u64) {
        assert!(
            index >= observed,
            "stale read: index {index}, but {observed} was observed before it started"
        );
        self.observed = self.observed.max(index);
    }

    pub fn written(&mut self, observed: u64, index: u64) {
        assert!(index > observed, "a write has index {index}, but {observed} was observed before it started");
        self.observed = self.observed.max(index);
    }

    /// Checks that the final state contains everything that clients have observed.
    pub fn check_final(&self, index: u64) {
        assert!(
            index >= self.observed,
            "clients observed index {}, but the final state has {index}",
            self.observed
        );
    }
}
