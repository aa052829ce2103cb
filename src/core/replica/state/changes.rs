//! Applies membership changes to the state.
//!
//! Only the state decides whether a change is allowed, so that all members decide the same. If a
//! change would leave no reachable quorum, the leader proposes a refusal instead. The refusal is a
//! log entry too, because the client may be connected to another member.

use crate::proto::command::request::Body;
use crate::proto::command::{Batch, Change, ChangeKind, Refusal, RefusalReason};
use crate::proto::state::StandbyKind;
use crate::replica::fatal::FatalError;
use crate::replica::log::position::LogPosition;
use crate::replica::state::conf_change::{configuration, decode_change, reconfigure};
use crate::replica::state::healing::{
    HEALING_VERSION, Healing, PLACES_VERSION, SIZE_VERSION, intended_voters,
};
use crate::replica::state::members::{ChangeError, MEMBERS_MAX, MemberInfo};
use crate::replica::state::version::CommandVersions;
use crate::replica::state::{State, codec};
use raft::eraftpb::{Entry, EntryType};
use std::sync::Arc;

fn zone_of(join: &Change) -> &str {
    join.description.as_ref().map_or("", |description| &description.zone)
}

fn reason(refusal: &Refusal) -> ChangeError {
    match refusal.reason() {
        RefusalReason::LastVoter => ChangeError::LastVoter,
        RefusalReason::NoQuorum | RefusalReason::Unspecified => {
            ChangeError::NoQuorum { voters: refusal.voters, reachable: refusal.in_reach }
        }
    }
}

impl State {
    /// Applies a change to the list of members. If the entry also changes raft's configuration, the
    /// caller must apply that change if and only if this returns `Ok`.
    pub(crate) fn change(&mut self, change: &Change) -> Result<(u64, MemberInfo), ChangeError> {
        let id = change.member;
        self.check(change)?;

        let listed = self.members.get(&id).cloned().unwrap_or_default();
        let was_standby = listed.standby;
        let info = self.info_after(change, listed);
        match change.kind() {
            ChangeKind::Configure => self.configure_healing(change),
            ChangeKind::Remove | ChangeKind::Drop => {
                if change.kind() == ChangeKind::Remove {
                    Arc::make_mut(&mut self.removed).insert(id);
                }
                self.acknowledged.remove(&id);
                Arc::make_mut(&mut self.members).remove(&id);
            }
            _ => drop(Arc::make_mut(&mut self.members).insert(id, info.clone())),
        }

        // A voter that an operator adds raises the size. One that is removed leaves a place for a standby.
        let changes_size = match change.kind() {
            ChangeKind::Add | ChangeKind::Remove => !info.standby,
            ChangeKind::Promote => was_standby,
            _ => false,
        };
        if changes_size && let Some(healing) = &mut self.healing {
            let kept = if self.enabled_version >= SIZE_VERSION { healing.size } else { 0 };
            healing.size = intended_voters(&self.members).max(kept);
        }
        Ok((id, info))
    }

    /// Returns the properties of a member after a change.
    fn info_after(&self, change: &Change, mut info: MemberInfo) -> MemberInfo {
        match change.kind() {
            ChangeKind::Add => {
                info.peer_urls.clone_from(&change.peer_urls);
                info.standby = change.standby;
                // Earlier logs add the machines that join with the token in the same way.
                if change.standby && self.enabled_version >= HEALING_VERSION {
                    info.standby_kind = StandbyKind::Manual;
                }
            }
            ChangeKind::Join => {
                let newcomer = change.newcomer.unwrap_or_default();
                info.peer_urls.clone_from(&change.peer_urls);
                info.incarnation = newcomer.incarnation;
                info.description.declines_vote = newcomer.declines_vote;
                // The machine may never answer. Without its zone, the next one of that zone would get a place too.
                if self.enabled_version >= PLACES_VERSION {
                    zone_of(change).clone_into(&mut info.description.zone);
                }
                (info.standby, info.standby_kind) = (true, StandbyKind::Spare);
            }
            ChangeKind::Update => info.peer_urls.clone_from(&change.peer_urls),
            // After a promotion, the leader gives the learner its vote when it has caught up.
            ChangeKind::Promote | ChangeKind::Vote => {
                (info.standby, info.standby_kind) = (false, StandbyKind::Unknown);
            }
            ChangeKind::Demote => (info.standby, info.standby_kind) = (true, StandbyKind::Spare),
            ChangeKind::Describe => {
                info.description = change.description.clone().unwrap_or_default();
                if info.standby && info.standby_kind == StandbyKind::Unknown && info.description.has_token {
                    info.standby_kind = StandbyKind::Spare;
                }
            }
            ChangeKind::Remove | ChangeKind::Drop | ChangeKind::Configure | ChangeKind::Unspecified => {}
        }
        info
    }

    fn configure_healing(&mut self, change: &Change) {
        if !(change.only_if_unset && self.healing.is_some()) {
            self.healing = Some(self.healing_settings().changed(&change.healing.unwrap_or_default()));
        }
    }

    fn healing_settings(&self) -> Healing {
        Healing::or_defaults(self.healing, &self.members)
    }

    /// Checks whether a change is allowed.
    pub(crate) fn check(&self, change: &Change) -> Result<(), ChangeError> {
        let (id, kind) = (change.member, change.kind());
        match kind {
            ChangeKind::Configure => return Ok(()),
            ChangeKind::Join => return self.check_newcomer(change),
            ChangeKind::Add if self.members.contains_key(&id) || self.removed.contains(&id) || id == 0 => {
                return Err(ChangeError::IdExists);
            }
            ChangeKind::Add if self.members.len() >= MEMBERS_MAX => return Err(ChangeError::TooMany),
            ChangeKind::Add => {}
            _ if self.removed.contains(&id) => return Err(ChangeError::Removed),
            _ if !self.members.contains_key(&id) => return Err(ChangeError::NotFound),
            _ => {}
        }

        let is_taken =
            |url: &String| self.members.iter().any(|(at, m)| *at != id && m.peer_urls.contains(url));
        if !change.moved && change.peer_urls.iter().any(is_taken) {
            return Err(ChangeError::UrlExists);
        }
        match kind {
            ChangeKind::Remove | ChangeKind::Demote if self.membership.voters == [id] => {
                Err(ChangeError::LastVoter)
            }
            ChangeKind::Vote if !self.membership.learners.contains(&id) => Err(ChangeError::NotFound),
            ChangeKind::Demote if !self.membership.voters.contains(&id) => Err(ChangeError::NotFound),
            // An operator may have promoted it since the leader decided.
            ChangeKind::Drop if !self.members[&id].is_spare() => Err(ChangeError::NotFound),
            ChangeKind::Unspecified => Err(ChangeError::NotFound),
            _ => Ok(()),
        }
    }

    fn check_newcomer(&self, join: &Change) -> Result<(), ChangeError> {
        let (id, newcomer) = (join.member, join.newcomer.unwrap_or_default());
        if self.removed.contains(&id) {
            return Err(ChangeError::Removed);
        }
        if self.members.contains_key(&id) || id == 0 {
            return Err(ChangeError::IdExists);
        }
        let mut healing = self.healing_settings();
        if self.enabled_version < PLACES_VERSION && !healing.is_on {
            healing.members_max = MEMBERS_MAX;
        }
        healing.check_token_suffices(self.auth.enabled, newcomer.is_certified)?;
        let has_place = healing.has_place(&self.members, self.enabled_version, &newcomer, zone_of(join));
        if has_place { Ok(()) } else { Err(ChangeError::TooMany) }
    }

    /// Applies a membership request in a normal entry. Returns `None` if the request is of another
    /// kind.
    pub(crate) fn change_in_entry(&mut self, body: &Body) -> Option<Result<(u64, MemberInfo), ChangeError>> {
        match body {
            Body::Change(change) if configuration(change).is_none() => Some(self.change(change)),
            // The other changes also change raft's configuration, and are never in a normal entry.
            Body::Change(_) => Some(Err(ChangeError::NotFound)),
            Body::Refusal(refusal) => Some(Err(reason(refusal))),
            Body::Write(_)
            | Body::WriteV3(_)
            | Body::Announce(_)
            | Body::Auth(_)
            | Body::AuthChange(_)
            | Body::Tokens(_)
            | Body::Limit(_)
            | Body::EnableVersion(_)
            | Body::Migration(_) => None,
        }
    }
}

impl State {
    /// Applies log entries without `raft`, for a member that must continue without the others.
    ///
    /// # Errors
    /// A newer program wrote the state or an entry, or an entry is invalid.
    pub fn replay(&mut self, entries: &[Entry]) -> Result<(), String> {
        self.replay_with(&CommandVersions::default(), entries).map_err(|error| error.to_string())
    }

    /// Like [`Self::replay`], for a program with these command versions.
    ///
    /// # Errors
    /// See there.
    pub fn replay_with(&mut self, versions: &CommandVersions, entries: &[Entry]) -> Result<(), FatalError> {
        versions.check_all(self, entries)?;
        for entry in entries.iter().filter(|entry| entry.index > self.applied.index).collect::<Vec<_>>() {
            if entry.get_entry_type() == EntryType::EntryNormal {
                self.apply(entry)?;
            } else {
                self.replay_change(entry)?;
            }
        }
        Ok(())
    }

    /// Applies a configuration change without `raft`. The configuration must follow, because it decides whether
    /// the next change is allowed.
    pub(crate) fn replay_change(&mut self, entry: &Entry) -> Result<(), FatalError> {
        let (_, batch, number, change) = decode_change(entry)?;
        if let Some(Ok(_)) = self.apply_change_once(entry.index, &batch, number, &change) {
            reconfigure(&mut self.membership, &change);
        }
        self.applied = LogPosition::of(entry);
        Ok(())
    }

    /// Applies the request of an entry that changes raft's configuration, but not that change.
    /// Returns `None` if the request was applied before.
    pub(crate) fn apply_change_once(
        &mut self,
        index: u64,
        batch: &Batch,
        number: u64,
        change: &Change,
    ) -> Option<Result<(u64, MemberInfo), ChangeError>> {
        if batch.session != codec::NO_SESSION {
            self.sessions.open(batch.session, batch.floor, index);
            if !self.sessions.admit(batch.session, number) {
                return None;
            }
        }
        Some(self.change(change))
    }
}
