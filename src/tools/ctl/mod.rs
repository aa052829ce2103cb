//! The command-line client `etcdctl` for the v2 API.
//!
//! Output, exit codes and errors are those of etcd 3.4's `etcdctl` with `ETCDCTL_API=2`. The test
//! `etcdctl_compare` runs both tools side by side. `deploy/etcdctl.md` lists the deliberate differences
//! and the exit codes.
//!
//! `dispatch` parses a command line and runs one of the `commands`.

mod command;
mod commands;
mod connect;
mod dispatch;
mod failure;
mod flags;
mod help;
mod manual;
mod output;
mod password;
#[cfg(test)]
mod reference_tests;
mod terminal;
mod v3;

use failure::{BAD_ARGS, Failure};
use std::ffi::OsString;
use std::io::Write as _;
use std::process::ExitCode;

/// Runs one command line, given without the program's name.
///
/// Reads the process's environment and writes to its stdout and stderr. This function is neither
/// generic nor async, because the program would then compile the whole tool again.
#[inline(never)]
pub fn run(args: Vec<OsString>) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("Error:  cannot start: {error}");
            return ExitCode::FAILURE;
        }
    };
    let env = |name: &str| std::env::var(name).ok();
    let outcome = match args.into_iter().map(OsString::into_string).collect::<Result<Vec<_>, _>>() {
        Ok(args) => runtime.block_on(dispatch::run(&args, &env)),
        Err(arg) => {
            let text = format!("an argument is not valid UTF-8: {}", arg.display());
            Err(Failure::error(BAD_ARGS, text))
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // If stderr is closed, the exit code still reports the failure.
            let _ = std::io::stderr().write_all(terminal::message(&failure.stderr).as_bytes());
            ExitCode::from(failure.exit_code)
        }
    }
}
