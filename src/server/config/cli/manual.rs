//! Describes the flags of a member for the manual page and completions.

use super::table::{self, Flag, Group};
use clap::{Arg, ArgAction, Command};

/// Describes the command line without its commands.
#[must_use]
pub fn command() -> Command {
    let is_shown = |flag: &&Flag| Group::SHOWN.iter().any(|(group, _)| *group == flag.group);
    Command::new("quorate")
        .about("a replicated key-value store that speaks the etcd v2 and v3 APIs")
        .args(table::all().filter(is_shown).map(describe))
        .after_help(
            "Without a command, quorate runs a member with these options. A command must be the first argument. \
             The environment variable in brackets also sets the option.",
        )
}

fn describe(flag: &'static Flag) -> Arg {
    let variable = flag.variable_names().next().unwrap_or_default();
    let arg = Arg::new(flag.name).long(flag.name).help(format!(
        "{} (default: {}) [{variable}]",
        flag.help,
        flag.default.text(&crate::Config::default())
    ));
    if flag.is_boolean() { arg.action(ArgAction::SetTrue) } else { arg.value_name(flag.value) }
}
