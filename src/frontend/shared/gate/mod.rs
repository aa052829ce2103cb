//! The entry to the keys, which every protocol must pass.
//!
//! | rule | `paths`, for v2 | `ranges`, for v3 |
//! | --- | --- | --- |
//! | the client has the right (`access`) | by its password or certificate | by its token or certificate |
//! | discovery tokens are secret | `registry` decides | v3 has its own keys below `/_etcd` |
//! | only `Maintenance.Alarm` changes alarms | refused | it cannot reach them |
//! | an unfinished copy of an etcd answers no request | [`is_forwarded`] | refused |
//!
//! The limits come first: `port` counts connections and streams, and `client_memory` what they need.
//! `rates` counts the requests of each user.

mod paths;
mod ranges;
mod rates;

pub(crate) use super::access::check_root as root;
pub(crate) use super::rates::Cost;
pub(crate) use paths::{
    Depth, Previous, Write, check_command, check_key, is_forwarded, read_path, watch_path, write,
};
#[cfg(feature = "v3")]
pub(crate) use ranges::check_view;
pub(crate) use ranges::{admit, permit, read, write_txn};
#[cfg(feature = "v3")]
pub(crate) use rates::refuse_login;
pub(crate) use rates::{counts_as_new_key, delay_flood, refuse_flood};
