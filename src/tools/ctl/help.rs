//! Describes the commands for `--help`, the manual page and completions.

use super::command::{Action, Command};
use super::commands::ROOT;
use super::error::{Error, Result};
use crate::tools::cli::failure::Failure;
use crate::tools::cli::flags::describe_flag;
use clap::Arg;
use std::io::Write as _;

/// Describes all commands and their flags.
#[must_use]
pub(crate) fn command() -> clap::Command {
    describe(&ROOT)
}

fn describe(command: &Command) -> clap::Command {
    let is_group = matches!(command.action, Action::Group(_));
    let flags = command.flags.iter().map(|flag| describe_flag(flag).global(is_group));
    let described = clap::Command::new(command.name()).about(command.summary).args(flags);
    let described = if command.notes.is_empty() { described } else { described.after_help(command.notes) };
    match (&command.action, command.usage.split_once(' ')) {
        (Action::Group(commands), _) => {
            described.disable_help_subcommand(true).subcommands(commands.iter().map(describe))
        }
        (_, Some((_, arguments))) => described.arg(Arg::new("ARGS").value_name(arguments)),
        (_, None) => described,
    }
}

pub(super) fn print_completion(shell: &str) -> Result {
    let script =
        crate::tools::manual::completion(command().name("etcdctl"), shell).map_err(Error::bad_args)?;
    Ok(std::io::stdout().write_all(script.as_bytes()).map_err(Failure::from)?)
}

/// Prints the help of the last command in `path`, whose full name is `name`.
pub(super) fn print(name: &str, path: &[&Command]) -> Result {
    let [groups @ .., command] = path else { return Ok(()) };
    let arguments = match command.action {
        Action::Group(_) => " COMMAND",
        _ => command.usage.trim_start_matches(command.name()),
    };
    let mut described = describe(command)
        .mut_args(|arg| if arg.is_positional() { arg.hide(true) } else { arg })
        .args(groups.iter().skip(1).flat_map(|group| group.flags).map(describe_flag))
        .override_usage(format!("{name} [OPTIONS]{arguments}"));
    let mut text = described.render_help().to_string();
    if !groups.is_empty() {
        text.push_str("\n--help without a command lists the options of all commands, such as --endpoints.\n");
    }
    Ok(std::io::stdout().write_all(text.as_bytes()).map_err(Failure::from)?)
}
