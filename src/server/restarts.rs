//! Decides when a process replaces its member by a new one: after a recovery, for a new address, and for its disk.
//!
//! The process repeats [`Restarts::start`], [`Restarts::await_reason`] and [`Restarts::stop`].

use super::config::Config;
use super::error::StartError;
use super::fleet::address_watch::AddressWatch;
use super::fleet::shared_machine::SharedMachine;
use super::launch::Purpose;
use super::orders::{Answer, Mailbox, Order};
use super::recover::RecoveryPlan;
use super::running::Server;
use super::start::follow::needs_operator;
use super::start::listen::KeptPorts;
use crate::member::{ServerError, StopCause};
use crate::storage::StorageError;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How often a process that cannot forward its clients asks a full cluster for a place.
const FULL_PAUSE: Duration = Duration::from_secs(2);

/// What a process keeps from one member to the next. Dropping it lets the ports close.
pub(super) struct Restarts {
    settings: Config,
    is_daemon: bool,
    /// The first start logs them.
    warnings: Vec<String>,
    machine: SharedMachine,
    address: AddressWatch,
    kept: KeptPorts,
    purpose: Purpose,
    /// The order of `quorate recover` that has caused the present start.
    order: Option<Order>,
}

/// Why a member must be replaced.
pub(super) enum Reason {
    /// It continues without the other members.
    Recover(Box<RecoveryPlan>, Option<Order>),
    /// Another member was recovered.
    Superseded,
    /// A mount has covered its data directory.
    Covered,
    /// Its disk has failed with this error.
    Disk(String),
    /// These settings have a better address.
    Moved(Box<Config>),
    /// The cluster has dropped it, and is full. Its clients are better off with the members than with its old data.
    CrowdedOut,
}

impl Restarts {
    pub(super) fn new(settings: Config, warnings: Vec<String>, is_daemon: bool) -> Self {
        let machine = SharedMachine::new(&settings, is_daemon);
        let address = AddressWatch::new(&settings, &machine);
        let kept = KeptPorts::default();
        Self { settings, is_daemon, warnings, machine, address, kept, purpose: Purpose::Run, order: None }
    }

    pub(super) fn machine(&self) -> &SharedMachine {
        &self.machine
    }

    /// Whether the member has given way, and no start can succeed until an operator acts.
    pub(super) fn needs_operator(&self) -> bool {
        needs_operator(&self.settings)
    }

    /// Starts a member, and blocks this thread while it reads the disk. See [`Server::launch`] for the arguments.
    ///
    /// Returns `None` if the address or the directory has changed meanwhile. The caller then starts again.
    pub(super) async fn start(
        &mut self,
        phase: watch::Sender<String>,
        tasks: &mut JoinSet<()>,
    ) -> Result<Option<Server>, StartError> {
        let Self { settings, warnings, machine, address, kept, purpose, order, .. } = self;
        let small_revisions = settings.small_revisions || order.is_some_and(|order| order.small_revisions);
        let config = Config { small_revisions, ..settings.clone() };
        let launch = launch_when_admitted(
            machine,
            &config,
            std::mem::take(warnings),
            purpose.clone(),
            phase,
            tasks,
            kept,
        );
        let may_move = !matches!(purpose, Purpose::Recover(_));
        let reason = tokio::select! {
            launched = launch => match launched {
                Ok(server) => return Ok(Some(server)),
                Err(StartError::Storage(lost @ (StorageError::Gone { .. } | StorageError::Covered { .. }))) => {
                    tracing::warn!("starting again: {lost}");
                    Reason::Covered
                }
                Err(error) => {
                    if let Some(order) = *order {
                        Mailbox::new(&config.data_dir()).reply(order, Answer::Failed(error.for_operator())).await;
                    }
                    return Err(error);
                }
            },
            moved = address.await_change(settings, None), if may_move => Reason::Moved(Box::new(moved)),
        };
        tasks.shutdown().await;
        self.prepare(reason);
        Ok(None)
    }

    /// Waits until the member must be replaced. Fails with its end if no other member may follow.
    pub(super) async fn await_reason(&mut self, server: &Server) -> Result<Reason, ServerError> {
        let (member, mailbox) = (server.handle(), Mailbox::new(&self.settings.data_dir()));
        let end = tokio::select! {
            end = member.ended() => end,
            moved = self.address.await_change(&self.settings, Some(&member)) => {
                return Ok(Reason::Moved(Box::new(moved)));
            }
            () = server.crowded_out() => return Ok(Reason::CrowdedOut),
            (order, plan) = await_recovery(&mailbox, server, self.order) => {
                return Ok(Reason::Recover(Box::new(plan), Some(order)));
            }
        };
        match end.cause() {
            StopCause::Superseded if !self.needs_operator() => Ok(Reason::Superseded),
            StopCause::Disk if server.is_covered() => {
                tracing::warn!("starting again: {end}");
                Ok(Reason::Covered)
            }
            StopCause::Disk if self.settings.can_join_by_itself() && self.settings.standby => {
                self.machine.remember_members(&member);
                Ok(Reason::Disk(end.to_string()))
            }
            _ => Err(end),
        }
    }

    /// Stops a member that must be replaced. After an error, no other member may follow.
    pub(super) async fn stop(&mut self, mut server: Server, reason: Reason) -> Result<(), ServerError> {
        let is_for_disk = matches!(reason, Reason::Covered | Reason::Disk(_));
        self.prepare(reason);
        match server.stop_at_once().await {
            Err(error) if error.cause() == StopCause::Disk && is_for_disk => Ok(()),
            Err(error) if error.cause() == StopCause::Superseded => Ok(()),
            stopped => stopped,
        }
    }

    /// Sets what the next start does.
    fn prepare(&mut self, reason: Reason) {
        (self.purpose, self.order) = (Purpose::Run, None);
        match reason {
            Reason::Recover(plan, order) => (self.purpose, self.order) = (plan.purpose(), order),
            Reason::Superseded => {}
            Reason::Covered => {
                // What the machine has learned belongs to the data that it has left.
                self.machine = SharedMachine::new(&self.settings, self.is_daemon);
                self.address = AddressWatch::new(&self.settings, &self.machine);
            }
            Reason::Disk(problem) => self.purpose = Purpose::AwaitDisk(problem),
            Reason::Moved(settings) => self.settings = *settings,
            Reason::CrowdedOut => self.purpose = Purpose::Forward,
        }
    }
}

/// Reports the end of the `last` recovery, and waits until an operator orders one.
async fn await_recovery(mailbox: &Mailbox, server: &Server, last: Option<Order>) -> (Order, RecoveryPlan) {
    if let Some(order) = last {
        let answer = server
            .announced()
            .await
            .map_or_else(|error| Answer::Failed(error.to_string()), |()| Answer::Done);
        mailbox.reply(order, answer).await;
    }
    mailbox.await_confirmation(server).await
}

/// Starts the member. While its cluster is full, a daemon forwards its clients, and any other process waits.
async fn launch_when_admitted(
    machine: &SharedMachine,
    config: &Config,
    mut warnings: Vec<String>,
    mut purpose: Purpose,
    phase: watch::Sender<String>,
    tasks: &mut JoinSet<()>,
    kept: &mut KeptPorts,
) -> Result<Server, StartError> {
    loop {
        let launch = Server::launch(
            config.clone(),
            std::mem::take(&mut warnings),
            machine,
            purpose.clone(),
            phase.clone(),
            tasks,
            kept,
        );
        let full = match Box::pin(launch).await {
            Err(full @ StartError::Full { .. }) if config.standby => full,
            launched => return launched,
        };
        // The tasks of the last attempt would still accept connections.
        tasks.shutdown().await;
        if machine.lock().can_forward() {
            purpose = Purpose::Forward;
        } else {
            phase.send_replace(format!("waiting for a place: {full}"));
            tokio::time::sleep(FULL_PAUSE).await;
        }
    }
}
