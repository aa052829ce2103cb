//! The etcd v2 API, the endpoints of etcd 0.4, and the discovery service.

pub(super) mod auth;
pub(super) mod discovery;
pub(super) mod keys;
pub(super) mod legacy;
pub(super) mod members;
pub(super) mod stats;
