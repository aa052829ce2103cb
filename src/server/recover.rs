//! Lets one member continue alone after its cluster has lost its quorum for good.

use super::error::StartError;
use super::launch::Purpose;
use super::running::Server;
use crate::replica::Survivors;
use futures_util::future::BoxFuture;
use std::fmt;

/// What a recovery from one member would do. It displays a text for the person who must decide.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    name: String,
    survivors: Survivors,
    heals: bool,
}

/// The reason why [`Server::plan_recovery`] or [`Server::recover`] has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// This member must not continue alone, for example because another one has a leader. Nothing has changed.
    #[error("{0}")]
    Refused(String),
    /// The member has stopped for the recovery, and could not start again.
    #[error(transparent)]
    Start(#[from] StartError),
}

impl RecoveryPlan {
    /// The names, roles and peer URLs of the members that have not answered.
    #[must_use]
    pub fn missing(&self) -> &[String] {
        &self.survivors.missing
    }
}

impl fmt::Display for RecoveryPlan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, survivors: Survivors { last, missing, answering }, heals } = self;
        let list = |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        writeln!(out, "{name} would continue alone, with its log up to entry {last}.")?;
        writeln!(out, "Other members that answer: {}.", list(answering))?;
        writeln!(out, "Missing members: {}.", list(missing))?;
        writeln!(
            out,
            "Writes that only the missing members have stored are lost, even if they were acknowledged."
        )?;
        writeln!(out, "If the missing members still run elsewhere, there will be two clusters.")?;
        if *heals {
            write!(out, "Each member that reaches {name} moves its data aside, and joins it.")
        } else {
            write!(out, "Each member that reaches {name} stops. You must add those machines again.")
        }
    }
}

impl Server {
    /// Asks the other members whether this one may continue without them. Changes nothing.
    ///
    /// # Errors
    /// [`RecoverError::Refused`] if a member has a leader or a newer log, or if those that answer are a quorum.
    /// The text names the member to use instead.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect on the cluster.
    pub async fn plan_recovery(&self) -> Result<RecoveryPlan, RecoverError> {
        self.survey().await
    }

    /// Makes this member the only one of its cluster, after a majority of the voters is lost for good.
    ///
    /// **Writes that only the missing members have stored are lost.** So show the plan to a person first, and never
    /// call this from a timer: members that only seem to be lost would be a second cluster.
    ///
    /// The member stops, and starts again. Clients from [`Server::client`] end with it, as after a shutdown, so get
    /// new ones. The other members stop with [`StopCause::Superseded`](crate::StopCause) when they reach this one.
    ///
    /// ```no_run
    /// # async fn example(server: &mut quorate::Server, ask: fn(&str) -> bool) -> Result<(), quorate::RecoverError> {
    /// let plan = server.plan_recovery().await?;
    /// if ask(&plan.to_string()) {
    ///     server.recover(&plan).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The members are asked again, and the call is refused unless that gives the same plan. So a repeated call
    /// changes nothing.
    ///
    /// # Cancel safety
    /// **Dropping the future can leave the member stopped,** with or without the recovery. So run this call
    /// in a task of its own, and not under a timeout or directly in an HTTP route. If it was dropped and
    /// [`Server::health`] reports a stop, call [`Server::shutdown`] and [`Server::start`], and plan again.
    pub async fn recover(&mut self, plan: &RecoveryPlan) -> Result<(), RecoverError> {
        self.restart_alone(plan).await
    }

    fn survey(&self) -> BoxFuture<'_, Result<RecoveryPlan, RecoverError>> {
        Box::pin(async move {
            let refused = |reason: &dyn fmt::Display| RecoverError::Refused(reason.to_string());
            let assessed = self.handle.assess_recovery().await.map_err(|error| refused(&error))?;
            let survivors = assessed.map_err(|obstacle| refused(&obstacle))?;
            Ok(RecoveryPlan { name: self.config.name.clone(), survivors, heals: self.rejoins_by_itself() })
        })
    }

    /// Fails unless a new survey gives the same plan.
    pub(super) async fn check_plan(&self, plan: &RecoveryPlan) -> Result<(), RecoverError> {
        if self.survey().await? == *plan {
            return Ok(());
        }
        Err(RecoverError::Refused("the members or the log have changed meanwhile: begin again".to_owned()))
    }

    /// Whether the machines of this cluster join it without an operator.
    pub(super) fn rejoins_by_itself(&self) -> bool {
        self.handle.summary().healing_settings().is_on && self.config.can_join_by_itself()
    }

    fn restart_alone<'a>(&'a mut self, plan: &'a RecoveryPlan) -> BoxFuture<'a, Result<(), RecoverError>> {
        Box::pin(async move {
            self.check_plan(plan).await?;
            self.releases.send_replace(true);
            // If the member has failed meanwhile, the start finds out whether its data is usable.
            _ = self.stop_at_once().await;
            *self = Self::start_on_thread((*self.config).clone(), Purpose::Recover).await?;
            Ok(())
        })
    }
}
