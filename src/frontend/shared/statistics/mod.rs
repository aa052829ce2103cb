//! Counts the requests of clients, for the metrics, `/v2/stats` and `/debug/requests`.

pub(crate) mod activity;
mod call_counters;
pub(crate) mod calls;
mod concurrent;
pub(crate) mod counters;
