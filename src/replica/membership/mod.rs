//! Membership changes.
//!
//! A new member is added as a learner, which replicates but has no vote. The leader makes it a
//! voter when it has caught up, so a quorum never waits for an empty member. A standby stays a
//! learner until a client promotes it. Each change adds or removes a single member, and only one
//! change is in progress at a time (the simple protocol of `raft`).
//!
//! `changes` queues the requests, `propose` checks and proposes them on the leader,
//! `state::changes` applies them, and `removals` decides when a removal is answered.
//!
//! Invariants:
//! - The state and raft's configuration list the same members.
//! - The id of a removed member is never used again.
//! - The last voter cannot be removed. Unless configured otherwise, a change that would leave no
//!   reachable quorum is refused (`roll_call`).
//! - A leader transfers leadership before it is removed.

pub(crate) mod apply;
pub(crate) mod changes;
pub(crate) mod founding;
pub(crate) mod propose;
pub(crate) mod removals;
pub(crate) mod roll_call;
