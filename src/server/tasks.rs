//! The background tasks of a member.

use crate::member::handle::Handle;
use crate::system::supervisor;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The tasks of a member on the runtime of its program, and the signal that ends them.
pub(super) struct Tasks<'a> {
    pub set: &'a mut JoinSet<()>,
    pub stop: watch::Sender<bool>,
}

impl Tasks<'_> {
    /// Completes when the member stops, or when its start has failed.
    pub(super) fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut stop = self.stop.subscribe();
        async move {
            let _ = stop.wait_for(|stop| *stop).await;
        }
    }

    /// Starts a task that follows the signal itself.
    pub(super) fn start(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.set.spawn(supervisor::task("server", task));
    }

    pub(super) fn spawn_until_stopped(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        let stopped = self.stopped();
        self.start(async move {
            tokio::select! {
                () = task => {}
                () = stopped => {}
            }
        });
    }

    /// Clients only leave a member whose port is closed. The request for the removal is still answered.
    pub(super) fn close_ports_after_end(&mut self, handle: &Handle) {
        let (member, stop) = (handle.clone(), self.stop.clone());
        self.spawn_until_stopped(async move {
            member.ended().await;
            stop.send_replace(true);
        });
    }
}
