//! Parses the command line, and runs its command.

use super::command::{Action, Command, Context, Surplus};
use super::commands::COMMANDS;
use super::connect::{Environment, all_spellings};
use super::{help, manual, output};
use crate::tools::cli::failure::{BAD_ARGS, Failure, UNKNOWN_COMMAND};
use crate::tools::cli::flags::{Parsed, looks_like_flag, parse_command, parse_global};
use crate::tools::cli::outage::missing_leader;
use std::cell::OnceCell;
use std::ffi::OsString;
use std::fmt::Write as _;

/// Parses and executes a command line.
pub(super) async fn run(line: &[OsString], env: Environment<'_>) -> Result<(), Failure> {
    let args: Vec<String> = line.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let globals = match parse_global(&all_spellings(), &args) {
        Ok(globals) => globals,
        Err(error) => {
            help::print(&format!("Incorrect Usage. {error}\n\n{}", help::app()))?;
            return Err(Failure::plain(BAD_ARGS, error));
        }
    };
    if globals.help {
        return help::print(&help::app());
    }
    if globals.bool("version") {
        let text = format!("etcdctl version: {}\nAPI version: 2\n", env!("CARGO_PKG_VERSION"));
        return help::print(&text);
    }
    match globals.args.split_first() {
        None => help::print(&help::app()),
        Some((name, rest)) if name == "help" || name == "h" => match rest.first() {
            None => help::print(&help::app()),
            Some(topic) => help::print(&help::command("", find(COMMANDS, topic)?)),
        },
        Some((name, rest)) if name == "man" => {
            refuse_surplus(rest, 0)?;
            manual::print_man_page()
        }
        Some((name, rest)) if name == "completion" => {
            refuse_surplus(rest, 1)?;
            manual::print_completion(rest)
        }
        Some((name, rest)) => {
            let command = find(COMMANDS, name)?;
            if let Some(format) = globals.text("output").filter(|format| !output::FORMATS.contains(format)) {
                return Err(Failure::plain(BAD_ARGS, format_args!("Unsupported output format: {format}")));
            }
            run_command("", command, &globals, rest, line, env).await
        }
    }
}

fn find<'a>(commands: &'a [Command], name: &str) -> Result<&'a Command, Failure> {
    let unknown = || Failure::plain(UNKNOWN_COMMAND, format_args!("No help topic for '{name}'"));
    commands.iter().find(|command| command.name == name).ok_or_else(unknown)
}

/// Runs a command of the group `parent`, which is empty or ends with a space. `args` are the last
/// words of the line.
async fn run_command(
    parent: &str,
    command: &Command,
    globals: &Parsed,
    args: &[String],
    line: &[OsString],
    env: Environment<'_>,
) -> Result<(), Failure> {
    match command.action {
        Action::Group(subcommands) => match (parse_global(command.flags, args), args.split_first()) {
            (Ok(group), Some((name, rest))) if !group.help => {
                let (parent, subcommand) = (format!("{} ", command.name), find(subcommands, name)?);
                Box::pin(run_command(&parent, subcommand, globals, rest, line, env)).await
            }
            (Err(error), _) => usage_error(parent, command, &error),
            _ => help::print(&help::command(parent, command)),
        },
        Action::Run(run) => match parse_command(command.flags, args) {
            Ok(parsed) if parsed.help => help::print(&help::command(parent, command)),
            Ok(parsed) => {
                let job = extract_job(command, &parsed, line, line.len() - args.len())?;
                check_arguments(command, &parsed)?;
                let context = Context { globals, command: parsed, job, env, used_client: OnceCell::new() };
                let Err(failure) = run(&context).await else { return Ok(()) };
                Err(explain_outage(failure, command, &context).await)
            }
            Err(error) => usage_error(parent, command, &error),
        },
    }
}

/// Adds to the failure of a command that the cluster has no leader, if that is so.
async fn explain_outage(mut failure: Failure, command: &Command, context: &Context<'_>) -> Failure {
    if let Some((fate, client)) = failure.unserved.zip(context.used_client.get())
        && let Some(cause) = missing_leader(client).await
    {
        let separator = if failure.stderr.ends_with('\n') { "" } else { "\n" };
        _ = writeln!(failure.stderr, "{separator}Warning: {cause}");
        if command.is_write {
            _ = writeln!(failure.stderr, "Warning: {}", fate.text());
        }
    }
    failure
}

/// Fails if the command would ignore a word or a TTL, or take a mistyped flag for an argument.
fn check_arguments(command: &Command, parsed: &Parsed) -> Result<(), Failure> {
    let own = match (parsed.args_before_dashes, command.surplus) {
        (Some(count), _) => count,
        // The first word of the job is the name of a program.
        (None, Surplus::JobAfter(count)) => count + 1,
        (None, Surplus::Program) => 0,
        (None, _) => parsed.args.len(),
    };
    if let Some(word) = parsed.args.iter().take(own).find(|word| looks_like_flag(word)) {
        let flag = word.split('=').next().unwrap_or_default();
        let text = format!("unknown flag {flag}. If it is an argument, write -- before it");
        return Err(Failure::error(BAD_ARGS, text));
    }
    // A script may have computed the time until a moment that has passed. The key would never expire.
    if parsed.int("ttl") < 0 {
        return Err(Failure::error(BAD_ARGS, "--ttl must not be negative"));
    }
    match command.surplus {
        Surplus::RefusedAfter(count) => refuse_surplus(&parsed.args, count),
        Surplus::JobAfter(_) if parsed.args_before_dashes == Some(parsed.args.len()) => {
            Err(Failure::error(BAD_ARGS, "no command after --"))
        }
        _ => Ok(()),
    }
}

fn refuse_surplus(args: &[String], used: usize) -> Result<(), Failure> {
    let surplus: Vec<String> = args.iter().skip(used).map(|arg| format!("{arg:?}")).collect();
    if surplus.is_empty() {
        return Ok(());
    }
    Err(Failure::error(BAD_ARGS, format_args!("too many arguments: {}", surplus.join(" "))))
}

/// Returns the words of the job unchanged. Fails if another word is not UTF-8. `parsed` describes the words
/// of `line` from `offset` on.
fn extract_job(
    command: &Command,
    parsed: &Parsed,
    line: &[OsString],
    offset: usize,
) -> Result<Vec<OsString>, Failure> {
    let own = if let Surplus::JobAfter(own) = command.surplus { own } else { parsed.args.len() };
    let job: Vec<usize> = parsed.positions.iter().skip(own).map(|at| offset + at).collect();
    match line.iter().enumerate().find(|(at, word)| word.to_str().is_none() && !job.contains(at)) {
        Some((_, word)) => {
            Err(Failure::error(BAD_ARGS, format_args!("an argument is not valid UTF-8: {}", word.display())))
        }
        None => Ok(job.into_iter().map(|at| line[at].clone()).collect()),
    }
}

fn usage_error(parent: &str, command: &Command, error: &str) -> Result<(), Failure> {
    help::print(&format!("Incorrect Usage: {error}\n\n{}", help::command(parent, command)))?;
    Err(Failure::plain(BAD_ARGS, error))
}
