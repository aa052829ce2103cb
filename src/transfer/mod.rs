//! Moves keys into a cluster and out of it.

#[cfg(feature = "server")]
pub mod archive;
pub mod backup;
mod bolt;
pub(crate) mod changes;
#[cfg(feature = "server")]
pub(crate) mod database_file;
#[cfg(feature = "server")]
pub(crate) mod frames;
#[cfg(feature = "server")]
pub(crate) mod import;
pub mod migration;
mod moment;
pub(crate) mod point;
pub(crate) mod progress;
pub(crate) mod report;
pub(crate) mod snapshot;
mod source;
#[cfg(test)]
#[cfg(feature = "server")]
mod tests;
pub(crate) mod tokens;
pub mod undo;

#[cfg(feature = "server")]
pub(crate) use import::{ImportError, ReadOptions, StoppedEtcd, read_stopped_etcd};
pub use point::Point;
pub(crate) use source::{Saved, open_saved, recognize};
