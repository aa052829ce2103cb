//! `quorate backup`: saves a backup of a running cluster.

use crate::replica::State;
use crate::storage::BACKUP_NAME as FILE_IN_DIR;
use crate::storage::{DataDir, StorageError};
use crate::system::named_file::{STDOUT, is_stdout};
use crate::tools::connection::ConnectionArgs;
use crate::tools::remote::Remote;
use crate::tools::tool::{Failure, Tool, Usage, print_summary};
use crate::transfer::backup::{
    BackupError, BackupFile, BackupStream, Contents, Source, salvage, stopped_state,
};
use crate::transfer::progress::Progress;
use crate::transfer::report::warn;
use crate::v2_client::Client;
use bytes::Bytes;
use clap::Parser;
use reqwest::Method;
use std::fs;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The arguments after `quorate backup`.
#[derive(Debug, Parser)]
#[command(
    name = "quorate backup",
    about = "Save all keys of a running cluster to a file. The backup is consistent: it is a point-in-time copy \
             with every write that was acknowledged earlier.",
    after_help = "`quorate check FILE` verifies the file, and `quorate restore FILE` creates a new cluster from it.\n\n\
                  Exit status: 0 the backup is complete and durable, 1 there is no backup, 2 wrong arguments."
)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The file to write, or - for standard output. An existing file is replaced when the new backup is complete
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// The interval of a scheduled backup, such as 1d. An alert then fires if the next backup is missing
    #[arg(long, value_name = "TIME", value_parser = crate::text::user_input::duration, conflicts_with = "data_dir")]
    every: Option<Duration>,
    /// Save the member's local state, even without a quorum. The last writes may be missing
    #[arg(long)]
    local: bool,
    /// Read the data directory of a stopped member. The last writes may be missing
    #[arg(long, value_name = "DIR", conflicts_with = "local")]
    data_dir: Option<PathBuf>,

    /// Save the consistent part of a damaged --data-dir, and report what is missing. The directory is not modified
    #[arg(long, requires = "data_dir")]
    salvage: bool,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        if is_stdout(&self.out) && std::io::stdout().is_terminal() {
            return Err(Usage("a backup is binary; send it to a file or a program".to_owned()).into());
        }
        let Contents { head, nodes, .. } = if let Some(data_dir) = &self.data_dir {
            let state = if self.salvage {
                let salvaged = salvage(&DataDir::open_existing(data_dir)?, None)?;
                warn(&salvaged.report);
                salvaged.state
            } else {
                stopped_state(data_dir)?
            };
            save_state(state, data_dir, &self.out)?
        } else {
            let client = self.connection.client().map_err(|error| Usage(error.to_string()))?;
            let mut source = Source::of(&client, warn);
            source.local = self.local;
            save(&source, BackupFile::create(&self.out)?).await?
        };
        let name =
            if self.out.as_os_str() == STDOUT { String::new() } else { format!("{}: ", self.out.display()) };
        let summary = format!("{name}{nodes} keys and directories at index {}\n", head.store_index);
        print_summary(&self.out, &summary)?;
        // The backup is complete, so the command succeeds in any case.
        if let Some(interval) = self.every
            && let Err(error) = report_schedule(&self.connection, interval).await
        {
            warn(&format!("the cluster does not know when the next backup is due: {error}"));
        }
        Ok(())
    }
}

async fn report_schedule(connection: &ConnectionArgs, interval: Duration) -> Result<(), Failure> {
    let mut remote = Remote::new(connection, "/v2/backup", "the role root")?;
    remote.call(Method::PUT, &format!("every={}", interval.as_secs()), Bytes::new()).await?;
    Ok(())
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
    timeout: Option<Duration>,
) -> Result<(), BackupError> {
    let mut source = Source::of(client, warn);
    source.timeout = timeout.unwrap_or(source.timeout);
    if let Some(data_dir) = data_dir {
        source.restrict_to(data_dir, has_endpoints)?;
    }
    fs::create_dir_all(dir).map_err(|error| BackupError::io(dir, error))?;
    let out = dir.join(FILE_IN_DIR);
    let file = BackupFile::create(&out)?;
    let may_retry = !file.is_stream();
    let failure = match save(&source, file).await {
        Err(failure @ BackupError::Member { .. }) if may_retry => failure,
        saved => return saved.map(drop),
    };
    let Some(data_dir) = data_dir.filter(|_| source.cluster_id.is_some()) else { return Err(failure) };
    match stopped_state(data_dir).and_then(|state| save_state(state, data_dir, &out)) {
        // The member runs, and may only be cut off from a cluster that has later writes.
        Err(BackupError::DataDir(StorageError::Locked { .. })) => return Err(failure),
        Err(error) => return Err(error),
        Ok(_) => warn(&format!(
            "{failure}. Saved the state in {}; its last writes may be missing",
            data_dir.display()
        )),
    }
    Ok(())
}

fn save_state(state: State, data_dir: &Path, out: &Path) -> Result<Contents, BackupError> {
    if state.is_migrating() {
        let reason = "this cluster copies the keys of an etcd; back it up after the cut-over".to_owned();
        return Err(BackupError::State { path: data_dir.to_owned(), reason });
    }
    let mut file = BackupFile::create(out)?;
    let mut backup = BackupStream::of_state(state);
    let mut progress = Progress::new("saving the backup");
    while let Some(chunk) = backup.next_chunk() {
        progress.add(chunk.len());
        file.write(&chunk)?;
    }
    file.finish()
}

/// Saves the backup of the first member that answers.
async fn save(source: &Source<'_>, mut file: BackupFile) -> Result<Contents, BackupError> {
    let mut progress = Progress::new("saving the backup");
    let write = |chunk: &[u8]| {
        progress.add(chunk.len());
        file.write(chunk)
    };
    source.download(write).await?;
    file.finish()
}
