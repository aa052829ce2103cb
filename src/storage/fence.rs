//! Keeps an etcd from starting in a data directory that a member has taken over.
//!
//! The files of the etcd become outdated. Every etcd refuses a data directory that
//! contains both `member` and `proxy`, before it opens a file. So the fence is a file named `proxy`.
//!
//! It ends with a hash of the beginning of etcd's database, which each transaction changes. If the fence
//! is missing or the hash differs, then etcd has run again or its files were replaced. They may then be
//! newer than those of the member.

#[cfg(feature = "server")]
use super::error::{IoContext, StorageError};
use super::files;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

pub(super) const NAME: &str = "proxy";

/// The database of an etcd, below its data directory.
pub(crate) const ETCD_DATABASE: &str = "member/snap/db";

/// Contains both meta pages of bbolt with every page size, in bytes.
const HASHED_BYTES: u64 = 128 << 10;

#[cfg(feature = "server")]
const TEXT: &str = "\
Quorate has taken over this data directory. The files of etcd are outdated, so this
file keeps etcd from starting here. Do not delete it: the way back is
`quorate swap back`.
";

/// Writes the fence durably. The caller must hold a lock on etcd's database.
#[cfg(feature = "server")]
pub(crate) fn fence_etcd(data_dir: &Path) -> Result<(), StorageError> {
    let line = last_line(data_dir).context("reading", &data_dir.join(ETCD_DATABASE))?;
    files::write_atomically(&data_dir.join(NAME), format!("{TEXT}{line}").as_bytes())
}

/// Whether the files of an etcd are unchanged since the fence was written. The operator may have deleted some.
pub(crate) fn is_fenced(data_dir: &Path) -> bool {
    let Ok(Some(fence)) = files::read_verified(&data_dir.join(NAME), "") else { return false };
    match last_line(data_dir) {
        Ok(line) => fence.ends_with(line.as_bytes()),
        Err(error) => matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
    }
}

fn last_line(data_dir: &Path) -> io::Result<String> {
    let mut beginning = Vec::new();
    File::open(data_dir.join(ETCD_DATABASE))?.take(HASHED_BYTES).read_to_end(&mut beginning)?;
    Ok(format!("database {:016x}", xxh3_64(&beginning)))
}
