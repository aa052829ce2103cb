//! The command line. Its flags and defaults are those of etcd 3.7's `etcdutl`.

use clap::builder::BoolishValueParser;
use clap::{ArgAction, Args, Parser, Subcommand};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// The flags that do not take the next word as their value.
const SWITCHES: [&str; 4] = ["--skip-hash-check", "--mark-compacted", "--help", "-h"];

/// Inspect and restore Quorate and etcd snapshots, like etcdutl
#[derive(Debug, Parser)]
#[command(name = "etcdutl", max_term_width = 80, infer_subcommands = true, args_override_self = true)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// Output format: simple, table, json or fields
    #[arg(short, long, global = true, value_name = "FORMAT", default_value = "simple")]
    pub write_out: String,
    /// How long to wait for a file that is in use; 0 means forever
    #[arg(long, global = true, value_name = "DURATION", default_value = "10s", value_parser = crate::text::user_input::duration)]
    pub timeout: Duration,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Inspect or restore a file from `etcdctl snapshot save`
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Free unused space in a stopped etcd's data directory. Quorate needs no defragmentation
    Defrag {
        /// The data directory
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Print the hash of the key history in a snapshot, or in a stopped etcd's database
    Hashkv {
        /// The file
        file: PathBuf,

        /// The last revision to hash; 0 means all
        #[arg(long, value_name = "NUMBER", default_value_t = 0)]
        rev: i64,
    },
    /// Print shell completions for etcdutl
    Completion {
        /// The shell
        #[arg(value_parser = ["bash", "zsh", "fish"])]
        shell: String,
    },
    /// Print the version
    Version,
}

#[derive(Debug, Subcommand)]
pub(super) enum Snapshot {
    /// Print the hash, revision, number of keys, size and storage version of a snapshot
    Status {
        /// The snapshot
        file: Vec<PathBuf>,
    },
    /// Create a member's data directory for a new Quorate cluster. Restore all members from the same file
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    /// The snapshot, or a file from `quorate backup`
    pub file: Vec<PathBuf>,
    /// The directory to create [default: NAME.etcd]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<OsString>,
    /// Keep the write-ahead log in this new directory
    #[arg(long, value_name = "DIR")]
    pub wal_dir: Option<OsString>,
    /// The name of this member in --initial-cluster
    #[arg(long, default_value = "default")]
    pub name: String,
    /// All members of the new cluster
    #[arg(long, value_name = "NAME=URL,...", default_value = "default=http://localhost:2380")]
    pub initial_cluster: String,
    /// Distinguishes the new cluster from others with the same members
    #[arg(long, value_name = "TEXT", default_value = "etcd-cluster")]
    pub initial_cluster_token: String,
    /// Where the other members reach this one
    #[arg(long, value_name = "URL,...", default_value = "http://localhost:2380")]
    pub initial_advertise_peer_urls: String,
    /// Accept a file without a valid hash, such as a copy of etcd's member/snap/db
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, value_name = "BOOL")]
    #[arg(default_value = "false", default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub skip_hash_check: bool,
    /// Increase the revision by this amount, instead of up to 10 million. Needs --mark-compacted
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    pub bump_revision: u64,
    /// Cancel watches that start before the new revision. Needs --bump-revision
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, value_name = "BOOL")]
    #[arg(default_value = "false", default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub mark_compacted: bool,
    /// Has no effect, because Quorate maps no file into memory
    #[arg(long = "initial-memory-map-size", value_name = "BYTES")]
    _map_size: Option<u64>,
}

/// `args` does not contain the name of the program.
pub(super) fn parse(args: Vec<OsString>) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(std::iter::once("etcdutl".into()).chain(commands_first(args)))
}

/// Moves the first two words that are no flags or values to the front. `etcdutl` accepts the flags of a
/// command before its name, and Kubernetes' manual puts `--data-dir` there.
fn commands_first(args: Vec<OsString>) -> Vec<OsString> {
    let (mut words, mut flags, mut args) = (Vec::new(), Vec::new(), args.into_iter());
    while words.len() < 2
        && let Some(arg) = args.next()
    {
        let text = arg.to_string_lossy();
        if !text.starts_with('-') {
            words.push(arg);
            continue;
        }
        let has_value = text.contains('=') || (!text.starts_with("--") && text.len() > 2);
        let value = if has_value || SWITCHES.contains(&&*text) { None } else { args.next() };
        flags.push(arg);
        flags.extend(value);
    }
    words.into_iter().chain(flags).chain(args).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_may_stand_anywhere() {
        for line in [
            "--data-dir snapshot --skip-hash-check snapshot -wjson restore f",
            "snapshot --skip-hash-check=true --data-dir=snapshot restore f -w json",
            "snap rest --data-dir other --skip-hash-check f --data-dir snapshot --write-out=json",
        ] {
            let cli = parse(line.split(' ').map(OsString::from).collect()).unwrap();
            let Command::Snapshot(Snapshot::Restore(args)) = cli.command else { panic!("{line}") };
            assert_eq!((args.file, args.data_dir), (vec!["f".into()], Some("snapshot".into())), "{line}");
            assert!(args.skip_hash_check && !args.mark_compacted && cli.write_out == "json", "{line}");
        }
    }
}
