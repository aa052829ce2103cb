//! Moves the keys of a running etcd with the v2 API to this cluster, while its clients continue.
//!
//! ```text
//! import       new cluster: every member forwards requests for keys to the etcd (`forwarder`);
//!              its leader copies all keys and follows their changes (`copier`, `events`)
//! cut-over     all members hold requests back; the leader compares both sides (`compare`);
//!              the new cluster takes over, and the requests continue there
//! ```
//!
//! The replicated state contains the phase ([`crate::replica::Migration`]), so every process may
//! be killed and started again.
//!
//! # Why no write is lost
//!
//! A member may learn late that the cluster has taken over, and forward a write to the etcd that
//! nobody copies any more. Therefore, it answers a forwarded request only after a linearizable read
//! of the phase. If the cluster has taken over meanwhile, the response of the etcd counts only for a
//! write whose index was copied. Every other request is repeated in this cluster.
//!
//! # Watches
//!
//! Watches are never forwarded. The copy contains the events of the etcd with their indexes, so a
//! watcher of any member gets them from there, and does not notice the cut-over.
//!
//! # What cannot be copied
//!
//! - Hidden keys (`_name`) that no event, no client of this cluster and no operator names (`hidden`).
//! - Bytes of keys and values that are not UTF-8: etcd replaces them in its responses.
//! - Users and roles, and the keys of the v3 API.
//!
//! `left_behind` counts and names these, as far as the etcd shows them.

mod compare;
mod continuity;
mod copier;
mod etcd;
mod events;
mod failure;
mod forwarder;
mod hidden;
mod left_behind;
mod queue;
#[cfg(test)]
mod tests;
mod watch;

pub(crate) use continuity::{SOURCE_LOST, has_lost_source};
pub(crate) use copier::run as copy_from_etcd;
pub(crate) use etcd::{EtcdError, EtcdRequest, index_of, read_body, split_credentials};
pub(crate) use failure::is_forced;
pub(crate) use forwarder::Forwarder;
pub(crate) use hidden::keep_hidden;
pub(crate) use left_behind::left_behind;
