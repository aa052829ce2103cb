//! The health of an embedded member.

use super::error::Error;
use super::local::Local;
use crate::frontend::Front;
use crate::server::{Server, ServerHandle};

impl Server {
    /// Checks whether this member serves reads and writes now, as `/health` does. It does not wait.
    ///
    /// Use it for a readiness probe, so that an update waits until the cluster can lose the next member.
    /// A liveness probe must fail only for [`Error::Stopped`].
    ///
    /// Both sides of a split brain are healthy. [`Server::metrics`] then has `quorate_alarm{type="SPLIT"} 1`.
    ///
    /// # Errors
    /// - [`Error::Stopped`]: it never will again.
    /// - [`Error::NoQuorum`]: it has no leader, is cut off, or is behind. A standby that keeps up is healthy.
    /// - [`Error::NoSpace`]: only reads and deletes work.
    /// - [`Error::Unavailable`]: it has just started, and the cluster cannot lose another member yet. Or it
    ///   has another problem, such as a disk or a consensus thread that hangs.
    pub fn health(&self) -> Result<(), Error> {
        self.handle().end().map_or_else(|| check(&self.front), |end| Err(Error::Stopped(end)))
    }
}

impl ServerHandle {
    /// Like [`Server::health`]. During a start, [`Error::Unavailable`] says what the member waits for.
    ///
    /// It fails with [`Error::Stopped`] only if no restart follows.
    pub fn health(&self) -> Result<(), Error> {
        let member = Local::Restarting(self.slot.clone());
        let health = member.serving().and_then(|member| check(&member.front));
        member.end().map_or(health, |end| Err(Error::Stopped(end)))
    }
}

fn check(front: &Front) -> Result<(), Error> {
    front.checks().into_iter().try_for_each(|check| match check {
        (_, None) => Ok(()),
        ("leader" | "caught-up", Some(problem)) => Err(Error::NoQuorum(problem)),
        ("writes", Some(problem)) => Err(Error::NoSpace(problem)),
        (_, Some(problem)) => Err(Error::Unavailable(problem)),
    })
}
