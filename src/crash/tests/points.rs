//! The table of all crash points.

/// The member that crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
}

/// The activity of the cluster during which a member crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The cluster forms. An initial member crashes.
    Forming,
    /// Clients write.
    Writing(Role),
    /// A follower restarts after the leader compacted the entries that it needs, and receives a
    /// snapshot.
    SendingSnapshot(Role),
    /// A follower restarts after a crash between installing a snapshot and resetting its log.
    Recovering,
    /// A client adds a member.
    Adding(Role),
    /// The new member crashes, between its first start and the end of the snapshot.
    Joining,
    /// The new member gets its vote.
    Promoting(Role),
    /// A client removes another member than the one that crashes.
    Removing(Role),
    /// A client removes the member that crashes.
    Leaving(Role),
    /// The leader stops after SIGTERM.
    Stopping,
    /// The last member starts with `--force-new-cluster`.
    ForcingNewCluster,
    /// The cluster forms with a discovery URL. An initial member crashes.
    Discovering,
    /// A member starts with the discovery URL of a full cluster, and joins without a vote.
    StandingBy,
}

use Phase::{
    Adding, Discovering, ForcingNewCluster, Forming, Joining, Leaving, Promoting, Recovering, Removing,
    SendingSnapshot, StandingBy, Stopping, Writing,
};
use Role::{Follower, Leader};

/// Every crash point, and the phases in which a member crashes at it.
///
/// If one member crashes at several points in a phase, it reaches them in the order of this table.
pub const POINTS: &[(&str, &[Phase])] = &[
    // Writes of small files and of the log.
    ("file.written", &[Forming, Writing(Leader), Writing(Follower)]),
    ("file.renamed", &[Forming, Writing(Leader), Writing(Follower)]),
    ("write.sent", &[Writing(Leader), Writing(Follower)]),
    ("log.writing", &[Writing(Leader), Writing(Follower)]),
    ("log.written", &[Writing(Leader), Writing(Follower)]),
    ("log.synced_saved", &[Writing(Leader), Writing(Follower)]),
    // A checkpoint.
    ("checkpoint.begun", &[Writing(Leader), Writing(Follower)]),
    ("checkpoint.written", &[Writing(Leader), Writing(Follower)]),
    ("checkpoint.manifest_written", &[Writing(Leader), Writing(Follower)]),
    ("checkpoint.renamed", &[Writing(Leader), Writing(Follower)]),
    ("checkpoint.durable", &[Writing(Leader), Writing(Follower)]),
    ("checkpoint.removing", &[Writing(Leader), Writing(Follower)]),
    ("checkpoint.done", &[Writing(Leader), Writing(Follower)]),
    // Compaction.
    ("compact.begun", &[Writing(Leader), Writing(Follower)]),
    ("compact.written", &[Writing(Leader), Writing(Follower)]),
    ("compact.done", &[Writing(Leader), Writing(Follower)]),
    // Forming and joining a cluster.
    ("join.found", &[Joining]),
    ("discover.registered", &[Discovering]),
    ("discover.found", &[Discovering]),
    ("stand-by.asked", &[StandingBy]),
    ("start.recorded", &[Joining, Discovering, StandingBy]),
    ("begin.checkpointed", &[Forming, Joining, Discovering, StandingBy]),
    ("begin.reset", &[Forming, Joining, Discovering, StandingBy]),
    ("begin.identified", &[Forming, Joining, Discovering, StandingBy]),
    // Sending, receiving and installing a snapshot.
    ("snapshot.begun", &[SendingSnapshot(Leader)]),
    ("snapshot.sending", &[SendingSnapshot(Leader)]),
    ("snapshot.sent", &[SendingSnapshot(Leader)]),
    ("snapshot.receiving", &[SendingSnapshot(Follower), Joining]),
    // The installation may already have ended here. So a joining member would need no further snapshot.
    ("snapshot.received", &[SendingSnapshot(Follower)]),
    ("incoming.written", &[SendingSnapshot(Follower)]),
    ("incoming.sealed", &[SendingSnapshot(Follower), Joining]),
    ("incoming.adopting", &[SendingSnapshot(Follower)]),
    ("install.checkpointed", &[SendingSnapshot(Follower), Joining]),
    ("install.reset", &[SendingSnapshot(Follower)]),
    ("install.done", &[SendingSnapshot(Follower)]),
    ("recover.resetting", &[Recovering]),
    ("recover.reset", &[Recovering]),
    // Membership changes: on the member that receives the request, and when a member applies them.
    ("change.requested", &[Adding(Leader), Adding(Follower), Removing(Leader), Removing(Follower)]),
    ("member.added", &[Adding(Leader), Adding(Follower)]),
    ("member.promoted", &[Promoting(Leader), Promoting(Follower)]),
    ("member.removed", &[Removing(Leader), Removing(Follower)]),
    ("leave.noticed", &[Leaving(Leader), Leaving(Follower)]),
    // Shutdown, and recovery after a permanent loss of quorum.
    ("stop.transferring-leadership", &[Stopping]),
    ("force.checkpointed", &[ForcingNewCluster]),
];

/// The crash points of a phase.
pub fn points(phase: Phase) -> impl Iterator<Item = &'static str> {
    POINTS.iter().filter(move |(_, phases)| phases.contains(&phase)).map(|(point, _)| *point)
}
