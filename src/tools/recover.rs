//! `quorate recover`: orders the daemon of a data directory to continue without the other members.

use super::cli::failure::print_stderr;
use super::tool::{Failure, Tool, confirm, print};
use crate::server::orders::{Answer, Mailbox, Order};
use crate::server::way_back;
use crate::storage;
use crate::text::printable;
use crate::text::setting::Audience;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The data directory of the package, and that of a member without settings.
const USUAL_DIRS: [&str; 2] = ["/var/lib/quorate", "default.etcd"];

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the daemon may take to read an order. It looks twice a second, but its disk may be slow.
const TAKE_TIMEOUT: Duration = Duration::from_secs(20);

/// Recover from a permanent loss of quorum, by making this machine's member continue alone
#[derive(clap::Parser)]
#[command(
    name = "quorate recover",
    after_help = "`quorate status` names the machine on which to run this. Its member must be running, and you \
                  need write permission for its data directory. If self-healing is on, the other machines then \
                  rejoin automatically."
)]
pub(super) struct Args {
    /// The running member's data directory [default: /var/lib/quorate or ./default.etcd]
    #[arg(env = "ETCD_DATA_DIR", value_name = "DATA-DIR")]
    data_dir: Option<PathBuf>,
    /// The data directory as a flag, which overrides the argument and the environment
    #[arg(long = "data-dir", value_name = "DIR")]
    data_dir_flag: Option<PathBuf>,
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
        let mailbox = Mailbox::new(&self.find_data_dir()?);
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
    fn find_data_dir(&self) -> Result<PathBuf, Failure> {
        // `inspect` reports a directory that this user may not write.
        let usual = || USUAL_DIRS.iter().map(PathBuf::from).find(|dir| dir.exists());
        let given = self.data_dir_flag.as_ref().or(self.data_dir.as_ref());
        let dir = given.cloned().or_else(usual).ok_or("name the data directory of the member")?;
        storage::inspect(&dir, None, Audience::Operator)?;
        if !storage::has_member(&dir) {
            return Err(format!(
                "{} has no member: name the data directory, or choose another machine{}",
                dir.display(),
                way_back(&dir)
            )
            .into());
        }
        Ok(dir)
    }

    /// Gives an order, and waits until the daemon has carried it out.
    async fn ask(&self, mailbox: &Mailbox, ticket: Option<u64>) -> Result<Answer, Failure> {
        let order = Order { number: rand::random(), ticket, small_revisions: self.small_revisions };
        mailbox.order.write(&order)?;
        let (began, mut has_warned) = (Instant::now(), false);
        loop {
            sleep(POLL_INTERVAL).await;
            match mailbox.answer_to(order)? {
                None if began.elapsed() < TAKE_TIMEOUT.min(self.timeout) => {}
                // The daemon has read the order, and its disk is slow to take the answer.
                None if mailbox.order.read::<Order>()?.is_none() && began.elapsed() < self.timeout => {}
                None if mailbox.order.read::<Order>()?.is_some() => {
                    mailbox.order.remove()?;
                    return Err("no daemon answers in this data directory. Start it, and try again. A program that embeds \
                                a member must call `Server::recover`"
                        .into());
                }
                Some(Answer::Taken) if began.elapsed() < self.timeout => {}
                None | Some(Answer::Taken) => {
                    return Err("the member has not finished in time: read its log".into());
                }
                Some(Answer::Failed(reason)) => return Err(reason.into()),
                Some(answer) => return Ok(answer),
            }
            if began.elapsed() > TAKE_TIMEOUT && !std::mem::replace(&mut has_warned, true) {
                print_stderr("Still waiting for the member. If its daemon has stopped, start it again.");
            }
        }
    }
}
