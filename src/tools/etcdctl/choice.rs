//! Decides which command lines are passed on to the tool for the v3 API.
//!
//! A command line that the v2 tool accepts stays there, even if the v3 tool accepts it too.

use crate::tools::cli::flags::{looks_like_flag, parse_command, parse_global};
use crate::tools::ctl::{Recognized, recognize};
use crate::tools::v2::command::{Action, Command};
use crate::tools::v2::commands::COMMANDS;
use crate::tools::v2::connect::{GLOBAL_FLAGS, all_spellings};
use std::ffi::OsString;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Api {
    V2,
    V3,
}

fn texts(words: &[OsString]) -> Vec<String> {
    words.iter().map(|word| word.to_string_lossy().into_owned()).collect()
}

/// Whether only the v2 tool has the command of this line, such as `set` or `role remove`.
pub(super) fn has_command_of_v2(words: &[OsString]) -> bool {
    let Ok(globals) = parse_global(&all_spellings(), &texts(words)) else { return false };
    let length =
        match COMMANDS.iter().find(|command| globals.args.first().is_some_and(|it| it == command.name)) {
            Some(Command { action: Action::Group(_), .. }) => 2,
            Some(_) => 1,
            None => return false,
        };
    let names: Vec<OsString> = globals.args.iter().take(length).map(OsString::from).collect();
    recognize(&names) == Recognized::Nothing
}

pub(super) fn choose(words: &[OsString]) -> Api {
    let args = texts(words);
    let if_valid = || if recognize(words) == Recognized::All { Api::V3 } else { Api::V2 };
    let if_known = || if recognize(words) == Recognized::Nothing { Api::V2 } else { Api::V3 };
    let find = |commands: &'static [Command], name: &str| commands.iter().find(|it| it.name == name);

    let Ok(globals) = parse_global(GLOBAL_FLAGS, &args) else { return if_valid() };
    let (name, mut rest) = match globals.args.as_slice() {
        _ if globals.help || globals.bool("version") => return Api::V2,
        [help, topic, ..] if help == "help" && find(COMMANDS, topic).is_none() => return if_known(),
        [name, rest @ ..] if !["help", "man", "completion"].contains(&name.as_str()) => (name, rest),
        _ => return Api::V2,
    };
    let Some(mut command) = find(COMMANDS, name) else { return if_known() };
    if let (Action::Group(commands), [name, after @ ..]) = (&command.action, rest) {
        match (parse_global(command.flags, rest), find(commands, name)) {
            (Err(_), _) => return if_valid(),
            (Ok(group), _) if group.help => return Api::V2,
            (Ok(_), None) => return if_known(),
            (Ok(_), Some(found)) => (command, rest) = (found, after),
        }
    }
    let Ok(parsed) = parse_command(command.flags, rest) else { return if_valid() };
    let before_dashes = &parsed.args[..parsed.args_before_dashes.unwrap_or(parsed.args.len())];
    // The flags of a job are not those of the tool.
    let has_job = matches!(command.name, "lock" | "elect");
    if !has_job && !parsed.help && before_dashes.iter().any(|arg| looks_like_flag(arg)) {
        if_valid()
    } else {
        Api::V2
    }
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
            "get a --prefix",
            "watch a --rev=1",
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
    }

    #[test]
    fn some_commands_exist_only_in_v2() {
        let is_only_v2 =
            |line: &str| has_command_of_v2(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        for line in ["set a b", "--cacert ca --no-sync ls", "role remove r", "user grant u --roles r"] {
            assert!(is_only_v2(line), "{line}");
        }
        for line in
            ["get a", "--no-sync get a", "member list", "user", "user grant-role u r", "put a b", "--help"]
        {
            assert!(!is_only_v2(line), "{line}");
        }
    }
}
