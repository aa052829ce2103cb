//! The simulated disk of a member. A crash keeps all synced writes and a random number of the
//! unsynced ones, in order.
//!
//! As in `storage`, a torn log record is dropped, because its checksum is wrong. The two newest
//! checkpoints are kept, and the log after the older one. A snapshot is first written as a
//! checkpoint, and then becomes the base of the log.

use crate::bugs::Bug;
use crate::coverage::Coverage;
use crate::world::FIRST;
use quorate_core::proto::state::Membership;
use quorate_core::proto::state::record::Body;
use quorate_core::replica::{LogPosition, LogWrite, Recovered, Recoveries, State};
use quorate_core::store::{ClusterTime, HistoryLimits};
use raft::eraftpb::{Entry, HardState};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeSet, VecDeque};

/// Number of checkpoints that are kept.
const CHECKPOINTS_KEPT: usize = 2;

/// An operation on the log.
pub enum Job {
    Write(LogWrite),
    Compact(LogPosition),
}

impl Job {
    pub fn installs(&self) -> bool {
        matches!(self, Self::Write(write) if write.install.is_some())
    }
}

/// A copy of a disk, like the snapshot of a virtual machine.
#[derive(Clone)]
pub struct Copy {
    log: Log,
    checkpoints: Vec<State>,
    history: Option<usize>,
}

impl Copy {
    /// Whether all checkpoints in this copy contain other voters.
    pub fn knows_others(&self) -> bool {
        self.checkpoints.iter().all(|state| state.membership.voters.len() > 1)
    }

    /// Whether the member acknowledged entries, according to `state`, that this copy lacks.
    pub fn is_behind(&self, state: &State, member: u64) -> bool {
        state.acknowledged.get(&member).is_some_and(|acknowledged| *acknowledged > self.last_index())
    }

    pub fn last_index(&self) -> u64 {
        self.log.entries.last().map_or(self.log.base.index, |entry| entry.index)
    }
}

/// The synced log.
#[derive(Clone)]
struct Log {
    base: LogPosition,
    entries: Vec<Entry>,
    hard_state: HardState,
}

pub struct Disk {
    log: Log,
    /// In the order of their positions.
    checkpoints: Vec<State>,
    /// The history of the data, see `world::histories`. `None` if it may mix two of them.
    pub history: Option<usize>,
    /// Unsynced writes, with the time at which they will be synced.
    pub queue: VecDeque<(u64, Job)>,
    /// The checkpoint that is being written, and when it will be complete.
    pub checkpointing: Option<(u64, State)>,
    /// The last saved cluster time, its term, and when it was saved.
    pub clock: Option<(u64, ClusterTime, u64)>,
    /// The saved value of `Effects::lost_entries`.
    pub lost_entries: bool,
    /// The saved value of `ParticipationChange::objectors`.
    pub objectors: BTreeSet<u64>,
    /// The saved value of `Replica::recoveries`.
    pub recoveries: Recoveries,
    /// The last start had `-force-new-cluster`.
    pub had_flag: bool,
    /// The disk is slow until this time.
    pub slow_until: u64,
    /// No write ends before this time.
    pub hangs_until: u64,
    /// Unless this is 0, each fsync takes exactly so long, and covers the writes that have waited for it.
    pub sync_takes_ms: u64,
    pub next_sync_fails: bool,
    /// The disk is full until this time.
    pub full_until: u64,
    /// Space is low until this time.
    pub low_space_until: u64,
    /// Until then, a disk with low space has too little even for renewals.
    pub exhausted_until: u64,
    /// With `Bug::FsyncErrorIgnored`: the log and checkpoints that a crash leaves after a failed
    /// sync.
    actual: Option<(Log, Vec<State>)>,
    first_membership: Option<Membership>,
    bug: Option<Bug>,
}

impl Disk {
    pub fn founding(state: &State, bug: Option<Bug>) -> Self {
        let at = LogPosition::FOUNDING;
        let hard_state = HardState { term: at.term, commit: at.index, ..HardState::default() };
        Self::new(state, hard_state, bug)
    }

    /// The disk of a new member, without any state of the cluster.
    pub fn joining(state: &State, bug: Option<Bug>) -> Self {
        Self::new(state, HardState::default(), bug)
    }

    fn new(state: &State, hard_state: HardState, bug: Option<Bug>) -> Self {
        Self {
            log: Log { base: state.applied, entries: vec![], hard_state },
            checkpoints: vec![state.clone()],
            history: Some(FIRST),
            queue: VecDeque::new(),
            checkpointing: None,
            clock: None,
            lost_entries: false,
            objectors: BTreeSet::new(),
            recoveries: Recoveries::default(),
            had_flag: false,
            slow_until: 0,
            hangs_until: 0,
            sync_takes_ms: 0,
            next_sync_fails: false,
            full_until: 0,
            low_space_until: 0,
            exhausted_until: 0,
            actual: None,
            first_membership: membership_of(state),
            bug,
        }
    }

    pub fn copy(&self) -> Copy {
        Copy { log: self.log.clone(), checkpoints: self.checkpoints.clone(), history: self.history }
    }

    /// Replaces the log and checkpoints with an older copy.
    pub fn restore(&mut self, copy: Copy) {
        (self.log, self.checkpoints, self.history) = (copy.log, copy.checkpoints, copy.history);
        (self.clock, self.lost_entries) = (None, false);
        self.objectors.clear();
    }

    /// Replaces the log and checkpoints with the state of a member that continues alone.
    pub fn reset(&mut self, alone: &Recovered) {
        self.log = Log { base: alone.base, entries: vec![], hard_state: alone.hard_state.clone() };
        let mut state = alone.state.clone();
        if self.bug == Some(Bug::RecoveredKeysNotSaved) {
            state.store.clone_from(&self.checkpoints.last().expect("there is always a checkpoint").store);
        }
        self.checkpoints = vec![state];
    }

    /// Completes all pending writes, as before an orderly stop.
    pub fn finish_writes(&mut self) {
        for (_, job) in std::mem::take(&mut self.queue) {
            self.apply(&job);
        }
    }

    /// The synced entries.
    pub fn entries(&self) -> &[Entry] {
        &self.log.entries
    }

    /// The checkpoints from which a restart may recover.
    pub fn checkpoints(&self) -> &[State] {
        &self.checkpoints
    }

    /// The oldest checkpoint that the log continues. A restart uses it if the newest one is damaged.
    pub fn fallback_checkpoint(&self) -> Option<&State> {
        self.checkpoints.iter().find(|state| state.applied.index >= self.log.base.index)
    }

    /// Ends all faults. Pending writes complete soon.
    pub fn heal(&mut self, now: u64) {
        (self.slow_until, self.hangs_until, self.next_sync_fails) = (0, 0, false);
        (self.full_until, self.low_space_until, self.exhausted_until) = (0, 0, 0);
        for (due, _) in &mut self.queue {
            *due = (*due).min(now + 10);
        }
        if let Some((due, _)) = &mut self.checkpointing {
            *due = (*due).min(now + 10);
        }
    }

    /// Executes a sync, and returns whether it succeeded.
    pub fn sync(&mut self) -> bool {
        let works = !std::mem::take(&mut self.next_sync_fails);
        if !works && self.bug == Some(Bug::FsyncErrorIgnored) {
            self.actual.get_or_insert((self.log.clone(), self.checkpoints.clone()));
            return true;
        }
        works
    }

    /// Applies a synced operation to the log.
    pub fn apply(&mut self, job: &Job) {
        match job {
            Job::Write(write) => self.write(write),
            Job::Compact(base) if base.index > self.log.base.index => {
                self.log.entries.retain(|e| e.index > base.index);
                self.log.base = *base;
            }
            Job::Compact(_) => {}
        }
    }

    fn write(&mut self, write: &LogWrite) {
        if let Some(state) = &write.install {
            self.keep_checkpoint((**state).clone());
            self.log.base = state.applied;
            self.log.entries.clear();
            assert!(write.hard_state.is_some(), "a snapshot was written without a hard state");
        }
        if let Some(first) = write.entries.first() {
            let keep = (first.index - self.log.base.index - 1) as usize;
            assert!(keep <= self.log.entries.len(), "a write leaves a gap in the log");
            self.log.entries.truncate(keep);
            self.log.entries.extend(write.entries.iter().cloned());
        }
        if let Some(hard_state) = &write.hard_state {
            assert!(hard_state.term >= self.log.hard_state.term, "the term on disk decreased");
            self.log.hard_state = hard_state.clone();
            if self.bug == Some(Bug::VoteForgotten) {
                self.log.hard_state.vote = 0;
            }
        }
    }

    fn keep_checkpoint(&mut self, state: State) {
        if !self.checkpoints.iter().any(|kept| kept.applied == state.applied) {
            self.checkpoints.push(state);
            self.checkpoints.sort_by_key(|kept| kept.applied);
        }
        let extra = self.checkpoints.len().saturating_sub(CHECKPOINTS_KEPT);
        self.checkpoints.drain(..extra);
    }

    /// Writes a checkpoint of the member's own state. Returns the position up to which the log can
    /// be compacted.
    pub fn write_checkpoint(&mut self, state: &State, limits: HistoryLimits) -> LogPosition {
        let mut records: Vec<_> = state.clone().into_records().collect();
        if let Some(Body::Head(head)) = records.first_mut().and_then(|r| r.body.as_mut()) {
            match self.bug {
                Some(Bug::SessionsNotInCheckpoint) => head.sessions.clear(),
                Some(Bug::TimeNotInCheckpoint) => head.time_ms = 0,
                Some(Bug::MembershipNotInCheckpoint) => head.membership.clone_from(&self.first_membership),
                _ => {}
            }
        }
        let mut read = State::from_records(&records, limits).expect("the records are valid");
        if self.bug == Some(Bug::CheckpointAhead) {
            let at = read.applied;
            read.clone_from(self.checkpoints.last().expect("there is always a checkpoint"));
            read.applied = at;
        }
        self.keep_checkpoint(read);
        match self.bug {
            Some(Bug::CompactedTooFar) => self.checkpoints.last(),
            _ => self.checkpoints.first(),
        }
        .map_or(LogPosition::FOUNDING, |kept| kept.applied)
    }

    /// Simulates a crash: only the first few unsynced operations are kept.
    pub fn crash(&mut self, rng: &mut ChaCha8Rng, coverage: &mut Coverage) {
        self.checkpointing = None;
        if let Some((log, checkpoints)) = self.actual.take() {
            (self.log, self.checkpoints) = (log, checkpoints);
            self.queue.clear();
            return;
        }
        let survive = rng.random_range(0..=self.queue.len());
        let mut queue = std::mem::take(&mut self.queue).into_iter();
        for (_, job) in queue.by_ref().take(survive) {
            self.apply(&job);
        }
        if let Some((_, Job::Write(torn))) = queue.next() {
            self.tear(torn, rng, coverage);
        }
        if self.bug == Some(Bug::TailLost) && rng.random_range(0..2) == 0 {
            let keep = self.log.entries.len().saturating_sub(rng.random_range(0..3));
            self.log.entries.truncate(keep);
            let last = self.log.entries.last().map_or(self.log.base.index, |e| e.index);
            self.log.hard_state.commit = self.log.hard_state.commit.min(last);
        }
    }

    /// Simulates a crash during a write. The log record is lost. If the write installs a snapshot,
    /// the new checkpoint may already be on disk, and the log may already begin after it.
    fn tear(&mut self, write: LogWrite, rng: &mut ChaCha8Rng, coverage: &mut Coverage) {
        coverage.note("torn writes");
        if let Some(state) = write.install
            && rng.random_range(0..2) == 0
        {
            coverage.note("install torn");
            if let Some(hard_state) = write.hard_state.clone().filter(|_| rng.random_range(0..2) == 0) {
                let base = state.applied;
                let hard_state = HardState { commit: base.index, ..hard_state };
                self.log = Log { base, entries: vec![], hard_state };
            }
            // The older checkpoints are no longer usable, because the log after them may conflict
            // with the snapshot.
            self.checkpoints = vec![*state];
        }
        if self.bug == Some(Bug::HardStateApart)
            && let Some(hard_state) = write.hard_state
        {
            self.log.hard_state = hard_state;
        }
    }

    /// If the log does not contain the position of the newest checkpoint, replaces the log with the
    /// checkpoint, as `storage::recover` does.
    fn match_log_to_checkpoint(&mut self) {
        let at = self.checkpoints.last().expect("there is always a checkpoint").applied;
        let log = &mut self.log;
        let last = log.entries.last().map_or(log.base.index, |e| e.index);
        assert!(
            log.hard_state.commit <= last,
            "{} is committed, but the log ends at {last}",
            log.hard_state.commit
        );
        if log.hard_state.term < at.term {
            log.hard_state.term = at.term;
            log.hard_state.vote = 0;
        }
        let offset = at.index.checked_sub(log.base.index).expect("the log must reach back to the checkpoint");
        let found = match offset {
            0 => Some(log.base),
            offset => log.entries.get(offset as usize - 1).map(LogPosition::of),
        };
        if found != Some(at) {
            assert!(log.hard_state.commit <= at.index, "committed entries would be lost");
            log.base = at;
            log.entries.clear();
        }
        log.hard_state.commit = log.hard_state.commit.max(at.index);
    }

    /// Returns what a member reads from its disk when it starts. Sometimes the newest checkpoint is
    /// damaged and the previous one is used, unless a snapshot has replaced the log since then.
    pub fn recover(
        &mut self,
        clock: Option<(u64, ClusterTime)>,
        rng: &mut ChaCha8Rng,
        coverage: &mut Coverage,
    ) -> Recovered {
        let older_is_usable = self.checkpoints.len() > 1
            && (self.checkpoints[0].applied.index >= self.log.base.index
                || self.bug == Some(Bug::CompactedTooFar));
        if rng.random_range(0..8) == 0 && older_is_usable {
            coverage.note("checkpoint newest damaged");
            self.checkpoints.pop();
        }
        self.match_log_to_checkpoint();
        let Log { base, entries, hard_state } = self.log.clone();
        let state = self.checkpoints.last().expect("there is always a checkpoint").clone();
        Recovered { state, base, entries, hard_state, clock, lost_entries: self.lost_entries }
    }

    /// Whether the entry at a position is synced, or was compacted after that.
    pub fn holds(&self, at: LogPosition) -> bool {
        self.term_at(at.index).is_none_or(|term| term == at.term) && self.last_index() >= at.index
    }

    /// The term of an entry; `None` if the log does not contain it.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        let offset = index.checked_sub(self.log.base.index)?;
        match offset {
            0 => Some(self.log.base.term),
            offset => self.log.entries.get(offset as usize - 1).map(|e| e.term),
        }
    }

    /// The position at `after`, and the synced entries from there up to `last`.
    pub fn entries_after(&self, after: u64, last: u64) -> Option<(LogPosition, Vec<Entry>)> {
        let position = LogPosition { index: after, term: self.term_at(after)? };
        let base = self.log.base.index;
        Some((position, self.log.entries[(after - base) as usize..(last - base) as usize].to_vec()))
    }

    pub fn last_index(&self) -> u64 {
        self.log.entries.last().map_or(self.log.base.index, |e| e.index)
    }

    /// The term and the index of the last entry, in the order in which Raft compares logs.
    pub fn log_end(&self) -> (u64, u64) {
        let last = self.log.entries.last().map_or(self.log.base, LogPosition::of);
        (last.term, last.index)
    }

    pub fn hard_state(&self) -> &HardState {
        &self.log.hard_state
    }
}

fn membership_of(state: &State) -> Option<Membership> {
    let Some(Body::Head(head)) = state.clone().into_records().next().and_then(|record| record.body) else {
        return None;
    };
    head.membership
}
