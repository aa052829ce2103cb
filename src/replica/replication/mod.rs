//! How a leader sends its log to the followers.

pub(crate) mod backlog;
pub(crate) mod commit_broadcast;
pub(crate) mod lagging;
pub(crate) mod probes;
