//! Detects requests that were applied before.
//!
//! Each run of a member is a session, in which the member numbers its requests. After a leader
//! change, the member sends all unanswered requests again, so the log may contain a request twice.
//! The second copy is ignored. Sessions are part of the replicated state, because all members must
//! ignore the same copies (Raft thesis, section 6.3).

use crate::proto::state;
use crate::replica::state::members::MEMBERS_MAX;
use std::collections::{BTreeMap, VecDeque};

/// Maximum distance between the number of a request and the floor of its session. Limits the size
/// of a session.
pub(crate) const WINDOW: u64 = 1 << 20;

/// Maximum number of sessions. The least recently used one is dropped. Each restart of a member
/// leaves an unused session, so the limit allows all members of the largest cluster to restart
/// three times before the session of an inactive member is dropped. All members must use the same
/// value.
const SESSIONS_MAX: usize = 4 * MEMBERS_MAX;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Session {
    floor: u64,
    /// Whether the request `floor + i` was applied.
    applied: VecDeque<bool>,
    last_index: u64,
}

/// The sessions by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sessions(BTreeMap<u64, Session>);

impl Sessions {
    /// Starts a batch of a session at a log index. The member will not send requests below `floor`
    /// again.
    pub(crate) fn open(&mut self, session: u64, floor: u64, index: u64) {
        if !self.0.contains_key(&session) && self.0.len() >= SESSIONS_MAX {
            let oldest = self.0.iter().min_by_key(|(id, s)| (s.last_index, **id)).map(|(id, _)| *id);
            if let Some(id) = oldest {
                self.0.remove(&id);
            }
        }
        let entry = self.0.entry(session).or_default();
        entry.last_index = index;
        if floor > entry.floor {
            let below = usize::try_from(floor - entry.floor).unwrap_or(usize::MAX).min(entry.applied.len());
            entry.applied.drain(..below);
            entry.floor = floor;
        }
    }

    /// Whether an applied entry contains a request of this session.
    pub(crate) fn contains(&self, session: u64) -> bool {
        self.0.contains_key(&session)
    }

    /// Whether a request was applied before.
    pub(crate) fn has_applied(&self, session: u64, number: u64) -> bool {
        let Some(entry) = self.0.get(&session) else { return false };
        let Some(offset) = number.checked_sub(entry.floor) else { return true };
        usize::try_from(offset)
            .ok()
            .and_then(|offset| entry.applied.get(offset))
            .is_some_and(|applied| *applied)
    }

    /// Marks a request as applied. Returns whether it must be applied now.
    pub(crate) fn admit(&mut self, session: u64, number: u64) -> bool {
        let Some(entry) = self.0.get_mut(&session) else { return false };
        let Some(offset) = number.checked_sub(entry.floor) else { return false };
        if offset >= WINDOW {
            return false;
        }
        let offset = offset as usize;
        if entry.applied.len() <= offset {
            entry.applied.resize(offset + 1, false);
        }
        !std::mem::replace(&mut entry.applied[offset], true)
    }

    pub(crate) fn to_records(&self) -> Vec<state::Session> {
        self.0
            .iter()
            .map(|(id, s)| state::Session {
                id: *id,
                floor: s.floor,
                applied: s
                    .applied
                    .iter()
                    .enumerate()
                    .filter(|(_, applied)| **applied)
                    .map(|(offset, _)| s.floor + offset as u64)
                    .collect(),
                last_index: s.last_index,
            })
            .collect()
    }

    pub(crate) fn from_records(records: &[state::Session]) -> Result<Self, String> {
        let mut sessions = BTreeMap::new();
        for record in records {
            let mut session =
                Session { floor: record.floor, applied: VecDeque::new(), last_index: record.last_index };
            for number in &record.applied {
                let offset = number.checked_sub(record.floor).filter(|o| *o < WINDOW);
                let offset = offset.ok_or_else(|| {
                    format!("session {:x}: request {number} is outside the window", record.id)
                })?;
                let offset = offset as usize;
                if session.applied.len() <= offset {
                    session.applied.resize(offset + 1, false);
                }
                session.applied[offset] = true;
            }
            sessions.insert(record.id, session);
        }
        Ok(Self(sessions))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_is_admitted_once_in_any_order() {
        let mut sessions = Sessions::default();
        sessions.open(7, 0, 1);
        assert!(sessions.admit(7, 2));
        assert!(sessions.admit(7, 0));
        assert!(!sessions.admit(7, 2));
        sessions.open(7, 2, 2);
        assert!(!sessions.admit(7, 1), "below the floor");
        assert!(!sessions.admit(7, 2));
        assert!(sessions.admit(7, 3));
        assert!(!sessions.admit(7, 2 + WINDOW));
    }

    #[test]
    fn a_moving_floor_keeps_the_applied_numbers() {
        let mut sessions = Sessions::default();
        sessions.open(7, 3, 1);
        assert!(sessions.admit(7, 6));
        // The second batch is a late copy.
        for floor in [5, 4] {
            sessions.open(7, floor, 2);
            assert_eq!(
                [4, 5, 6, 7].map(|number| sessions.has_applied(7, number)),
                [true, false, true, false]
            );
        }
        assert!(!sessions.has_applied(8, 0));
    }

    #[test]
    fn sessions_are_restored_from_records() {
        let mut sessions = Sessions::default();
        sessions.open(7, 5, 1);
        sessions.admit(7, 9);
        sessions.open(8, 0, 2);
        let restored = Sessions::from_records(&sessions.to_records()).unwrap();
        assert_eq!(sessions, restored);
        let bad = state::Session { id: 1, floor: 5, applied: vec![4], last_index: 0 };
        assert!(Sessions::from_records(&[bad]).is_err());
    }

    #[test]
    fn a_session_is_kept_while_all_other_members_restart_three_times() {
        let members = MEMBERS_MAX as u64;
        let mut sessions = Sessions::default();
        sessions.open(0, 0, 1);
        assert!(sessions.admit(0, 0));
        // All other members start, and restart three times, each time with a new session.
        for session in 1..=4 * (members - 1) {
            sessions.open(session, 0, 1 + session);
        }
        sessions.open(0, 0, 1_000);
        assert!(!sessions.admit(0, 0), "already applied");
    }

    #[test]
    fn an_old_session_stays_while_it_is_busy() {
        let mut sessions = Sessions::default();
        sessions.open(0, 0, 1);
        assert!(sessions.admit(0, 0));
        for id in 1..=2 * SESSIONS_MAX as u64 {
            sessions.open(id, 0, 2 * id);
            sessions.open(0, 0, 2 * id + 1);
            assert!(!sessions.admit(0, 0), "a resent write is applied again after {id} other sessions");
        }
    }

    #[test]
    fn the_least_recently_used_session_is_dropped_first() {
        let mut sessions = Sessions::default();
        for id in 0..=SESSIONS_MAX as u64 {
            sessions.open(id, 0, 100 + id);
            sessions.admit(id, 0);
        }
        assert!(!sessions.admit(0, 0), "dropped");
        assert!(!sessions.admit(1, 0), "already applied");
        assert_eq!(sessions.0.len(), SESSIONS_MAX);
    }
}
