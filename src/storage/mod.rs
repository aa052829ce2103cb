//! The data directory of a member: the raft log, checkpoints of the applied state, and the
//! identity.
//!
//! ```text
//! DATA-DIR/member/          mode 0700
//!     lock                  locked by the running member; contains its process id
//!     identity              ids and name of the member; written once
//!     clock                 last reading of the cluster's clock; only a hint
//!     notes/NAME            small values that the member needs after a restart
//!     log/                  raft-engine: entries, hard state, and the start of the log
//!     log/synced            number of the last fsynced batch, to detect a truncated log
//!     log                   with `-wal-dir`: a file with the path of that directory
//!     state/INDEX/          a checkpoint: an immutable sled database and its MANIFEST
//!     state/NAME.tmp/       an unfinished checkpoint, or a snapshot that is being received
//!     snap                  a file that keeps an etcd from starting empty
//!     snap.etcd/, wal.etcd/ the files of an etcd that the member has taken over; not used any more
//! DATA-DIR/proxy            keeps that etcd from starting
//! DATA-DIR/before-recovery-N/  the data directory of a member that has given way to a recovered one
//! ```
//!
//! Invariants:
//! - The newest complete checkpoint and the log together contain the whole state: for every kept
//!   checkpoint, `base <= checkpoint <= commit`, where `base` is the position before the first
//!   entry of the log. To keep this true, compact the log only up to [`Checkpoints::oldest_kept`].
//! - Data is durable when [`Log::append`] with `sync` has returned. If it is damaged later, opening
//!   the log fails with [`StorageError::Corrupt`], which names the file. There is one exception:
//!   after a power cut, a truncated log may not be detected, because `synced` is not fsynced.
//! - An incomplete write at the end of the log was never acknowledged. It is removed when the log
//!   is opened.
//! - Identity, notes and manifests are replaced atomically.
//! - Nothing is written at a path that no longer leads to the locked directory; see `anchor`.
//! - After a failed fsync of the log, every later write to it fails. An fsync is never retried,
//!   because the kernel may already have dropped the data.
//!
//! All functions block, so call them from dedicated threads. This module checks indexes and terms,
//! but no other rules of raft.

mod access;
mod anchor;
mod before_recovery;
mod check;
mod checkpoint;
mod checksum;
mod data_dir;
mod database;
mod error;
mod fence;
mod files;
mod identity;
mod incoming;
mod layout;
mod log;
mod log_damage;
mod log_dir;
mod log_file_system;
mod log_meta;
mod log_scan;
mod manifest;
mod owner;
mod read_ahead;
mod recovery;
mod salvage;
#[cfg(feature = "server")]
mod set_aside;
#[cfg(test)]
mod tests;
mod unlocked_notes;
mod unread_log;

pub(crate) use anchor::Anchor;
pub(crate) use before_recovery::{before_recoveries, discard_member, move_before_recovery};
pub(crate) use check::read_stopped;
pub use check::{CheckReport, check};
pub use checkpoint::{Checkpoints, LoadedCheckpoint};
pub(crate) use checksum::Checksum;
pub use data_dir::DataDir;
pub(crate) use data_dir::try_sync;
pub use database::Records;
pub use error::StorageError;
pub(crate) use fence::ETCD_DATABASE;
pub use files::{DiskSpace, disk_space};
pub(crate) use files::{TMP_SUFFIX, read_verified, sync_parent, with_suffix, write_atomically};
pub use identity::{Identity, PrivateKey};
pub(crate) use incoming::{CompleteCheckpoint, IncomingCheckpoint};
pub(crate) use layout::{
    BACKUP_NAME, check_not_lost_after_takeover, etcd_path, find_etcd, has_etcd_log, inspect_beside_etcd,
};
pub use layout::{has_member, inspect};
pub use log::{Log, LogSummary};
pub(crate) use owner::Owner;
#[cfg(feature = "server")]
pub(crate) use read_ahead::read_ahead;
pub use recovery::{Recovered, Storage};
pub(crate) use unlocked_notes::UnlockedNote;
#[cfg(feature = "server")]
pub(crate) use {
    fence::{fence_etcd, is_fenced},
    set_aside::{TAKEOVER_NOTE, bring_etcd_back, keep_etcd_out, retired_incarnations, set_etcd_aside},
};
