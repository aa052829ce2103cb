//! The help texts, in the same layout as in etcd's tool.

use super::command::{Action, Command};
use super::commands::COMMANDS;
use super::connect::GLOBAL_FLAGS;
use crate::tools::cli::failure::Failure;
use crate::tools::cli::flags::{Flag, Kind};
use std::fmt::Write as _;
use std::io::Write as _;

/// Width of the texts.
const COLUMNS: usize = 80;

/// The commands that describe this tool.
pub(super) const MORE_COMMANDS: &[(&str, &str)] = &[
    ("completion", "print completions for a shell: bash, zsh or fish"),
    ("man", "print the manual page"),
    ("help, h", "Shows a list of commands or help for one command"),
];

/// Prints a text to stdout.
pub(super) fn print(text: &str) -> Result<(), Failure> {
    let is_subcommand =
        std::env::args_os().skip(1).take(2).any(|word| word == "v2") && text.contains("USAGE:");
    let text = if is_subcommand { &text.replace("etcdctl ", "quorate v2 ") } else { text };
    Ok(std::io::stdout().lock().write_all(text.as_bytes())?)
}

/// The help of the whole tool.
pub(super) fn app() -> String {
    let mut text = format!(
        "NAME:\n   etcdctl - A simple command line client for the etcd v2 API.\n\n\
         USAGE:\n   etcdctl [global options] command [command options] [arguments...]\n\n\
         VERSION:\n   {}\n",
        env!("CARGO_PKG_VERSION")
    );
    push_commands(&mut text, COMMANDS, MORE_COMMANDS);
    text.push_str("\nGLOBAL OPTIONS:\n");
    push_flags(&mut text, GLOBAL_FLAGS);
    text
}

/// The help of one command. `parent` is empty, or the name of the command's group and a space.
pub(super) fn command(parent: &str, command: &Command) -> String {
    let name = format!("{parent}{}", command.name);
    let title = wrap(&format!("etcdctl {name} - {}", command.summary), COLUMNS - 3).join("\n   ");
    let mut text = format!("NAME:\n   {title}\n\nUSAGE:\n   etcdctl {name}");
    if let Action::Group(subcommands) = command.action {
        text.push_str(" command [command options] [arguments...]\n");
        push_commands(&mut text, subcommands, &[]);
        text.push_str("\nOPTIONS:\n");
        push_flags(&mut text, &[]);
        return text;
    }
    if !command.flags.is_empty() {
        text.push_str(" [command options]");
    }
    let _ = writeln!(text, " {}", command.arguments);
    if !command.description.is_empty() {
        let _ = writeln!(text, "\nDESCRIPTION:\n   {}", command.description);
    }
    if !command.flags.is_empty() {
        text.push_str("\nOPTIONS:\n");
        push_flags(&mut text, command.flags);
    }
    text
}

fn push_commands(text: &mut String, commands: &[Command], more: &[(&str, &str)]) {
    text.push_str("\nCOMMANDS:\n");
    let rows = commands.iter().map(|command| (command.name, command.summary)).chain(more.iter().copied());
    let rows: Vec<_> = rows.map(|(name, summary)| (name.to_owned(), summary.to_owned())).collect();
    push_columns(text, &rows);
}

fn push_flags(text: &mut String, flags: &[Flag]) {
    let rows: Vec<_> = flags
        .iter()
        .map(|flag| {
            let value = if flag.kind == Kind::Bool { "" } else { " value" };
            let names = flag.names.iter().map(|name| format!("{}{name}{value}", dashes(name)));
            let default = match flag.default {
                "" => String::new(),
                default => format!(" (default: {default})"),
            };
            (names.collect::<Vec<_>>().join(", "), format!("{}{default}", flag.help))
        })
        .chain([("--help, -h".to_owned(), "show help".to_owned())])
        .collect();
    push_columns(text, &rows);
}

pub(super) fn dashes(name: &str) -> &'static str {
    if name.len() == 1 { "-" } else { "--" }
}

fn push_columns(text: &mut String, rows: &[(String, String)]) {
    let width = rows.iter().map(|(left, _)| left.len()).max().unwrap_or(0);
    for (left, right) in rows {
        let mut left = left.as_str();
        for line in wrap(right, COLUMNS.saturating_sub(width + 5)) {
            let _ = writeln!(text, "   {left:width$}  {line}");
            left = "";
        }
    }
}

/// Splits a text into lines of at most `width` bytes, unless a word is longer.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.is_empty() => line.push_str(word),
            Some(line) if line.len() + 1 + word.len() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_listed_and_has_its_own_help() {
        let whole = app();
        for cmd in COMMANDS {
            assert!(whole.contains(&format!("   {}", cmd.name)), "{}", cmd.name);
            let own = command("", cmd);
            assert!(own.starts_with(&format!("NAME:\n   etcdctl {} - ", cmd.name)), "{own}");
            for flag in cmd.flags {
                assert!(own.contains(&format!("{}{}", dashes(flag.names[0]), flag.names[0])), "{own}");
            }
        }
    }

    #[test]
    fn help_fits_a_terminal_of_80_columns() {
        fn check(parent: &str, cmd: &Command) {
            let text = command(parent, cmd);
            let long: Vec<&str> = text.lines().filter(|line| line.len() > COLUMNS).collect();
            assert!(long.is_empty(), "{long:#?}");
            if let Action::Group(subcommands) = cmd.action {
                for sub in subcommands {
                    check(&format!("{} ", cmd.name), sub);
                }
            }
        }
        for cmd in COMMANDS {
            check("", cmd);
        }
        assert!(app().lines().all(|line| line.len() <= COLUMNS), "{}", app());
    }

    #[test]
    fn the_help_of_a_command_has_the_layout_of_etcd() {
        let ls = COMMANDS.iter().find(|command| command.name == "ls").unwrap();
        assert_eq!(
            command("", ls),
            "NAME:\n   etcdctl ls - retrieve a directory\n\n\
             USAGE:\n   etcdctl ls [command options] [key]\n\n\
             OPTIONS:\n   \
             --sort           returns result in sorted order\n   \
             --recursive, -r  returns all key names recursively for the given path\n   \
             -p               append slash (/) to directories\n   \
             --quorum, -q     require quorum for get request\n   \
             --help, -h       show help\n"
        );
    }
}
