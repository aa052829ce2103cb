//! `exec-watch`: runs a command for each change of a key, with the change in its environment.
//!
//! Several commands can run at the same time, as in etcd's tool, but their number is limited. When
//! the watch ends, the running commands are killed.

use super::events::Events;
use super::{AFTER_INDEX, watch_options};
use crate::tools::cli::failure::{BAD_ARGS, Failure, print_stderr};
use crate::tools::cli::flags::{Flag, Parsed};
use crate::tools::cli::terminal;
use crate::tools::v2::command::{Command, Context, Surplus};
use crate::v2_client::Response;
use std::io;
use std::process::Stdio;
use tokio::process::{self, Child};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Maximum number of commands that run at the same time. The next change waits until one of them
/// ends.
const MAX_RUNNING: usize = 64;

pub(in crate::tools::v2::commands) const COMMAND: Command = Command::new(
    "exec-watch",
    "watch a key for changes and exec an executable",
    "<key> -- <command> [args...]",
    |context| Box::pin(run(context)),
)
.flags(&[AFTER_INDEX, Flag::bool(&["recursive", "r"], "watch all values for key and child keys")])
.surplus(Surplus::Program);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let (key, command) = split(&context.command)
        .ok_or_else(|| Failure::error(BAD_ARGS, "key and command to exec required"))?;
    let events = Events::new(&context.client().await?, key, &watch_options(context), true);
    let mut running = JoinSet::new();
    let (stop, stopped) = watch::channel(());
    let outcome = tokio::select! {
        outcome = follow(events, command, &mut running, &stopped) => outcome,
        _ = tokio::signal::ctrl_c() => Ok(()),
    };
    drop(stop);
    while running.join_next().await.is_some() {}
    outcome
}

/// Splits the arguments into the key and the command.
///
/// The help documents `KEY -- COMMAND...`. Without an argument before `--`, the last argument
/// is the key, as in etcd's tool.
fn split(parsed: &Parsed) -> Option<(&str, &[String])> {
    let (key, command) = match parsed.args_before_dashes {
        Some(1) => parsed.args.split_first()?,
        None | Some(0) => parsed.args.split_last()?,
        Some(_) => return None,
    };
    (!command.is_empty()).then_some((key.as_str(), command))
}

async fn follow(
    mut events: Events,
    command: &[String],
    running: &mut JoinSet<()>,
    stopped: &watch::Receiver<()>,
) -> Result<(), Failure> {
    loop {
        let mut next = Box::pin(events.next());
        let event = loop {
            tokio::select! {
                event = &mut next => break event?,
                Some(_) = running.join_next() => {}
            }
        };
        if event.node.dir {
            print_stderr(format_args!("Ignored dir {} change", terminal::message_line(&event.node.key)));
            continue;
        }
        while running.len() >= MAX_RUNNING {
            running.join_next().await;
        }
        running.spawn(wait_or_kill(spawn(command, &event)?, stopped.clone()));
    }
}

/// Waits until the command ends, or kills it when the watch ends. Ignores its exit status.
async fn wait_or_kill(mut child: Child, mut stopped: watch::Receiver<()>) {
    tokio::select! {
        _ = child.wait() => {}
        _ = stopped.changed() => {
            let _ = child.kill().await;
        }
    }
}

fn spawn(command: &[String], event: &Response) -> Result<Child, Failure> {
    let (program, args) =
        command.split_first().ok_or_else(|| Failure::error(BAD_ARGS, "key and command to exec required"))?;
    process::Command::new(program)
        .args(args)
        .env("ETCD_WATCH_ACTION", &event.action)
        .env("ETCD_WATCH_MODIFIED_INDEX", event.node.modified_index.to_string())
        .env("ETCD_WATCH_KEY", &event.node.key)
        .env("ETCD_WATCH_VALUE", event.node.value.as_deref().unwrap_or(""))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| {
            let not_found = error.kind() == io::ErrorKind::NotFound;
            let stderr = match (not_found, program.contains('/')) {
                (true, true) => format!("fork/exec {program}: no such file or directory"),
                (true, false) => format!("exec: {program:?}: executable file not found in $PATH"),
                (false, _) => format!("fork/exec {program}: {error}"),
            };
            Failure { stderr, ..Failure::silent(BAD_ARGS) }
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::cli::flags::parse_command;

    #[test]
    fn the_key_is_before_the_dashes_or_the_last_argument() {
        for (line, expected) in [
            ("/k -- cmd a b", Some(("/k", vec!["cmd", "a", "b"]))),
            ("--recursive /k -- cmd -x", Some(("/k", vec!["cmd", "-x"]))),
            ("/k --recursive -- cmd", Some(("/k", vec!["cmd"]))),
            ("/k --after-index 5 -- cmd --recursive", Some(("/k", vec!["cmd", "--recursive"]))),
            ("-- cmd a /k", Some(("/k", vec!["cmd", "a"]))),
            ("cmd a /k", Some(("/k", vec!["cmd", "a"]))),
            ("cmd -c x /k", Some(("/k", vec!["cmd", "-c", "x"]))),
            ("/k /j -- cmd", None),
            ("/k", None),
            ("/k --", None),
            ("", None),
        ] {
            let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let parsed = parse_command(COMMAND.flags, &args).unwrap();
            let got = split(&parsed);
            let got = got.map(|(key, command)| (key, command.iter().map(String::as_str).collect::<Vec<_>>()));
            assert_eq!(got, expected, "{line}");
        }
    }
}
