//! The gRPC services, each as a file with one function for each method.

pub(super) mod election;
pub(super) mod health;
pub(super) mod kv;
pub(super) mod lease;
pub(super) mod lock;
mod queue;
mod render;
pub(super) mod watch;
