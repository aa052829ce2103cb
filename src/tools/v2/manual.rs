//! Describes the tool for manual pages and completions.

use super::command::{Action, Command};
use super::commands::COMMANDS;
use super::connect::GLOBAL_FLAGS;
use super::help;
use crate::tools::cli::failure::{BAD_ARGS, Failure};
use crate::tools::cli::flags::describe_flag;
use crate::tools::manual;
use clap::Arg;

const NOTES: &str = "\
Global options must be before the command. Each of these variables sets the option with its name: ETCDCTL_ENDPOINTS, \
ETCDCTL_CA_FILE, ETCDCTL_CERT_FILE, ETCDCTL_KEY_FILE, ETCDCTL_USERNAME, ETCDCTL_DISCOVERY_SRV, \
ETCDCTL_DISCOVERY_SRV_NAME and ETCDCTL_INSECURE_DISCOVERY. The options and variables of the v3 tool work too.

Exit status: 0 success, 1 wrong arguments, or a failed member, user, role, auth, \
upgrade or backup command, 2 no endpoint could be reached, 3 unknown command, 4 the cluster returned an \
error, 5 at least one member is not healthy. lock and elect return the exit status of their \
command.";

/// Prints the manual page.
pub(super) fn print_man_page() -> Result<(), Failure> {
    help::print(&manual::man_page(&describe()))
}

/// Prints the completions for the shell in the first argument.
pub(super) fn print_completion(args: &[String]) -> Result<(), Failure> {
    let shell = args.first().map_or("", String::as_str);
    let script = manual::completion(describe(), shell).map_err(|why| Failure::error(BAD_ARGS, why))?;
    help::print(&script)
}

pub(crate) fn describe() -> clap::Command {
    let shells = Arg::new("shell").value_name("bash|zsh|fish").value_parser(["bash", "zsh", "fish"]);
    clap::Command::new("etcdctl")
        .about("a command line client for the etcd v2 API")
        .disable_version_flag(true)
        .args(GLOBAL_FLAGS.iter().map(describe_flag))
        .subcommands(COMMANDS.iter().map(describe_command))
        .subcommand(clap::Command::new("completion").about("print completions for a shell").arg(shells))
        .subcommand(clap::Command::new("man").about("print the manual page"))
        .after_help(NOTES)
}

fn describe_command(command: &Command) -> clap::Command {
    let described = clap::Command::new(command.name)
        .about(command.summary)
        .after_help(command.description.replace("\n   ", "\n"))
        .args(command.flags.iter().map(describe_flag));
    match command.action {
        Action::Group(subcommands) => described.subcommands(subcommands.iter().map(describe_command)),
        Action::Run(_) => {
            let arguments = Arg::new("arguments").value_name(command.arguments);
            if command.arguments.is_empty() { described } else { described.arg(arguments) }
        }
    }
}
