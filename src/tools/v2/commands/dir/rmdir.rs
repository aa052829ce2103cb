//! `rmdir`: removes an empty directory or a key.

use crate::tools::cli::failure::Failure;
use crate::tools::v2::command::{Command, Context};
use crate::v2_client::DeleteOptions;

pub(in crate::tools::v2) const COMMAND: Command = Command::write(
    "rmdir",
    "removes the key if it is an empty directory or a key-value pair",
    "<key>",
    |context| Box::pin(run(context)),
)
.uses_args(1);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.key()?;
    let options = DeleteOptions { dir: true, ..DeleteOptions::default() };
    let response = context.client().await?.delete(key, &options).await?;
    context.print_unless_dir(&response)
}
