//! `quorate reset-password`: orders the daemon of a data directory to give root a new password.

use super::cli::password;
use super::local_daemon::{DataDirArgs, NO_DAEMON, await_answer};
use super::tool::{Failure, Tool, print};
use crate::frontend::hash_password;
use crate::server::orders::PasswordOrder;
use std::time::Duration;

/// How long the member may take to replicate the change.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Give root a new password, if the old one is lost
#[derive(clap::Parser)]
#[command(
    name = "quorate reset-password",
    after_help = "It prompts for the new password, or reads it from stdin. Run it on any member's machine. That member \
                  must be running and have a leader, and you need write permission for its data directory."
)]
pub(super) struct Args {
    #[command(flatten)]
    data_dir: DataDirArgs,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        let mailbox = self.data_dir.mailbox()?;
        let new = password::ask_for_login().map_err(|failure| failure.stderr.trim_end().to_owned())?;
        password::check_new(&new).and_then(|()| password::check_end_of_input(&new))?;
        let hash = hash_password(&new)?;
        let order = PasswordOrder { number: rand::random(), hash };
        mailbox.password.write(&order)?;
        await_answer(&mailbox, &mailbox.password, order.number, TIMEOUT).await?.ok_or(NO_DAEMON)?;
        Ok(print("The user root has the new password.\n")?)
    }
}
