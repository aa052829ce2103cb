//! Bugs of similar systems. The code around the core adds one at a time, and the simulation must
//! find it. `README.md` shows how many seeds find each bug.

use crate::options::{Error, Errors, Options};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Log writes are reported as done when they are handed to the disk. So the core sends votes
    /// and acknowledgements before their content is on disk (etcd 14370).
    AckBeforeSync,
    /// A leader counts its own entries before they are on its disk; followers are correct.
    OwnEntriesBeforeSync,
    /// A failed fsync is ignored, and the next ones succeed (the fsync papers, 2018 and 2020).
    FsyncErrorIgnored,
    /// The hard state and the entries are separate writes, and a crash can lose the second one
    /// (CurvineIO 1551).
    HardStateApart,
    /// The disk loses the vote of the member.
    VoteForgotten,
    /// The synced end of the log is lost, and the member continues without it (CTRL, 2018).
    TailLost,
    /// A checkpoint contains a later log position than its data (etcd 3.5).
    CheckpointAhead,
    /// The log is compacted up to the newest checkpoint, which may turn out to be damaged.
    CompactedTooFar,
    /// Sessions are missing in checkpoints, so a second copy of a request is applied.
    SessionsNotInCheckpoint,
    /// Cluster time is missing in checkpoints.
    TimeNotInCheckpoint,
    /// Any member answers reads from its own state (etcd 0.4, 741).
    LocalReads,
    /// A leader answers reads from its own state before it has committed an entry of its term (tikv
    /// 9239).
    ReadsBeforeFirstCommit,
    /// A leader answers reads without asking a quorum, as raft's lease-based reads do (tikv 964,
    /// etcd 20418).
    LeaseReads,
    /// Reads that arrive after a ReadIndex round began are answered with it.
    ReadsJoinLate,
    /// A read is answered when its index is known, before it is applied.
    ReadsBeforeApplied,
    /// The second copy of a request is not recognised.
    DuplicatesApplied,
    /// A new leader continues from its predecessor's wall clock.
    WallClock,
    /// A restarted member counts the time in which it was down.
    LeaderlessTime,
    /// Clients are answered before the state that contains their write is published.
    RepliesBeforePublish,
    /// Watchers do not receive the events of an installed snapshot.
    WatchGapAtInstall,
    /// A watcher that reconnects receives only new events.
    WatchResumedAtPresent,
    /// The membership is missing in checkpoints, and the founding members are used.
    MembershipNotInCheckpoint,
    /// Answers of a learner count like those of a voter.
    LearnersCount,
    /// A learner acknowledges entries that it does not have, and is promoted too early.
    VoteBeforeCaughtUp,
    /// Votes and acknowledgements of removed members still count.
    RemovedMembersCount,
    /// A member that lost its data continues under its old id.
    WipedMemberContinues,
    /// The asked member evaluates the comparisons of a transaction, instead of the log.
    ComparedBeforeLog,
    /// A keep-alive is acknowledged before it is committed.
    KeepAliveBeforeCommit,
    /// A watcher gets only the first event of a revision, and continues with the next revision.
    RevisionSplit,
    /// Progress is reported while events are still queued (etcd before 3.5.8).
    ProgressOvertakesEvents,
    /// A stream of keep-alives renews at most 64 leases at a time.
    FewRenewalsAtOnce,
    /// A member is healthy as soon as it has caught up, although a dead machine has a vote.
    HealthyAtOnce,
    /// A forwarder passes its clients to whatever has the address of its member.
    ForwarderTrustsAddress,
    /// A full cluster makes no room for a machine of a missing zone.
    PlacesIgnoreZones,
    /// A machine tells systemd to go on after it has waited for a silent discovery service.
    ReadyWithoutToken,
    /// A probation ends after three election timeouts in which all voters answer.
    ProbationTimesOut,
    /// A full cluster drops a living standby for a machine of a missing zone.
    StandbyEvicted,
    /// A voter takes the silence of another one for an objection, and suspends itself.
    SilentVoterObjects,
    /// `-force-new-cluster` removes all other members at each start.
    FlagActsAtEachStart,
    /// Two foundings with the same settings cannot be told apart.
    FoundingsAlike,
    /// Only the recovered member can show its recovery to the lost voters.
    OnlySurvivorProves,
    /// Nearly full disks make all members refuse renewals, but keys still expire.
    TimeRunsWithoutRenewals,
    /// A recovery saves its new position with the keys of the last checkpoint.
    RecoveredKeysNotSaved,
}

impl Bug {
    /// A part of the message of the check that must find this bug. `None` if any check may.
    pub fn symptom(self) -> Option<&'static str> {
        match self {
            Self::StandbyEvicted => Some("the living standby"),
            Self::SilentVoterObjects => Some("is suspended without a cause"),
            Self::FlagActsAtEachStart => Some("a restart has split the cluster"),
            Self::FoundingsAlike => Some("the last copy of the acknowledged write"),
            Self::OnlySurvivorProves => Some("the lost voters have elected a leader"),
            Self::TimeRunsWithoutRenewals => Some("a live service has expired"),
            Self::RecoveredKeysNotSaved => Some("states differ at"),
            _ => None,
        }
    }
}

/// All known bugs.
pub const KNOWN_BUGS: &[Bug] = &[
    Bug::AckBeforeSync,
    Bug::OwnEntriesBeforeSync,
    Bug::FsyncErrorIgnored,
    Bug::HardStateApart,
    Bug::VoteForgotten,
    Bug::TailLost,
    Bug::CheckpointAhead,
    Bug::CompactedTooFar,
    Bug::SessionsNotInCheckpoint,
    Bug::TimeNotInCheckpoint,
    Bug::LocalReads,
    Bug::ReadsBeforeFirstCommit,
    Bug::LeaseReads,
    Bug::ReadsJoinLate,
    Bug::ReadsBeforeApplied,
    Bug::DuplicatesApplied,
    Bug::WallClock,
    Bug::LeaderlessTime,
    Bug::RepliesBeforePublish,
    Bug::WatchGapAtInstall,
    Bug::WatchResumedAtPresent,
    Bug::MembershipNotInCheckpoint,
    Bug::LearnersCount,
    Bug::VoteBeforeCaughtUp,
    Bug::RemovedMembersCount,
    Bug::WipedMemberContinues,
    Bug::ComparedBeforeLog,
    Bug::KeepAliveBeforeCommit,
    Bug::RevisionSplit,
    Bug::ProgressOvertakesEvents,
    Bug::FewRenewalsAtOnce,
    Bug::HealthyAtOnce,
    Bug::ForwarderTrustsAddress,
    Bug::PlacesIgnoreZones,
    Bug::ReadyWithoutToken,
    Bug::ProbationTimesOut,
    Bug::StandbyEvicted,
    Bug::SilentVoterObjects,
    Bug::FlagActsAtEachStart,
    Bug::FoundingsAlike,
    Bug::OnlySurvivorProves,
    Bug::TimeRunsWithoutRenewals,
    Bug::RecoveredKeysNotSaved,
];

/// Each bug must be found within this many seeds.
pub const WITHIN: u64 = 300;

impl Options {
    /// Adds a bug, and the faults that it needs.
    pub fn with_bug(self, seed: u64, bug: Bug) -> Self {
        let options = match bug {
            // The simulated operator loses no machine while another one is restored.
            Bug::WipedMemberContinues => {
                Self { members: 3, membership_every_ms: 1_000, restore_every_ms: 0, ..self }
            }
            Bug::RemovedMembersCount => Self { membership_every_ms: 1_000, restore_every_ms: 0, ..self },
            Bug::FewRenewalsAtOnce => self.with_slow_network(0),
            Bug::HealthyAtOnce
            | Bug::ForwarderTrustsAddress
            | Bug::PlacesIgnoreZones
            | Bug::ReadyWithoutToken
            | Bug::ProbationTimesOut
            | Bug::StandbyEvicted => self.with_scaling_group(seed),
            // A liar must not excuse the suspensions that it has not caused.
            Bug::SilentVoterObjects => Self { faulty_follower: true, ..self.with_fleet(seed) },
            Bug::FlagActsAtEachStart | Bug::FoundingsAlike => {
                let first = if bug == Bug::FoundingsAlike { Error::EmptiesList } else { Error::LeavesFlag };
                let errors = Some(Errors { has_list: true, is_calm: seed.is_multiple_of(2), first });
                Self { errors, has_peers: false, members: 3, ..self.with_errors(seed) }
            }
            Bug::OnlySurvivorProves => {
                // Each third seed has no random faults.
                let calm = self.with_errors(3 * seed);
                Self { errors: calm.errors.map(|it| Errors { first: Error::LosesQuorum, ..it }), ..calm }
            }
            Bug::TimeRunsWithoutRenewals => Self { shortage_every_ms: 10_000, ..self },
            Bug::RecoveredKeysNotSaved => self.with_errors(seed),
            _ => self,
        };
        // Accidents would switch off checks that must find the bug.
        Self { bug: Some(bug), accident_every_ms: 0, ..options }
    }
}
