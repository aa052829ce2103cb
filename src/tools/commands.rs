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
use std::collections::BTreeSet;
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

#[cfg(feature = "v3")]
const fn of_ctl(usage: &'static str, summary: &'static str) -> Command {
    Command {
        usage,
        summary,
        describe: ctl::command,
        run: |args| ctl::run(args, ctl::Defaults::at("127.0.0.1:4001")),
    }
}

const fn of_v2(usage: &'static str, summary: &'static str) -> Command {
    Command { usage, summary, describe: v2::manual::describe, run: |args| v2::run_only_v2(&args) }
}

/// The commands by job, as the help shows them. `ctl` and `v2` have a line in each job that needs them.
const GROUPS: &[(&str, &[Command])] = &[
    (
        "Keys and locks",
        &[
            #[cfg(feature = "v3")]
            of_ctl("ctl put KEY VALUE", "write a key"),
            #[cfg(feature = "v3")]
            of_ctl("ctl get KEY", "read a key"),
            #[cfg(feature = "v3")]
            of_ctl("ctl lock NAME -- CMD", "run a command on one machine at a time"),
            #[cfg(feature = "v3")]
            of_ctl("ctl --help", "list all v3 commands: watch, lease, txn, ..."),
            of_v2("v2 --help", "list all v2 commands: set, ls, watch, ..."),
        ],
    ),
    (
        "Services",
        &[
            of_v2("v2 announce KEY VALUE", "keep a service registered while this runs"),
            #[cfg(feature = "v3")]
            tool::<services::Args>("services", "show which instances are up, down or flapping"),
            #[cfg(feature = "v3")]
            tool::<follow::Args>("follow PREFIX -- CMD", "run a command whenever the instances change"),
            #[cfg(feature = "v3")]
            tool::<dns::Args>("dns", "answer DNS queries for the services"),
        ],
    ),
    (
        "Cluster",
        &[
            tool::<status::Args>("status", "show a cluster's members and problems"),
            tool::<health::Args>("health", "run a health check on one member"),
            #[cfg(feature = "v3")]
            of_ctl("ctl member list", "list the members; also add and remove"),
            tool::<healing::Args>("healing [on|off]", "show or change how dead members are replaced"),
            tool::<recover::Args>("recover [DATA-DIR]", "recover from a permanent loss of quorum"),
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
        ],
    ),
    (
        "Security",
        &[
            tool::<cert::Args>("cert secret", "print a cluster secret; also TLS certificates"),
            tool::<limit::Args>("limit", "show or set prefix quotas and rate limits"),
            tool::<reset_password::Args>("reset-password", "give root a new password"),
        ],
    ),
    (
        "Backups and mistakes",
        &[
            tool::<backup::Args>("backup --out FILE", "save all keys of a running cluster"),
            tool::<archive::Args>("archive DIR", "keep a continuous, point-in-time backup"),
            tool::<check::Args>("check FILE|DATA-DIR", "check a backup or a data directory for damage"),
            Command {
                usage: "restore FILE [FLAGS]",
                summary: "create a member of a new cluster from a backup",
                describe: restore::command,
                run: |args| with_text(args, restore::run),
            },
            tool::<changes::Args>("changes PREFIX", "list who has changed keys, and when"),
            tool::<undo::Args>("undo PREFIX --to 10m", "restore keys after a mistake"),
        ],
    ),
    (
        "Moving from etcd",
        &[
            tool::<import::Args>("import --from URL", "migrate keys from etcd to a new cluster"),
            tool::<swap::Args>("swap check|back", "dry-run or roll back an in-place etcd swap"),
            Command {
                usage: "utl --help",
                summary: "inspect or restore a snapshot, like etcdutl",
                describe: utl::command,
                run: utl::run,
            },
            tool::<launchers::Args>("launchers DIR", "write etcd, etcdctl and etcdutl, as in etcd 3"),
        ],
    ),
    (
        "This program",
        &[
            tool::<Completion>("completion SHELL", "print completions for bash, zsh or fish"),
            tool::<Man>("man", "print the manual page"),
            tool::<member::Version>("version", "print the version"),
        ],
    ),
];

/// Returns each command once.
fn commands() -> impl Iterator<Item = &'static Command> {
    let mut seen = BTreeSet::new();
    GROUPS.iter().flat_map(|(_, commands)| *commands).filter(move |command| seen.insert(command.name()))
}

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
        (None, Some(name)) => match commands().find(|command| command.name() == name) {
            // The flags of a member have one dash.
            Some(command) if args.len() == 2 && args[1] == "-help" => (command.run)(vec!["--help".into()]),
            Some(command) => (command.run)(args.split_off(1)),
            None => usage(unknown(name)),
        },
    }
}

fn unknown(name: &str) -> String {
    // Both tools can announce a service, and the manual uses that for v2.
    let mut parents = commands().filter(|command| name != "announce" || command.name() == "v2");
    let hint = match parents.find(|command| (command.describe)().find_subcommand(name).is_some()) {
        Some(parent) => format!(", did you mean quorate {} {name}?", parent.name()),
        None => suggestion(name, "", commands().map(Command::name)),
    };
    let see = if hint.is_empty() { "; see" } else { " See" };
    format!("unknown command {name:?}{hint}{see} --help")
}

/// The beginning of the help.
fn head() -> String {
    let line = |usage: &str, summary: &str| format!("  quorate {usage:<24}{summary}\n");
    let mut text =
        "quorate: a replicated key-value store that speaks the etcd v2 and v3 APIs\n\nUsage:\n".to_owned();
    text += &line("[FLAGS]", "run a member");
    for (job, commands) in GROUPS {
        _ = writeln!(text, "\n{job}:");
        text.extend(commands.iter().map(|command| line(command.usage, command.summary)));
    }
    text + "\nquorate help COMMAND describes a command.\n\n\
            Machines form a cluster with -discovery URL -peer-addr auto. Any running\n\
            Quorate outside of that cluster returns such a URL, with a new token:\n  \
            curl 'http://HOST:4001/new?size=3'\n"
}

fn describe_all() -> clap::Command {
    crate::server::config::command()
        .subcommands(commands().map(|command| (command.describe)().name(command.name())))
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
