//! Connects the core with the transport to the other members.

pub(crate) mod clocks;
pub(crate) mod codec;
pub(crate) mod connections;
pub(crate) mod inbox;
pub(crate) mod participation;
pub(crate) mod quorum;
pub(crate) mod recovery;
pub(crate) mod snapshots;
pub(crate) mod traffic;
