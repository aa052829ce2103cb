//! Moves keys into a cluster and out of it.

#[cfg(feature = "server")]
pub mod archive;
pub mod backup;
mod bolt;
mod check;
#[cfg(feature = "server")]
mod command;
#[cfg(feature = "server")]
pub(crate) mod database_file;
mod deep_json;
#[cfg(feature = "server")]
mod frames;
#[cfg(feature = "server")]
mod import;
pub mod migration;
mod point;
pub(crate) mod progress;
#[cfg(feature = "server")]
pub(crate) mod remote;
mod report;
pub(crate) mod snapshot;
mod source;
#[cfg(test)]
#[cfg(feature = "server")]
mod tests;
pub mod undo;

pub use check::check;
#[cfg(feature = "server")]
pub use command::{command as import_command, run as run_import};
#[cfg(feature = "server")]
pub(crate) use import::{ImportError, StoppedEtcd, read_stopped_etcd};
pub use point::Point;
pub(crate) use source::{Saved, open_saved, recognize};
