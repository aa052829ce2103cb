//! `quorate utl`: works on snapshots and data directories, with the command line of etcd's `etcdutl`.

mod args;
mod output;

use crate::server::config::{Config, HttpUrl, InitialMember};
use crate::server::{Numbers, RestoreOptions, restore_with, use_listed_urls};
use crate::storage::{self, DataDir, StorageError};
use crate::text::{go, printable};
use crate::transfer::database_file;
use crate::transfer::report::warn;
use args::{Cli, Command, RestoreArgs, Snapshot};
use clap::CommandFactory as _;
use clap::error::ErrorKind;
use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// What `etcdutl version` and `etcdctl version` print after their name. Scripts compare the first two lines
/// with the versions of etcd's tools.
pub(super) const VERSION: &str =
    concat!("version: 3.7.5\nAPI version: 3.7\nQuorate version: ", env!("CARGO_PKG_VERSION"));

/// The exit codes of `etcdutl`.
const EXIT_FAILED: u8 = 1;
const EXIT_BAD_FORMAT: u8 = 4;
const EXIT_BAD_ARGUMENTS: u8 = 128;

/// An exit code and a message.
struct Failure(u8, String);

fn failed(error: impl Display) -> Failure {
    Failure(EXIT_FAILED, error.to_string())
}

/// Describes the command line, for the manual page and completions.
pub(crate) fn command() -> clap::Command {
    Cli::command()
}

/// Runs a command line such as `snapshot status FILE`. `args` does not contain the name of the program.
pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let result = match args::parse(args) {
        Ok(cli) => execute(cli),
        Err(error)
            if !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand =>
        {
            Ok(error.to_string())
        }
        Err(error) => {
            eprint!("Error: {}", error.to_string().trim_start_matches("error: "));
            return ExitCode::from(EXIT_FAILED);
        }
    };
    let printed = result.and_then(|text| match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(failed(error)),
        _ => Ok(()),
    });
    let Err(Failure(code, message)) = printed else { return ExitCode::SUCCESS };
    eprintln!("Error: {}", printable(&message));
    ExitCode::from(code)
}

/// Returns the text for stdout.
fn execute(Cli { command, write_out, timeout }: Cli) -> Result<String, Failure> {
    let timeout = if timeout.is_zero() { Duration::MAX } else { timeout };
    let bad_format = || Failure(EXIT_BAD_FORMAT, format!("unsupported output format {write_out:?}"));
    match command {
        Command::Hashkv { file, rev } => {
            let hash = database_file::hash_keys(&file, rev, timeout)
                .map_err(|error| failed(format!("{}: {error}", file.display())))?;
            output::render_hash(&hash, &write_out).ok_or_else(bad_format)
        }
        Command::Snapshot(Snapshot::Status { file }) => {
            let file = only_file(&file, "status")?;
            let status = database_file::status(file, timeout)
                .map_err(|error| failed(format!("{}: {error}", file.display())))?;
            output::render(&status, &write_out).ok_or_else(bad_format)
        }
        Command::Completion { shell } => super::manual::completion(Cli::command(), &shell).map_err(failed),
        Command::Snapshot(Snapshot::Restore(args)) => restore(args).map(|()| String::new()),
        Command::Defrag { data_dir } => {
            defragment(&data_dir, timeout).map(|()| String::new()).map_err(|error| {
                failed(format!("Failed to defragment etcd data[{}] ({error})", data_dir.display()))
            })
        }
        Command::Version => Ok(format!("etcdutl {VERSION}\n")),
    }
}

fn only_file<'a>(files: &'a [PathBuf], command: &str) -> Result<&'a Path, Failure> {
    match files {
        [file] => Ok(file),
        _ => Err(Failure(EXIT_BAD_ARGUMENTS, format!("snapshot {command} requires exactly one argument"))),
    }
}

fn restore(args: RestoreArgs) -> Result<(), Failure> {
    let file = only_file(&args.file, "restore")?;
    if args.mark_compacted != (args.bump_revision > 0) {
        let message =
            "--mark-compacted required if --revision-bump > 0: use it together with --bump-revision";
        return Err(Failure(EXIT_BAD_ARGUMENTS, message.to_owned()));
    }
    let path = |text: OsString| (!text.is_empty()).then(|| PathBuf::from(text));
    let members = crate::discovery::parse_members(&args.initial_cluster).map_err(failed)?;
    let member =
        |(name, urls): (String, Vec<String>)| Ok(InitialMember { name, peer_urls: parse_urls(urls)? });
    let mut config = Config {
        name: args.name,
        data_dir: args.data_dir.and_then(path),
        wal_dir: args.wal_dir.and_then(path),
        initial_advertise_peer_urls: parse_urls(args.initial_advertise_peer_urls.split(','))?,
        initial_cluster: members.into_iter().map(member).collect::<Result<_, Failure>>()?,
        initial_cluster_token: args.initial_cluster_token,
        small_revisions: true,
        ..Config::for_operator()
    };
    use_listed_urls(&mut config);
    let data_dir = config.data_dir();
    if data_dir.exists() && !is_empty(&data_dir) {
        return Err(failed(format!("data-dir \"{}\" not empty or could not be read", data_dir.display())));
    }
    if let Some(dir) = config.wal_dir.as_ref().filter(|dir| dir.exists()) {
        return Err(failed(format!("wal-dir \"{}\" exists", dir.display())));
    }
    // etcd continues where the snapshot ends, which repeats revisions and fencing tokens.
    let numbers =
        if args.bump_revision == 0 { Numbers::Above(0) } else { Numbers::Bumped(args.bump_revision) };
    let options = RestoreOptions { checks_hash: !args.skip_hash_check, numbers };
    let restored = restore_with(file, &config, options).map_err(failed)?;
    for InitialMember { name, peer_urls } in &config.initial_cluster {
        let urls: Vec<&str> = peer_urls.iter().map(HttpUrl::as_str).collect();
        eprintln!("added member {name} at {}", urls.join(","));
    }
    let risen =
        if args.bump_revision == 0 { "the revision and the v2 index rise" } else { "the v2 index rises" };
    warn(&format!(
        "{risen} by at most 10 million. If more writes were lost, or if this snapshot was restored before, \
         clients may have seen higher numbers: restart them, and reset stored fencing tokens"
    ));
    eprintln!(
        "restored snapshot: {} has a member of the cluster {:x}. Start it with Quorate; etcd cannot read it",
        data_dir.display(),
        restored.cluster_id
    );
    Ok(())
}

fn parse_urls(texts: impl IntoIterator<Item: AsRef<str>>) -> Result<Vec<HttpUrl>, Failure> {
    texts.into_iter().map(|text| HttpUrl::parse_peer(text.as_ref()).map_err(failed)).collect()
}

/// The root of a new file system counts as empty, and so does a directory with only the fence of a takeover.
fn is_empty(dir: &Path) -> bool {
    let is_ignored = |name: OsString| name == "lost+found" || (name == "proxy" && storage::is_fenced(dir));
    dir.read_dir()
        .is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(|e| is_ignored(e.file_name()))))
}

fn defragment(data_dir: &Path, timeout: Duration) -> Result<(), String> {
    if !storage::has_member(data_dir) {
        let file = data_dir.join("member/snap/db");
        let (before, after) = database_file::defragment(&file, timeout)
            .map_err(|error| format!("{}: {error}", file.display()))?;
        eprintln!("defragmented {}: {} before, {} now", file.display(), go::size(before), go::size(after));
        return Ok(());
    }
    // Scripts conclude from a success that the member does not run.
    let started = Instant::now();
    while let Err(error) = DataDir::open_existing(data_dir) {
        if !matches!(error, StorageError::Locked { .. }) || started.elapsed() >= timeout {
            return Err(error.to_string());
        }
    }
    eprintln!("{} needs no defragmentation: Quorate writes each checkpoint to new files", data_dir.display());
    Ok(())
}
