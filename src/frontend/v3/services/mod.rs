//! The gRPC services, each as a file with one function for each method.

pub(super) mod alarm;
pub(super) mod auth;
pub(super) mod cluster;
pub(super) mod election;
mod expected_response;
pub(super) mod health;
pub(super) mod keep_alive;
pub(super) mod kv;
pub(super) mod lease;
pub(super) mod lock;
pub(super) mod maintenance;
mod queue;
mod reconfiguration;
pub(super) mod render;
pub(super) mod snapshot;
pub(super) mod watch;
