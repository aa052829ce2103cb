//! Elections, cluster time, and what a leader reports to its followers.

pub(crate) mod alarms;
pub(crate) mod proposal_queue;
pub(crate) mod propose;
pub(crate) mod status;
