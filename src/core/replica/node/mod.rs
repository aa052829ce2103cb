//! Raft and the state machine that it drives. The other parts of the core are built around them.
//!
//! Only this module can change `raft`: `drive` has the ordinary calls, and `overrides` all others.

mod drive;
mod overrides;

use crate::proto::command::Change;
use crate::replica::config::{Recovered, ReplicaConfig};
use crate::replica::effects::RaftStatus;
use crate::replica::fatal::FatalError;
use crate::replica::log::memory::MemLog;
use crate::replica::log::position::LogPosition;
use crate::replica::state::conf_change::decode_change;
use crate::replica::state::members::Changed;
use crate::replica::state::{EntryOutcome, State};
use crate::replica::thresholds::Thresholds;
use crate::store::{Store, StoreBuilder};
use raft::eraftpb::Entry;
use raft::{Progress, Raft, RawNode};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// The `raft::RawNode` of this member, and its replicated state.
///
/// Every part can read the state, but only the methods of this type change it.
pub(crate) struct RaftNode {
    config: ReplicaConfig,
    raw: RawNode<MemLog>,
    state: State,
    /// The store of `state` is empty, because a snapshot of this peer needs its memory; see
    /// `step::snapshots`.
    keys_dropped_for: Option<u64>,
    status: RaftStatus,
    ticks: u64,
    /// The time since 1970 at which the monotonic clock of the caller was zero.
    wall_origin: Option<Duration>,
    pub(crate) applied_requests: Arc<AtomicU64>,
}

impl RaftNode {
    /// `recovered` must have passed [`Recovered::reconcile`].
    pub(crate) fn new(config: ReplicaConfig, recovered: Recovered) -> Result<Self, FatalError> {
        let Recovered { state, base, entries, hard_state, .. } = recovered;
        let raft_config = raft::Config {
            id: config.id,
            election_tick: config.election_ticks,
            heartbeat_tick: 1,
            applied: state.applied.index,
            max_size_per_msg: config.thresholds.message_bytes,
            max_inflight_msgs: config.thresholds.inflight_messages,
            max_committed_size_per_ready: config.thresholds.apply_bytes,
            // Never reached, because the leader stops earlier. Raft counts uncommitted bytes only if
            // there is a limit.
            max_uncommitted_size: 4 * Thresholds::DEFAULT.uncommitted_bytes as u64,
            check_quorum: true,
            skip_bcast_commit: true, // see `replication::commit_broadcast`
            pre_vote: true,
            ..raft::Config::default()
        };
        let log = MemLog::new(base, entries, hard_state, state.applied, state.membership.clone());
        let raw = RawNode::new(&raft_config, log, &slog::Logger::root(slog::Discard, slog::o!()))?;

        let status = RaftStatus::default();
        Ok(Self {
            config,
            raw,
            state,
            keys_dropped_for: None,
            status,
            ticks: 0,
            wall_origin: None,
            applied_requests: Arc::default(),
        })
    }

    pub(crate) fn config(&self) -> &ReplicaConfig {
        &self.config
    }

    pub(crate) fn thresholds(&self) -> &Thresholds {
        &self.config.thresholds
    }

    pub(crate) fn id(&self) -> u64 {
        self.config.id
    }

    /// The minimum election timeout, in ticks.
    pub(crate) fn election_ticks(&self) -> u64 {
        self.config.election_ticks as u64
    }

    /// Ticks since the start of this member. A pause of the process has no ticks.
    pub(crate) fn ticks(&self) -> u64 {
        self.ticks
    }

    pub(crate) fn count_tick(&mut self) {
        self.ticks += 1;
    }

    /// The time since 1970, if the caller has told it.
    pub(crate) fn wall_time(&self, now: Duration) -> Option<Duration> {
        self.wall_origin.map(|origin| origin + now)
    }

    pub(crate) fn set_wall_time(&mut self, now: Duration, since_1970: Duration) {
        self.wall_origin = since_1970.checked_sub(now);
    }

    /// The term and the leader that all parts know of. [`Self::raft`] is ahead of this status until
    /// `step::roles` has told the parts of a change.
    pub(crate) fn status(&self) -> &RaftStatus {
        &self.status
    }

    pub(crate) fn set_status(&mut self, status: RaftStatus) {
        assert!(status.term >= self.status.term, "the term never decreases");
        assert!(status.commit >= self.status.commit, "the commit index never decreases");
        self.status = status;
    }

    pub(crate) fn raft(&self) -> &Raft<MemLog> {
        &self.raw.raft
    }

    #[cfg(test)]
    pub(crate) fn raft_mut(&mut self) -> &mut Raft<MemLog> {
        &mut self.raw.raft
    }

    /// The entries in memory. It lacks the newest ones until their `Ready` is processed.
    pub(crate) fn log(&self) -> &MemLog {
        self.raw.store()
    }

    pub(crate) fn log_mut(&mut self) -> &mut MemLog {
        self.raw.mut_store()
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    /// Whether this member has never received a log entry.
    pub(crate) fn has_empty_log(&self) -> bool {
        self.last_index() <= LogPosition::FOUNDING.index
    }

    pub(crate) fn committed(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    pub(crate) fn applied(&self) -> u64 {
        self.state.applied.index
    }

    /// How far this leader has replicated its log to a member.
    pub(crate) fn progress(&self, member: u64) -> Option<&Progress> {
        self.raw.raft.prs().get(member)
    }

    /// The last index that this leader knows to be on the disk of a member.
    pub(crate) fn matched(&self, member: u64) -> u64 {
        self.progress(member).map_or(0, |progress| progress.matched)
    }

    /// Whether a member has told this leader that it knows the last change of the members to be committed. Until
    /// then, it would hold an election with the voters from before that change, or refuse to campaign.
    pub(crate) fn knows_present_members(&self, member: u64) -> bool {
        let changed_at = self.raft().pending_conf_index;
        if member == self.id() {
            return self.applied() >= changed_at;
        }
        self.progress(member).is_some_and(|progress| progress.committed_index >= changed_at)
    }

    /// Whether this leader is transferring its leadership.
    pub(crate) fn is_transferring(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn voters(&self) -> &[u64] {
        &self.state.membership.voters
    }

    pub(crate) fn is_voter(&self, member: u64) -> bool {
        self.voters().contains(&member)
    }

    pub(crate) fn is_single_voter(&self) -> bool {
        self.voters() == [self.config.id] && self.state.membership.voters_outgoing.is_empty()
    }

    /// Whether a condition holds for a majority of the voters.
    pub(crate) fn has_quorum_of(&self, condition: impl Fn(u64) -> bool) -> bool {
        self.voters().iter().filter(|id| condition(**id)).nth(self.voters().len() / 2).is_some()
    }

    /// Whether the state lists a member, as a voter or as a learner.
    pub(crate) fn is_member(&self, member: u64) -> bool {
        self.state.members.contains_key(&member)
    }

    /// Applies the next entry, which must not change raft's configuration.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<EntryOutcome, FatalError> {
        self.assert_applicable(entry);
        self.state.apply_for(Some(self.config().session), entry, &self.applied_requests)
    }

    /// Applies the next entry, which changes raft's configuration, and the request in it. Returns
    /// `None` if the request was applied before.
    pub(crate) fn apply_membership_change(
        &mut self,
        entry: &Entry,
    ) -> Result<Option<(Change, Changed)>, FatalError> {
        self.assert_applicable(entry);
        let (configuration, batch, number, change) = decode_change(entry)?;
        let result = self.state.apply_change_once(entry.index, &batch, number, &change);
        self.state.applied = LogPosition::of(entry);
        let Some(result) = result else { return Ok(None) };

        // The state decides. If it refuses the change, raft's configuration stays as it is.
        if result.is_ok() {
            let changed = self.raw.apply_conf_change(&configuration);
            let mut membership =
                changed.map_err(|error| FatalError::RejectedChange { index: entry.index, error })?;
            // `raft` returns the ids in the order of its hash tables, but the state must be
            // identical on all members.
            membership.voters.sort_unstable();
            membership.learners.sort_unstable();
            self.raw.mut_store().set_membership(membership.clone());
            self.state.membership = membership;
        }
        Ok(Some((change, Changed { session: batch.session, number, result })))
    }

    fn assert_applicable(&self, entry: &Entry) {
        assert_eq!(entry.index, self.applied() + 1, "entries are applied in order");
        assert!(entry.index <= self.committed(), "entry {} is applied before its commit", entry.index);
        assert!(self.has_keys(), "entry {} is applied to a state without keys", entry.index);
    }

    /// Tells `raft` how far the state has got, after one or more entries were applied.
    pub(crate) fn finish_applying(&mut self) {
        self.raw.mut_store().set_applied(self.state.applied);
        self.raw.advance_apply_to(self.state.applied.index);
    }

    /// Replaces the state and the log with a snapshot that `raft` has accepted.
    pub(crate) fn install(&mut self, state: State) {
        assert!(state.applied.index >= self.applied(), "a snapshot never moves the state back");
        self.raw.mut_store().reset(state.applied, state.membership.clone());
        self.state = state;
        self.keys_dropped_for = None;
    }

    /// Replaces the store with an empty one, until the snapshot of `sender` is installed. Returns the
    /// old store.
    pub(crate) fn drop_keys(&mut self, sender: u64) -> Option<Store> {
        // Other members still compare the digest, and `replaced_bytes` must not decrease.
        let old = &self.state.store;
        let empty = StoreBuilder::new(old.history().limits(), old.index(), old.digest(), old.index() + 1);
        let empty = empty.reuse_from(Some(old.clone())).build().ok()?;
        self.keys_dropped_for = Some(sender);
        Some(std::mem::replace(&mut self.state.store, empty))
    }

    pub(crate) fn has_keys(&self) -> bool {
        self.keys_dropped_for.is_none()
    }

    /// The peer for whose snapshot this member has dropped its keys.
    pub(crate) fn keys_dropped_for(&self) -> Option<u64> {
        self.keys_dropped_for
    }

    /// Checks that `base <= applied <= committed <= last`.
    pub(crate) fn assert_indexes(&self) {
        let indexes = [self.log().base().index, self.applied(), self.committed(), self.last_index()];
        assert!(indexes.is_sorted(), "base, applied, committed and last index are {indexes:?}");
    }
}
