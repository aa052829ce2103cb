//! `upgrade status` and `upgrade finish`.

use crate::tools::cli::failure::{BAD_ARGS, Failure};
use crate::tools::cli::upgrade::{describe, describe_finished};
use crate::tools::v2::command::{Command, Context};
use std::io::{self, Write as _};

pub(super) const COMMAND: Command =
    Command::group("upgrade", "show or finish an upgrade of the cluster", SUBCOMMANDS);

const SUBCOMMANDS: &[Command] = &[
    Command::new("status", "show whether an upgrade can be finished", "", |context| {
        Box::pin(status(context))
    })
    .uses_args(0),
    Command::write(
        "finish",
        "enable the new features; afterwards, no member can be downgraded",
        "",
        |context| Box::pin(finish(context)),
    )
    .uses_args(0),
];

fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::plain(BAD_ARGS, error)
}

async fn status(context: &Context<'_>) -> Result<(), Failure> {
    let versions = context.client().await?.command_versions().await.map_err(failure)?;
    Ok(writeln!(io::stdout(), "{}", describe(&versions))?)
}

async fn finish(context: &Context<'_>) -> Result<(), Failure> {
    let versions = context.client().await?.finish_upgrade().await.map_err(failure)?;
    Ok(writeln!(io::stdout(), "{}", describe_finished(&versions).map_err(failure)?)?)
}
