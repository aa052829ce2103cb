//! `quorate backup`: saves a backup of a running cluster.

use super::error::BackupError;
use super::file::BackupFile;
use super::pace::Pace;
use super::read::{BackupReader, Contents};
use super::stopped::save_stopped;
use super::{FILE_IN_DIR, MAGIC};
use crate::member::BackendError;
use crate::proto::state::record::Body;
use crate::storage::{Owner, StorageError};
use crate::text::{printable, root_cause};
use crate::transfer::progress::Progress;
use crate::transfer::report::warn;
use crate::v2_client::{Client, ConnectionArgs};
use bytes::Bytes;
use clap::Parser;
use std::fs;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// Exit status for wrong arguments.
const EXIT_USAGE: u8 = 2;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the member may send nothing. A linearizable read fails earlier.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Size of the parts that are compressed without a pause, in bytes.
pub(crate) const PART_BYTES: usize = 16 * 1024;

/// The advice if a member cannot confirm that its state is the newest.
const WITHOUT_QUORUM: &str = "Without a quorum, `quorate backup --local` saves the state of this member, in which the \
                              last writes may be missing. To recover the cluster, see -force-new-cluster in repair.md";

/// The arguments after `quorate backup`.
#[derive(Debug, Parser)]
#[command(
    name = "quorate backup",
    max_term_width = 80,
    disable_version_flag = true,
    about = "Save all keys of a running cluster to a file. The backup is consistent: it contains the state of one moment, \
             with every write that was acknowledged before.",
    after_help = "`quorate check FILE` verifies the file, and `quorate restore FILE` creates a new cluster from it.\n\n\
                  Exit status: 0 the backup is complete and durable, 1 there is no backup, 2 wrong arguments."
)]
struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The file to write. An existing file is replaced when the new backup is complete
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Save the state of the member itself, even without a quorum. The last writes may be missing
    #[arg(long)]
    local: bool,
    /// Read the data directory of a member that does not run. The last writes may be missing
    #[arg(long, value_name = "DIR", conflicts_with = "local")]
    data_dir: Option<PathBuf>,
}

/// Describes the command line.
#[must_use]
pub fn command() -> clap::Command {
    <Args as clap::CommandFactory>::command()
}

/// Runs `quorate backup` with these arguments. Blocks until it ends.
pub fn run(args: &[String]) -> ExitCode {
    let words = std::iter::once("quorate backup").chain(args.iter().map(String::as_str));
    let args = match Args::try_parse_from(words) {
        Ok(args) => args,
        Err(message) => {
            let _ = message.print();
            return if message.use_stderr() { ExitCode::from(EXIT_USAGE) } else { ExitCode::SUCCESS };
        }
    };
    if let Some(data_dir) = &args.data_dir {
        return report(save_stopped(data_dir, &args.out), &args.out);
    }
    let client = match args.connection.client() {
        Ok(client) => client,
        Err(error) => {
            eprintln!("quorate backup: {error}");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let saved = match runtime {
        Ok(runtime) => {
            runtime.block_on(save(&Source { local: args.local, ..Source::of(&client) }, &args.out))
        }
        Err(error) => Err(BackupError::io(&args.out, error)),
    };
    report(saved, &args.out)
}

fn report(saved: Result<Contents, BackupError>, out: &Path) -> ExitCode {
    match saved {
        Ok(Contents { head, nodes, .. }) => {
            println!("{}: {nodes} keys and directories at index {}", out.display(), head.store_index);
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("quorate backup: {}", printable(&error.to_string()));
            ExitCode::FAILURE
        }
    }
}

/// Saves a backup as [`FILE_IN_DIR`] in `dir`, which is created if it is missing.
///
/// With `data_dir`, saves the cluster of this directory: from its member, from another one among the
/// endpoints, or from the files. `has_endpoints` tells whether the user has chosen the endpoints.
pub(crate) async fn save_to_dir(
    client: &Client,
    has_endpoints: bool,
    data_dir: Option<&Path>,
    dir: &Path,
) -> Result<(), BackupError> {
    let mut source = Source::of(client);
    if let Some(data_dir) = data_dir {
        source.restrict_to(data_dir, has_endpoints)?;
    }
    fs::create_dir_all(dir).map_err(|error| BackupError::io(dir, error))?;
    let out = dir.join(FILE_IN_DIR);
    let failure = match save(&source, &out).await {
        Err(failure @ BackupError::Member { .. }) => failure,
        saved => return saved.map(drop),
    };
    let Some(data_dir) = data_dir.filter(|_| source.cluster_id.is_some()) else { return Err(failure) };
    match save_stopped(data_dir, &out) {
        // The member runs. If it only lacks a quorum, it can send the state that etcd's command would copy.
        Err(BackupError::DataDir(StorageError::Locked { .. })) => {
            if save(&Source { local: true, ..source }, &out).await.is_err() {
                return Err(failure);
            }
            warn("the cluster has no quorum. Saved the state of one member; its last writes may be missing");
        }
        Err(error) => return Err(error),
        Ok(_) => warn(&format!(
            "{failure}. Saved the state in {}; its last writes may be missing",
            data_dir.display()
        )),
    }
    Ok(())
}

/// Saves the backup of the first member that answers.
async fn save(source: &Source<'_>, out: &Path) -> Result<Contents, BackupError> {
    let mut file = BackupFile::create(out)?;
    let (mut pace, mut progress) = (Pace::default(), Progress::new("saving the backup"));
    let write = |chunk: &[u8]| {
        progress.add(chunk.len());
        for part in chunk.chunks(PART_BYTES) {
            pace.run(|| file.write(part))?;
        }
        Ok(())
    };
    source.download(write).await?;
    file.finish()
}

/// The members that are asked for a backup.
pub(super) struct Source<'a> {
    client: &'a Client,
    /// Not empty.
    endpoints: Vec<String>,
    /// Whether the state of the member itself is enough.
    local: bool,
    /// Members of other clusters are skipped.
    cluster_id: Option<u64>,
}

impl<'a> Source<'a> {
    pub(super) fn of(client: &'a Client) -> Self {
        Self { client, endpoints: client.endpoints(), local: false, cluster_id: None }
    }

    fn restrict_to(&mut self, data_dir: &Path, has_endpoints: bool) -> Result<(), BackupError> {
        let found = Owner::of(data_dir).map_err(|error| error.to_string());
        let owner = match found.and_then(|owner| owner.ok_or("it is no data directory of quorate".to_owned()))
        {
            Ok(owner) => owner,
            Err(reason) if has_endpoints => {
                warn(&format!("{}: {reason}. Saving the cluster of --endpoints", data_dir.display()));
                return Ok(());
            }
            Err(reason) => {
                let reason =
                    format!("{reason}. Name the directory of the member, or the cluster with --endpoints");
                return Err(BackupError::State { path: data_dir.to_owned(), reason });
            }
        };
        self.cluster_id = Some(owner.cluster_id);
        if !has_endpoints && !owner.client_urls.is_empty() {
            self.endpoints.clear();
        }
        for url in owner.client_urls {
            if !self.endpoints.contains(&url) {
                self.endpoints.push(url);
            }
        }
        Ok(())
    }

    /// Passes the backup of the first member that answers to `write`, in pieces. Returns the URL of the
    /// member.
    pub(super) async fn download(
        &self,
        mut write: impl FnMut(&[u8]) -> Result<(), BackupError>,
    ) -> Result<String, BackupError> {
        let mut failure: Option<BackupError> = None;
        for endpoint in &self.endpoints {
            if let Some(earlier) = &failure {
                warn(&earlier.to_string());
            }
            let broken = |reason| BackupError::Member { endpoint: endpoint.clone(), reason };
            match self.begin(endpoint).await {
                Ok((start, mut response)) => {
                    write(&start)?;
                    while let Some(chunk) = next_chunk(&mut response).await.map_err(broken)? {
                        write(&chunk)?;
                    }
                    return Ok(endpoint.clone());
                }
                Err(reason) => failure = Some(broken(reason)),
            }
        }
        Err(failure.expect("there is at least one endpoint"))
    }

    /// Receives a backup until its head shows the cluster. Returns these bytes, and the rest.
    async fn begin(&self, endpoint: &str) -> Result<(Bytes, reqwest::Response), String> {
        let mut response = self.request(endpoint).await?;
        let mut start = Vec::new();
        while lacks_head(&start) {
            start.extend(next_chunk(&mut response).await?.ok_or("it sent no complete backup")?);
        }
        let start = Bytes::from(start);
        let reader = BackupReader::new(Path::new("its response"), Box::new(Cursor::new(start.clone())));
        let first =
            reader.and_then(|mut reader| reader.next().transpose()).map_err(|error| error.to_string())?;
        let Some(Body::Head(head)) = first.and_then(|record| record.body) else {
            return Err("its backup has no head".to_owned());
        };
        if let Some(expected) = self.cluster_id.filter(|id| *id != head.cluster_id) {
            return Err(format!(
                "it is in cluster {:x}, but the data directory in {expected:x}",
                head.cluster_id
            ));
        }
        if let Some(omitted) =
            response.headers().get(super::OMITTED_HEADER).and_then(|text| text.to_str().ok())
        {
            warn(&format!(
                "the backup lacks {omitted}, because a member only sends them while authentication is enabled. \
                 `etcdctl user list` and `etcdctl role list` name them"
            ));
        }
        Ok((start, response))
    }

    async fn request(&self, endpoint: &str) -> Result<reqwest::Response, String> {
        let request = self.client.backup_request(endpoint, !self.local).map_err(|error| error.to_string())?;
        let response = tokio::time::timeout(CONNECT_TIMEOUT + IDLE_TIMEOUT, request.send()).await;
        let mut response = response
            .map_err(|_| "no answer".to_owned())?
            .map_err(|error| crate::tls::explain(&error).unwrap_or_else(|| root_cause(&error)))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        if status == reqwest::StatusCode::NOT_FOUND {
            return Err("this server has no backups; it is an etcd, or an older version of quorate".into());
        }
        let body = next_chunk(&mut response).await?.unwrap_or_default();
        let reason = format!("{status}: {}", String::from_utf8_lossy(&body).trim());
        let lacks_quorum = [BackendError::NoLeader, BackendError::Timeout]
            .iter()
            .any(|error| reason.contains(&error.to_string()));
        Err(if lacks_quorum && !self.local { format!("{reason}. {WITHOUT_QUORUM}") } else { reason })
    }
}

/// Whether these bytes may be a backup that ends within its first record.
fn lacks_head(start: &[u8]) -> bool {
    let Some(records) = start.strip_prefix(MAGIC) else { return start.len() < MAGIC.len() };
    records.split_first_chunk().is_none_or(|(length, head)| head.len() < u32::from_le_bytes(*length) as usize)
}

async fn next_chunk(response: &mut reqwest::Response) -> Result<Option<Bytes>, String> {
    let chunk = tokio::time::timeout(IDLE_TIMEOUT, response.chunk()).await;
    chunk.map_err(|_| "it stopped sending")?.map_err(|error| root_cause(&error))
}
