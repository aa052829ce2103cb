//! What the commands of `quorate` share: how they start, print and fail.

use super::cli::failure::print_stderr;
use super::cli::log;
use crate::server::print_problem;
use crate::system::named_file;
use crate::text::printable;
use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;
use std::process::ExitCode;
use tracing::Level;

/// Exit status for wrong arguments.
const EXIT_USAGE: u8 = 2;

/// Exit status for a check that has found no problem, but could not examine everything.
const EXIT_INCOMPLETE: u8 = 3;

/// Why a command failed.
pub(super) type Failure = Box<dyn std::error::Error>;

/// A [`Failure`] that wrong arguments have caused.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Usage(pub(super) String);

/// The [`Failure`] of a check that has found no problem, but could not examine everything.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Incomplete(pub(super) &'static str);

/// The arguments of a command.
pub(super) trait Tool: clap::Parser {
    /// Has the main thread for itself, and may block it.
    async fn execute(self) -> Result<(), Failure>;
}

/// Parses the arguments of a command, runs it, and prints its error.
pub(super) fn run<T: Tool>(args: Vec<OsString>) -> ExitCode {
    let command = T::command().max_term_width(80);
    let name = command.get_name().to_owned();
    let matches = command.try_get_matches_from(std::iter::once(OsString::from(&name)).chain(args));
    let tool = match matches.and_then(|matches| T::from_arg_matches(&matches)) {
        Ok(tool) => tool,
        Err(message) => {
            _ = message.print();
            return if message.use_stderr() { ExitCode::from(EXIT_USAGE) } else { ExitCode::SUCCESS };
        }
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let outcome = runtime.map_err(Failure::from).and_then(|runtime| runtime.block_on(tool.execute()));
    if let Err(error) = &outcome {
        print_stderr(format_args!("{name}: {}", printable(&error.to_string())));
    }
    log::flush();
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    if error.is::<Usage>() {
        ExitCode::from(EXIT_USAGE)
    } else if error.is::<Incomplete>() {
        ExitCode::from(EXIT_INCOMPLETE)
    } else {
        ExitCode::FAILURE
    }
}

/// Prints to stdout. A closed pipe, as in `quorate help | head`, is not a failure.
pub(super) fn print(text: &str) -> io::Result<()> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => printed,
    }
}

/// Prints what a command has written to the file `out`. The text never mixes with that data.
pub(super) fn print_summary(out: &Path, text: &str) -> io::Result<()> {
    if named_file::is_stdout(out) { io::stderr().write_all(text.as_bytes()) } else { print(text) }
}

/// Asks the user a question, and returns whether the answer is yes. A script must use the `options` instead.
pub(super) fn confirm(question: &str, options: &str) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(format!("nothing was changed: there is no terminal to ask, so use {options}").into());
    }
    writeln!(io::stdout(), "{question} Type yes or no.")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().eq_ignore_ascii_case("yes"))
}

/// Ends a command that only prints.
pub(super) fn show(text: &str) -> ExitCode {
    if print(text).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

pub(super) fn usage(error: impl Display) -> ExitCode {
    print_problem(Level::ERROR, &error);
    ExitCode::from(EXIT_USAGE)
}

/// Runs a command whose arguments must be UTF-8.
pub(super) fn with_text(args: Vec<OsString>, run: impl FnOnce(&[String]) -> ExitCode) -> ExitCode {
    match args.into_iter().map(OsString::into_string).collect::<Result<Vec<String>, _>>() {
        Ok(args) => run(&args),
        Err(arg) => usage(format_args!("{} is not UTF-8", arg.display())),
    }
}
