//! Lets a leader answer a keep-alive while the disks hang, and still guarantee the full TTL.
//!
//! Clients give a lease up if they get no answer within its TTL. An answer before the commit is a
//! *promise*. This leader keeps it, because the renewal is in its log before any later expiry. But the
//! next leader may lack that entry, so it must learn that there are open promises:
//!
//! ```text
//!  leader     proposes the renewal -- ping "open promises" -- a quorum has answered: promise
//!  witness                            notes it in memory ------------ votes, with that note
//!  next leader                                                        renews all short leases
//! ```
//!
//! - A witness answers in the term of the leader, so before it votes in a later one. The voters of
//!   the next leader include a witness.
//! - A member that starts has forgotten what it witnessed, so it assumes that there are open promises.
//! - Only a leader withdraws the note, when it has applied all renewals that it owes.
//!
//! So a new leader restarts leases only after hanging disks, or if a voter has had no leader since its
//! start. No promise is made while a voter may run a program that does not know these rules.

use crate::proto::command::Request;
use crate::proto::peer::Ping;
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest TTL that gets promises, in seconds: that of a session of etcd's client. Longer leases
/// outlast a stall, and a restart of their time would delay their expiry too much.
pub(crate) const PROMISED_TTL_MAX: i64 = 60;

/// The context of a vote whose sender has the note.
pub(crate) const OPEN_PROMISES: &[u8] = b"open promises";

/// What every member knows about promises.
#[derive(Debug)]
pub(crate) struct Witness {
    pub(crate) has_note: bool,
    /// The term and the time of the ping that has decided it.
    newest: (u64, u64),
}

impl Witness {
    pub(crate) fn new(has_run_before: bool) -> Self {
        Self { has_note: has_run_before, newest: (0, 0) }
    }

    /// Returns whether this member, which is in `term`, witnesses the open promises of the sender.
    pub(crate) fn on_ping(&mut self, term: u64, ping: &Ping) -> bool {
        if ping.leads_term == 0 || ping.leads_term != term || (term, ping.sent_micros) <= self.newest {
            return false;
        }
        self.newest = (term, ping.sent_micros);
        self.has_note = ping.open_promises;
        self.has_note
    }
}

/// Keep-alives of one member that wait for an answer of the leader.
#[derive(Debug)]
pub(crate) struct SlowRenewals {
    pub(crate) from: u64,
    pub(crate) session: u64,
    pub(crate) requests: Vec<Request>,
    pub(crate) deadline: Duration,
    /// The commit index at their arrival. An answer must reflect it, as that of a read does.
    pub(crate) committed: u64,
    /// The entry with which the leader renews their leases.
    pub(crate) index: u64,
    /// Pings from this time on cover that entry. `None` until it is late.
    pub(crate) announced: Option<Duration>,
}

/// What a leader owes in its term.
#[derive(Debug, Default)]
pub(crate) struct Promises {
    /// An earlier leader may have left open promises, and this one has not renewed the leases yet.
    pub(crate) is_heir: bool,
    /// There are open promises until this entry is applied.
    pub(crate) open_until: u64,
    pub(crate) waiting: Vec<SlowRenewals>,
    /// The time of the last ping that each member has witnessed.
    pub(crate) witnessed: BTreeMap<u64, Duration>,
}
