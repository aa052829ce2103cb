//! The children of the tool that do not belong to its job, as after `tunnel & exec quorate ctl lock`.
//!
//! While the supervisor runs, it adopts all orphans of the job. So every other child of the tool is foreign then.
//! When the supervisor ends, the tool inherits the rest of the job, and must tell it from these.

use crate::tools::cli::descendants;
use rustix::process::{Pid, getpid};
use std::convert::Infallible;
use std::time::Duration;

/// Time between two looks at the children. A foreign orphan that arrives within this time before the supervisor
/// is killed is taken for a part of the job.
const INTERVAL: Duration = Duration::from_secs(1);

/// `None` if the tool cannot have foreign children. The tool never reaps them, so their IDs stay reserved.
pub(super) struct ForeignChildren(Option<Vec<Pid>>);

impl ForeignChildren {
    /// Call this before the tool starts a process. Process 1 may inherit orphans at any time.
    pub(super) fn find() -> Self {
        Self((descendants::has_children() || getpid().is_init()).then(|| children_except(&[])))
    }

    /// Adds the orphans that foreign processes leave to the tool.
    pub(super) async fn track(&mut self, supervisor: Option<Pid>) -> Infallible {
        while let (Some(known), Some(supervisor)) = (&mut self.0, supervisor) {
            let found = children_except(&[supervisor]);
            if descendants::is_child_running(supervisor) != Some(true) {
                break;
            }
            *known = found;
            tokio::time::sleep(INTERVAL).await;
        }
        std::future::pending().await
    }

    pub(super) fn pids(&self) -> Option<&[Pid]> {
        self.0.as_deref()
    }
}

fn children_except(own: &[Pid]) -> Vec<Pid> {
    descendants::list(own).iter().filter(|process| process.is_child).map(|process| process.pid).collect()
}
