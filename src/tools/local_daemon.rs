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

/// The data directory of the package.
pub(super) const PACKAGE_DIR: &str = "/var/lib/quorate";

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the daemon may take to read an order. It looks twice a second, but its disk may be slow.
const TAKE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) const NO_DAEMON: &str = "no daemon answers in this data directory. Start it, and try again";

#[derive(clap::Args)]
pub(super) struct DataDirArgs {
    /// The running member's data directory [default: /var/lib/quorate or ./NAME.etcd]
    #[arg(env = "ETCD_DATA_DIR", value_name = "DATA-DIR")]
    data_dir: Option<PathBuf>,
    /// The data directory as a flag, which overrides the argument and the environment
    #[arg(long = "data-dir", value_name = "DIR")]
    data_dir_flag: Option<PathBuf>,
}

impl DataDirArgs {
    pub(super) fn mailbox(&self) -> Result<Mailbox, Failure> {
        let given = self.data_dir_flag.as_ref().or(self.data_dir.as_ref());
        let dir = given.cloned().map_or_else(usual_dir, Ok)?;
        // This also reports a directory that this user may not write.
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

/// The directory of the package, or else the one that a daemon without `-data-dir` has created here.
fn usual_dir() -> Result<PathBuf, Failure> {
    if let Some(dir) = [PACKAGE_DIR, "default.etcd"].map(PathBuf::from).into_iter().find(|dir| dir.exists()) {
        return Ok(dir);
    }
    let names = std::fs::read_dir(".").into_iter().flatten().flatten().map(|entry| entry.file_name());
    let mut dirs = names.map(PathBuf::from).filter(|dir| dir.extension().is_some_and(|end| end == "etcd"));
    match (dirs.next(), dirs.next()) {
        (Some(only), None) => Ok(only),
        _ => Err("name the data directory of the member. By default, it is NAME.etcd in the daemon's working directory"
            .into()),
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
