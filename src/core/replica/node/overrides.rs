//! Every change to the state of `raft` that bypasses its documented interface.
//!
//! Each method asserts the precondition that makes it safe. None raises a follower's `matched`,
//! lowers the term, or replaces a vote. Check them against the source of `raft` before you change
//! its version. `../README.md` lists their purposes and tests.

use crate::replica::log::position::LogPosition;
use crate::replica::node::RaftNode;
use raft::eraftpb::{Entry, Message, MessageType, Snapshot};
use raft::{INVALID_ID, Progress, ProgressState, StateRole};

/// Elections.
impl RaftNode {
    /// Makes this member a follower without a leader, so that it accepts vote requests again.
    pub(crate) fn become_leaderless(&mut self) {
        let raft = &mut self.raw.raft;
        let vote = raft.vote;
        raft.become_follower(raft.term, INVALID_ID);
        assert_eq!(raft.vote, vote, "a member keeps its vote within a term");
    }

    /// Uses up this term's vote. A restored member may have cast it and forgotten that.
    pub(crate) fn record_vote_for_leader(&mut self) {
        let raft = &mut self.raw.raft;
        assert_ne!(raft.leader_id, INVALID_ID, "the vote goes to the winner of this term");
        if raft.vote == INVALID_ID {
            raft.vote = raft.leader_id;
        }
    }

    /// Makes sure that this member casts no new vote up to this term, in which it may have voted before a restore.
    pub(crate) fn give_up_votes_until(&mut self, term: u64) {
        let raft = &mut self.raw.raft;
        if raft.term < term {
            raft.become_follower(term, INVALID_ID);
        }
        if raft.term == term && raft.vote == INVALID_ID {
            assert_ne!(raft.state, StateRole::Candidate, "no election counts this vote");
            raft.vote = if raft.leader_id == INVALID_ID { raft.id } else { raft.leader_id };
        }
    }

    /// `raft` asserts that `ticks` is between one and two election timeouts.
    pub(crate) fn set_election_timeout(&mut self, ticks: usize) {
        self.raw.raft.set_randomized_election_timeout(ticks);
    }

    /// Advances the election timer, but starts no campaign.
    pub(crate) fn tick_election_timer(&mut self) {
        assert_ne!(self.raft().state, StateRole::Leader, "a leader needs its ticks to check its quorum");
        self.raw.raft.election_elapsed += 1;
    }
}

/// A follower's log.
impl RaftNode {
    /// Reports the writes up to this number as persisted although they are not; see `log::writes`.
    pub(crate) fn presume_persisted(&mut self, number: u64) {
        assert_eq!(self.raft().state, StateRole::Follower, "a leader would count these writes for a commit");
        self.raw.on_persist_ready(number);
    }

    /// Processes an empty append, and drops the acknowledgement. A rejection is still sent.
    pub(crate) fn step_without_acknowledgement(&mut self, append: Message) {
        assert!(append.entries.is_empty(), "the leader waits for the acknowledgement of entries");
        self.step(append);
        self.raw.raft.msgs.pop_if(|last| last.msg_type == MessageType::MsgAppendResponse && !last.reject);
    }

    /// Accepts a snapshot whose sender no longer leads; see `step::snapshots`.
    pub(crate) fn restore_from_former_leader(&mut self, snapshot: Snapshot) {
        assert!(!self.has_keys(), "only a member without keys has taken no entries in the meantime");
        self.raw.raft.restore(snapshot);
    }
}

/// A leader's replication.
impl RaftNode {
    /// Sends the commit index to all followers.
    pub(crate) fn broadcast_commit(&mut self) {
        self.assert_leads();
        self.raw.raft.bcast_append();
    }

    /// Starts a snapshot for a follower whose next entry is no longer in memory.
    pub(crate) fn start_snapshot(&mut self, follower: u64) {
        self.assert_leads();
        self.log_mut().offer_snapshot(true);
        self.raw.raft.send_append(follower);
        self.log_mut().offer_snapshot(false);
    }

    /// Sends entries that were read from the disk; see `replication::catch_up`.
    pub(crate) fn send_old_entries(&mut self, follower: u64, after: LogPosition, entries: Vec<Entry>) {
        let last = entries.last().map_or(after.index, |entry| entry.index);
        assert!(last <= self.committed(), "only committed entries cannot change while they are read");
        let Some(progress) = self.progress_mut(follower) else { return };
        if !entries.is_empty() {
            progress.update_state(last);
        }
        let append = Message {
            msg_type: MessageType::MsgAppend,
            from: self.id(),
            to: follower,
            term: self.raft().term,
            index: after.index,
            log_term: after.term,
            // A follower does not answer an empty append that has a higher commit index than its own.
            commit: last,
            entries: entries.into(),
            ..Message::default()
        };
        self.raw.raft.msgs.push(append);
    }

    /// Forgets what a follower has acknowledged, and probes its log at the index `kept`.
    pub(crate) fn restart_replication(&mut self, follower: u64, kept: u64) {
        let Some(progress) = self.progress_mut(follower) else { return };
        assert!(kept < progress.matched, "the follower has lost acknowledged entries");
        progress.matched = 0;
        progress.become_probe();
        progress.next_idx = kept + 1;
        self.raw.raft.send_append(follower);
    }

    /// Continues after the index `received`, which the follower has only in memory. That index does
    /// not count for a commit.
    pub(crate) fn resume_replication(&mut self, follower: u64, received: u64) {
        assert!(received <= self.last_index(), "the follower has received an entry of this log");
        let Some(progress) = self.progress_mut(follower).filter(|known| known.matched < received) else {
            return;
        };
        let was_paused = progress.is_paused();
        match progress.state {
            ProgressState::Replicate => progress.ins.free_to(received),
            ProgressState::Probe if progress.next_idx != received + 1 => {
                progress.next_idx = received + 1;
                progress.resume();
            }
            ProgressState::Probe | ProgressState::Snapshot => return,
        }
        if was_paused {
            self.raw.raft.send_append(follower);
        }
    }

    fn progress_mut(&mut self, follower: u64) -> Option<&mut Progress> {
        self.assert_leads();
        self.raw.raft.mut_prs().get_mut(follower)
    }

    fn assert_leads(&self) {
        assert_eq!(self.raft().state, StateRole::Leader, "only a leader replicates its log");
    }
}
