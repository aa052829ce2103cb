//! `snapshot save`. The file gets its name when it is complete, verified and durable.

use crate::proto::v3::etcdserverpb as pb;
use crate::system::named_file::{IfExists, OutputFile, PRIVATE, is_stdout};
use crate::tools::cli::failure::{print_stderr, print_warning};
use crate::tools::cli::signals::Signals;
use crate::tools::ctl::cluster::{Cluster, late};
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{Error, INTERRUPTED, Result};
use crate::tools::ctl::methods::{AUTH_STATUS, RANGE, ROLE_LIST, SNAPSHOT, USER_LIST};
use crate::transfer::backup::omission_warning;
use crate::transfer::progress::Progress;
use crate::v3_client::{self, Call};
use futures_util::{StreamExt as _, stream};
use ring::digest::{self, SHA256, SHA256_OUTPUT_LEN};
use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::Duration;

pub(super) const COMMAND: Command =
    Command::group("snapshot", "Save and restore all keys, leases and users", COMMANDS);

const COMMANDS: &[Command] = &[
    Command::new("save FILE", 1..=1, "Save the state of one member in a file", |context| {
        Box::pin(save(context))
    })
    .notes("The file is in etcd's format; - is standard output. It needs a quorum. After a failure, an older file with this name is unchanged."),
    Command::offline("status FILE", "Check a snapshot, like 'quorate utl snapshot status'"),
    Command::offline(
        "restore FILE",
        "Create a data directory from a snapshot, like 'quorate utl snapshot restore'",
    ),
];

/// A snapshot that is being saved, which only its owner can read.
struct Download {
    file: OutputFile,
    /// Of all bytes before `tail`.
    hash: digest::Context,
    /// The latest bytes. At the end, they are the checksum of the others.
    tail: Vec<u8>,
}

impl Download {
    fn new(file: OutputFile) -> Self {
        Self { file, hash: digest::Context::new(&SHA256), tail: Vec::new() }
    }

    fn write(&mut self, part: &[u8]) -> io::Result<()> {
        self.tail.extend_from_slice(part);
        let hashed = self.tail.len().saturating_sub(SHA256_OUTPUT_LEN);
        self.hash.update(self.tail.drain(..hashed).as_slice());
        self.file.write_all(part)
    }

    fn finish(self) -> io::Result<()> {
        if self.hash.finish().as_ref() != self.tail {
            return Err(io::Error::other("the snapshot is incomplete or damaged: its checksum is wrong"));
        }
        self.file.finish()
    }
}

async fn save(context: &Context<'_>) -> Result {
    let (path, cluster) = (Path::new(OsStr::from_bytes(&context.line.args[0])), context.cluster().await?);
    if cluster.endpoints.len() != 1 {
        let names: Vec<&str> = cluster.endpoints.iter().map(|endpoint| endpoint.name.as_str()).collect();
        let text =
            format!("snapshot must be requested to one selected node, not multiple [{}]", names.join(" "));
        return Err(Error::new(INTERRUPTED, text));
    }
    // This may wait for the reader of a pipe, so signals must still end the process.
    let file = OutputFile::create(path, IfExists::Replace, PRIVATE).map_err(|error| failed(path, &error))?;
    let mut signals = Signals::new()?;
    let saving = async {
        catch_up(&cluster).await?;
        warn_of_omitted_users(&cluster).await?;
        cluster.within(cluster.limit(SNAPSHOT), Box::pin(download(&cluster, Download::new(file), path))).await
    };
    let saved = tokio::select! {
        saved = saving => saved,
        _ = signals.recv() => Err(Error::new(INTERRUPTED, "context canceled")),
    };
    let (version, mut printer) = (saved.map_err(|error| error.with_code(INTERRUPTED))?, context.printer());
    if is_stdout(path) {
        print_stderr(format_args!("Snapshot saved at {}", path.display()));
        return Ok(());
    }
    printer.bytes(&[b"Snapshot saved at ", &context.line.args[0]]);
    if !version.is_empty() {
        printer.line(&format_args!("Server version {version}"));
    }
    printer.flush()
}

fn failed(path: &Path, error: &io::Error) -> Error {
    Error::new(INTERRUPTED, format_args!("could not save {}: {error}", path.display()))
}

/// Fails unless the member has all acknowledged writes. The call `Snapshot` itself needs no quorum.
async fn catch_up(cluster: &Cluster) -> Result {
    let read = pb::RangeRequest { key: "snapshot".into(), count_only: true, ..Default::default() };
    let Err(error) = cluster.call(RANGE, &read).await else { return Ok(()) };
    if error.text != late().text {
        return Err(error);
    }
    let remedy = "no quorum confirms that the member has the last writes. `quorate backup --local` saves its state anyway";
    Err(Error::new(INTERRUPTED, format_args!("{}: {remedy}", error.text)))
}

/// An etcd always sends its users and roles, and shows no bootstrap.
async fn warn_of_omitted_users(cluster: &Cluster) -> Result {
    if cluster.history_id().is_none()
        || cluster.call(AUTH_STATUS, &()).await?.decode::<pb::AuthStatusResponse>()?.enabled
    {
        return Ok(());
    }
    let users = cluster.call(USER_LIST, &()).await?.decode::<pb::AuthUserListResponse>()?.users.len();
    let roles = cluster.call(ROLE_LIST, &()).await?.decode::<pb::AuthRoleListResponse>()?.roles;
    // Every cluster has this role.
    let roles = roles.iter().filter(|name| *name != "root").count();
    if users + roles > 0 {
        print_warning(&omission_warning("snapshot", &format!("{users} users and {roles} roles")));
    }
    Ok(())
}

/// Returns the version that the member has named.
async fn download(cluster: &Cluster, mut file: Download, path: &Path) -> Result<String> {
    let failed = |error| failed(path, &error);
    let call = Call::new(SNAPSHOT.path, SNAPSHOT.kind, &());
    let (mut opening, mut progress) = (cluster.open(&call, None), Progress::new("saving the snapshot"));
    // The member first reads all keys to find the size of the file.
    let (first, rest) = loop {
        match tokio::time::timeout(Duration::from_secs(1), &mut opening).await {
            Ok(opened) => break opened?,
            Err(_) => progress.add(0),
        }
    };
    let version = v3_client::decode::<pb::SnapshotResponse>(first.clone())?.version;
    let mut parts = stream::iter([Ok(first)]).chain(rest);
    while let Some(part) = parts.next().await {
        let blob = v3_client::decode::<pb::SnapshotResponse>(part?)?.blob;
        progress.add(blob.len());
        file.write(&blob).map_err(failed)?;
    }
    file.finish().map_err(failed)?;
    Ok(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_snapshot_replaces_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s.db");
        std::fs::write(&path, "old").unwrap();
        let whole = [&[7; 100][..], digest::digest(&SHA256, &[7; 100]).as_ref()].concat();
        let damaged = [&[8], &whole[1..]].concat();
        for content in [&[][..], &whole[..100], &whole[..131], &damaged, &whole] {
            let mut file = Download::new(OutputFile::create(&path, IfExists::Replace, PRIVATE).unwrap());
            content.chunks(9).for_each(|part| file.write(part).unwrap());
            assert_eq!(file.finish().is_ok(), content == whole);
            assert_eq!(std::fs::read(&path).unwrap(), if content == whole { content } else { b"old" });
            assert_eq!(dir.path().read_dir().unwrap().count(), 1);
        }
    }
}
