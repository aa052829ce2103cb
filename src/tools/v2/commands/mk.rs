//! `mk`: creates a key that must not exist. With `--in-order`, the server chooses the name, and
//! names sort in the order of creation.

use crate::tools::cli::failure::Failure;
use crate::tools::cli::flags::Flag;
use crate::tools::v2::command::{Command, Context, TTL};

pub(super) const COMMAND: Command =
    Command::write("mk", "make a new key with a given value", "<key> <value>", |context| {
        Box::pin(run(context))
    })
    .uses_args(2)
    .flags(&[Flag::bool(&["in-order"], "create in-order key under directory <key>"), TTL]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.key()?;
    let value = context.value()?;
    let ttl = context.command.ttl();
    let client = context.client().await?;
    let response = if context.command.bool("in-order") {
        client.create_in_order(key, value, ttl).await?
    } else {
        client.create(key, value, ttl).await?
    };
    context.print(&response)
}
