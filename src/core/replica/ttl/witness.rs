//! Carries the knowledge that there are open promises from one leader to the next; see `promises`.
//!
//! A leader reports a restart that it has not applied yet in the same way. So the next leader repeats it.

use crate::proto::peer::Ping;
use raft::eraftpb::Message;

/// The context of a vote whose sender knows of open promises.
const OPEN_PROMISES: &[u8] = b"open promises";

/// What every member knows about promises. It is kept in memory only.
#[derive(Debug)]
pub(crate) struct Witness {
    has_open_promises: bool,
    /// The term and the time of the ping that has decided it.
    newest: (u64, u64),
}

impl Witness {
    /// A member that has run before has forgotten what it witnessed, so it assumes the worst.
    pub(crate) fn new(has_run_before: bool) -> Self {
        Self { has_open_promises: has_run_before, newest: (0, 0) }
    }

    pub(crate) fn has_open_promises(&self) -> bool {
        self.has_open_promises
    }

    /// A leader is its own witness.
    pub(crate) fn on_own_promises(&mut self, are_open: bool) {
        self.has_open_promises = are_open;
    }

    /// Returns whether this member, which is in `term`, witnesses the open promises of its leader.
    pub(crate) fn on_leader_ping(&mut self, term: u64, ping: &Ping) -> bool {
        if ping.leads_term == 0 || ping.leads_term != term || (term, ping.sent_micros) <= self.newest {
            return false;
        }
        self.newest = (term, ping.sent_micros);
        self.has_open_promises = ping.open_promises;
        self.has_open_promises
    }

    /// Tells a candidate of open promises.
    pub(crate) fn add_to_vote(&self, vote: &mut Message) {
        if self.has_open_promises {
            vote.context = OPEN_PROMISES.into();
        }
    }

    /// This candidate has received the answer of a voter.
    pub(crate) fn on_vote(&mut self, vote: &Message) {
        self.has_open_promises |= vote.context == OPEN_PROMISES;
    }
}
