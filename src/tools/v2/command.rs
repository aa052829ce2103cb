//! The specification of a command, and the context that it runs in.

use super::connect::{self, Environment};
use super::output;
use crate::store::COMMAND_BYTES_MAX;
use crate::tools::cli::failure::{BAD_ARGS, Failure};
use crate::tools::cli::flags::{Flag, Parsed};
use crate::tools::cli::log;
use crate::v2_client::{Client, Response};
use futures_util::future::LocalBoxFuture;
use std::cell::OnceCell;
use std::ffi::OsString;
use std::io::Read as _;

/// `--ttl`, which all writing commands accept.
pub(super) const TTL: Flag = Flag::ttl("key time-to-live in seconds");
/// `--quorum`, which all reading commands accept.
pub(super) const QUORUM: Flag = Flag::bool(&["quorum", "q"], "require quorum for get request");

/// Executes a command.
pub(super) type Run = for<'a> fn(&'a Context<'a>) -> LocalBoxFuture<'a, Result<(), Failure>>;

/// What a command does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Run(Run),
    /// Runs one of these subcommands.
    Group(&'static [Command]),
}

/// What a command does with further arguments.
#[derive(Clone, Copy, Debug)]
pub(super) enum Surplus {
    /// It refuses them itself, in the words of etcd's tool.
    Checked,
    /// The arguments after this many are an error.
    RefusedAfter(usize),
    /// The arguments after this many are its job. They need not be UTF-8.
    JobAfter(usize),
    /// The arguments may begin with a program and its flags.
    Program,
}

/// A command: its name, its help text, its flags and its action.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Command {
    /// One word. For a subcommand, without the name of its group.
    pub(crate) name: &'static str,
    pub(super) summary: &'static str,
    /// The arguments in the usage line.
    pub(super) arguments: &'static str,
    pub(super) description: &'static str,
    pub(crate) flags: &'static [Flag],
    pub(crate) action: Action,
    pub(super) surplus: Surplus,
    /// Whether it makes one change in the cluster.
    pub(super) is_write: bool,
}

impl Command {
    pub(super) const fn new(
        name: &'static str,
        summary: &'static str,
        arguments: &'static str,
        run: Run,
    ) -> Self {
        Self {
            name,
            summary,
            arguments,
            description: "",
            flags: &[],
            action: Action::Run(run),
            surplus: Surplus::Checked,
            is_write: false,
        }
    }

    /// A command that makes one change in the cluster.
    pub(super) const fn write(
        name: &'static str,
        summary: &'static str,
        arguments: &'static str,
        run: Run,
    ) -> Self {
        Self { is_write: true, ..Self::new(name, summary, arguments, run) }
    }

    pub(super) const fn group(
        name: &'static str,
        summary: &'static str,
        subcommands: &'static [Command],
    ) -> Self {
        let action = Action::Group(subcommands);
        Self {
            name,
            summary,
            arguments: "",
            description: "",
            flags: &[],
            action,
            surplus: Surplus::Checked,
            is_write: false,
        }
    }

    pub(super) const fn surplus(self, surplus: Surplus) -> Self {
        Self { surplus, ..self }
    }

    pub(super) const fn uses_args(self, count: usize) -> Self {
        self.surplus(Surplus::RefusedAfter(count))
    }

    pub(super) const fn flags(self, flags: &'static [Flag]) -> Self {
        Self { flags, ..self }
    }

    pub(super) const fn description(self, description: &'static str) -> Self {
        Self { description, ..self }
    }
}

/// The parsed command line and the environment of a running command.
pub(crate) struct Context<'a> {
    pub(super) globals: &'a Parsed,
    /// The command's own flags and arguments.
    pub(super) command: Parsed,
    /// See [`Surplus::JobAfter`].
    pub(super) job: Vec<OsString>,
    pub(super) env: Environment<'a>,
    /// The client of the command, once it has one.
    pub(super) used_client: OnceCell<Client>,
}

impl Context<'_> {
    /// The key: the first argument.
    pub(super) fn key(&self) -> Result<&str, Failure> {
        self.command.args.first().map(String::as_str).ok_or_else(|| Failure::error(BAD_ARGS, "key required"))
    }

    /// The value: the second argument. Without it, all of stdin, including a final newline.
    pub(super) fn value(&self) -> Result<Vec<u8>, Failure> {
        if let Some(value) = self.command.args.get(1) {
            return Ok(value.clone().into_bytes());
        }
        let mut value = Vec::new();
        match std::io::stdin().lock().take(COMMAND_BYTES_MAX as u64 + 1).read_to_end(&mut value) {
            Ok(bytes) if bytes > COMMAND_BYTES_MAX => {
                let limit = COMMAND_BYTES_MAX >> 20;
                Err(Failure::error(
                    BAD_ARGS,
                    format_args!("the value on stdin is larger than {limit} MiB, which no member accepts"),
                ))
            }
            Ok(bytes) if bytes > 0 => Ok(value),
            _ => Err(Failure::error(BAD_ARGS, "value required")),
        }
    }

    /// The value that the key must have. A request would leave an empty one out, and so have no condition.
    pub(super) fn expected_value(&self, flag: &str) -> Result<Option<String>, Failure> {
        match self.command.text(flag) {
            Some("") => Err(Failure::error(BAD_ARGS, format_args!("--{flag} must not be empty"))),
            value => Ok(value.map(str::to_owned)),
        }
    }

    /// The value of `--output`.
    pub(super) fn format(&self) -> &str {
        self.globals.text("output").unwrap_or("simple")
    }

    /// A client for the client URLs that the members have announced.
    pub(super) async fn client(&self) -> Result<Client, Failure> {
        let client = connect::synced_client(self.globals, self.env).await?;
        _ = self.used_client.set(client.clone());
        Ok(client)
    }

    /// A client for the endpoints of the command line or the environment.
    pub(super) async fn unsynced_client(&self) -> Result<Client, Failure> {
        let client = connect::client(self.globals, self.env).await?;
        if self.globals.bool("debug") {
            connect::print_endpoints(&client);
        }
        Ok(client)
    }

    /// A client for a command that runs for a long time. It learns of new members, unless `--no-sync` is given.
    pub(super) async fn lasting_client(&self) -> Result<Client, Failure> {
        let client = self.unsynced_client().await?;
        connect::check_certificates(&client).await?;
        connect::follow_members(self.globals, &client);
        Ok(client)
    }

    /// Prints a response in the format of `--output`.
    pub(super) fn print(&self, response: &Response) -> Result<(), Failure> {
        Ok(output::print(&mut log::stdout(), response, self.format())?)
    }

    /// Like [`Self::print`], but prints nothing about a directory in the simple format.
    pub(super) fn print_unless_dir(&self, response: &Response) -> Result<(), Failure> {
        Ok(output::print_unless_dir(&mut std::io::stdout().lock(), response, self.format())?)
    }
}
