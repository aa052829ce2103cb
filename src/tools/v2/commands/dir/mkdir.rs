//! `mkdir`: creates a directory that must not exist.

use crate::tools::cli::failure::Failure;
use crate::tools::v2::command::{Command, Context, TTL};

pub(in crate::tools::v2) const COMMAND: Command =
    Command::write("mkdir", "make a new directory", "<key>", |context| Box::pin(run(context)))
        .uses_args(1)
        .flags(&[TTL]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.key()?;
    let response = context.client().await?.mkdir(key, context.command.ttl()).await?;
    context.print_unless_dir(&response)
}
