//! Tells the next leader whether early acknowledgements are open; see `early_acks`.
//!
//! A leader reports a restart that it has not applied yet in the same way. So the next leader repeats it.
//!
//! Each vote contains the last report that the voter has, and the newest report decides. A leader withdraws
//! its report only when it has applied the acknowledged renewals. So the older report of a voter that has
//! missed some pings, or that was once the leader, restarts no TTL.
//!
//! The model checker in `tests/model` compiles this file, so it uses no part of the replica that has a state.

use crate::proto::peer::{Ping, Pong};
use crate::replica::borrowed;
use crate::replica::log::position::LogPosition;
use raft::eraftpb::Message;
use std::cmp::Ordering;
use std::time::Duration;

/// Stands for the term and the time of a report if they are unknown.
const UNDATED: (u64, u64) = (0, 0);

/// What a member finds on its disk when it starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    pub(crate) term: u64,
    pub(crate) applied_term: u64,
    pub(crate) last_index: u64,
    pub(crate) has_ttls: bool,
}

/// The member that has received a ping.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receiver {
    pub(crate) term: u64,
    /// The term on its disk.
    pub(crate) durable_term: u64,
    /// Identifies its process.
    pub(crate) session: u64,
    pub(crate) follows_sender: bool,
}

/// What every member knows about early acknowledgements. It is kept in memory only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct EarlyAckNote {
    has_open_early_acks: bool,
    /// The term of the leader that has reported this, and the time of its clock in microseconds.
    newest: (u64, u64),
}

impl EarlyAckNote {
    /// A member that has run before has forgotten its note, so it assumes the worst.
    pub(crate) fn at_start(stored: Stored) -> Self {
        // A member confirms a note only after the leader's term is on its disk.
        let has_run_before =
            stored.last_index > LogPosition::FOUNDING.index || stored.term > stored.applied_term;
        // A disk that looks new may be a restored copy. It is trusted only if it has imported TTLs, which
        // the first election must not prolong.
        Self::new(has_run_before || !stored.has_ttls)
    }

    fn new(may_have_had_note: bool) -> Self {
        Self { has_open_early_acks: may_have_had_note, newest: UNDATED }
    }

    pub(crate) fn has_open_early_acks(&self) -> bool {
        self.has_open_early_acks
    }

    /// The leader of `term` notes its own report.
    pub(crate) fn on_own_early_acks(&mut self, term: u64, now: Duration, are_open: bool) {
        *self = Self { has_open_early_acks: are_open, newest: (term, now.as_micros() as u64) };
    }

    /// Notes the report in a ping of the leader, and returns the answer to any ping.
    pub(crate) fn answer(&mut self, ping: &Ping, receiver: Receiver) -> Pong {
        let Receiver { term, durable_term, session, follows_sender } = receiver;
        let is_noted = follows_sender && self.on_leader_ping(term, session, ping);
        let confirms = is_noted && durable_term >= term;
        Pong { sent_micros: ping.sent_micros, noted_term: if confirms { term } else { 0 }, session }
    }

    /// Returns whether this member, which is in `term`, has noted the open early acknowledgements of its leader.
    fn on_leader_ping(&mut self, term: u64, session: u64, ping: &Ping) -> bool {
        if ping.leads_term == 0 || ping.leads_term != term || (term, ping.sent_micros) <= self.newest {
            return false;
        }
        // A ping from before the start of this process may be older than the note that it has forgotten.
        // Such a ping is not confirmed either: without its date, an older ping could withdraw the note.
        if self.is_assumed() && ping.receiver_session != session {
            return false;
        }
        self.newest = (term, ping.sent_micros);
        self.has_open_early_acks = ping.open_early_acks;
        self.has_open_early_acks
    }

    /// Adds the last report to a vote.
    pub(crate) fn add_to_vote(&self, vote: &mut Message) {
        borrowed::set_note(vote, self.has_open_early_acks, self.newest);
    }

    /// This candidate has received the answer of a voter.
    pub(crate) fn on_vote(&mut self, vote: &Message) {
        let (has_open_early_acks, date) = borrowed::note(vote);
        // A report from the term of this candidate, or later, would hide the pings of that term.
        let newest = if date.0 < vote.term { date } else { UNDATED };
        let voter = Self { has_open_early_acks, newest };
        match voter.weight().cmp(&self.weight()) {
            Ordering::Greater => *self = voter,
            Ordering::Equal => self.has_open_early_acks |= voter.has_open_early_acks,
            Ordering::Less => {}
        }
    }

    /// Open early acknowledgements without a date may be the newest of all.
    fn weight(&self) -> (bool, (u64, u64)) {
        (self.is_assumed(), self.newest)
    }

    fn is_assumed(&self) -> bool {
        self.has_open_early_acks && self.newest == UNDATED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ping_for_an_earlier_process_withdraws_no_assumed_note() {
        for (session, is_open) in [(1, true), (2, false)] {
            let mut note = EarlyAckNote::new(true);
            note.on_leader_ping(5, 2, &Ping { leads_term: 5, receiver_session: session, ..Ping::default() });
            assert_eq!(note.has_open_early_acks(), is_open);
        }
    }

    #[test]
    fn only_a_newer_ping_of_the_present_term_withdraws_a_note() {
        for (leads_term, sent_micros, is_open) in
            [(5, 101, false), (5, 100, true), (4, 101, true), (0, 101, true)]
        {
            let mut note = EarlyAckNote { has_open_early_acks: true, newest: (5, 100) };
            assert!(!note.on_leader_ping(5, 1, &Ping { leads_term, sent_micros, ..Ping::default() }));
            assert_eq!(note.has_open_early_acks(), is_open, "term {leads_term} at {sent_micros}");
        }
    }

    #[test]
    fn a_report_from_the_term_of_the_election_withdraws_no_note() {
        let mut candidate = EarlyAckNote { has_open_early_acks: true, newest: (5, 100) };
        let mut vote = Message { term: 7, ..Message::default() };
        EarlyAckNote { has_open_early_acks: false, newest: (7, 1) }.add_to_vote(&mut vote);
        candidate.on_vote(&vote);
        assert!(candidate.has_open_early_acks());
    }

    #[test]
    fn the_newest_report_among_the_voters_decides() {
        let open = |newest| EarlyAckNote { has_open_early_acks: true, newest };
        let settled = |newest| EarlyAckNote { has_open_early_acks: false, newest };
        for (one, other, must_restart, why) in [
            (open((5, 100)), settled((5, 200)), false, "one has missed the withdrawal"),
            (open((5, 900)), settled((6, 100)), false, "a later leader has settled them"),
            (open((5, 200)), settled((5, 100)), true, "one has missed the early acknowledgements"),
            (open((6, 100)), settled((5, 900)), true, "a later leader has made them"),
            (open((5, 100)), open((5, 100)), true, "both have the same report"),
            (open((5, 100)), settled((5, 100)), true, "the order is unknown"),
            (EarlyAckNote::new(true), settled((6, 900)), true, "one has forgotten"),
            (open((5, 100)), EarlyAckNote::new(false), true, "one has never heard a leader"),
            (settled((5, 100)), EarlyAckNote::new(false), false, "nobody knows of early acknowledgements"),
        ] {
            for (mut candidate, voter) in [(one, other), (other, one)] {
                let mut vote = Message { term: 7, ..Message::default() };
                voter.add_to_vote(&mut vote);
                candidate.on_vote(&vote);
                assert_eq!(candidate.has_open_early_acks(), must_restart, "{why}");
            }
        }
    }
}
