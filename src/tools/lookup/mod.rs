//! What `quorate follow`, `quorate dns` and `quorate services` share.
//!
//! `convention` says which keys are instances of services, and `address` reads their values. `feed` gets
//! the keys from a cluster.

mod address;
mod convention;
pub(super) mod feed;

pub(super) use address::{Address, Host, is_label};
pub(super) use convention::{DOWN, Entry, Instance, Prefix};
