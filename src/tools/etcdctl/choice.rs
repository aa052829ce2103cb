//! Decides which command lines are passed on to the tool for the v3 API.
//!
//! A command line that the v2 tool accepts stays there, even if the v3 tool accepts it too.

use crate::tools::cli::flags::{parse_command, parse_global};
use crate::tools::ctl::{Recognized, recognize};
use crate::tools::v2::command::{Action, Command};
use crate::tools::v2::commands::COMMANDS;
use crate::tools::v2::connect::GLOBAL_FLAGS;
use std::ffi::OsString;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Api {
    V2,
    V3,
    /// The line has this flag of the v3 tool after an argument, where the v2 tool has always ignored it.
    V2Ignoring(String),
    /// `get KEY --prefix`. It has always printed the value of `KEY`, if there is one.
    V3UnlessFound(String),
}

pub(super) fn choose(words: &[OsString]) -> Api {
    let args: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let if_valid = |api| if recognize(words) == Recognized::All { api } else { Api::V2 };
    let if_known = || if recognize(words) == Recognized::Nothing { Api::V2 } else { Api::V3 };
    let find = |commands: &'static [Command], name: &str| commands.iter().find(|it| it.name == name);

    let Ok(globals) = parse_global(GLOBAL_FLAGS, &args) else { return if_valid(Api::V3) };
    let (name, mut rest) = match globals.args.as_slice() {
        _ if globals.help || globals.bool("version") => return Api::V2,
        [help, topic, ..] if help == "help" && find(COMMANDS, topic).is_none() => return if_known(),
        [name, rest @ ..] if !["help", "man", "completion"].contains(&name.as_str()) => (name, rest),
        _ => return Api::V2,
    };
    let Some(mut command) = find(COMMANDS, name) else { return if_known() };
    if let (Action::Group(commands), [name, after @ ..]) = (&command.action, rest) {
        match (parse_global(command.flags, rest), find(commands, name)) {
            (Err(_), _) => return if_valid(Api::V3),
            (Ok(group), _) if group.help => return Api::V2,
            (Ok(_), None) => return if_known(),
            (Ok(_), Some(found)) => (command, rest) = (found, after),
        }
    }
    let Ok(parsed) = parse_command(command.flags, rest) else { return if_valid(Api::V3) };
    let before_dashes = &parsed.args[..parsed.args_before_dashes.unwrap_or(parsed.args.len())];
    let flags: Vec<&String> =
        before_dashes.iter().filter(|arg| arg.len() > 1 && arg.starts_with('-')).collect();
    let Some(first) = flags.first().filter(|_| !parsed.help) else { return Api::V2 };
    let first = first.split('=').next().unwrap_or_default().to_owned();
    if_valid(match (name.as_str(), command.name) {
        // The v2 tool would take the flag for the URL, and fail.
        ("member", "add" | "update") if parsed.args[1..].first().is_some_and(|url| url.starts_with('-')) => {
            Api::V3
        }
        ("get", _) if flags.iter().any(|flag| ["--prefix", "--from-key"].contains(&flag.as_str())) => {
            Api::V3UnlessFound(first)
        }
        ("lock" | "elect", _) => Api::V2,
        _ => Api::V2Ignoring(first),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn api(line: &str) -> Api {
        choose(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn only_lines_that_fail_here_are_passed_on() {
        for line in [
            "put a b",
            "put --bogus",
            "--endpoints h:1 endpoint health",
            "get --prefix a",
            "--cacert ca get a",
            "member list -w table",
            "member add n --peer-urls=http://h:1",
            "user grant-role u r",
            "auth status",
            "lease",
            "help txn",
        ] {
            assert_eq!(api(line), Api::V3, "{line}");
        }
        for line in [
            "get a",
            "get a b",
            "get --bogus a",
            "get a --bogus",
            "get -- a --prefix",
            "set a --prefix",
            "member list",
            "member add n http://h:1",
            "member bogus",
            "user -h",
            "pu a b",
            "lock a -- ls -l",
            "help get",
            "--version put",
        ] {
            assert_eq!(api(line), Api::V2, "{line}");
        }
        assert_eq!(api("get a --prefix"), Api::V3UnlessFound("--prefix".to_owned()));
        assert_eq!(api("watch a --rev=1"), Api::V2Ignoring("--rev".to_owned()));
    }
}
