//! `updatedir`: sets the TTL of a directory that must exist.

use crate::tools::cli::failure::Failure;
use crate::tools::v2::command::{Command, Context, TTL};
use crate::v2_client::SetOptions;

pub(in crate::tools::v2) const COMMAND: Command =
    Command::write("updatedir", "update an existing directory", "<key>", |context| Box::pin(run(context)))
        .uses_args(1)
        .flags(&[TTL]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.key()?;
    let options =
        SetOptions { ttl: context.command.ttl(), prev_exist: Some(true), dir: true, ..SetOptions::default() };
    let response = context.client().await?.set(key, "", &options).await?;
    context.print_unless_dir(&response)
}
