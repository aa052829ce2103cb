//! Lets one member continue alone after its cluster has lost its quorum for good.

use super::error::StartError;
use super::launch::Purpose;
use super::running::Server;
use super::start::follow::way_back;
use crate::member::ServerError;
use crate::replica::{Obstacle, Survivors};
use futures_util::future::BoxFuture;
use std::fmt;

/// What a recovery from one member would do. It displays a text for the person who must decide.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    name: String,
    survivors: Survivors,
    heals: bool,
    /// The value of `--newcomers` that the other machines need, if the present one refuses them.
    needed_newcomers: Option<&'static str>,
    /// The peer URL of this member, if new machines look for their cluster only at machines that are missing.
    unlisted_url: Option<String>,
    /// The peer URL of this member, if a list of members has another one. The others then do not follow the recovery.
    new_url: Option<String>,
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
    /// The same for the member of a [`ServerHandle`](crate::ServerHandle), which has then stopped for good.
    #[error(transparent)]
    Stopped(ServerError),
}

impl RecoveryPlan {
    /// The names, roles and peer URLs of the members that have not answered.
    #[must_use]
    pub fn missing(&self) -> &[String] {
        &self.survivors.missing
    }

    pub(super) fn purpose(&self) -> Purpose {
        Purpose::Recover(self.survivors.clone())
    }
}

impl fmt::Display for RecoveryPlan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, survivors: Survivors { last, missing, answering, .. }, heals, .. } = self;
        let list = |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        writeln!(out, "{name} would continue alone, with its log up to entry {last}.")?;
        writeln!(out, "Other members that answer: {}.", list(answering))?;
        writeln!(out, "Missing members: {}.", list(missing))?;
        writeln!(
            out,
            "Writes that only the missing members have stored are lost, even if they were acknowledged."
        )?;
        for removed in &self.survivors.removed_with_more {
            writeln!(
                out,
                "Warning: the removed member {removed} has a newer log, whose last writes are lost too. To keep them, stop \
                 it first, and save its data with `quorate backup --data-dir`."
            )?;
        }
        writeln!(out, "If the missing members still run elsewhere, there will be two clusters.")?;
        if answering.is_empty() && !missing.is_empty() {
            writeln!(
                out,
                "No other member has answered, so check first whether their addresses have changed. Recover only one \
                 machine."
            )?;
        }
        if !heals {
            return write!(out, "Each member that reaches {name} stops. You must add those machines again.");
        }
        if let Some(url) = &self.unlisted_url {
            writeln!(
                out,
                "No machine of the list answers. Until one of them runs again, other new machines need ETCD_PEERS={url}."
            )?;
        }
        match (&self.new_url, self.needed_newcomers) {
            (Some(url), _) => write!(
                out,
                "The members do not list {name} at its present address, {url}. They cannot tell this recovery from one \
                 of a copy for practice, so they do not follow it.\nUnless this is such a copy, do this afterwards on \
                 each other machine that `quorate status` does not list: stop the daemon, move its data directory \
                 away, and start it again. Keep that directory, because it may have the only copy of some writes."
            )?,
            (None, None) => {
                write!(out, "Each member that reaches {name} moves its data aside, and joins it.")?;
            }
            (None, Some(_)) => write!(
                out,
                "Each member that reaches {name} moves its data aside, but the cluster admits no newcomers."
            )?,
        }
        let Some(rule) = self.needed_newcomers else { return Ok(()) };
        write!(
            out,
            "\nAfter the recovery, run `quorate healing --newcomers {rule}` as root, and set it back when all have joined."
        )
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
    /// call this from a timer: members that only seem to be lost would cause a split brain.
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
    /// The call asks the members again, and fails unless their answers lead to the same plan. So a
    /// repeated call changes nothing.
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
            match assessed.verdict {
                Ok(survivors) => Ok(self.plan_for(survivors, &assessed.listed_urls)),
                Err(obstacle @ Obstacle::NoData) => {
                    Err(refused(&format!("{obstacle}{}", way_back(&self.config.data_dir()))))
                }
                Err(obstacle) => Err(refused(&obstacle)),
            }
        })
    }

    fn plan_for(&self, survivors: Survivors, listed_urls: &[Vec<String>]) -> RecoveryPlan {
        let (config, summary) = (&self.config, self.handle.summary());
        let (healing, is_certified) = (summary.healing_settings(), config.checks_peer_certificates());
        let refusal = healing.check_token_suffices(summary.auth.enabled, is_certified).err();
        let own_urls = config.own_peer_urls();
        let mut listed = config.initial_cluster.iter().flat_map(|it| &it.peer_urls).map(ToString::to_string);
        let list_is_missing = config.has_list_for_token()
            && !listed.any(|url| own_urls.contains(&url) || survivors.answering_urls.contains(&url));
        let has_moved = listed_urls.iter().any(|urls| !urls.iter().any(|url| own_urls.contains(url)));
        RecoveryPlan {
            name: config.name.clone(),
            survivors,
            heals: healing.is_on && config.can_join_by_itself(),
            needed_newcomers: refusal
                .map(|_| if summary.auth.enabled && !is_certified { "open" } else { "guarded" }),
            new_url: has_moved.then(|| own_urls.join(",")),
            unlisted_url: own_urls.into_iter().next().filter(|_| list_is_missing),
        }
    }

    /// Fails unless a new survey gives the same plan.
    pub(super) async fn check_plan(&self, plan: &RecoveryPlan) -> Result<(), RecoverError> {
        if self.survey().await? == *plan {
            return Ok(());
        }
        Err(RecoverError::Refused("the members or the log have changed meanwhile: begin again".to_owned()))
    }

    fn restart_alone<'a>(&'a mut self, plan: &'a RecoveryPlan) -> BoxFuture<'a, Result<(), RecoverError>> {
        Box::pin(async move {
            self.check_plan(plan).await?;
            self.releases.send_replace(true);
            // If the member has failed meanwhile, the start finds out whether its data is usable.
            _ = self.stop_at_once().await;
            *self = Self::start_for((*self.config).clone(), plan.purpose()).await?;
            Ok(())
        })
    }
}
