//! Delays the answer to a removal until the remaining members no longer need the removed one.
//!
//! A client may switch the removed machine off as soon as the removal is answered. From then on,
//! the cluster must survive the loss of a minority of the remaining members. But members use the
//! newest configuration that they know to be committed. When the leader applies the removal, it may
//! be the only member that knows of the commit, and without the leader the others would still need
//! the vote of the removed member.
//!
//! So the answer waits for one more entry, which a leader proposes after it has applied the
//! removal:
//!
//! ```text
//!  leader    removal R ---- R committed, applied ---- entry E (applied >= R) ---- E committed: answer
//!  others    store R                                  store E and the commit index of R
//! ```
//!
//! `Entry::applied` contains the index up to which the leader had applied the log. The message with
//! E also contains a commit index of at least R, and a member writes both to disk together. So when
//! E is committed, a majority of the remaining members will remember that R is committed.
//!
//! If no such entry is committed before the request times out, the client is told that the outcome
//! is unknown.

use crate::replica::state::members::Changed;

/// Removals that were applied on this member.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// Unanswered removals by index.
    waiting: Vec<(u64, Changed)>,
    /// Index of the last removal that was applied.
    newest: u64,
    /// The highest `Entry::applied` of the entries that were applied on this member.
    confirmed_upto: u64,
}

impl Removals {
    pub(crate) fn add(&mut self, index: u64, changed: Changed) {
        self.newest = index;
        self.waiting.push((index, changed));
    }

    /// Whether the leader must propose an entry so that a removal can be answered. `proposed` is the
    /// `Entry::applied` of its last entry.
    pub(crate) fn needs_entry(&self, proposed: u64) -> bool {
        self.newest > self.confirmed_upto && self.newest > proposed
    }

    /// Returns the removals that can be answered after an entry with this `Entry::applied` was
    /// applied.
    pub(crate) fn confirm(&mut self, applied: u64) -> Vec<Changed> {
        self.confirmed_upto = self.confirmed_upto.max(applied);
        self.waiting
            .extract_if(.., |(index, _)| *index <= self.confirmed_upto)
            .map(|(_, changed)| changed)
            .collect()
    }
}
