//! Reads a file of `etcdctl snapshot save`, from an etcd or from a Quorate cluster.

use super::convert::{Converted, convert};
use super::database::Database;
use super::location::decode;
use super::rights;
use crate::proto::state::Record;
use crate::proto::state::record::Body;
use crate::replica::COMMAND_VERSION;
use crate::store::{HistoryLimits, Store};
use crate::system::named_file::{self, Access};
use crate::transfer::backup::{BackupError, Records};
use crate::transfer::bolt::invalid;
use crate::transfer::progress::Progress;
use crate::transfer::report::{self, warn};
use crate::transfer::snapshot::{OWN_BUCKET, is_shared};
use crate::transfer::source::BLOCK_BYTES;
use bytes::Buf as _;
use ring::digest::{Context, Digest, SHA256, SHA256_OUTPUT_LEN};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// Returns the records of a snapshot, and a checksum that identifies it. Prints warnings.
pub(crate) fn open_snapshot(path: &Path, checks_hash: bool) -> Result<(Records, u64), BackupError> {
    let failed = |error| BackupError::reading(path, error);
    let file = named_file::open(path, Access::Seek).map_err(failed)?;
    let (found, expected) = hashes(&file, checks_hash).map_err(failed)?;
    if checks_hash && found.as_ref() != expected {
        let (expected, found) = (hex::encode(&expected), hex::encode(found));
        return Err(BackupError::WrongHash { path: path.to_owned(), expected, found });
    }
    let checksum = found.as_ref().get_u64();
    let database = Database::read(file, 0).map_err(failed)?;
    let has_bucket = |name| database.file.has_bucket(name).map_err(failed);
    if !has_bucket("key")? {
        return Err(failed(invalid("it is a bbolt file without the keys of an etcd")));
    }
    // An etcd keeps our bucket, but does not update it. Only an etcd sets the index.
    let records = if database.applied == 0 && has_bucket(OWN_BUCKET)? {
        own_records(database).map_err(failed)?
    } else {
        let mut warnings = Vec::new();
        let auth = rights::of_v3(&database.users, &mut warnings);
        let no_v2 = Store::new(HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 });
        let records = convert(database, &no_v2, &auth, None, &mut warnings)
            .map_err(|reason| failed(invalid(reason)))?;
        for warning in &warnings {
            warn(warning);
        }
        records
    };
    Ok((with_path(records, path), checksum))
}

/// Names the file in errors.
pub(in crate::transfer::import) fn with_path(records: Converted, path: &Path) -> Records {
    let path = path.to_owned();
    Box::new(records.map(move |record| record.map_err(|error| BackupError::reading(&path, error))))
}

/// Returns the hash of the pages, and the bytes after them. If `verifies`, these must have the length of a hash.
fn hashes(mut file: &File, verifies: bool) -> io::Result<(Digest, Vec<u8>)> {
    let length = file.metadata()?.len();
    if verifies && length % BLOCK_BYTES != SHA256_OUTPUT_LEN as u64 {
        return Err(invalid(
            "it does not end with a hash, so it is cut off (unless it is a copy of member/snap/db, which `quorate \
             utl snapshot restore` and `quorate import --from-dir` accept with --skip-hash-check)",
        ));
    }
    let (mut hash, mut progress) = (Context::new(&SHA256), Progress::new("verifying the hash"));
    let (mut content, mut buffer) = (file.take(length - length % BLOCK_BYTES), vec![0; 256 << 10]);
    while let count @ 1.. = content.read(&mut buffer)? {
        hash.update(&buffer[..count]);
        progress.add(count);
    }
    let (hash, mut expected) = (hash.finish(), Vec::new());
    file.read_to_end(&mut expected)?;
    Ok((hash, expected))
}

/// The records that a Quorate cluster has saved, with the values from etcd's bucket.
fn own_records(mut database: Database) -> io::Result<Converted> {
    let mut pairs = database.file.bucket(OWN_BUCKET)?;
    let head: Record = decode(pairs.next().transpose()?.map_or_default(|pair| pair.value))?;
    match &head.body {
        Some(Body::Head(head)) if head.command_version > COMMAND_VERSION => {
            return Err(io::Error::other("it was written by a newer version of quorate; use that version"));
        }
        Some(Body::Head(_)) => {}
        _ => return Err(invalid("its first record is not a head")),
    }
    let locations: Vec<_> =
        pairs.map(|pair| pair.map(|pair| (pair.offset, pair.value.len()))).collect::<io::Result<_>>()?;
    let rest = locations.into_iter().map(move |(offset, length)| {
        let mut record: Record = decode(database.file.read_at(offset, length)?)?;
        if let Some(Body::Page(page) | Body::Flat(page)) = &mut record.body {
            for node in page.nodes.iter_mut().filter(|node| is_shared(node)) {
                let missing = || invalid(format!("the value of {} is missing", report::name(&node.key)));
                let (_, location) = database.keys.remove(&*node.key).ok_or_else(missing)?;
                node.value = location.load(&database.file)?.value;
            }
        }
        Ok(record)
    });
    Ok(Box::new(std::iter::once(Ok(head)).chain(rest)))
}
