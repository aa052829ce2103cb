//! Moves keys into a cluster and out of it.

pub mod backup;
#[cfg(feature = "server")]
mod bolt;
#[cfg(feature = "server")]
mod command;
mod deep_json;
#[cfg(feature = "server")]
mod import;
pub mod migration;
mod report;

#[cfg(feature = "server")]
pub use command::{command as import_command, run as run_import};
