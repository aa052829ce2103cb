//! Moves keys into a cluster and out of it.

pub mod backup;
mod bolt;
mod check;
#[cfg(feature = "server")]
mod command;
#[cfg(feature = "server")]
pub(crate) mod database_file;
mod deep_json;
#[cfg(feature = "server")]
mod import;
pub mod migration;
pub(crate) mod progress;
mod report;
pub(crate) mod snapshot;
mod source;
#[cfg(test)]
#[cfg(feature = "server")]
mod tests;

pub use check::check;
#[cfg(feature = "server")]
pub use command::{command as import_command, run as run_import};
#[cfg(feature = "server")]
pub(crate) use import::{ImportError, StoppedEtcd, read_stopped_etcd};
pub(crate) use source::{Saved, open_saved, recognize};
