//! Connects the parts of the core.
//!
//! Only the files of this folder can see all parts. They pass inputs to the parts in the right order, and
//! carry results from one part to another. The rules are in the parts.
//!
//! `inputs` takes an input to `tick`, `receive`, `signals`, `snapshots` or `survey`. `flush` then proposes
//! entries, and processes raft's `ready`, whose messages pass through `send`. `roles` tells the parts of a
//! new leader.

pub(crate) mod condition;
mod flush;
mod inputs;
mod ready;
mod receive;
mod roles;
mod send;
mod signals;
pub(crate) mod snapshots;
mod survey;
#[cfg(test)]
mod tests;
mod tick;

use crate::proto::peer::{Outlook, Reserve};
use crate::replica::admission::Admission;
use crate::replica::config::{Recovered, ReplicaConfig};
use crate::replica::effects::{Effects, RaftStatus};
use crate::replica::elections::Elections;
use crate::replica::fatal::FatalError;
use crate::replica::handover::placement::Placement;
use crate::replica::health::Health;
use crate::replica::leader::Leader;
use crate::replica::leader::parts::Parts;
use crate::replica::log::Log;
use crate::replica::log::position::LogPosition;
use crate::replica::membership::Reconfiguration;
use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use crate::replica::peers::Peers;
use crate::replica::requests::read_index::RoundNumbers;
use crate::replica::requests::{BacklogStatus, Requests};
use crate::replica::state::State;
use crate::replica::ttl::Ttl;
use crate::replica::ttl::lessor::Lessor;
use crate::store::ClusterTime;
use raft::eraftpb::Entry;
use raft::{GetEntriesContext, StateRole, Storage as _};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// The core of one member.
pub struct Replica {
    node: RaftNode,
    log: Log,
    peers: Peers,
    requests: Requests,
    read_rounds: RoundNumbers,
    admission: Admission,
    ttl: Ttl,
    elections: Elections,
    placement: Placement,
    membership: Reconfiguration,
    participant: Participant,
    health: Health,
    /// `Some` while this member leads.
    leader: Option<Leader>,
    rng: ChaCha8Rng,
    /// What the next flush returns.
    effects: Effects,
}

impl Replica {
    /// Starts from the recovered state. `now` is the monotonic clock of the caller, as in all other
    /// calls.
    ///
    /// # Errors
    /// The recovered parts are inconsistent, or were written by a newer program.
    pub fn new(config: ReplicaConfig, mut recovered: Recovered, now: Duration) -> Result<Self, FatalError> {
        recovered.reconcile(&config.versions)?;
        let mut effects = Effects { publish: true, ..Effects::default() };
        let mut rng = ChaCha8Rng::seed_from_u64(config.seed);

        // These parts look at the recovered data before the node takes it.
        let log = Log::new(&config, &recovered.hard_state);
        let ttl = Ttl::new(&recovered, now);
        let participant = Participant::new(config.id, &recovered, &mut effects);
        let mut node = RaftNode::new(config, recovered)?;

        Ok(Self {
            elections: Elections::start(&mut node, &mut rng)?,
            peers: Peers::new(&node),
            requests: Requests::new(node.config()),
            read_rounds: RoundNumbers::default(),
            admission: Admission::default(),
            placement: Placement::default(),
            health: Health::default(),
            leader: None,
            node,
            log,
            ttl,
            membership: Reconfiguration::default(),
            participant,
            rng,
            effects,
        })
    }

    /// The applied state. Cloning it is cheap.
    pub fn state(&self) -> &State {
        self.node.state()
    }

    /// The term, the leader and the commit index, as this member knows them.
    pub fn status(&self) -> RaftStatus {
        let status = *self.node.status();
        if self.participant.takes_part() {
            status
        } else {
            RaftStatus { leader: 0, leads: false, healthy: false, can_stop: false, ..status }
        }
    }

    /// Whether entries are committed but not applied, so that the next [`Self::flush`] may change the store.
    pub fn has_entries_to_apply(&self) -> bool {
        self.node.committed() > self.node.applied()
    }

    /// Counts the requests that this member applies. Another thread can tell from it that a long
    /// [`Self::flush`] makes progress.
    pub fn applied_requests(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.node.applied_requests)
    }

    /// Whether clients should go to another member. An election or a hand-over does not cause this.
    pub fn is_cut_off(&self) -> bool {
        self.health.is_cut_off(&self.node, &self.peers)
    }

    /// When this member last had contact with a working leader, by the clock of the caller. `None` if
    /// it had none since its start.
    pub fn last_leader_contact(&self) -> Option<Duration> {
        self.health.last_contact()
    }

    /// Whether this member has had no contact with a working leader for two election timeouts. The
    /// other members usually elect a new leader within this time.
    ///
    /// Counts ticks, so that a pause of the process does not count.
    pub fn has_lost_leader(&self) -> bool {
        self.health.leaderless_ticks(&self.node) > 2 * self.node.election_ticks()
    }

    /// How well the cluster is prepared for failures. `None` without a working leader, or if its program
    /// does not say.
    pub fn reserve(&self) -> Option<Reserve> {
        self.health.reserve(&self.node).filter(|_| self.participant.takes_part())
    }

    /// What a working leader has recently reported on self-healing. It lasts through an ordinary election.
    pub fn outlook(&self) -> Option<&Arc<Outlook>> {
        self.health.outlook(&self.node).filter(|_| self.participant.takes_part())
    }

    /// Whether this member has started too recently for an update to stop its next machine; see
    /// [`Probation`](super::Probation).
    pub fn is_on_probation(&self) -> bool {
        self.health.is_on_probation()
    }

    /// Estimated cluster time minus the monotonic clock of the caller, in microseconds. It changes only
    /// when this member receives a reading, starts or stops leading, or while its clock has stopped.
    pub fn clock_offset_micros(&self) -> i64 {
        self.ttl.offset_micros(self.lessor())
    }

    /// The last cluster time that a leader confirmed, and the term of that leader. The server saves
    /// both for a restart.
    pub fn known_time(&self, now: Duration) -> (u64, ClusterTime) {
        self.ttl.known_time(self.lessor(), now)
    }

    /// Tells the time since 1970 at the moment `now`. Entries record it, but no expiry depends on it.
    pub fn set_wall_clock(&mut self, now: Duration, since_1970: Duration) {
        self.node.set_wall_time(now, since_1970);
    }

    /// Sets the base of the log on disk, if the core was started with only the end of that log.
    pub fn set_disk_base(&mut self, base: LogPosition) {
        self.node.log_mut().set_disk_base(base);
    }

    /// While this is set, a leader proposes no entries, and a follower takes none. Requests wait.
    pub fn hold_entries(&mut self, holds: bool) {
        self.log.hold_entries(holds);
    }

    /// Number of unanswered requests of local clients.
    pub fn waiting(&self) -> usize {
        self.requests.write_count() + self.requests.read_count()
    }

    /// Number of writes and other changes of local clients that are not applied yet.
    pub fn pending_writes(&self) -> usize {
        self.requests.write_count()
    }

    /// The keep-alives of local clients that wait, and are not among the pending writes yet.
    pub fn backlog(&self, now: Duration) -> BacklogStatus {
        self.requests.backlog(&self.node, now)
    }

    /// The last log index that this leader knows to be on the disk of each member. Empty on
    /// followers.
    pub fn progress(&self) -> BTreeMap<u64, u64> {
        if self.node.raft().state != StateRole::Leader {
            return BTreeMap::new();
        }
        self.node.raft().prs().iter().map(|(id, progress)| (*id, progress.matched)).collect()
    }

    /// The entries of the log in memory, for tests that compare logs.
    #[doc(hidden)]
    pub fn log_entries(&self) -> Vec<Entry> {
        let log = self.node.log();
        let (low, high) = (log.base().index + 1, log.last_position().index + 1);
        log.entries(low, high, None, GetEntriesContext::empty(false)).unwrap_or_default()
    }

    /// `Some` while this member leads and is ready.
    fn lessor(&self) -> Option<&Lessor> {
        self.leader.as_ref()?.lessor()
    }

    /// The leader and what it borrows of the other parts, if this member leads.
    fn leader_with_parts(&mut self) -> Option<(&mut Leader, Parts<'_>)> {
        let Self { node, requests, effects, log, peers, admission, membership, leader, participant, .. } =
            self;
        Some((
            leader.as_mut()?,
            Parts { node, requests, effects, log, peers, admission, membership, participant },
        ))
    }
}
