//! The state, rules and limits for every client, whichever protocol it speaks.

pub(super) mod access;
pub(super) mod affinity;
pub(super) mod app;
mod back_off;
pub(super) mod client_memory;
pub(super) mod config;
pub(crate) mod diversion;
pub(crate) mod diverted;
pub(crate) mod download;
pub(super) mod gate;
mod granted;
pub(super) mod grpc_status;
pub(super) mod member_list;
pub(super) mod new_tokens;
pub(super) mod peer_urls;
pub(super) mod queue_order;
pub(super) mod rates;
pub(super) mod readiness;
pub(super) mod registry;
pub(crate) mod resuming;
pub(super) mod state;
pub(super) mod statistics;
mod throttle;
pub(super) mod views;
pub(super) mod write_turns;
