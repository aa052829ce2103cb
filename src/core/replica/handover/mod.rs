//! A leader transfers its leadership when another member would serve the cluster clearly better.
//!
//! For the network, it compares its reach and round trips with those of the others (`peers::links`).
//!
//! For the disk, the evidence is an entry that is committed before this leader has it: the others
//! are then a quorum that is faster without it. The leader *loses* that race if it needs more than
//! four times as long as they did. It never loses if all disks are equally slow, if the network is
//! the slow part, or if the quorum needs its disk. A new leader would gain nothing in these cases.
//!
//! | the leader | for this many election timeouts |
//! | --- | --- |
//! | has lost each race | 2 |
//! | has lost a race, and still waits for that write | 0.5; after 2, the next leader may have an unreliable disk |
//! | reaches fewer voters than another member | 2 |
//! | has four times the round trip to a quorum | 3; or 30 if the load may be the cause, because that moves with the leadership |
//!
//! A member that has handed over does not get the leadership back soon: it reports that its disk is
//! unreliable (`peers::disk_reports`), or that it was slow (`placement`). A leader that an operator has chosen
//! stays, unless it becomes clearly worse than it was then.
//!
//! This is Raft's leadership transfer, so a wrong estimate costs only an election.
//!
//! A leader whose links to a quorum carry no data cannot transfer its log. It resigns instead
//! ([`resign_if_stalled`]).

pub(crate) mod placement;
mod races;
mod transfer;

use crate::proto::peer::SpaceLevel;
use crate::replica::admission::Admission;
use crate::replica::effects::Effects;
use crate::replica::handover::placement::{Choice, HandoverReason, Placement, advantage};
use crate::replica::handover::races::Races;
use crate::replica::handover::transfer::best_successor;
use crate::replica::log::latency::DiskLatency;
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};
use std::time::Duration;

/// Number of election timeouts between two attempts to transfer leadership to a member with space.
const LOW_SPACE_RETRY_TIMEOUTS: u32 = 5;

/// Ticks before the first attempt, so that the reports of the other members can arrive.
const LOW_SPACE_DELAY_TICKS: u32 = 2;

/// What a leader knows about itself and the others when it considers a hand-over.
#[derive(Clone, Copy)]
pub(crate) struct Measurements<'a> {
    pub(crate) peers: &'a Peers,
    pub(crate) admission: &'a Admission,
    pub(crate) disk: &'a DiskLatency,
    /// Whether the writes of the cluster may fill the links or the cores of any leader.
    pub(crate) is_loaded: bool,
    pub(crate) now: Duration,
}

/// Why this leader should hand over, and to which members.
struct Verdict {
    reason: HandoverReason,
    candidates: Vec<u64>,
    /// Whether any follower is better than this leader.
    is_urgent: bool,
}

/// The evidence and the hand-overs in one term of this leader.
#[derive(Debug)]
pub(crate) struct Handover {
    races: Races,
    /// The commit index at the last tick.
    committed: u64,
    /// The time in which another member was better placed, minus the time since then in which none was.
    evidence: Duration,
    /// When `evidence` was last updated.
    observed: Duration,
    /// When [`Measurements::is_loaded`] last held.
    last_loaded: Option<Duration>,
    /// Number of hand-overs that have failed.
    attempts: u32,
    /// The member to which an operator moves the leadership at present.
    wanted: Option<u64>,
    /// Ticks until this leader may try to transfer leadership to a member with space.
    low_space_ticks: u32,
}

impl Handover {
    pub(crate) fn new() -> Self {
        Self {
            races: Races::default(),
            committed: 0,
            evidence: Duration::ZERO,
            observed: Duration::ZERO,
            last_loaded: None,
            attempts: 0,
            wanted: None,
            low_space_ticks: LOW_SPACE_DELAY_TICKS,
        }
    }

    /// Transfers leadership to the best follower, if there is one.
    pub(crate) fn transfer(&mut self, node: &mut RaftNode, peers: &Peers) {
        self.transfer_to(node, peers, |_| true);
    }

    /// An operator asks this leader to hand over to another member.
    pub(crate) fn move_leader(&mut self, node: &mut RaftNode, peers: &Peers, to: u64) {
        if self.transfer_to(node, peers, |id| id == to) {
            self.wanted = Some(to);
        }
    }

    /// Whether an operator has asked for the transfer to this member.
    pub(crate) fn is_wanted(&self, member: u64) -> bool {
        self.wanted == Some(member)
    }

    /// Returns whether `accept` has accepted a follower.
    fn transfer_to(&mut self, node: &mut RaftNode, peers: &Peers, accept: impl Fn(u64) -> bool) -> bool {
        let Some(successor) = best_successor(node, peers, accept) else { return false };
        self.wanted = None;
        node.transfer_leader(successor);
        true
    }

    /// The free space on the disk of this leader has reached another level.
    pub(crate) fn on_disk_space_changed(&mut self) {
        self.low_space_ticks = LOW_SPACE_DELAY_TICKS;
    }

    /// Hands over to a voter with more space if the disk of this leader is nearly full. Runs with each tick.
    pub(crate) fn hand_over_if_full(&mut self, node: &mut RaftNode, peers: &Peers, admission: &Admission) {
        self.low_space_ticks = self.low_space_ticks.saturating_sub(1);
        if !admission.is_disk_low() || self.low_space_ticks > 0 || node.is_transferring() {
            return;
        }

        let level = |id: u64| admission.level_of(node, peers, id).max(SpaceLevel::Filling);
        let has_reported = |id: u64| peers.links().space_level(id).is_some();
        let voters = node.voters().iter().copied();
        let better = voters.filter(|id| has_reported(*id) && level(*id) < admission.own_level());
        let mut ranked: Vec<_> = better.map(|id| (level(id), id)).collect();
        ranked.sort_unstable();

        let mut equals = ranked.chunk_by(|one, other| one.0 == other.0);
        if equals.any(|group| self.transfer_to(node, peers, |id| group.iter().any(|(_, it)| *it == id))) {
            self.low_space_ticks = LOW_SPACE_RETRY_TIMEOUTS.saturating_mul(node.election_ticks() as u32);
        }
    }

    /// Must run after each proposal and each change of the committed or the persisted index.
    pub(crate) fn update_races(&mut self, node: &RaftNode, now: Duration) {
        self.races.update(now, node.last_index(), node.committed(), node.raft().raft_log.persisted);
    }

    /// Applies the table in the documentation of this module. Runs with each tick. Returns the next
    /// leader and the reason if a hand-over has begun.
    pub(crate) fn hand_over_if_outdone(
        &mut self,
        node: &mut RaftNode,
        placement: &mut Placement,
        measured: Measurements,
    ) -> Option<(u64, HandoverReason)> {
        let has_new_commit = std::mem::replace(&mut self.committed, node.committed()) < node.committed();
        if !node.config().hands_over || node.is_transferring() {
            return None;
        }

        // The evidence about the network grows with each tick, also if the disk decides.
        let choice = placement.choice_for(node.status().term);
        let of_network = self.judge_network(node, measured, choice);
        let Verdict { reason, mut candidates, is_urgent } =
            self.judge_disk(node, measured, choice).or(of_network)?;

        // An idle follower does not notice that its disk hangs too. It could never finish its campaign.
        if reason == HandoverReason::Disk && !has_new_commit {
            probe_disks(node);
            return None;
        }

        // The next leader would begin a snapshot again.
        if !is_urgent && is_sending_snapshot(node, measured.peers) {
            return None;
        }
        candidates.retain(|id| is_suitable(node, measured, *id, is_urgent));
        if !self.transfer_to(node, measured.peers, |id| candidates.contains(&id)) {
            return None;
        }
        if reason == HandoverReason::RoundTrip && self.attempts == 0 {
            placement.on_too_slow(measured.now, node.config().election_timeout());
        }

        // No writes are proposed during a transfer. If it fails, the next one needs new evidence.
        self.races = Races::default();
        self.evidence = Duration::ZERO;
        self.attempts += 1;
        node.raft().lead_transferee.map(|to| (to, reason))
    }

    fn judge_disk(&self, node: &RaftNode, measured: Measurements, choice: Option<Choice>) -> Option<Verdict> {
        let (now, timeout) = (measured.now, node.config().election_timeout());
        let has_lost_for = |time| self.races.has_lost(now) && measured.disk.waited(now) >= time;
        let is_urgent = has_lost_for(timeout * 2);
        let is_slow = has_lost_for(timeout / 2) || self.races.has_lost_all_for(timeout * 2, now);
        let is_accepted = choice.is_some_and(|choice| choice.has_slow_disk);
        if !is_urgent && (!is_slow || is_accepted) {
            return None;
        }
        let mut candidates = node.voters().to_vec();
        candidates.retain(|id| is_urgent || !would_hand_back(node, measured.peers, *id));
        Some(Verdict { reason: HandoverReason::Disk, candidates, is_urgent })
    }

    fn judge_network(
        &mut self,
        node: &RaftNode,
        measured: Measurements,
        choice: Option<Choice>,
    ) -> Option<Verdict> {
        let (now, timeout) = (measured.now, node.config().election_timeout());
        if measured.is_loaded {
            self.last_loaded = Some(now);
        }

        // A pause of the process counts as at most half an election timeout.
        let step = now.saturating_sub(self.observed).min(timeout / 2);
        self.observed = now;

        // Time under load counts less. With a higher limit instead, the evidence would suffice as soon as the load ends.
        let is_loaded = self.last_loaded.is_some_and(|loaded| now < loaded + timeout * 3);
        let weighted = if is_loaded { step / 10 } else { step };
        let Some(verdict) = compare_standings(node, measured.peers, choice) else {
            self.evidence = self.evidence.saturating_sub(weighted);
            return None;
        };

        let (timeouts, step) =
            if verdict.reason == HandoverReason::Reach { (2, step) } else { (3, weighted) };
        let needed = timeout * timeouts * (self.attempts + 1);
        self.evidence = (self.evidence + step).min(needed);
        (self.evidence == needed).then_some(verdict)
    }
}

/// Steps down if this leader cannot replicate to a quorum, although the other voters are one. Returns the
/// follower that campaigns in its place.
///
/// That follower may lack entries of this leader. The election decides whether it has all committed ones.
pub(crate) fn resign_if_stalled(node: &mut RaftNode, peers: &Peers, effects: &mut Effects) -> Option<u64> {
    if node.raft().state != StateRole::Leader || peers.replicates_to_quorum(node) {
        return None;
    }
    // Without another quorum, this leader at least answers reads and keep-alives.
    if !node.has_quorum_of(|id| id != node.id() && peers.is_recently_active(node, id)) {
        return None;
    }

    let successor = best_successor(node, peers, |_| true)?;
    effects.send_message(Message {
        msg_type: MessageType::MsgTimeoutNow,
        from: node.id(),
        to: successor,
        term: node.raft().term,
        ..Message::default()
    });
    node.become_leaderless();
    Some(successor)
}

/// Gives the followers an empty entry to write, unless they have work.
fn probe_disks(node: &mut RaftNode) {
    if node.committed() == node.last_index() {
        // This fails if this leader is about to step down.
        let _ = node.propose(Vec::new());
    }
}

fn is_sending_snapshot(node: &RaftNode, peers: &Peers) -> bool {
    let mut followers = node.raft().prs().iter();
    followers.any(|(id, progress)| {
        progress.state == ProgressState::Snapshot && peers.is_recently_active(node, *id)
    })
}

fn is_suitable(node: &RaftNode, measured: Measurements, id: u64, is_urgent: bool) -> bool {
    node.progress(id).is_some_and(|progress| progress.matched >= node.committed())
        && !measured.peers.links().lacks_quorum(id, node.voters())
        && !measured.admission.is_peer_low(id)
        && (is_urgent || !measured.peers.disk_reports().is_slow(id))
}

/// Whether a member would return the leadership because of its network.
fn would_hand_back(node: &RaftNode, peers: &Peers, id: u64) -> bool {
    let standing = |id| peers.links().standing(id, node.voters());
    let both = standing(id).zip(standing(node.id()));
    both.is_some_and(|(theirs, own)| advantage(theirs, own, node.config().tick).is_some())
}

/// Finds the members that are better placed at this moment.
fn compare_standings(node: &RaftNode, peers: &Peers, choice: Option<Choice>) -> Option<Verdict> {
    let (links, voters, tick) = (peers.links(), node.voters(), node.config().tick);
    let others = || voters.iter().copied().filter(|id| *id != node.id());
    // A member that has just started would look unreachable.
    if others().any(|id| peers.is_recently_active(node, id) && !links.has_pinged(id)) {
        return None;
    }

    // The operator has accepted the standing that this leader had when it was chosen.
    let own = links.standing(node.id(), voters)?;
    let accepted = choice.and_then(|choice| choice.standing);
    if accepted.is_some_and(|accepted| advantage(own, accepted, tick).is_none()) {
        return None;
    }

    let advantage_of = |id: u64| {
        let reason = advantage(own, links.standing(id, voters)?, tick)?;
        (reason == HandoverReason::Reach || !links.report(id)?.was_slow).then_some(reason)
    };
    [HandoverReason::Reach, HandoverReason::RoundTrip].into_iter().find_map(|reason| {
        let candidates: Vec<u64> = others().filter(|id| advantage_of(*id) == Some(reason)).collect();
        (!candidates.is_empty()).then_some(Verdict { reason, candidates, is_urgent: false })
    })
}
