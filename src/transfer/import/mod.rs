//! Reads the data directory of an etcd that does not run any more ([`etcd_dir`]) or its snapshot
//! ([`v3`]), and writes a backup. `quorate restore` creates a new cluster from it.

mod error;
mod etcd_dir;
mod stopped;
mod v3;

pub(crate) use error::ImportError;
pub(crate) use etcd_dir::ReadOptions;
pub(crate) use stopped::{StoppedEtcd, read_stopped_etcd};
pub(crate) use v3::open_snapshot;

use crate::proto::state::record::Body;
use crate::proto::state::{Head, Record};
use crate::replica::{auth_record, node_pages};
use crate::transfer::backup::{BackupFile, BackupReader, Contents, Records};
use crate::transfer::progress::Progress;
use crate::transfer::report;
use clap::Args;
use etcd_dir::Directory;
use std::path::PathBuf;
use v3::Api;

/// The options for the data directory of an etcd.
#[derive(Debug, Args)]
pub(crate) struct DirArgs {
    /// The data directory of a stopped etcd, a backup from `etcdctl backup`, or a file from `etcdctl snapshot save`.
    /// It is not changed
    #[arg(long, value_name = "DIR", required = false, requires = "out")]
    from_dir: PathBuf,
    /// The write-ahead log directory, if etcd was started with -wal-dir
    #[arg(long, value_name = "DIR", requires = "from_dir")]
    wal_dir: Option<PathBuf>,
    /// The backup to write, or - for standard output. `quorate restore FILE` creates a new cluster from it
    #[arg(long, value_name = "FILE", required = false, requires = "from_dir")]
    pub(crate) out: PathBuf,
    /// If the write-ahead log is damaged, import everything before the damage. Later writes are lost
    #[arg(long, requires = "from_dir")]
    allow_damaged_end: bool,
    /// Also import the keys, leases, users and roles of the v3 API. If there are any, --v3=false leaves them out
    #[arg(long, requires = "from_dir", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    v3: Option<bool>,
    /// Which API's value to keep if a key exists in both
    #[arg(long, value_name = "API", requires = "v3")]
    prefer: Option<Api>,
    /// Which API's users and roles to import if both have any
    #[arg(long, value_name = "API", requires = "v3")]
    users: Option<Api>,
    /// Accept a file without a valid hash, such as a copy of member/snap/db. Damage may go unnoticed
    #[arg(long, requires = "from_dir")]
    skip_hash_check: bool,
}

/// Writes the data of an etcd to a backup. Returns a summary.
pub(crate) fn import_dir(args: &DirArgs) -> Result<String, ImportError> {
    let mut warnings = Vec::new();
    let found = read(args, &mut warnings);
    for warning in &warnings {
        report::warn(warning);
    }
    let (records, log_end) = found?;
    let mut progress = Progress::new("writing the backup");
    let records = records.inspect(move |record| record.iter().for_each(|record| progress.add_record(record)));
    let contents = BackupFile::create(&args.out)?.write_all(Box::new(records))?;
    let Contents { head, nodes, .. } = &contents;
    let auth = head.auth.clone().unwrap_or_default();
    let state = if auth.enabled { "enabled" } else { "disabled" };
    let lines = [
        Some(format!("{}: {nodes} keys and directories at index {}", args.out.display(), head.store_index)),
        contents.describe_v3(),
        Some(format!("Users: {}, roles: {}. Authentication is {state}.", auth.users.len(), auth.roles.len())),
        log_end,
    ];
    Ok(lines.into_iter().flatten().collect::<Vec<_>>().join("\n"))
}

/// Returns the records of the backup, and a description of the log.
fn read(args: &DirArgs, warnings: &mut Vec<String>) -> Result<(Records, Option<String>), ImportError> {
    let path = &args.from_dir;
    if BackupReader::open(path).is_ok() {
        return Err(ImportError::IsBackup(path.clone()));
    }
    if path.metadata().is_ok_and(|found| !found.is_dir()) {
        if args.v3 == Some(false) {
            return Err(ImportError::OnlyV3(path.clone()));
        }
        return Ok((open_snapshot(path, !args.skip_hash_check)?.0, None));
    }
    if crate::storage::has_member(path) {
        warnings.push(
            "Quorate has taken over this directory, and its writes are missing; `quorate backup` saves them"
                .into(),
        );
    }
    let options = ReadOptions {
        wal_dir: args.wal_dir.as_deref(),
        allow_damaged_end: args.allow_damaged_end,
        ..ReadOptions::default()
    };
    let Directory { store, auth, v3, log_end, .. } = etcd_dir::read(path, options, warnings)?;
    match (v3, args.v3) {
        (Ok(Some(database)), Some(true)) => {
            warnings.extend(database.is_doubtful.then(|| ImportError::Doubtful.to_string()));
            let auth = v3::choose_users((auth, &store), &database, args.users, warnings);
            let records = auth.and_then(|auth| v3::convert(database, &store, &auth, args.prefer, warnings));
            return Ok((v3::with_path(records.map_err(ImportError::Conflict)?, path), Some(log_end)));
        }
        (Ok(Some(database)), None) => {
            database.describe().map_or(Ok(()), |contents| Err(ImportError::HasV3(path.clone(), contents)))?;
        }
        (Err(error), Some(true)) | (Err(error @ ImportError::Running(_)), None) => return Err(error),
        (Err(error), None) => return Err(ImportError::UnreadableV3(error.into())),
        (Ok(None), _) | (_, Some(false)) => {}
    }
    let auth = (auth.revision > 0).then(|| auth_record(&auth));
    let head = Head { store_index: store.index(), digest: store.digest(), auth, ..Head::default() };
    let records = std::iter::once(Record { body: Some(Body::Head(head)) }).chain(node_pages(store));
    Ok((Box::new(records.map(Ok)), Some(log_end)))
}
