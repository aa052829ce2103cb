//! `setdir`: creates a directory, and replaces an existing key. If the directory exists, the server
//! returns error 102.

use crate::tools::cli::failure::Failure;
use crate::tools::v2::command::{Command, Context, TTL};
use crate::v2_client::SetOptions;

pub(in crate::tools::v2) const COMMAND: Command = Command::write(
    "setdir",
    "create a new directory; updatedir changes the TTL of an existing one",
    "<key>",
    |context| Box::pin(run(context)),
)
.uses_args(1)
.flags(&[TTL]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.key()?;
    let options = SetOptions { ttl: context.command.ttl(), dir: true, ..SetOptions::default() };
    let response = context.client().await?.set(key, "", &options).await?;
    context.print_unless_dir(&response)
}
