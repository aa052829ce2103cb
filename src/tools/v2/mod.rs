//! The command-line client for the v2 API: `quorate v2`.
//!
//! Output, exit codes and errors are those of etcd 3.4's `etcdctl` with `ETCDCTL_API=2`. The test
//! `etcdctl_compare` runs both tools side by side. `../README.md` lists the deliberate differences
//! and the exit codes.
//!
//! `dispatch` parses a command line and runs one of the `commands`.

pub(super) mod command;
pub(super) mod commands;
pub(super) mod connect;
mod dispatch;
mod help;
pub(super) mod manual;
mod output;

use crate::tools::cli::failure::{BAD_ARGS, Failure};
use crate::tools::cli::{log, terminal};
use crate::tools::connection::environment;
use std::ffi::OsString;
use std::io::Write as _;
use std::process::ExitCode;

/// `quorate v2`, which passes nothing on.
pub(super) fn run_only_v2(args: &[OsString]) -> ExitCode {
    finish(run_v2(args, &environment))
}

pub(super) fn finish(outcome: Result<(), Failure>) -> ExitCode {
    if let Err(failure) = &outcome {
        // If stderr is closed, the exit code still reports the failure.
        let _ = log::stderr().write_all(terminal::message(&failure.stderr).as_bytes());
    }
    log::flush();
    outcome.map_or_else(|failure| ExitCode::from(failure.exit_code), |()| ExitCode::SUCCESS)
}

pub(super) fn run_v2(args: &[OsString], env: connect::Environment<'_>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::error(BAD_ARGS, format_args!("cannot start: {error}")))?;
    runtime.block_on(dispatch::run(args, env))
}
