//! The program `etcdctl`. It runs the tool for the v2 API, and passes on the lines that only the tool for
//! the v3 API knows.

#[cfg(feature = "v3")]
mod choice;

#[cfg(feature = "v3")]
use super::cli::failure::print_stderr;
use super::cli::job::supervisor;
#[cfg(feature = "v3")]
use super::v2::try_v2;
use super::v2::{connect, finish, run_v2};
use std::ffi::OsString;
use std::process::ExitCode;

/// Runs one command line, given without the program's name.
///
/// Reads the process's environment and writes to its stdout and stderr. This function is neither
/// generic nor async, because the program would then compile the whole tool again.
#[inline(never)]
pub fn run(args: Vec<OsString>) -> ExitCode {
    if let Some(code) = supervisor::run_if_requested(&args) {
        return code;
    }
    run_either(args, connect::DEFAULT_ENDPOINTS)
}

/// The `etcdctl` of the edition for etcd 3. As in etcd 3.4, it uses v3 unless `ETCDCTL_API` is 2.
pub(super) fn run_as_edition(args: Vec<OsString>) -> ExitCode {
    #[cfg(feature = "v3")]
    if std::env::var_os("ETCDCTL_API").is_none_or(|api| api != "2") {
        return super::ctl::run(args, "127.0.0.1:2379");
    }
    run_either(args, connect::EDITION_ENDPOINTS)
}

#[cfg_attr(not(feature = "v3"), allow(clippy::needless_pass_by_value))]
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
        let pass_on = |args| super::ctl::run_for_v2(args, default_endpoints);
        let note = |flag: &str| {
            print_stderr(format_args!(
                "Note: {flag} has no effect after an argument. For the v3 API, write it before the arguments"
            ));
        };
        match choice::choose(&args) {
            choice::Api::V2 => {}
            choice::Api::V3 => return pass_on(args),
            choice::Api::V2Ignoring(flag) => note(&flag),
            choice::Api::V3UnlessFound(flag) => {
                // A line that is passed on uses all its arguments.
                let Ok(()) = try_v2(&args, env) else { return pass_on(args) };
                note(&flag);
                return ExitCode::SUCCESS;
            }
        }
    }
    finish(run_v2(&args, env))
}
