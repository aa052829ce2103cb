//! `quorate recover`: orders the daemon of a data directory to continue without the other members.

use super::local_daemon::{DataDirArgs, NO_DAEMON, await_answer};
use super::tool::{Failure, Tool, confirm, print};
use crate::server::orders::{Answer, Mailbox, Order};
use crate::text::printable;
use std::time::Duration;

/// Recover from a permanent loss of quorum, by making this machine's member continue alone
#[derive(clap::Parser)]
#[command(
    name = "quorate recover",
    after_help = "`quorate status` names the machine on which to run this. Its member must be running, and you \
                  need write permission for its data directory. If self-healing is on, the other machines then \
                  rejoin automatically."
)]
pub(super) struct Args {
    #[command(flatten)]
    data_dir: DataDirArgs,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Raise revisions by at most 10 million instead of to 13 digits, for clients with 32-bit numbers
    #[arg(long)]
    small_revisions: bool,
    /// How long the member may take to contact the other members and restart
    #[arg(long, value_name = "TIME", default_value = "10min", value_parser = crate::text::user_input::duration)]
    timeout: Duration,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        let mailbox = self.data_dir.mailbox()?;
        let Answer::Plan { text, ticket } = self.ask(&mailbox, None).await? else {
            return Err("the member has answered with no plan".into());
        };
        print(&text.lines().fold(String::new(), |all, line| all + &printable(line) + "\n"))?;
        if !self.yes && !confirm("Recover the cluster from this member?", "--yes")? {
            return Err("nothing was changed".into());
        }

        self.ask(&mailbox, Some(ticket)).await?;
        Ok(print(
            "The cluster is recovered, and accepts writes. `quorate status` shows the members that have joined.\n",
        )?)
    }
}

impl Args {
    async fn ask(&self, mailbox: &Mailbox, ticket: Option<u64>) -> Result<Answer, Failure> {
        let order = Order { number: rand::random(), ticket, small_revisions: self.small_revisions };
        mailbox.order.write(&order)?;
        let answer = await_answer(mailbox, &mailbox.order, order.number, self.timeout).await?;
        answer.ok_or_else(|| {
            format!("{NO_DAEMON}. A program that embeds a member answers only if it uses `Server::spawn`")
                .into()
        })
    }
}
