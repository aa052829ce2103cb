//! The commands of the program `quorate`.

use super::launchers::{self, Program};
use super::tool::{self, Tool, usage, with_text};
use super::{
    archive, backup, cert, changes, check, cli, demo, etcdctl, gateway, healing, health, import, limit,
    manual, member, recover, reset_password, restore, status, swap, undo, utl, v2,
};
#[cfg(feature = "v3")]
use super::{ctl, dns, follow, services};
use crate::server::config::suggestion;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::process::ExitCode;

struct Command {
    /// The name, and typical arguments.
    usage: &'static str,
    summary: &'static str,
    describe: fn() -> clap::Command,
    run: fn(Vec<OsString>) -> ExitCode,
}

const fn tool<T: Tool>(usage: &'static str, summary: &'static str) -> Command {
    Command { usage, summary, describe: T::command, run: tool::run::<T> }
}

const COMMANDS: &[Command] = &[
    tool::<status::Args>("status", "show a cluster's members and problems"),
    tool::<health::Args>("health", "run a health check on one member"),
    #[cfg(feature = "v3")]
    Command {
        usage: "ctl COMMAND",
        summary: "put, get, watch and more, with the v3 API",
        describe: ctl::command,
        run: |args| ctl::run(args, ctl::Defaults::at("127.0.0.1:4001")),
    },
    Command {
        usage: "v2 COMMAND",
        summary: "set, ls, announce and more, with the v2 API",
        describe: v2::manual::describe,
        run: |args| v2::run_only_v2(&args),
    },
    #[cfg(feature = "v3")]
    tool::<services::Args>("services", "show which instances are up, down or flapping"),
    #[cfg(feature = "v3")]
    tool::<follow::Args>("follow PREFIX -- CMD", "run a command whenever the instances change"),
    #[cfg(feature = "v3")]
    tool::<dns::Args>("dns", "answer DNS queries for the services"),
    Command {
        usage: "config [FLAGS]",
        summary: "show a member's configuration",
        describe: member::config_command,
        run: |args| member::run([vec!["config".into()], args].concat(), false, &head()),
    },
    Command {
        usage: "demo",
        summary: "run a three-member cluster on this machine",
        describe: demo::command,
        run: |args| with_text(args, demo::run),
    },
    tool::<backup::Args>("backup --out FILE", "save all keys of a running cluster"),
    tool::<archive::Args>("archive DIR", "keep a continuous, point-in-time backup"),
    tool::<changes::Args>("changes PREFIX", "list who has changed keys, and when"),
    tool::<undo::Args>("undo PREFIX --to 10m", "restore keys after a mistake"),
    tool::<healing::Args>("healing [on|off]", "show or change how dead members are replaced"),
    tool::<limit::Args>("limit", "set prefix quotas and per-user rate limits"),
    tool::<recover::Args>("recover [DATA-DIR]", "recover from a permanent loss of quorum"),
    tool::<reset_password::Args>("reset-password", "give root a new password"),
    Command {
        usage: "restore FILE [FLAGS]",
        summary: "create a member of a new cluster from a backup",
        describe: restore::command,
        run: |args| with_text(args, restore::run),
    },
    tool::<check::Args>("check DATA-DIR | FILE", "check a data directory or a backup for damage"),
    tool::<swap::Args>("swap check | back", "dry-run or roll back an in-place etcd swap"),
    tool::<import::Args>("import", "migrate keys from etcd to a new cluster"),
    Command {
        usage: "utl",
        summary: "inspect or restore a snapshot, like etcdutl",
        describe: utl::command,
        run: utl::run,
    },
    tool::<cert::Args>("cert", "create a cluster secret or TLS certificates"),
    tool::<launchers::Args>("launchers DIR", "write etcd, etcdctl and etcdutl, as in etcd 3"),
    tool::<Completion>("completion SHELL", "print completions for bash, zsh or fish"),
    tool::<Man>("man", "print the manual page"),
    tool::<member::Version>("version", "print the version"),
];

const ETCD3_HEAD: &str = "\
etcd: this is quorate, with the names and the defaults of etcd 3

Usage:
  etcd [FLAGS]          run a member
  etcd config [FLAGS]   show a member's configuration
  etcd gateway start    forward connections to the members
  etcd --version

quorate help lists the other commands.
";

impl Command {
    fn name(&self) -> &'static str {
        self.usage.split_once(' ').map_or(self.usage, |(name, _)| name)
    }
}

/// Runs one command line, given without the program's name.
pub fn run(mut args: Vec<OsString>) -> ExitCode {
    if let Some(code) = cli::job::supervisor::run_if_requested(&args) {
        return code;
    }
    let program = launchers::take_program(&mut args).or_else(launchers::named_tool);
    let first = args.first().map(|word| word.to_string_lossy().into_owned());
    match (program, first.as_deref().filter(|word| !word.starts_with('-'))) {
        (Some(Program::Etcd), Some("gateway")) => tool::run::<gateway::Args>(args.split_off(1)),
        (Some(Program::Etcd), _) => member::run(args, true, ETCD3_HEAD),
        (Some(Program::Etcdctl), _) => etcdctl::run_as_edition(args),
        (Some(Program::Etcdutl), _) => utl::run(args),
        (None, None) => member::run(args, false, &head()),
        (None, Some("help")) => run([&args[1..], &["--help".into()]].concat()),
        (None, Some(name)) => match COMMANDS.iter().find(|command| command.name() == name) {
            // The flags of a member have one dash.
            Some(command) if args.len() == 2 && args[1] == "-help" => (command.run)(vec!["--help".into()]),
            Some(command) => (command.run)(args.split_off(1)),
            None => usage(unknown(name)),
        },
    }
}

fn unknown(name: &str) -> String {
    // Both tools can announce a service, and the manual uses that for v2.
    let mut parents = COMMANDS.iter().filter(|command| name != "announce" || command.name() == "v2");
    let hint = match parents.find(|command| (command.describe)().find_subcommand(name).is_some()) {
        Some(parent) => format!(", did you mean quorate {} {name}?", parent.name()),
        None => suggestion(name, "", COMMANDS.iter().map(Command::name)),
    };
    let see = if hint.is_empty() { "; see" } else { " See" };
    format!("unknown command {name:?}{hint}{see} --help")
}

/// The beginning of the help.
fn head() -> String {
    let mut text =
        "quorate: a replicated key-value store that speaks the etcd v2 and v3 APIs\n\nUsage:\n".to_owned();
    let commands = COMMANDS.iter().map(|command| (command.usage, command.summary));
    for (usage, summary) in [("[FLAGS]", "run a member")].into_iter().chain(commands) {
        _ = writeln!(text, "  quorate {usage:<24}{summary}");
    }
    text + "\nquorate help COMMAND describes a command.\n\n\
            Machines form a cluster with -discovery URL -peer-addr auto. Any running\n\
            Quorate outside of that cluster returns such a URL, with a new token:\n  \
            curl 'http://HOST:4001/new?size=3'\n"
}

fn describe_all() -> clap::Command {
    crate::server::config::command()
        .subcommands(COMMANDS.iter().map(|command| (command.describe)().name(command.name())))
}

/// Print completions for a shell
#[derive(clap::Parser)]
#[command(name = "quorate completion")]
struct Completion {
    #[arg(value_parser = ["bash", "zsh", "fish"])]
    shell: String,
}

impl Tool for Completion {
    async fn execute(self) -> Result<(), tool::Failure> {
        Ok(tool::print(&manual::completion(describe_all(), &self.shell)?)?)
    }
}

/// Print the manual page
#[derive(clap::Parser)]
#[command(name = "quorate man")]
struct Man;

impl Tool for Man {
    async fn execute(self) -> Result<(), tool::Failure> {
        Ok(tool::print(&manual::man_page(&describe_all()))?)
    }
}

#[cfg(test)]
#[test]
fn unknown_commands_get_a_hint_and_the_help_fits_the_screen() {
    for (name, hint) in [
        ("chekc", "mean check? See --help"),
        ("get", "quorate ctl get?"),
        ("set", "quorate v2 set?"),
        ("server", "\"server\"; see"),
    ] {
        assert!(unknown(name).contains(hint), "{}", unknown(name));
    }
    assert!(head().lines().all(|line| line.len() <= 80));
}
