//! `get`: prints the value of a key.

use crate::tools::ctl::command::{Command, Context, QUORUM};
use crate::tools::ctl::failure::{BAD_ARGS, Failure};
use crate::tools::ctl::flags::Flag;
use crate::tools::ctl::terminal;
use crate::v2_client::GetOptions;

pub(super) const COMMAND: Command =
    Command::new("get", "retrieve the value of a key", "<key>", |context| Box::pin(run(context)))
        .flags(&[Flag::bool(&["sort"], "returns result in sorted order"), QUORUM]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.key()?;
    let options = GetOptions {
        recursive: false,
        sorted: context.command.bool("sort"),
        quorum: context.command.optional_bool("quorum"),
    };
    let response = context.client().await?.get(key, &options).await?;
    if response.node.dir {
        return Err(Failure::plain(
            BAD_ARGS,
            format_args!("{}: is a directory", terminal::message_line(&response.node.key)),
        ));
    }
    context.print(&response)
}
