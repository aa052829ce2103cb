//! The entry to the keys, which every protocol must pass.
//!
//! | rule | `paths`, for v2 | `ranges`, for v3 |
//! | --- | --- | --- |
//! | the client has the right (`access`) | by its password or certificate | by its token or certificate |
//! | discovery tokens are secret | `registry` decides | the store has no `/_etcd` for v3 |
//! | only `Maintenance.Alarm` changes alarms | refused | the same |
//! | an unfinished copy of an etcd answers no request | [`is_forwarded`] | refused |
//!
//! The limits come first: `port` counts connections and streams, and `client_memory` what they need.

mod paths;
mod ranges;

pub(crate) use super::access::check_root as root;
pub(crate) use paths::{
    Depth, Previous, Write, check_command, check_key, is_forwarded, read_path, watch_path, write,
};
pub(crate) use ranges::{admit, permit, read};
