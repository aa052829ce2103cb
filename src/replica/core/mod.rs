//! The parts of the core, and how a member starts.

pub(crate) mod ready;
pub(crate) mod receive;
pub(crate) mod send;
pub(crate) mod signals;
pub(crate) mod snapshots;
pub(crate) mod step;
#[cfg(test)]
mod tests;

use crate::replica::admission::capacity::Capacity;
use crate::replica::admission::older_members::OlderMembers;
use crate::replica::config::{Recovered, ReplicaConfig};
use crate::replica::effects::{Effects, RaftStatus};
use crate::replica::elections::turns::Failover;
use crate::replica::fatal::FatalError;
use crate::replica::handover::placement::Placement;
use crate::replica::handover::races::Races;
use crate::replica::health::catch_up::CatchUp;
use crate::replica::health::contact::LeaderContact;
use crate::replica::leader::proposal_queue::{ProposalQueue, UNCOMMITTED_BYTES_MAX};
use crate::replica::log::latency::Pace;
use crate::replica::log::memory::MemLog;
use crate::replica::log::position::LogPosition;
use crate::replica::log::writes::Writes;
use crate::replica::membership::changes::Changes;
use crate::replica::membership::removals::Removals;
use crate::replica::participation::conflicts::Conflicts;
use crate::replica::participation::history::History;
use crate::replica::participation::rollback::Rollback;
use crate::replica::participation::verdict::{MemberSurvey, Participation};
use crate::replica::peers::links::Links;
use crate::replica::replication::commit_broadcast::CommitBroadcast;
use crate::replica::replication::lagging::Lagging;
use crate::replica::replication::probes::Probes;
use crate::replica::requests::pending::Pending;
use crate::replica::requests::reads::Reads;
use crate::replica::state::State;
use crate::replica::ttl::clock::Clock;
use crate::replica::ttl::promises::{Promises, Witness};
use crate::replica::ttl::shortest_ttl::Lifetimes;
use crate::store::ClusterTime;
use raft::eraftpb::Entry;
use raft::{RawNode, StateRole};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Upper bound of one append message, in bytes. A follower acknowledges only whole messages.
pub(super) const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// Maximum number of unacknowledged append messages to one peer.
const INFLIGHT_MESSAGES_MAX: usize = 256;

/// Maximum size of committed entries that are applied at once, in bytes. More would delay ticks.
const APPLY_BYTES_MAX: u64 = 4 << 20;

/// After a start, a member without a leader campaigns within this many ticks instead of a whole
/// election timeout. Pre-vote makes this harmless if there is a leader.
const EARLY_CAMPAIGN_TICKS: u32 = 4;

/// The core of one member.
pub struct Replica {
    pub(super) config: ReplicaConfig,
    pub(super) raw: RawNode<MemLog>,
    pub(super) state: State,
    /// A received snapshot that raft has not installed yet.
    pub(super) incoming: Option<Box<State>>,
    /// The store of `state` is empty, because a snapshot of this peer needs its memory; see `core::snapshots`.
    pub(super) keys_dropped_for: Option<u64>,
    /// See [`Self::hold_entries`].
    pub(super) holds_entries: bool,
    pub(super) older_members: OlderMembers,
    /// See [`Self::set_wall_clock`].
    pub(super) wall_origin: Option<Duration>,
    pub(super) clock: Clock,
    pub(super) pending: Pending,
    pub(super) reads: Reads,
    /// Requests that this member will propose if it is the leader.
    pub(super) queue: ProposalQueue,
    pub(super) changes: Changes,
    pub(super) commit_broadcast: CommitBroadcast,
    pub(super) removals: Removals,
    /// The next entry to apply removes this member, see `removes_this_member`.
    pub(super) removal_pending: bool,
    pub(super) participation: Participation,
    pub(super) survey: MemberSurvey,
    pub(super) rollback: Rollback,
    pub(super) history: History,
    pub(super) conflicts: Conflicts,
    pub(super) writes: Writes,
    pub(super) pace: Pace,
    pub(super) races: Races,
    pub(super) links: Links,
    pub(super) probes: Probes,
    pub(super) placement: Placement,
    pub(super) lifetimes: Lifetimes,
    pub(super) witness: Witness,
    pub(super) promises: Promises,
    /// Number of requests that this process has proposed in its own name.
    pub(super) own_requests: u64,
    pub(super) failover: Failover,
    /// Members that reported an unreliable disk, and for how many more ticks the report is valid.
    pub(super) slow_peers: BTreeMap<u64, usize>,
    /// The end of the log in the last report of this follower.
    pub(super) reported_end: LogPosition,
    pub(super) backlogs: BTreeMap<u64, Lagging>,
    /// Postponed compactions: the position, and [`MemLog::appended_bytes`] when it became due.
    pub(super) compactable: VecDeque<(LogPosition, u64)>,
    /// This process started without any entry, so it is no upgrade of an older program.
    pub(super) started_empty: bool,
    /// Committed entries that are not applied yet. A membership change waits for the disk, see
    /// `Writes::may_apply`.
    pub(super) unapplied: VecDeque<Entry>,
    /// The index of the last entry with which this leader expires keys or starts v3.
    pub(super) expiry_index: u64,
    /// No entry in the log of this leader expires anything with a later deadline.
    pub(super) expiry_time: ClusterTime,
    /// This leader expires no keys before this time, see `propose`.
    pub(super) expiry_not_before: Duration,
    pub(super) rng: ChaCha8Rng,
    pub(super) election: Election,
    pub(super) connected: BTreeSet<u64>,
    pub(super) capacity: Capacity,
    pub(super) catch_up: CatchUp,
    pub(super) contact: LeaderContact,
    pub(super) status: RaftStatus,
    pub(super) effects: Effects,
}

/// When to campaign. `raft` draws its election timeouts from thread-local entropy. This member
/// replaces them with timeouts from its own seed.
#[derive(Debug)]
pub(super) struct Election {
    /// The current election timeout, in ticks.
    pub(super) timeout: usize,
    /// The term, role and leader for which it was drawn.
    pub(super) drawn_for: (u64, StateRole, u64),
    /// Ticks until the early campaign, see [`EARLY_CAMPAIGN_TICKS`].
    pub(super) early: Option<u32>,
}

impl Replica {
    /// Starts from the recovered state. `now` is the monotonic clock of the caller, as in all other
    /// calls.
    ///
    /// # Errors
    /// The recovered parts are inconsistent, or were written by a newer program.
    pub fn new(config: ReplicaConfig, recovered: Recovered, now: Duration) -> Result<Self, FatalError> {
        let Recovered { state, base, entries, mut hard_state, clock, lost_entries } = recovered;
        let last = entries.last().map_or(base.index, |e| e.index);
        if state.applied.index < base.index || state.applied.index > last {
            let (checkpoint, first) = (state.applied.index, base.index + 1);
            return Err(FatalError::CheckpointOutsideLog { checkpoint, first, last });
        }
        config.versions.check_all(&state, &entries)?;
        hard_state.commit = hard_state.commit.max(state.applied.index);
        hard_state.term = hard_state.term.max(state.applied.term);
        if hard_state.commit > last {
            return Err(FatalError::CommitBeyondLog { commit: hard_state.commit, last });
        }
        let raft_config = raft::Config {
            id: config.id,
            election_tick: config.election_ticks,
            heartbeat_tick: 1,
            applied: state.applied.index,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: INFLIGHT_MESSAGES_MAX,
            max_committed_size_per_ready: APPLY_BYTES_MAX,
            // Never reached, because `propose` stops earlier. Raft counts uncommitted bytes only if
            // there is a limit.
            max_uncommitted_size: 4 * UNCOMMITTED_BYTES_MAX as u64,
            check_quorum: true,
            skip_bcast_commit: true, // see `commit_broadcast`
            pre_vote: true,
            ..raft::Config::default()
        };
        let applied = entries.iter().map(LogPosition::of).take_while(|at| at.index <= state.applied.index);
        let history = std::iter::once(base).chain(applied).collect();
        let writes = Writes::new(&hard_state);
        let log = MemLog::new(base, entries, hard_state, state.applied, state.membership.clone());
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&raft_config, log, &logger)?;
        let mut rng = ChaCha8Rng::seed_from_u64(config.seed);
        let early = rng.random_range(1..=EARLY_CAMPAIGN_TICKS);
        // Ignore a saved clock reading of an earlier term than the last applied entry. It may be
        // higher than the time of later entries, see `clock`.
        let (term, time) = match clock {
            Some((term, time)) if term >= state.applied.term => (term, time.max(state.time)),
            _ => (state.applied.term, state.time),
        };
        // If there is only one voter, no other member relies on its acknowledgements.
        let single = state.membership.voters == [config.id];
        let mut replica = Self {
            clock: Clock::new(term, time, now),
            pending: Pending::new(config.session),
            reads: Reads::new(config.session, config.tick),
            raw,
            state,
            incoming: None,
            keys_dropped_for: None,
            holds_entries: false,
            wall_origin: None,
            older_members: OlderMembers::default(),
            queue: ProposalQueue::default(),
            changes: Changes::default(),
            commit_broadcast: CommitBroadcast::default(),
            removals: Removals::default(),
            removal_pending: false,
            participation: Participation::Full,
            survey: MemberSurvey::default(),
            rollback: Rollback::new(lost_entries && !single),
            history,
            conflicts: Conflicts::default(),
            writes,
            pace: Pace::new(config.tick, config.election_timeout()),
            races: Races::default(),
            links: Links::new(config.id, config.election_ticks as u64),
            probes: Probes::default(),
            placement: Placement::default(),
            lifetimes: Lifetimes::default(),
            witness: Witness::new(last > LogPosition::FOUNDING.index),
            promises: Promises::default(),
            own_requests: 0,
            failover: Failover::default(),
            slow_peers: BTreeMap::new(),
            reported_end: LogPosition::default(),
            backlogs: BTreeMap::new(),
            compactable: VecDeque::new(),
            started_empty: last <= LogPosition::FOUNDING.index,
            unapplied: VecDeque::new(),
            expiry_index: 0,
            expiry_time: ClusterTime::default(),
            expiry_not_before: Duration::ZERO,
            rng,
            election: Election {
                timeout: config.election_ticks,
                drawn_for: (u64::MAX, StateRole::Follower, 0),
                early: Some(early),
            },
            connected: BTreeSet::new(),
            capacity: Capacity::default(),
            catch_up: CatchUp::default(),
            contact: LeaderContact::default(),
            status: RaftStatus::default(),
            effects: Effects {
                publish: true,
                lost_entries: (lost_entries && single).then_some(false),
                ..Effects::default()
            },
            config,
        };
        if replica.is_single_voter() {
            // The only voter does not have to wait for other members.
            replica.election.early = None;
            replica.raw.campaign()?;
        }
        Ok(replica)
    }

    /// The applied state. Cloning it is cheap.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The term, the leader and the commit index, as this member knows them.
    pub fn status(&self) -> RaftStatus {
        match self.participation {
            Participation::Full => self.status,
            _ => RaftStatus { leader: 0, leads: false, healthy: false, can_stop: false, ..self.status },
        }
    }

    /// Estimated cluster time minus the monotonic clock of the caller, in microseconds. It changes
    /// only when this member receives a new reading.
    pub fn clock_offset_micros(&self) -> i64 {
        self.clock.offset_micros()
    }

    /// The last cluster time that a leader confirmed, and the term of that leader. The server saves
    /// both for a restart.
    pub fn known_time(&self, now: Duration) -> (u64, ClusterTime) {
        self.clock.known_time(now)
    }

    /// Sets the base of the log on disk, if the core was started with only the end of that log.
    pub fn set_disk_base(&mut self, base: LogPosition) {
        self.raw.mut_store().set_disk_base(base);
    }

    /// Sets the quota that applies while a member runs a program that needs memory for two states.
    pub fn set_quota_for_older_members(&mut self, bytes: u64) {
        self.older_members.quota_bytes = Some(bytes);
    }

    /// While this is set, a leader proposes no entries, and a follower takes none. Requests wait.
    pub fn hold_entries(&mut self, holds: bool) {
        self.holds_entries = holds;
    }

    /// Number of unanswered requests of local clients.
    pub fn waiting(&self) -> usize {
        self.pending.len() + self.reads.len()
    }

    /// Number of writes and other changes of local clients that are not applied yet.
    pub fn pending_writes(&self) -> usize {
        self.pending.len()
    }

    /// The last log index that this leader knows to be on the disk of each member. Empty on
    /// followers.
    pub fn progress(&self) -> BTreeMap<u64, u64> {
        if self.raw.raft.state != StateRole::Leader {
            return BTreeMap::new();
        }
        self.raw.raft.prs().iter().map(|(id, progress)| (*id, progress.matched)).collect()
    }

    pub(super) fn is_single_voter(&self) -> bool {
        let membership = &self.state.membership;
        membership.voters == [self.config.id] && membership.voters_outgoing.is_empty()
    }
}
