//! Applies membership changes to the state.
//!
//! Only the state decides whether a change is allowed, so that all members decide the same. If a
//! change would leave no reachable quorum, the leader proposes a refusal instead. The refusal is a
//! log entry too, because the client may be connected to another member.

use crate::proto::command::request::Body;
use crate::proto::command::{Batch, Change, ChangeKind, Refusal, RefusalReason};
use crate::replica::fatal::FatalError;
use crate::replica::log::position::LogPosition;
use crate::replica::state::conf_change::{configuration, decode_change};
use crate::replica::state::members::{ChangeError, MEMBERS_MAX, MemberInfo};
use crate::replica::state::version::CommandVersions;
use crate::replica::state::{State, codec};
use raft::eraftpb::{Entry, EntryType};
use std::sync::Arc;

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

        let members = Arc::make_mut(&mut self.members);
        let info = match change.kind() {
            ChangeKind::Add => {
                let info = MemberInfo {
                    peer_urls: change.peer_urls.clone(),
                    standby: change.standby,
                    ..MemberInfo::default()
                };
                members.insert(id, info.clone());
                info
            }
            ChangeKind::Remove => {
                self.removed.insert(id);
                self.acknowledged.remove(&id);
                members.remove(&id).unwrap_or_default()
            }
            kind => {
                let info = members.get_mut(&id).ok_or(ChangeError::NotFound)?;
                match kind {
                    ChangeKind::Update => info.peer_urls.clone_from(&change.peer_urls),
                    // A promotion. The leader gives a learner its vote when it is no longer a standby.
                    _ => info.standby = false,
                }
                info.clone()
            }
        };
        Ok((id, info))
    }

    /// Checks whether a change is allowed.
    pub(crate) fn check(&self, change: &Change) -> Result<(), ChangeError> {
        let id = change.member;
        let is_taken =
            |url: &String| self.members.iter().any(|(at, m)| *at != id && m.peer_urls.contains(url));
        if change.kind() == ChangeKind::Add {
            if self.members.contains_key(&id) || self.removed.contains(&id) || id == 0 {
                return Err(ChangeError::IdExists);
            }
            if self.members.len() >= MEMBERS_MAX {
                return Err(ChangeError::TooMany);
            }
        } else if self.removed.contains(&id) {
            return Err(ChangeError::Removed);
        } else if !self.members.contains_key(&id) {
            return Err(ChangeError::NotFound);
        }
        if !change.moved && change.peer_urls.iter().any(is_taken) {
            return Err(ChangeError::UrlExists);
        }
        match change.kind() {
            ChangeKind::Remove if self.membership.voters == [id] => Err(ChangeError::LastVoter),
            ChangeKind::Vote if !self.membership.learners.contains(&id) => Err(ChangeError::NotFound),
            ChangeKind::Unspecified => Err(ChangeError::NotFound),
            _ => Ok(()),
        }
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
            | Body::Tokens(_)
            | Body::Limit(_)
            | Body::EnableVersion(_)
            | Body::Migration(_) => None,
        }
    }
}

impl State {
    /// Applies log entries without `raft`, for a member that must continue without the others.
    /// Raft's configuration does not change.
    ///
    /// # Errors
    /// A newer program wrote the state or an entry, or an entry is invalid.
    pub fn replay(&mut self, entries: &[Entry]) -> Result<(), String> {
        self.try_replay(entries).map_err(|error| error.to_string())
    }

    fn try_replay(&mut self, entries: &[Entry]) -> Result<(), FatalError> {
        CommandVersions::default().check_all(self, entries)?;
        for entry in entries.iter().filter(|entry| entry.index > self.applied.index).collect::<Vec<_>>() {
            if entry.get_entry_type() == EntryType::EntryNormal {
                self.apply(entry)?;
            } else {
                let (_, batch, number, change) = decode_change(entry)?;
                let _ = self.apply_change_once(entry.index, &batch, number, &change);
                self.applied = LogPosition::of(entry);
            }
        }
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
