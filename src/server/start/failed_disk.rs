//! Keeps the daemon of a fleet running while the disk of its member hangs, is read-only, or reports errors.
//!
//! The programs of its machine know no other member, and need no disk. So the start waits instead of failing, and the
//! `detour` forwards them meanwhile. The daemon holds no files open then, so an operator can unmount and repair the disk.

use crate::member::handle::Handle;
use crate::server::StartError;
use crate::storage::{self, Anchor, StorageError};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

/// The pause before the next start after an error. Each start may read all data.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// A disk hangs if it takes this many election timeouts for the fsync of a start.
const HANG_TIMEOUTS: u32 = 3;

/// How often a start that waits looks at its directory.
const LOSS_INTERVAL: Duration = Duration::from_secs(1);

const HANGS: &str = "the disk of this member does not finish its writes";

/// What a start knows about the disk of a member that has data.
pub(in crate::server) struct FailedDisk {
    /// `None` if the start must fail instead of waiting.
    data_dir: Option<PathBuf>,
    problem: Option<String>,
    /// An fsync that has not returned.
    hanging: Option<JoinHandle<()>>,
}

impl FailedDisk {
    /// For a process that cannot forward its clients.
    pub(in crate::server) fn never() -> Self {
        Self { data_dir: None, problem: None, hanging: None }
    }

    /// Finds out whether the disk hangs, because the rest of the start would hang with it. `problem` is the error that has
    /// stopped the last member of this process.
    pub(in crate::server) async fn probe(
        data_dir: PathBuf,
        problem: Option<String>,
        election_timeout: Duration,
    ) -> Self {
        let path = data_dir.clone();
        let mut sync = spawn_blocking(move || storage::try_sync(&path));
        let hanging = timeout(election_timeout * HANG_TIMEOUTS, &mut sync).await.is_err().then_some(sync);
        let problem = problem.or_else(|| hanging.as_ref().map(|_| HANGS.to_owned()));
        Self { data_dir: Some(data_dir), problem, hanging }
    }

    pub(in crate::server) fn has_problem(&self) -> bool {
        self.problem.is_some()
    }

    /// Whether the start waits because of this error, instead of failing.
    pub(in crate::server) fn takes(&mut self, error: &StartError) -> bool {
        use StorageError::{Io, NoSpace, ReadOnly, Unreadable};
        let is_of_disk = matches!(
            error,
            StartError::Storage(Io { .. } | NoSpace { .. } | ReadOnly { .. } | Unreadable { .. })
        );
        let is_taken = is_of_disk && self.data_dir.is_some();
        if is_taken {
            self.problem = Some(error.for_operator());
        }
        is_taken
    }

    /// Reports the problem, and returns when the next attempt is due.
    pub(in crate::server) async fn wait(&mut self, handle: &Handle, phase: &watch::Sender<String>) {
        let Some((problem, data_dir)) = self.problem.take().zip(self.data_dir.as_ref()) else { return };
        let report = |problem: String| {
            if *phase.borrow() != problem {
                tracing::error!("this member waits for its disk: {problem}");
            }
            phase.send_replace(problem);
            handle.set_waits_for_disk();
        };
        report(problem);
        match self.hanging.take() {
            Some(sync) => _ = sync.await,
            None => sleep(RETRY_PAUSE).await,
        }
        // The volume may be unmounted for its repair.
        while !storage::has_member(data_dir) {
            report(format!(
                "{} has no data: mount its volume again, or restart the daemon to join as a new member",
                data_dir.display()
            ));
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Returns when the locked directory of a start is deleted, or covered by a mount.
pub(in crate::server) async fn await_loss(anchor: Option<Arc<Anchor>>) -> StorageError {
    let Some(anchor) = anchor else { return std::future::pending().await };
    loop {
        sleep(LOSS_INTERVAL).await;
        let anchor = Arc::clone(&anchor);
        if let Ok(Err(lost)) = spawn_blocking(move || anchor.check()).await {
            return lost;
        }
    }
}
