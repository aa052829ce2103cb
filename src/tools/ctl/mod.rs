//! The command-line client `etcdctl` for the v2 API.
//!
//! Output, exit codes and errors are those of etcd 3.4's `etcdctl` with `ETCDCTL_API=2`. The test
//! `etcdctl_compare` runs both tools side by side. `deploy/etcdctl.md` lists the deliberate differences
//! and the exit codes.
//!
//! `dispatch` parses a command line and runs one of the `commands`. `v3` passes on those that only
//! the tool for the v3 API knows.

mod command;
mod commands;
mod connect;
mod dispatch;
mod help;
pub(super) mod manual;
mod output;
#[cfg(test)]
mod reference_tests;
#[cfg(feature = "v3")]
mod v3;

use crate::tools::cli::failure::{BAD_ARGS, Failure, print_stderr};
use crate::tools::cli::terminal;
use std::ffi::OsString;
use std::io::Write as _;
use std::process::ExitCode;

/// Runs one command line, given without the program's name.
///
/// Reads the process's environment and writes to its stdout and stderr. This function is neither
/// generic nor async, because the program would then compile the whole tool again.
#[inline(never)]
pub fn run(args: Vec<OsString>) -> ExitCode {
    run_either(args, connect::DEFAULT_ENDPOINTS)
}

/// `quorate v2`, which passes nothing on.
pub(super) fn run_only_v2(args: Vec<OsString>) -> ExitCode {
    finish(run_v2(args, &|name| {
        if name == "ETCDCTL_API" { Some("2".to_owned()) } else { std::env::var(name).ok() }
    }))
}

/// The `etcdctl` of the edition for etcd 3. As in etcd 3.4, it uses v3 unless `ETCDCTL_API` is 2.
pub(super) fn run_as_edition(args: Vec<OsString>) -> ExitCode {
    #[cfg(feature = "v3")]
    if std::env::var_os("ETCDCTL_API").is_none_or(|api| api != "2") {
        return super::ctl_v3::run(args, "127.0.0.1:2379");
    }
    run_either(args, connect::EDITION_ENDPOINTS)
}

fn run_either(args: Vec<OsString>, default_endpoints: &str) -> ExitCode {
    // This variable has the lowest priority.
    let default = |name: &str| {
        (name == "ETCDCTL_PEERS")
            .then(|| default_endpoints.to_owned())
            .filter(|list| list != connect::DEFAULT_ENDPOINTS)
    };
    let env = &|name: &str| std::env::var(name).ok().or_else(|| default(name));
    #[cfg(feature = "v3")]
    {
        let pass_on = |args| super::ctl_v3::run_for_v2(args, default_endpoints);
        let note = |flag: &str| {
            print_stderr(format_args!(
                "Note: {flag} has no effect after an argument. For the v3 API, write it before the arguments"
            ));
        };
        match v3::choose(&args) {
            v3::Api::V2 => {}
            v3::Api::V3 => return pass_on(args),
            v3::Api::V2Ignoring(flag) => note(&flag),
            v3::Api::V3UnlessFound(flag) => {
                let Ok(()) = run_v2(args.clone(), env) else { return pass_on(args) };
                note(&flag);
                return ExitCode::SUCCESS;
            }
        }
    }
    finish(run_v2(args, env))
}

fn finish(outcome: Result<(), Failure>) -> ExitCode {
    let Err(failure) = outcome else { return ExitCode::SUCCESS };
    // If stderr is closed, the exit code still reports the failure.
    let _ = std::io::stderr().write_all(terminal::message(&failure.stderr).as_bytes());
    ExitCode::from(failure.exit_code)
}

fn run_v2(args: Vec<OsString>, env: connect::Environment<'_>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::error(BAD_ARGS, format_args!("cannot start: {error}")))?;
    match args.into_iter().map(OsString::into_string).collect::<Result<Vec<_>, _>>() {
        Ok(args) => runtime.block_on(dispatch::run(&args, env)),
        Err(arg) => {
            let text = format!("an argument is not valid UTF-8: {}", arg.display());
            Err(Failure::error(BAD_ARGS, text))
        }
    }
}
