//! The command lines with the flags of a member: they run it, or show its configuration.

use super::tool::{self, Failure, Tool, show, usage, with_text};
use crate::frontend::EtcdVersion;
use crate::server::config::{self, Invocation, UsageError, read_text};
use crate::server::{dry_run, print_problem, serve};
use std::ffi::OsString;
use std::process::ExitCode;

pub(super) fn config_command() -> clap::Command {
    clap::Command::new("quorate config")
        .max_term_width(80)
        .override_usage("quorate config [FLAGS]")
        .about(
            "Show the configuration that a member would have with these flags, the current environment variables \
             and -config-file, and where each value comes from.",
        )
        .after_help(
            "The output is itself a valid file for -config-file, but tokens and passwords in URLs are shortened. The \
             exit status is 2 if the member would not start because of its settings, TLS files or data directory, so \
             this command can check a new configuration before a restart. Run it as the daemon's user.\n\n\
             quorate --help-all lists the flags.",
        )
}

pub(super) fn is_help(arg: &str) -> bool {
    ["-h", "-help", "--help"].contains(&arg)
}

pub(super) fn parse(args: &[String], is_etcd3: bool) -> Result<Invocation, UsageError> {
    // A value that is not UTF-8 gets a replacement character, which the parser refuses. Skipping the
    // variable would be dangerous: without its `ETCD_DATA_DIR`, a member starts empty.
    let env = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())));
    if is_etcd3 {
        config::parse_as_etcd3(args, env, &read_text)
    } else {
        config::parse(args.to_vec(), env, &read_text)
    }
}

/// `head` is the beginning of the help.
pub(super) fn run(args: Vec<OsString>, is_etcd3: bool, head: &str) -> ExitCode {
    with_text(args, |args| match parse(args, is_etcd3) {
        Err(error) => usage(error),
        Ok(Invocation::Help(_)) if matches!(args, [word, flag] if word == "config" && is_help(flag)) => {
            show(&config_command().render_help().to_string())
        }
        Ok(Invocation::Help(flags)) => show(&format!("{head}{flags}")),
        // Scripts take the third word for the version.
        Ok(Invocation::Version) if is_etcd3 => {
            show(&format!("etcd Version: {}\n{}", EtcdVersion::EDITION.server, version()))
        }
        Ok(Invocation::Version) => show(&version()),
        Ok(Invocation::Serve(config, warnings)) => serve(*config, warnings),
        Ok(Invocation::ShowConfig(text, config, mut warnings)) => {
            let checked = dry_run(*config, &mut warnings);
            for warning in &warnings {
                print_problem(tracing::Level::WARN, warning);
            }
            let shown = show(&text);
            checked.map_or_else(|error| usage(error.for_operator()), |()| shown)
        }
    })
}

/// Print the version
#[derive(clap::Parser)]
#[command(name = "quorate version")]
pub(super) struct Version;

impl Tool for Version {
    async fn execute(self) -> Result<(), Failure> {
        Ok(tool::print(&version())?)
    }
}

fn version() -> String {
    let v3 = if cfg!(feature = "v3") { "etcd v3 API\n" } else { "" };
    // Benchmarks and packages refuse a program that prints this line.
    let build = option_env!("QUORATE_UNOPTIMIZED").map_or("", |_| "unoptimized build\n");
    format!("quorate {}\ncommit {}\netcd v2 API\n{v3}{build}", env!("CARGO_PKG_VERSION"), crate::COMMIT)
}
