//! Starts a member: recovers its data directory, creates a cluster, joins one, or takes over from an etcd.

pub(super) mod advertised;
pub(crate) mod bootstrap;
mod changes;
mod dns;
pub(super) mod driver;
pub(super) mod failed_disk;
pub(super) mod follow;
pub(super) mod force_new_cluster;
pub(super) mod ignored_backup;
pub(crate) mod join;
pub(super) mod keyless;
pub(crate) mod listen;
pub(super) mod lone;
pub(crate) mod member;
pub(super) mod numbers;
mod old_notes;
pub(super) mod peer_client;
pub(super) mod ports;
pub(super) mod quota;
pub(super) mod record;
pub(crate) mod restore;
pub(crate) mod restore_command;
mod resume;
pub(crate) mod saved_data;
pub(super) mod strangers;
#[cfg(feature = "server")]
pub(super) mod takeover;
pub(super) mod way;
