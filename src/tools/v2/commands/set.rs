//! `set`: sets the value of a key, unconditionally or only if the key has the expected value or
//! index.

use crate::tools::cli::failure::Failure;
use crate::tools::cli::flags::Flag;
use crate::tools::v2::command::{Command, Context, TTL};
use crate::v2_client::SetOptions;

pub(super) const COMMAND: Command =
    Command::write("set", "set the value of a key", "<key> <value>", |context| Box::pin(run(context)))
        .uses_args(2)
        .description(
            "Set sets the value of a key.\n\n   \
         When <value> begins with '-', <value> is interpreted as a flag.\n   \
         Insert '--' for workaround:\n\n   \
         $ set -- <key> <value>",
        )
        .flags(&[
            TTL,
            Flag::text(&["swap-with-value"], "previous value"),
            Flag::int(&["swap-with-index"], "previous index"),
        ]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.key()?;
    let value = context.value()?;
    let options = SetOptions {
        ttl: context.command.ttl(),
        prev_value: context.expected_value("swap-with-value")?,
        prev_index: Some(context.command.index("swap-with-index")),
        ..SetOptions::default()
    };
    let response = context.client().await?.set(key, value, &options).await?;
    context.print(&response)
}
