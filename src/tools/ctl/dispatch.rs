//! Finds the command of a command line, and runs it.

use super::command::{Action, Command, Context};
use super::commands::ROOT;
use super::error::{Error, FAILED, Result};
use super::help;
use super::line::Line;
use super::printer::Printer;
use super::settings::{Defaults, GLOBAL_FLAGS, read_variables};
use crate::tools::cli::failure::print_stderr;
use crate::tools::cli::flags::{Flag, Kind};
use std::ffi::OsString;

const HELP: &[Flag] = &[Flag::bool(&["help", "h"], "")];

/// A command line, split into the names of its command and all other words.
struct Selection {
    /// `ROOT`, then perhaps a group, then perhaps a command.
    path: Vec<&'static Command>,
    words: Vec<OsString>,
    wants_help: bool,
    is_abbreviated: bool,
}

impl Selection {
    /// Flags may be before and between the names. Each name may be abbreviated.
    fn new(words: &[OsString]) -> Self {
        let mut found =
            Self { path: vec![&ROOT], words: Vec::new(), wants_help: false, is_abbreviated: false };
        let mut rest = words.iter();
        while let Action::Group(commands) = found.command().action
            && let Some(word) = rest.next()
        {
            let text = word.to_string_lossy();
            if text.starts_with('-') && text != "--" {
                found.words.push(word.clone());
                found.words.extend(found.takes_next_word(&text).then(|| rest.next().cloned()).flatten());
            } else if text == "help" && found.path.len() == 1 {
                found.wants_help = true;
            } else if let Some(command) = find(commands, &text) {
                found.is_abbreviated |= command.name() != text;
                found.path.push(command);
            } else {
                found.words.push(word.clone());
                break;
            }
        }
        found.words.extend(rest.cloned());
        found
    }

    fn command(&self) -> &'static Command {
        self.path[self.path.len() - 1]
    }

    fn flags(&self) -> Vec<&'static [Flag]> {
        self.path.iter().map(|command| command.flags).chain([HELP]).collect()
    }

    fn takes_next_word(&self, flag: &str) -> bool {
        let name = flag.trim_start_matches('-');
        let is_switch = |known: &Flag| known.kind == Kind::Bool && known.names.contains(&name);
        let has_value = flag.contains('=') || !(flag.starts_with("--") || flag.len() == 2);
        !has_value && !self.flags().into_iter().flatten().any(is_switch)
    }
}

fn find(commands: &'static [Command], word: &str) -> Option<&'static Command> {
    let mut longer = commands.iter().filter(|command| command.name().starts_with(word));
    let only = longer.next().filter(|_| longer.next().is_none() && !word.is_empty());
    commands.iter().find(|command| command.name() == word).or(only)
}

/// What this tool knows of a command line.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::tools) enum Recognized {
    Nothing,
    /// The command or its group exists, but does not have these flags.
    Command,
    All,
}

/// Examines a command line of the v2 tool, in which abbreviations are mistakes.
pub(in crate::tools) fn recognize(words: &[OsString]) -> Recognized {
    let found = Selection::new(words);
    let is_group = matches!(found.command().action, Action::Group(_));
    match Line::parse(&found.flags(), &found.words) {
        _ if found.path.len() == 1 || found.is_abbreviated => Recognized::Nothing,
        _ if matches!(found.command().action, Action::Offline) => Recognized::All,
        Ok(line) if is_group && !line.args.is_empty() => Recognized::Nothing,
        Ok(_) => Recognized::All,
        Err(_) => Recognized::Command,
    }
}

/// Returns the line for `quorate utl`, if that has the command. etcd's tool had these commands until 3.5,
/// so scripts pass them the flags of a connection, which are left out.
pub(super) fn offline_line(words: &[OsString]) -> Option<Vec<OsString>> {
    let found = Selection::new(words);
    if !matches!(found.command().action, Action::Offline) {
        return None;
    }
    let mut line: Vec<OsString> = found.path[1..].iter().map(|command| command.name().into()).collect();
    line.extend(found.wants_help.then(|| "--help".into()));
    let mut rest = found.words.iter();
    while let Some(word) = rest.next() {
        let text = word.to_string_lossy();
        let name = text.strip_prefix("--").and_then(|flag| flag.split('=').next());
        if name == Some("write-out") || !GLOBAL_FLAGS.iter().any(|flag| name == Some(flag.names[0])) {
            line.push(word.clone());
        } else if found.takes_next_word(&text) {
            rest.next();
        }
    }
    Some(line)
}

pub(super) async fn run(words: Vec<OsString>, defaults: Defaults<'_>) -> Result {
    let mut entry: Vec<OsString> = std::env::args_os().skip(1).collect();
    entry.truncate(entry.len().saturating_sub(words.len()));
    let found = Selection::new(&words);
    let program = if entry.last().is_some_and(|word| word == "ctl") { "quorate ctl" } else { "etcdctl" };
    let names: Vec<&str> = [program].into_iter().chain(found.path[1..].iter().map(|it| it.name())).collect();
    let (name, command) = (names.join(" "), found.command());
    let with_advice = |error: Error| Error { text: format!("{}\nSee '{name} --help'.", error.text), ..error };
    let arguments = command.usage.trim_start_matches(command.name());
    let wrong_count = || Error::bad_args(format_args!("wrong number of arguments; usage: {name}{arguments}"));

    let mut line = Line::parse(&found.flags(), &found.words).map_err(with_advice)?;
    let run = match (&command.action, line.args.first()) {
        (Action::Group(_), Some(word)) => {
            let text = format!("unknown command \"{}\" for \"{name}\"", word.escape_ascii());
            return Err(with_advice(Error::new(FAILED, text)));
        }
        (Action::Completion, Some(_)) if line.args.len() > 1 => return Err(wrong_count()),
        (Action::Completion, Some(shell)) => return help::print_completion(&String::from_utf8_lossy(shell)),
        (Action::Run(run), _) if !found.wants_help && !line.flags.bool("help") => run,
        _ => return help::print(&name, &found.path),
    };
    if !command.counts.contains(&line.args.len()) {
        return Err(wrong_count());
    }
    read_variables(&mut line.flags, GLOBAL_FLAGS)?;
    if let [_, group, _] = found.path[..] {
        read_variables(&mut line.flags, group.flags)?;
    }
    if defaults.is_v2_tool {
        keep_one_meaning(&found.path, &line)?;
    }
    run(&Context { printer: Printer::new(&line)?, line, defaults }).await
}

/// The v2 tool has passed a line on. It must not silently mean something else than its other lines.
fn keep_one_meaning(path: &[&Command], line: &Line) -> Result {
    let ([_, command], [name, ..]) = (path, &line.args[..]) else { return Ok(()) };
    match command.name() {
        "elect" if !line.flags.bool("listen") => {
            return Err(Error::bad_args(
                "with these flags, this would be another election than without them. Use 'quorate ctl elect' or \
             'quorate v2 elect' for all candidates",
            ));
        }
        "elect" => print_stderr(
            "Note: this shows the leaders of 'quorate ctl elect'. For those of this tool, use watch",
        ),
        "put" | "del" | "watch" if name.first().is_some_and(|first| *first != b'/') => {
            print_stderr(
                "Note: this line uses the v3 API, which adds no / before a key, unlike set, rm and ls",
            );
        }
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(line: &str) -> (String, Line) {
        let found = Selection::new(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        (found.command().name().to_owned(), Line::parse(&found.flags(), &found.words).unwrap())
    }

    #[test]
    fn flags_can_be_anywhere() {
        let (name, line) = select("--user get --hex endp --cluster -wjson stat --endpoints a --endpoints=b");
        assert_eq!((name.as_str(), line.option("user"), line.option("write-out")), ("status", "get", "json"));
        assert!(line.flags.bool("hex") && line.flags.bool("cluster") && line.args.is_empty());
        assert_eq!(line.flags.list("endpoints"), ["a", "b"]);

        let (_, line) = select("put --prev-kv a --hex=false --password -x -- -1");
        assert!(line.flags.bool("prev-kv") && !line.flags.bool("hex"));
        assert_eq!((line.args, line.args_before_dashes), (vec!["a".into(), "-1".into()], Some(1)));
    }

    #[test]
    fn the_description_of_all_commands_is_valid() {
        help::command().debug_assert();
    }
}
