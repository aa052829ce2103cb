//! The part of each process in self-healing. `deploy/healing.md` has the rules for operators.
//!
//! The decisions are in the core: `fleet` has those of a machine and of the member that it asks, and
//! `replica::membership::healing` those of the leader. This folder only has their sockets and tasks.
//!
//! | file | task |
//! | --- | --- |
//! | `shared_machine`, `agent` | keep the machine, and carry out its actions |
//! | `client`, `door`, `proof` | the two ends of the question on the peer port, and their proofs |
//! | `newcomer`, `founder` | say that this machine runs no member, and which cluster it would found, so that the machines of a list can agree |
//! | `forwarder`, `client_ports`, `shared_route` | pass connections on while the cluster has no place for this daemon |
//! | `detour` | does the same while the storage of the member fails |
//! | `description`, `departure` | tell the cluster that this member runs and where, and that it stops |
//! | `address_watch` | checks and corrects the address of `-peer-addr auto` |
//! | `copies` | stops one of two processes with copies of one data directory |
//! | `registration`, `addresses` | keep the addresses of the members at the token |

pub(super) mod address_watch;
pub(super) mod addresses;
pub(super) mod agent;
mod client;
mod client_ports;
pub(super) mod copies;
pub(super) mod departure;
pub(super) mod description;
pub(super) mod detour;
pub(super) mod door;
pub(super) mod forwarder;
pub(super) mod founder;
pub(super) mod newcomer;
pub(super) mod proof;
pub(super) mod registration;
pub(super) mod shared_machine;
mod shared_route;
