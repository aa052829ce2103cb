//! The invariants, one per file. Each one is notified of events, and panics if it is violated.
//!
//! Some invariants inspect the members, and detect a bug where it occurs. The others check only the
//! answers to clients, and detect its consequences. `Options::black_box` disables the first kind.

pub mod abandoned;
pub mod confirmations;
pub mod durability;
pub mod exactly_once;
pub mod history;
pub mod leaders;
pub mod leases;
pub mod linearizable;
pub mod log_matching;
pub mod membership;
pub mod monotonic;
pub mod promises;
pub mod range_watches;
pub mod revisions;
pub mod roll_calls;
pub mod same_state;
pub mod saved;
pub mod stored;
pub mod ttl;
pub mod watches;

use abandoned::Abandoned;
use confirmations::Confirmations;
use durability::Durability;
use exactly_once::ExactlyOnce;
use history::History;
use leaders::Leaders;
use leases::Leases;
use linearizable::Linearizable;
use log_matching::LogMatching;
use membership::Membership;
use monotonic::Monotonic;
use promises::Promises;
use revisions::Revisions;
use roll_calls::RollCalls;
use same_state::SameState;
use ttl::TimesToLive;

pub struct Invariants {
    pub history: History,
    pub linearizable: Linearizable,
    pub exactly_once: ExactlyOnce,
    pub ttl: TimesToLive,
    pub revisions: Revisions,
    pub leases: Leases,
    /// The highest revision in any answer to a v3 client.
    pub observed_revision: i64,
    // The following invariants inspect the members.
    pub abandoned: Abandoned,
    /// One for each history, see `world::histories`.
    pub raft: Vec<Raft>,
}

/// The invariants of Raft for the members of one bootstrap or recovery.
#[derive(Default)]
pub struct Raft {
    pub same_state: SameState,
    pub leaders: Leaders,
    pub log_matching: LogMatching,
    pub durability: Durability,
    pub confirmations: Confirmations,
    pub promises: Promises,
    pub membership: Membership,
    pub roll_calls: RollCalls,
    pub monotonic: Monotonic,
}

impl Invariants {
    pub fn new(ttl: TimesToLive) -> Self {
        Self {
            history: History::default(),
            linearizable: Linearizable::default(),
            exactly_once: ExactlyOnce::default(),
            ttl,
            revisions: Revisions::default(),
            leases: Leases::default(),
            observed_revision: 0,
            abandoned: Abandoned::default(),
            raft: vec![Raft::default()],
        }
    }
}
