//! The part of each member in self-healing. The leader's part is in `replica::membership::healing`, and
//! `deploy/healing.md` has the rules.
//!
//! - `upkeep` keeps the entry of this member right, and brings it back after it was dropped.
//! - `admission` lets other machines join, and `registration` leads them to the members.
//! - `departure` passes the vote on before this member stops.

pub(super) mod addresses;
pub(super) mod client;
pub(super) mod departure;
pub(super) mod description;
pub(super) mod door;
#[cfg(feature = "server")]
pub(super) mod forwarder;
pub(super) mod proof;
pub(super) mod registration;
pub(super) mod token;
