//! Elections, cluster time, and what a leader reports to its followers.

pub(crate) mod catch_up;
pub(crate) mod clock;
pub(crate) mod commit_broadcast;
pub(crate) mod contact;
pub(crate) mod elections;
pub(crate) mod failover;
pub(crate) mod follower_status;
pub(crate) mod handover;
pub(crate) mod health;
pub(crate) mod lifetimes;
pub(crate) mod placement;
pub(crate) mod races;
pub(crate) mod status;
pub(crate) mod transfer;
pub(crate) mod turns;
