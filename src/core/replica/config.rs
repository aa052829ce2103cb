//! The configuration of the core, and the state that it starts from.

use crate::replica::fatal::FatalError;
use crate::replica::log::position::LogPosition;
use crate::replica::state::State;
use crate::replica::state::version::CommandVersions;
use crate::replica::thresholds::Thresholds;
use crate::store::ClusterTime;
use raft::eraftpb::{Entry, HardState};
use std::time::Duration;

/// Configuration of the core, see [`Replica::new`](super::Replica::new).
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// This member's id.
    pub id: u64,
    /// Identifies this run of the process. Must be unique within the cluster, over all restarts.
    pub session: u64,
    /// Seed of the election timeouts.
    pub seed: u64,
    /// The interval of [`Input::Tick`](super::Input::Tick).
    pub tick: Duration,
    /// The election timeout, in ticks. An election that fails is repeated after a random time, between
    /// one and two times this value.
    pub election_ticks: usize,
    /// Time after which a request fails.
    pub request_timeout: Duration,
    /// Identifies the data directory. Each new data directory gets a different value.
    pub incarnation: u64,
    /// Whether to refuse membership changes after which the reachable voters would not be a quorum.
    pub strict_reconfig: bool,
    /// Whether a leader hands over to a member that is clearly better placed.
    pub hands_over: bool,
    /// Size up to which the log is kept in memory, in bytes. A follower that lacks more gets the
    /// entries from the disk.
    pub log_held_bytes: u64,
    /// Maximum memory for the keyspace, in bytes, which this member enforces as leader. 0 means no
    /// limit.
    pub quota_bytes: u64,
    /// The commands that this program supports.
    pub versions: CommandVersions,
    /// The sizes and counts at which the core takes another path.
    pub thresholds: Thresholds,
}

impl ReplicaConfig {
    /// The minimum election timeout.
    pub(crate) fn election_timeout(&self) -> Duration {
        self.tick.saturating_mul(u32::try_from(self.election_ticks).unwrap_or(u32::MAX))
    }
}

/// The state of a member when it starts.
#[derive(Debug)]
pub struct Recovered {
    /// The newest checkpoint.
    pub state: State,
    /// The base of the log. The checkpoint contains everything up to here.
    pub base: LogPosition,
    /// The log after the base.
    pub entries: Vec<Entry>,
    /// Term, vote and commit index.
    pub hard_state: HardState,
    /// The last confirmed cluster time with its term, if it was saved:
    /// [`Replica::known_time`](super::Replica::known_time).
    pub clock: Option<(u64, ClusterTime)>,
    /// Whether this member lacks entries that it acknowledged:
    /// [`Effect::LostEntries`](super::Effect::LostEntries).
    pub lost_entries: bool,
}

impl Recovered {
    /// The index of the last entry.
    pub(crate) fn last_index(&self) -> u64 {
        self.entries.last().map_or(self.base.index, |entry| entry.index)
    }

    /// Checks that the checkpoint, the log and the hard state fit together, and that this program can
    /// read them.
    pub(crate) fn reconcile(&mut self, versions: &CommandVersions) -> Result<(), FatalError> {
        let (applied, last) = (self.state.applied, self.last_index());
        if !(self.base.index..=last).contains(&applied.index) {
            let first = self.base.index + 1;
            return Err(FatalError::CheckpointOutsideLog { checkpoint: applied.index, first, last });
        }
        versions.check_all(&self.state, &self.entries)?;

        // The checkpoint can be newer than the hard state, which is not written for each commit.
        self.hard_state.commit = self.hard_state.commit.max(applied.index);
        self.hard_state.term = self.hard_state.term.max(applied.term);
        if self.hard_state.commit > last {
            return Err(FatalError::CommitBeyondLog { commit: self.hard_state.commit, last });
        }
        Ok(())
    }
}
