//! The program `etcdctl`. It runs the tool for the v2 API, and passes on the lines that only the tool for
//! the v3 API knows.

#[cfg(feature = "v3")]
mod choice;

use super::cli::failure::{BAD_ARGS, Failure};
use super::cli::job::supervisor;
use super::connection::{LOCAL_ENDPOINTS, environment};
#[cfg(feature = "v3")]
use super::ctl::{self, Defaults};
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
    match asks_for_v3() {
        #[cfg(feature = "v3")]
        Ok(Some(true)) if !choice::has_command_of_v2(&args) => ctl::run(args, Defaults::at(LOCAL_ENDPOINTS)),
        Ok(_) => run_either(args, LOCAL_ENDPOINTS),
        Err(failure) => finish(Err(failure)),
    }
}

/// The `etcdctl` of the edition for etcd 3. As in etcd 3.4, it uses v3 unless `ETCDCTL_API` is 2.
pub(super) fn run_as_edition(args: Vec<OsString>) -> ExitCode {
    match asks_for_v3() {
        #[cfg(feature = "v3")]
        Ok(None | Some(true)) => {
            ctl::run(args, Defaults { is_edition: true, ..Defaults::at("127.0.0.1:2379") })
        }
        Ok(_) => run_either(args, connect::EDITION_ENDPOINTS),
        Err(failure) => finish(Err(failure)),
    }
}

/// Reads `ETCDCTL_API`. Returns `None` if it is not set.
fn asks_for_v3() -> Result<Option<bool>, Failure> {
    match environment("ETCDCTL_API").unwrap_or_default().as_str() {
        "" => Ok(None),
        "2" => Ok(Some(false)),
        "3" if cfg!(feature = "v3") => Ok(Some(true)),
        other => {
            Err(Failure::error(BAD_ARGS, format_args!("ETCDCTL_API: unsupported API version {other:?}")))
        }
    }
}

#[cfg_attr(not(feature = "v3"), allow(clippy::needless_pass_by_value))]
fn run_either(args: Vec<OsString>, default_endpoints: &str) -> ExitCode {
    #[cfg(feature = "v3")]
    if choice::choose(&args) == choice::Api::V3 {
        return ctl::run(args, Defaults { is_v2_tool: true, ..Defaults::at(default_endpoints) });
    }
    // This variable has the lowest priority.
    let default = |name: &str| {
        (name == "ETCDCTL_PEERS" && default_endpoints != LOCAL_ENDPOINTS)
            .then(|| default_endpoints.to_owned())
    };
    finish(run_v2(&args, &|name| environment(name).or_else(|| default(name))))
}
