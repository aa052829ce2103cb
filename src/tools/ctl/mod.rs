//! The command-line client for the v3 API: `quorate ctl`.
//!
//! Commands, flags, output and exit codes are those of etcd 3.7's `etcdctl`. The checks `ctl-*` in
//! `tests/e2e` run both tools side by side. `../README.md` lists the deliberate differences.
//!
//! `dispatch` finds one of the `commands`, and `line` parses its flags. The command calls `methods` of
//! the `cluster`, and passes the responses to the `printer`.

mod cluster;
mod command;
mod commands;
mod dispatch;
mod error;
mod go;
mod help;
mod json;
mod line;
mod methods;
mod printer;
mod settings;

use crate::tools::cli::failure::print_stderr;
use crate::tools::cli::log;
use std::ffi::OsString;
use std::process::ExitCode;

pub(super) use dispatch::{Recognized, recognize};
pub(crate) use help::command;
pub(super) use settings::Defaults;

/// Runs one command line, given without the program's name. `args` must be the last arguments of the
/// process, because the help takes the name of the tool from those before them.
///
/// Reads the process's environment and writes to its stdout and stderr. This function is neither
/// generic nor async, because the program would then compile the whole tool again.
#[inline(never)]
pub(super) fn run(args: Vec<OsString>, defaults: Defaults<'_>) -> ExitCode {
    if let Some(line) = dispatch::offline_line(&args) {
        return super::utl::run(line);
    }
    let outcome = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let outcome = runtime.block_on(dispatch::run(args, defaults));
            // A thread may still wait for stdin or for a name server.
            runtime.shutdown_background();
            outcome
        }
        Err(error) => Err(error::Error::new(error::FAILED, format_args!("cannot start: {error}"))),
    };
    if let Err(error) = &outcome
        && !error.text.is_empty()
    {
        print_stderr(format_args!("Error: {}", error.text));
    }
    log::flush();
    outcome.map_or_else(|error| ExitCode::from(error.exit_code), |()| ExitCode::SUCCESS)
}
