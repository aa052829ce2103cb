//! `upgrade status` and `upgrade finish`. The v3 API has no such calls, so they use the HTTP client.

use crate::tools::cli::upgrade::{describe, describe_finished};
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{Error, FAILED, Result};
use crate::tools::ctl::settings::COMMAND_TIMEOUT;
use crate::v2_client::Client;
use crate::v3_client::Credentials;

pub(super) const COMMAND: Command =
    Command::group("upgrade", "Show or finish a rolling upgrade (Quorate only)", SUBCOMMANDS);

const SUBCOMMANDS: &[Command] = &[
    Command::new("status", 0..=0, "Show whether an upgrade can be finished", |context| {
        Box::pin(async {
            let versions = client(context).await?.command_versions().await.map_err(failed)?;
            context.printer().say(&describe(&versions))
        })
    }),
    Command::new(
        "finish",
        0..=0,
        "Enable the new features. Afterwards, no member can be downgraded",
        |context| {
            Box::pin(async {
                let versions = client(context).await?.finish_upgrade().await.map_err(failed)?;
                context.printer().say(&describe_finished(&versions).map_err(failed)?)
            })
        },
    ),
];

fn failed(error: impl std::fmt::Display) -> Error {
    Error::new(FAILED, error)
}

async fn client(context: &Context<'_>) -> Result<Client> {
    let cluster = context.cluster().await?;
    if matches!(cluster.settings.login, Credentials::Token(_)) {
        return Err(Error::bad_args("this command needs --user instead of a token"));
    }
    let timeout = cluster.settings.command_timeout.unwrap_or(COMMAND_TIMEOUT);
    cluster.v2(timeout, timeout)
}
