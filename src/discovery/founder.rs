//! The decisions of a machine that wants to be an initial member. Contains no I/O.

use super::error::DiscoveryError;
use super::registry::{FoundMember, LocalMember, Progress, Registry};
use super::waiting_room::{Room, Visit};
use std::collections::BTreeMap;

/// One process that waits at a token.
#[derive(Clone, Debug)]
pub(super) struct Founder {
    pub(super) name: String,
    /// The value of its registration.
    pub(super) value: String,
    /// The ID that etcd would derive from its URLs. Any machine at this address has the same one.
    pub(super) derived_id: u64,
    /// The ID that its data directory has stored.
    pub(super) stored_id: Option<u64>,
    /// It has seen its own entry in the waiting room.
    pub(super) has_entered: bool,
}

/// The next thing to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Create these registrations, by ID.
    Register(Vec<(u64, String)>),
    /// Replace the waiting room, unless it has changed.
    WriteRoom(Room),
    /// Read again after a change. This many machines are there.
    Wait { present: usize, is_in_room: bool },
    /// Start with this ID and these members.
    Start(u64, BTreeMap<u64, FoundMember>),
}

impl Founder {
    /// `room` is `None` if the service has no waiting rooms. Without `takes_stored_ids`, a new registration gets the
    /// derived ID, as in etcd.
    pub(super) fn next_step(
        &mut self,
        registry: &Registry,
        room: Option<&Room>,
        takes_stored_ids: bool,
    ) -> Result<Step, DiscoveryError> {
        // This comes first, because a part of that list may already have the name or the address of this machine.
        if let Some(machines) = room.map(|room| room.unregistered(registry)).filter(|all| !all.is_empty()) {
            return Ok(Step::Register(machines));
        }

        let derived =
            LocalMember { id: self.derived_id, name: &self.name, value: &self.value, is_stored: false };
        // An older release may have registered this machine.
        let is_new = takes_stored_ids && !registry.has_member(derived);
        let stored = self.stored_id.filter(|id| is_new || registry.has(*id));
        let local = stored.map_or(derived, |id| LocalMember { id, is_stored: true, ..derived });

        Ok(match (registry.progress(local)?, room.filter(|_| local.is_stored)) {
            (Progress::Complete(members), _) => Step::Start(local.id, members),
            (Progress::Waiting { registered }, _) => Step::Wait { present: registered, is_in_room: false },
            (Progress::NotRegistered, None) => Step::Register(vec![(local.id, self.value.clone())]),
            (Progress::NotRegistered, Some(room)) => {
                let visit = room.visit(local, registry, self.has_entered)?;
                self.has_entered |= room.has(local);
                match visit {
                    Visit::Write(room) => Step::WriteRoom(room),
                    Visit::Wait(present) => Step::Wait { present, is_in_room: true },
                }
            }
        })
    }
}
