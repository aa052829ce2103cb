//! The server, its tools, and the programs of the edition for etcd 3.

use quorate::internals::frontend::EtcdVersion;
use quorate::internals::server::config::{Config, Invocation, parse, parse_as_etcd3, read_text};
use quorate::internals::server::{Restored, dry_run, print_problem};
use quorate::internals::tools::launchers::{self, Program};
use quorate::internals::tools::{self, undo};
use quorate::internals::transfer::{Point, archive};
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use tracing::Level;

/// Exit status for invalid flags or environment variables.
const EXIT_USAGE: u8 = 2;

/// mimalloc is fast if one thread allocates memory and another one frees it, as for requests and
/// log entries.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let mut args: Vec<OsString> = std::env::args_os().skip(1).collect();
    // The arguments of these tools need not be UTF-8.
    let is_etcd3 = match launchers::take_program(&mut args) {
        Some(Program::Etcd) => true,
        Some(Program::Etcdutl) => return quorate::internals::tools::utl::run(args),
        #[cfg(feature = "v3")]
        Some(Program::Etcdctl) => return quorate::internals::tools::ctl_v3::run(args, "127.0.0.1:2379"),
        #[cfg(not(feature = "v3"))]
        Some(Program::Etcdctl) => return usage("this program has no v3 API"),
        #[cfg(feature = "v3")]
        None if args.first().is_some_and(|word| word == "ctl") => {
            return quorate::internals::tools::ctl_v3::run(args.split_off(1), "127.0.0.1:4001");
        }
        None => false,
    };
    let args = match args.into_iter().map(OsString::into_string).collect::<Result<Vec<String>, _>>() {
        Ok(args) => args,
        Err(arg) => return usage(&format!("{} is not UTF-8", arg.display())),
    };
    // A value that is not UTF-8 gets a replacement character, which the parser refuses. Skipping the
    // variable would be dangerous: without its `ETCD_DATA_DIR`, a member starts empty.
    let env = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())));
    match if is_etcd3 { parse_as_etcd3(&args, env, &read_text) } else { parse(args, env, &read_text) } {
        Err(error) => usage(&error.to_string()),
        Ok(Invocation::Help(text)) => print(&text),
        Ok(Invocation::Version) => {
            let (version, commit) = (env!("CARGO_PKG_VERSION"), quorate::internals::COMMIT);
            let v3 = if cfg!(feature = "v3") { "etcd v3 API\n" } else { "" };
            // Scripts take the third word for the version.
            let etcd = if is_etcd3 {
                format!("etcd Version: {}\n", EtcdVersion::EDITION.server)
            } else {
                String::new()
            };
            // Benchmarks and packages refuse a program that prints this line.
            let build = if quorate::internals::IS_OPTIMIZED { "" } else { "unoptimized build\n" };
            print(&format!("{etcd}quorate {version}\ncommit {commit}\netcd v2 API\n{v3}{build}"))
        }
        Ok(Invocation::Serve(config, warnings)) => quorate::internals::server::serve(*config, warnings),
        Ok(Invocation::Launchers(dir)) => {
            launchers::write(&dir).map_or_else(|error| fail(&error), |()| ExitCode::SUCCESS)
        }
        Ok(Invocation::ManPage) => print(&quorate::internals::tools::manual::man_page(&command())),
        Ok(Invocation::Completion(shell)) => {
            match quorate::internals::tools::manual::completion(command(), &shell) {
                Ok(script) => print(&script),
                Err(error) => usage(error),
            }
        }
        Ok(Invocation::ShowConfig(text, config, mut warnings)) => {
            let checked = dry_run(*config, &mut warnings);
            warn(&warnings);
            let printed = print(&text);
            checked.map_or_else(|error| usage(&error.to_string()), |()| printed)
        }
        Ok(Invocation::Demo(args)) => quorate::internals::tools::demo::run(&args),
        Ok(Invocation::Backup(args)) => tools::backup::run(&args),
        Ok(Invocation::Archive(args)) => tools::archive::run(&args),
        Ok(Invocation::Undo(args)) => undo::run(&args),
        Ok(Invocation::Limit(args)) => quorate::internals::tools::limit::run(&args),
        Ok(Invocation::Gateway(args)) => quorate::internals::tools::gateway::run(&args),
        Ok(Invocation::Cert(args)) => quorate::internals::tools::cert::run(&args),
        Ok(Invocation::Utl(args)) => {
            quorate::internals::tools::utl::run(args.into_iter().map(OsString::from).collect())
        }
        Ok(Invocation::Import(args)) => tools::import::run(&args),
        Ok(Invocation::Restore(file, until, config)) => restore(&file, until, &config),
        Ok(Invocation::Check { path, json: false }) if archive::is_archive(&path) => archive::check(&path)
            .map_or_else(|error| fail(&error), |found| report(&found.lines, &found.problems)),
        Ok(Invocation::Check { path, json })
            if json || quorate::internals::transfer::backup::is_backup(&path) =>
        {
            check_backup(&path, json)
        }
        Ok(Invocation::Check { path, .. }) => check(&path),
    }
}

/// Describes the whole command line, for the manual page and completions.
fn command() -> clap::Command {
    let commands = [
        #[cfg(feature = "v3")]
        ("ctl", quorate::internals::tools::ctl_v3::command()),
        ("backup", tools::backup::command()),
        ("archive", tools::archive::command()),
        ("undo", undo::command()),
        ("limit", quorate::internals::tools::limit::command()),
        ("import", tools::import::command()),
        ("cert", quorate::internals::tools::cert::command()),
        ("utl", quorate::internals::tools::utl::command()),
        ("demo", quorate::internals::tools::demo::command()),
    ];
    let commands = commands.into_iter().map(|(name, command)| command.name(name));
    quorate::internals::server::config::command().subcommands(commands)
}

fn usage(error: &str) -> ExitCode {
    print_problem(Level::ERROR, &error);
    ExitCode::from(EXIT_USAGE)
}

fn warn(warnings: &[String]) {
    for warning in warnings {
        print_problem(Level::WARN, warning);
    }
}

/// Prints to stdout. A closed pipe, as in `quorate help | head`, is not a failure.
fn print(text: &str) -> ExitCode {
    use std::io::Write;
    match std::io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Runs `quorate restore`.
fn restore(file: &Path, until: Option<Point>, config: &Config) -> ExitCode {
    let restored = match until {
        Some(point) => quorate::internals::server::restore_point(file, point, config),
        None => quorate::internals::server::restore(file, config),
    };
    match restored {
        Ok(Restored { cluster_id, nodes }) => print(&format!(
            "{}: a member of the new cluster {cluster_id:x} with {nodes} keys and directories. Restore the other \
             members from the same {}, then start all of them with the same flags\n",
            config.data_dir().display(),
            if until.is_some() { "archive and point" } else { "file" }
        )),
        Err(error) => fail(&error),
    }
}

/// Runs `quorate check` for a backup.
fn check_backup(path: &Path, json: bool) -> ExitCode {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let checked = tools::check::check(path, json, &mut out);
    match checked {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

fn fail(error: &dyn std::fmt::Display) -> ExitCode {
    print_problem(Level::ERROR, error);
    ExitCode::FAILURE
}

/// Runs `quorate check` for a data directory.
fn check(data_dir: &Path) -> ExitCode {
    match quorate::internals::storage::check(data_dir) {
        Ok(found) => report(&found.lines, &found.problems),
        Err(error) => fail(&error),
    }
}

fn report(lines: &[String], problems: &[impl std::fmt::Display]) -> ExitCode {
    let printed = print(&(lines.join("\n") + "\n"));
    for problem in problems {
        print_problem(Level::ERROR, problem);
    }
    if problems.is_empty() { printed } else { ExitCode::FAILURE }
}
