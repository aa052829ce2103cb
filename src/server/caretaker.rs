//! The task behind a [`ServerHandle`](super::ServerHandle). It starts each member, and stops the last one.

use super::config::Config;
use super::error::{LeaveError, StartError};
use super::hosted::{await_abandoned_start, start_on_thread};
use super::recover::{RecoverError, RecoveryPlan};
use super::restarts::{Reason, Restarts};
use super::running::Server;
use super::slot::Slot;
use crate::member::{ServerError, StopCause};
use std::sync::Arc;
use tokio::sync::{SetOnce, mpsc, oneshot, watch};

/// What a handle asks of the task. Without a running member, the task drops the sender of the response.
pub(super) enum Request {
    Stop(Farewell),
    Plan(oneshot::Sender<Result<RecoveryPlan, RecoverError>>),
    /// The response comes when the old member is out of the slot.
    Recover(Box<RecoveryPlan>, oneshot::Sender<Result<(), RecoverError>>),
}

/// How the program stops its member.
#[derive(Clone, Copy)]
pub(super) enum Farewell {
    Shutdown,
    Leave,
}

/// What the task reports to the handles, besides the slot.
#[derive(Default)]
pub(super) struct Reports {
    /// See [`ServerHandle::recoveries`](super::ServerHandle::recoveries).
    pub(super) recoveries: watch::Sender<u64>,
    /// Set when the ports and the directory are free. `Ok` if the member has left its cluster.
    pub(super) closed: SetOnce<Result<(), LeaveError>>,
}

pub(super) struct Caretaker {
    pub(super) slot: Arc<Slot>,
    pub(super) reports: Arc<Reports>,
    pub(super) requests: mpsc::UnboundedReceiver<Request>,
}

/// What ends the time of one member.
enum Event {
    Restart(Reason, Option<oneshot::Sender<Result<(), RecoverError>>>),
    Stop(Farewell),
    End(ServerError),
}

impl Caretaker {
    pub(super) async fn run(mut self, config: Config) {
        let closed = self.keep_running(config).await;
        self.finish(closed);
    }

    async fn keep_running(&mut self, config: Config) -> Result<(), LeaveError> {
        let mut previous = None;
        loop {
            let (mut server, mut restarts) = self.start(&config, previous).await?;
            server.releases = self.slot.releases.clone();
            self.slot.fill(server.access());

            let event = tokio::select! {
                reason = Box::pin(restarts.await_reason(&server)) => {
                    reason.map_or_else(Event::End, |reason| Event::Restart(reason, None))
                }
                event = answer(&mut self.requests, &server) => event,
                name = self.slot.supervisor.await_panic() => Event::End(ServerError::panic_of(name)),
            };
            let (reason, response) = match event {
                Event::Restart(reason, response) => (reason, response),
                Event::Stop(farewell) => {
                    drop(restarts);
                    return stop(server, farewell).await;
                }
                Event::End(end) => {
                    drop(restarts);
                    // The program must not wait for a disk that hangs.
                    _ = self.slot.end.set(end.clone());
                    let stopped = stop(server, Farewell::Shutdown).await;
                    return end.into_failure().map_err(LeaveError::Stopped).and(stopped);
                }
            };

            // The count rises before any client can see the new history.
            if matches!(reason, Reason::Recover(..) | Reason::Superseded | Reason::Covered) {
                self.reports.recoveries.send_modify(|count| *count += 1);
            }
            self.slot.clear();
            if let Some(response) = response {
                _ = response.send(Ok(()));
            }
            restarts.stop(server, reason).await?;
            previous = Some(restarts);
        }
    }

    /// Starts the next member, unless the program stops it first.
    async fn start(
        &mut self,
        config: &Config,
        previous: Option<Restarts>,
    ) -> Result<(Server, Restarts), LeaveError> {
        let (settings, phase) = (config.clone(), self.slot.phase.clone());
        let start = start_on_thread(config, async move |tasks| {
            let mut restarts = if let Some(restarts) = previous {
                restarts
            } else {
                let (settings, warnings) = settings.choose_address(&phase).await;
                Restarts::new(settings, warnings, false)
            };
            loop {
                if let Some(server) = Box::pin(restarts.start(phase.clone(), tasks)).await? {
                    return Ok((server, restarts));
                }
            }
        });
        let stop = async { while !matches!(self.requests.recv().await, Some(Request::Stop(_)) | None) {} };
        tokio::select! {
            biased;
            () = stop => {}
            started = start => return started.map_err(|error| not_started(&error).into()),
        }
        await_abandoned_start(&config.data_dir()).await;
        Err(LeaveError::StillMember("it was still starting".to_owned()))
    }

    fn finish(&self, closed: Result<(), LeaveError>) {
        let end = match &closed {
            Err(LeaveError::Stopped(failure)) => failure.clone(),
            _ => ServerError::new(StopCause::Shutdown, "the member was shut down"),
        };
        _ = self.slot.end.set(end);
        _ = self.reports.closed.set(closed);
    }
}

impl Drop for Caretaker {
    /// Has no effect after [`Self::run`] has ended.
    fn drop(&mut self) {
        let text = "the task of the member has panicked, or its runtime has stopped";
        self.finish(Err(ServerError::new(StopCause::Internal, text).into()));
    }
}

/// Responds to the handles until one of them ends the time of this member.
async fn answer(requests: &mut mpsc::UnboundedReceiver<Request>, server: &Server) -> Event {
    loop {
        match requests.recv().await.unwrap_or(Request::Stop(Farewell::Shutdown)) {
            Request::Stop(farewell) => return Event::Stop(farewell),
            Request::Plan(response) => _ = response.send(server.plan_recovery().await),
            Request::Recover(plan, response) => match server.check_plan(&plan).await {
                Ok(()) => return Event::Restart(Reason::Recover(plan, None), Some(response)),
                refused => _ = response.send(refused),
            },
        }
    }
}

async fn stop(server: Server, farewell: Farewell) -> Result<(), LeaveError> {
    if server.is_removed() || matches!(farewell, Farewell::Leave) {
        return server.leave().await;
    }
    server.shutdown().await?;
    Err(LeaveError::StillMember("it was shut down before the call of `leave`".to_owned()))
}

fn not_started(error: &StartError) -> ServerError {
    ServerError::new(StopCause::NotStarted, error.to_string())
}
