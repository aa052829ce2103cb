//! `upgrade status` and `upgrade finish`.

use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::failure::{BAD_ARGS, Failure};
use crate::v2_client::CommandVersions;
use std::io::{self, Write as _};

pub(super) const COMMAND: Command =
    Command::group("upgrade", "show or finish an upgrade of the cluster", SUBCOMMANDS);

const SUBCOMMANDS: &[Command] = &[
    Command::new("status", "show whether an upgrade can be finished", "", |context| {
        Box::pin(status(context))
    }),
    Command::new("finish", "use the new features; afterwards, no member can go back", "", |context| {
        Box::pin(finish(context))
    }),
];

fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::plain(BAD_ARGS, error)
}

async fn status(context: &Context<'_>) -> Result<(), Failure> {
    let versions = context.client().await?.command_versions().await.map_err(failure)?;
    Ok(writeln!(io::stdout(), "{}", describe(versions))?)
}

async fn finish(context: &Context<'_>) -> Result<(), Failure> {
    let versions = context.client().await?.finish_upgrade().await.map_err(failure)?;
    Ok(writeln!(io::stdout(), "{}", describe_finished(versions).map_err(failure)?)?)
}

/// Describes the result of an attempt to finish the upgrade.
pub(crate) fn describe_finished(versions: CommandVersions) -> Result<&'static str, &'static str> {
    if versions.enabled < versions.newest {
        return Err(
            "The upgrade is not finished: some members have not started with the new program yet. Upgrade or remove \
             them, and repeat this command.",
        );
    }
    Ok(describe(versions))
}

pub(crate) fn describe(CommandVersions { enabled, supported, newest }: CommandVersions) -> &'static str {
    if enabled >= newest {
        "No upgrade is open. The cluster uses all features of its members."
    } else if supported < newest {
        "Some members still have the old program. All members can go back to it."
    } else {
        "All members have the new program, and can go back. Run `quorate ctl upgrade finish` to use its new features."
    }
}
