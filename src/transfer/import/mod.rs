//! Reads the data directory of an etcd that does not run any more ([`etcd_dir`]), and writes a backup.
//! `quorate restore` creates a new cluster from it.

mod error;
mod etcd_dir;
mod v3;

pub(super) use error::ImportError;

use crate::transfer::backup::{BackupFile, BackupStream};
use crate::transfer::report;
use clap::Args;
use std::path::PathBuf;

/// The options for the data directory of an etcd.
#[derive(Debug, Args)]
pub(super) struct DirArgs {
    /// The data directory of a stopped etcd, or a backup by `etcdctl backup`. It is not changed
    #[arg(long, value_name = "DIR", required = false, requires = "out")]
    from_dir: PathBuf,
    /// The directory of the write-ahead log, if the etcd was started with -wal-dir
    #[arg(long, value_name = "DIR", requires = "from_dir")]
    wal_dir: Option<PathBuf>,
    /// The backup to write. `quorate restore FILE` creates a new cluster from it
    #[arg(long, value_name = "FILE", required = false, requires = "from_dir")]
    out: PathBuf,
    /// If the write-ahead log is damaged, import everything before the damage. Later writes are lost
    #[arg(long, requires = "from_dir")]
    allow_damaged_end: bool,
}

/// Writes the keys of a data directory of etcd to a backup. Returns a summary.
pub(super) fn import_dir(args: &DirArgs) -> Result<String, ImportError> {
    let mut warnings = Vec::new();
    let found =
        etcd_dir::read(&args.from_dir, args.wal_dir.as_deref(), args.allow_damaged_end, &mut warnings);
    for warning in &warnings {
        report::warn(warning);
    }
    let etcd_dir::Directory { store, auth, v3, log_end } = found?;
    match v3.map(|v3| v3?.describe()) {
        Ok(None) => {}
        Ok(Some(contents)) => report::warn(&format!("the data of the v3 API is not imported: {contents}")),
        Err(error) => {
            report::warn(&format!("the data of the v3 API is not imported, and cannot be counted: {error}"))
        }
    }
    let index = store.index();
    let mut file = BackupFile::create(&args.out)?;
    let mut backup = BackupStream::of_store(store, &auth);
    while let Some(chunk) = backup.next_chunk() {
        file.write(&chunk)?;
    }
    let nodes = file.finish()?.nodes;
    let (users, roles) = (auth.users.len(), auth.roles.len());
    Ok(format!(
        "{}: {nodes} keys and directories at index {index}\n\
         Users: {users}, roles: {roles}. Authentication is {}.\n{log_end}",
        args.out.display(),
        if auth.enabled { "enabled" } else { "disabled" }
    ))
}
