//! What `quorate follow`, `quorate dns` and `quorate services` share.
//!
//! `convention` says which keys are instances of services, and `address` reads their values. `feed` gets
//! the keys from a cluster. `omission` says which instances the DNS leaves out.

mod address;
mod convention;
pub(super) mod feed;
mod omission;

pub(super) use address::{Address, Host, is_label};
pub(super) use convention::{DOWN, Entry, Instance, Prefix};
pub(super) use omission::{Omission, without_room};
