//! Reaches the daemon of this machine through its data directory.

use super::cli::failure::print_stderr;
use super::tool::Failure;
use crate::server::orders::{Answer, Mailbox};
use crate::server::way_back;
use crate::storage::{self, UnlockedNote};
use crate::text::setting::Audience;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The data directory of the package, and that of a member without settings.
const USUAL_DIRS: [&str; 2] = ["/var/lib/quorate", "default.etcd"];

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the daemon may take to read an order. It looks twice a second, but its disk may be slow.
const TAKE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) const NO_DAEMON: &str = "no daemon answers in this data directory. Start it, and try again";

#[derive(clap::Args)]
pub(super) struct DataDirArgs {
    /// The running member's data directory [default: /var/lib/quorate or ./default.etcd]
    #[arg(env = "ETCD_DATA_DIR", value_name = "DATA-DIR")]
    data_dir: Option<PathBuf>,
    /// The data directory as a flag, which overrides the argument and the environment
    #[arg(long = "data-dir", value_name = "DIR")]
    data_dir_flag: Option<PathBuf>,
}

impl DataDirArgs {
    pub(super) fn mailbox(&self) -> Result<Mailbox, Failure> {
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
        Ok(Mailbox::new(&dir))
    }
}

/// Waits until the daemon has carried out the order with this number. Withdraws the order and returns `None` if
/// no daemon takes it.
pub(super) async fn await_answer(
    mailbox: &Mailbox,
    order: &UnlockedNote,
    number: u64,
    timeout: Duration,
) -> Result<Option<Answer>, Failure> {
    let (began, mut has_warned) = (Instant::now(), false);
    loop {
        sleep(POLL_INTERVAL).await;
        match mailbox.answer_to(number)? {
            None if began.elapsed() < TAKE_TIMEOUT.min(timeout) => {}
            None if order.exists() => {
                order.remove()?;
                return Ok(None);
            }
            // The daemon has read the order, but its disk may be slow to take the answer.
            None | Some(Answer::Taken) if began.elapsed() < timeout => {}
            None | Some(Answer::Taken) => {
                return Err("the member has not finished in time: read its log".into());
            }
            Some(Answer::Failed(reason)) => return Err(reason.into()),
            answer => return Ok(answer),
        }
        if began.elapsed() > TAKE_TIMEOUT && !std::mem::replace(&mut has_warned, true) {
            print_stderr("Still waiting for the member. If its daemon has stopped, start it again.");
        }
    }
}
