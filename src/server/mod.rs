//! A running member: connects the replica with the disk, the network and the clients.
//!
//! ```text
//!  clients ─────────── http ──┐                        ┌── transport ── other members
//!                             ├── Handle ── driver ────┤
//!  embedding program ─────────┘    (replica + store)   └── log thread, checkpoints ── storage
//! ```
//!
//! The driver runs the consensus core, and publishes the applied state after each batch. Reads and
//! watches use the published state.
//!
//! Threads:
//! - The core thread runs the driver and the connections to the other members, so that clients
//!   cannot delay a heartbeat.
//! - The log thread writes the log. Checkpoints have a thread with low priority.
//! - The watch thread sends events to watchers.
//! - Clients are served on the runtime of the caller. While only a few clients are active, the core
//!   thread serves their short requests, which is faster (`frontend::shared::affinity`).
//!
//! Everything that all members must agree on is decided in `replica` and `store`, not here.

mod addresses;
pub mod config;
mod error;
mod memory;
mod peer_routes;
mod preflight;
#[cfg(feature = "server")]
mod process;
mod running;
mod start;
mod starting;
mod tls;
mod wiring;

#[cfg(feature = "server")]
pub use crate::logging::print_problem;
pub use error::{ServerError, StartError};
#[cfg(feature = "server")]
pub use preflight::dry_run;
#[cfg(feature = "server")]
pub use process::serve;
pub use running::Server;
pub use start::restore::{RestoreError, Restored, restore};
