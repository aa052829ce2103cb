//! `auth enable` and `auth disable`, and the commands for users and roles. As in etcd's tool, their
//! errors are printed without `Error:`.

pub(super) mod role;
pub(super) mod user;

use crate::tools::cli::failure::{BAD_ARGS, Failure};
use crate::tools::v2::command::{Command, Context};
use crate::tools::v2::connect;
use crate::v2_client::{Client, Error};
use std::io::{self, Write as _};

pub(super) const COMMAND: Command = Command::group("auth", "overall auth controls", SUBCOMMANDS);

const SUBCOMMANDS: &[Command] = &[
    Command::write("enable", "enable auth access controls", "", |context| Box::pin(enable(context))),
    Command::write("disable", "disable auth access controls", "", |context| Box::pin(disable(context))),
];

fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::plain(BAD_ARGS, error)
}

/// Like [`Context::client`]. etcd's tool prints the endpoints twice with `--debug`.
async fn client(context: &Context<'_>) -> Result<Client, Failure> {
    let client = context.client().await?;
    if context.globals.bool("debug") {
        connect::print_endpoints(&client);
    }
    Ok(client)
}

/// Fails if the command has arguments.
fn no_arguments(context: &Context<'_>) -> Result<(), Failure> {
    if context.command.args.is_empty() { Ok(()) } else { Err(failure("No arguments accepted")) }
}

/// Prints a line if a change succeeded.
fn report(result: Result<(), Error>, text: impl std::fmt::Display) -> Result<(), Failure> {
    result.map_err(failure)?;
    Ok(writeln!(io::stdout(), "{text}")?)
}

async fn enable(context: &Context<'_>) -> Result<(), Failure> {
    no_arguments(context)?;
    report(client(context).await?.auth_enable().await, "Authentication Enabled")
}

async fn disable(context: &Context<'_>) -> Result<(), Failure> {
    no_arguments(context)?;
    report(client(context).await?.auth_disable().await, "Authentication Disabled")
}
