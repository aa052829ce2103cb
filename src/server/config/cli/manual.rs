//! Describes the flags of a member for the manual page and completions.

use super::table::{self, Flag, Group};
use clap::{Arg, ArgAction, Command};

/// Describes the flags and the commands of the server's command line, except for the commands of other
/// modules.
#[must_use]
pub fn command() -> Command {
    let shells = Arg::new("shell").value_name("bash|zsh|fish").value_parser(["bash", "zsh", "fish"]);
    let file = |name: &'static str, help: &'static str| Arg::new(name).help(help).required(true);
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print the keys of a backup");
    let is_shown = |flag: &&Flag| Group::SHOWN.iter().any(|(group, _)| *group == flag.group);
    Command::new("quorate")
        .about("a replicated key-value store that speaks the etcd v2 and v3 APIs")
        .args(table::all().filter(is_shown).map(describe))
        .subcommand(
            Command::new("restore")
                .about("Create the data directory of a member of a new cluster from a backup")
                .arg(file("FILE", "The backup, or the directory of an archive"))
                .arg(Arg::new("until").long("until").value_name("POINT").help("The revision or time to take from an archive"))
                .after_help("Accepts the flags of the member."),
        )
        .subcommand(
            Command::new("check")
                .about("Check a data directory or a backup for damage")
                .arg(file("PATH", "The data directory, the backup or the archive"))
                .arg(json),
        )
        .subcommand(
            Command::new("config")
                .about("Show the configuration of a member")
                .after_help("Accepts the flags of the member."),
        )
        .subcommand(
            Command::new("launchers")
                .about("Write etcd, etcdctl and etcdutl, which have the commands and the defaults of etcd 3")
                .arg(file("DIR", "The directory for them")),
        )
        .subcommand(Command::new("completion").about("Print completions for a shell").arg(shells))
        .subcommand(Command::new("man").about("Print the manual page"))
        .subcommand(Command::new("version").about("Print the version"))
        .after_help(
            "Without a command, quorate runs a member with these options. A command must be the first argument. \
             The variable in brackets also sets the option.",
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
