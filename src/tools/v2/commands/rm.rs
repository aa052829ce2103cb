//! `rm`: removes a key; with `--dir` or `--recursive`, also a directory.

use crate::tools::cli::failure::Failure;
use crate::tools::cli::flags::Flag;
use crate::tools::v2::command::{Command, Context};
use crate::v2_client::DeleteOptions;

pub(super) const COMMAND: Command =
    Command::write("rm", "remove a key or a directory", "<key>", |context| Box::pin(run(context)))
        .uses_args(1)
        .flags(&[
            Flag::bool(&["dir"], "removes the key if it is an empty directory or a key-value pair"),
            Flag::bool(&["recursive", "r"], "removes the key and all child keys(if it is a directory)"),
            Flag::text(&["with-value"], "previous value"),
            Flag::int(&["with-index"], "previous index"),
        ]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.key()?;
    let options = DeleteOptions {
        prev_value: context.expected_value("with-value")?,
        prev_index: Some(context.command.index("with-index")),
        dir: context.command.bool("dir"),
        recursive: context.command.bool("recursive"),
    };
    let response = context.client().await?.delete(key, &options).await?;
    context.print_unless_dir(&response)
}
