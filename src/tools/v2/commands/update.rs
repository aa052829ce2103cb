//! `update`: sets the value of a key that must exist.

use crate::tools::cli::failure::Failure;
use crate::tools::v2::command::{Command, Context, TTL};

pub(super) const COMMAND: Command =
    Command::write("update", "update an existing key with a given value", "<key> <value>", |context| {
        Box::pin(run(context))
    })
    .uses_args(2)
    .flags(&[TTL]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.key()?;
    let value = context.value()?;
    let response = context.client().await?.update(key, value, context.command.ttl()).await?;
    context.print(&response)
}
