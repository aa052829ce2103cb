//! The rare requests that change the cluster: its members, leader, users and version.

use super::Handle;
use crate::auth::{Auth, TokenChange};
use crate::member::driver::change::{Change, Changed};
use crate::member::driver::input::DriverInput;
use crate::member::error::{BackendError, MembersError};
use crate::member::ids;
use crate::member::view::Member;
use crate::proto::command::LimitChange;
use crate::replica::{HealingSettings, Input, MemberChange, MemberInfo, MigrationStep};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;

/// The pause after an announcement has failed.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(100);

impl Handle {
    pub(super) fn send(&self, input: DriverInput) -> Result<(), BackendError> {
        self.responsive()?.driver.try_send(input).map_err(|error| match error {
            TrySendError::Full(_) => BackendError::Overloaded,
            TrySendError::Closed(_) => BackendError::Stopped,
        })
    }

    /// Returns when this member has applied the change.
    async fn change(&self, change: Change) -> Result<Changed, BackendError> {
        let (reply, answer) = oneshot::channel();
        self.send(DriverInput::Change { change, reply })?;
        self.answer(answer).await?
    }

    /// Replaces the users and roles with a state that [`Auth::changed`] has returned. Returns
    /// `false` if others have changed them before.
    pub async fn change_auth(&self, auth: Auth) -> Result<bool, BackendError> {
        Ok(matches!(self.change(Change::Auth(Box::new(auth))).await?, Changed::Applied))
    }

    /// Adds or renews tokens. Returns `false` if the users have changed since the login.
    pub async fn change_tokens(&self, change: TokenChange) -> Result<bool, BackendError> {
        Ok(matches!(self.change(Change::Tokens(change)).await?, Changed::Applied))
    }

    /// Sets or removes the limit of a tenant. Returns `false` if there would be too many.
    pub async fn change_limit(&self, change: LimitChange) -> Result<bool, BackendError> {
        Ok(matches!(self.change(Change::Limit(change)).await?, Changed::Applied))
    }

    /// Applies a step of a migration from an etcd. A step that does not fit the state changes nothing,
    /// so look at the migration in [`Self::summary`] afterwards.
    pub async fn migrate(&self, step: MigrationStep) -> Result<(), BackendError> {
        self.change(Change::Migrate(step)).await.map(drop)
    }

    /// Enables the commands that all members support. Returns when this member has applied that.
    pub async fn finish_upgrade(&self) -> Result<(), BackendError> {
        self.change(Change::FinishUpgrade).await.map(drop)
    }

    /// Changes the members of the cluster. Returns when this member has applied the change.
    pub async fn change_members(&self, change: MemberChange) -> Result<Member, MembersError> {
        if let Some(refusal @ BackendError::Removed) = self.refusal() {
            return Err(refusal.into());
        }
        let removed_self = match change {
            MemberChange::Remove { id } if id == self.status().id => self.summary().members.get(&id).cloned(),
            _ => None,
        };
        match (self.change(Change::Members(change)).await, removed_self) {
            (Ok(Changed::Members(result)), _) => Ok(result?),
            (Ok(Changed::Applied | Changed::Outdated), _) => {
                unreachable!("the reply to another kind of change")
            }
            // This member may not receive the log entry that removes it. It then notices the
            // removal when the others reject its connections, and the request fails with this
            // error.
            (Err(BackendError::Removed), Some(member)) => Ok(member),
            (Err(error), _) => Err(error.into()),
        }
    }

    /// Sets the settings that this member gives to a cluster without any. An operator's change builds on them.
    pub(crate) fn set_first_healing(&self, settings: HealingSettings) {
        _ = self.0.first_healing.set(settings);
    }

    /// Changes some settings of self-healing. Returns when this member has applied the change.
    pub async fn configure_healing(&self, settings: HealingSettings) -> Result<(), MembersError> {
        let first = self.0.first_healing.get().copied();
        for change in
            MemberChange::configure(self.status().id, settings, self.summary().healing.is_some(), first)
        {
            self.change_members(change).await?;
        }
        tracing::info!(healing = ?self.summary().healing_settings(), "an operator has changed the settings of self-healing");
        Ok(())
    }

    /// Lets this member accept the messages of members that it does not list yet.
    pub(crate) fn introduce(&self, members: BTreeMap<u64, MemberInfo>) -> Result<(), BackendError> {
        self.send(DriverInput::Replica(Input::Introduced { members }))
    }

    /// Tells a member that has just started that its process has served clients before.
    pub(crate) fn end_probation(&self) {
        // If the queue is full, the probation ends in the usual way.
        _ = self.send(DriverInput::Replica(Input::HasServed));
    }

    /// Returns the id for a new member with these peer URLs.
    pub fn new_member_id(peer_urls: &[String]) -> u64 {
        ids::added_member_id(peer_urls, SystemTime::now())
    }

    /// Begins to transfer the leadership to a voter, if this member leads. [`Self::status`] shows the result.
    pub fn move_leader(&self, to: u64) -> Result<(), BackendError> {
        self.send(DriverInput::Replica(Input::MoveLeader { to }))
    }

    /// Announces the name and client URLs of this member to the cluster. Retries until the log
    /// entry is applied.
    pub(crate) async fn announce(&self, name: String, client_urls: Vec<String>) {
        while self
            .change(Change::Announce { name: name.clone(), client_urls: client_urls.clone() })
            .await
            .is_err()
        {
            tokio::time::sleep(ANNOUNCE_PAUSE).await;
        }
    }
}
