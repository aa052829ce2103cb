//! `quorate demo`: runs a cluster of three members on this machine, shows what it does, and checks
//! the results.
//!
//! The members are separate processes of this program, so that one can be killed. The clients of
//! the cluster (services that register themselves, watchers, readers and writers) are tasks of the
//! demonstration. They use the network like any other client, and measure all figures.
//!
//! - `scenario` runs the six steps of the demonstration.
//! - `clients` and `v3_watcher` contain the tasks. They record their results in `state`.
//! - `lookup` runs a name server for the services, and asks it.
//! - `checks` compares the recorded state with the guarantees of the store. The exit status is the
//!   result.
//! - `view` draws the state on a terminal.
//!
//! The demonstration deletes its temporary directory, unless a check fails.

mod api;
mod args;
mod checks;
mod clients;
mod cluster;
mod error;
mod interrupts;
#[cfg(feature = "v3")]
mod lookup;
mod process;
mod scenario;
mod setup;
mod state;
#[cfg(feature = "v3")]
mod v3_watcher;
mod view;
mod wait;
mod watch_log;

use crate::text::printable;
use args::Args;
use checks::{Check, Verdict};
use cluster::Cluster;
use error::Failure;
use interrupts::Interrupts;
use state::SharedState;
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::sync::Arc;
use tempfile::TempDir;
use view::LiveView;

/// Exit status for wrong arguments.
const EXIT_USAGE: u8 = 2;
/// Exit status after an interrupt by a key or a signal. Shells use the same status for SIGINT.
const EXIT_INTERRUPTED: u8 = 130;

enum Outcome {
    /// All steps were completed.
    Completed(Vec<Check>),
    Failed(Failure),
    Interrupted,
}

/// Describes the command line.
#[must_use]
pub(crate) fn command() -> clap::Command {
    <Args as clap::CommandFactory>::command()
}

/// Runs the demonstration with the arguments after `quorate demo`. Blocks until it ends.
pub(crate) fn run(args: &[String]) -> ExitCode {
    let args = match args::parse(args) {
        Ok(args) => args,
        Err(message) if message.is_help => {
            print(&message.text);
            return ExitCode::SUCCESS;
        }
        Err(message) => {
            eprint!("{}", message.text);
            return ExitCode::from(EXIT_USAGE);
        }
    };
    if let Some(parent) = args.member_of {
        return process::become_member(parent, &args.member_flags);
    }
    // Single-threaded, because the kernel kills a member when the thread that started it ends.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("cannot start the runtime: {error}")),
    };
    match runtime.block_on(demonstrate(&args)) {
        Ok(code) => code,
        Err(failure) => fail(&failure.to_string()),
    }
}

async fn demonstrate(args: &Args) -> Result<ExitCode, Failure> {
    let ports = setup::member_ports(args)?;
    let mut dir = setup::temp_dir()?;
    let live = !args.plain && std::io::stdout().is_terminal() && view::is_supported();
    let mut cluster = Cluster::new(&ports, dir.path(), !live)?;
    let mut interrupts = Interrupts::new()?;
    let view = if live { Some(LiveView::start(Arc::clone(&cluster.state), &interrupts)?) } else { None };
    let outcome = tokio::select! {
        result = scenario::run(&mut cluster) => match result {
            Ok(measured) => Outcome::Completed(checks::check_all(&cluster.state.lock(), &measured)),
            Err(failure) => Outcome::Failed(failure),
        },
        () = interrupts.next() => Outcome::Interrupted,
    };
    // Restores the terminal before anything is printed.
    drop(view);
    let code = match outcome {
        Outcome::Completed(checks) => {
            let passed = checks::worst(&checks) != Verdict::Failed;
            if !passed {
                keep_files(&cluster, &mut dir);
            }
            print(&summary(&cluster.state, &checks));
            if args.keep {
                print(&how_to_use(&cluster, passed));
                interrupts.next().await;
            }
            if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Outcome::Failed(failure) => {
            keep_files(&cluster, &mut dir);
            let (number, title, _) = cluster.state.lock().step;
            print(&format!("\nFAILED in step {number}, {title:?}: {failure}.\n"));
            ExitCode::FAILURE
        }
        Outcome::Interrupted => {
            eprintln!("quorate: interrupted, stopping the members");
            ExitCode::from(EXIT_INTERRUPTED)
        }
    };
    // A second interrupt does not wait for the members to stop. They are killed when the cluster is
    // dropped.
    tokio::select! {
        () = cluster.stop() => {}
        () = interrupts.next() => {}
    }
    // The members must end before their directory is deleted.
    drop(cluster);
    Ok(code)
}

/// Prints the end of each member's log, and keeps the directory with data and logs.
fn keep_files(cluster: &Cluster, dir: &mut TempDir) {
    dir.disable_cleanup(true);
    eprintln!("{}\nThe members' data and logs are kept in {}.", cluster.log_tails(), dir.path().display());
}

fn summary(state: &SharedState, checks: &[Check]) -> String {
    let line = |check: &Check| {
        let result = match check.verdict {
            Verdict::Ok => "ok    ",
            Verdict::Slow => "slow  ",
            Verdict::Failed => "FAILED",
        };
        format!("  {result}  {}\n", printable(&check.text))
    };
    let lines: Vec<String> = checks.iter().map(line).collect();
    let result = match checks::worst(checks) {
        Verdict::Ok => "All checks passed.",
        Verdict::Slow => {
            "All checks passed. The lines marked \"slow\" took longer than on an idle machine, which breaks no guarantee."
        }
        Verdict::Failed => "Some checks FAILED, see above.",
    };
    let time = state.lock().started.elapsed().as_secs_f64();
    format!("\nResults after {time:.1} s:\n{}\n{result}\n", lines.concat())
}

/// Returns example commands for a cluster that keeps running.
fn how_to_use(cluster: &Cluster, deletes_dir: bool) -> String {
    let urls: Vec<String> = cluster.members.iter().map(|member| member.ports.client_url()).collect();
    let first = &urls[0];
    let web_page = cluster.web_page().map_or_default(|url| format!("Open {url} in a browser. "));
    let dig = cluster.name_server.map(|server| {
        format!("  dig @{} -p {} +short _apache80._tcp.quorate.internal SRV\n", server.ip(), server.port())
    });
    format!(
        "\nThe cluster runs until you press Ctrl-C, and the services stay registered.\n\
         The data is in {}{}. {web_page}Try:\n\n  \
         curl '{first}/v2/keys/announce/services?recursive=true'\n  \
         curl {first}/v2/keys/hello -XPUT -d value=world\n  \
         curl -N '{first}/v2/keys/?wait=true&recursive=true&stream=true'\n  \
         quorate v2 --endpoints {} ls --recursive /announce\n{}",
        cluster.dir.display(),
        if deletes_dir { ", which is deleted at the end" } else { "" },
        urls.join(","),
        dig.unwrap_or_default(),
    )
}

/// Prints to stdout. Ignores a closed pipe, as in `quorate demo | head`.
fn print(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}

fn fail(error: &str) -> ExitCode {
    eprintln!("quorate: {error}");
    ExitCode::FAILURE
}
