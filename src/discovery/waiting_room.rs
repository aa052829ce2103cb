//! Lets machines wait for each other without taking a place. Contains no I/O.
//!
//! A registration lasts for ever, also if its machine vanishes. So a machine first enters the *waiting room*: one
//! key beside the token, which all of them change with compare-and-swap.
//!
//! 1. A machine that arrives adds itself, and marks all others as unconfirmed.
//! 2. Each machine that still runs sees this, and confirms its entry.
//! 3. The confirmation that fills the last free place makes the list final. So all machines of the list were
//!    running after the last one had arrived.
//! 4. Each machine that sees the final list registers all of its machines, even if it is not among them.
//!
//! The key expires after a time without a change, and the machines that still run arrive again. That removes the
//! entries of the others. A final list never expires, so that a half-written registration is always completed.
//!
//! The room only decides when machines register. The registrations alone decide who forms the cluster, so no
//! state of the room can cause a split brain. The key is outside the directory of the token, because etcd's
//! client takes each event in that directory for a member.

use super::error::DiscoveryError;
use super::registry::{LocalMember, Registry, check_distinct};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The key of a room is that of its token with this suffix.
pub(crate) const ROOM_SUFFIX: &str = "_waiting";

/// A discovery service that has waiting rooms sends this header with the size of a token.
pub(crate) const ROOM_HEADER: &str = "x-quorate-waiting-room";

/// The timeout of one request to a discovery service.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A room expires this many seconds after its last change, so another machine must confirm within this time. That
/// takes four requests, and one more that was under way.
const ROOM_TTL_SECONDS: u64 = 6 * REQUEST_TIMEOUT.as_secs();

/// Further machines do not enter. Otherwise, a crowd could keep all entries unconfirmed. It exceeds the size of
/// any cluster.
const MACHINES_MAX: usize = 100;

/// The value of the key, as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Room {
    /// In the order of their arrival.
    pub(super) machines: Vec<Machine>,
    /// The number of registrations at the last arrival. Machines with etcd register without waiting.
    registered: usize,
    pub(super) is_final: bool,
}

/// A machine in the room.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Machine {
    pub(super) id: u64,
    /// The value of its registration.
    value: String,
    is_confirmed: bool,
}

/// What a machine does after it has read the room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Visit {
    /// It replaces the room, unless that has changed meanwhile.
    Write(Room),
    /// It reads the room again after a pause. This many machines are registered or seem to wait.
    Wait(usize),
}

impl Machine {
    fn check_differs_from(&self, other: &Self) -> Result<(), DiscoveryError> {
        check_distinct((self.id, &self.value), (&format!("{:x}", other.id), &other.value))
    }

    fn can_register(&self, registry: &Registry) -> bool {
        !registry.has(self.id) && registry.check_free(self.id, &self.value).is_ok()
    }
}

impl Room {
    /// The TTL with which the room is written.
    pub(super) fn ttl_seconds(&self) -> Option<u64> {
        (!self.is_final).then_some(ROOM_TTL_SECONDS)
    }

    /// The machines of a final list that are not registered yet, while the token has free places.
    pub(super) fn unregistered(&self, registry: &Registry) -> Vec<(u64, String)> {
        let is_open = self.is_final && registry.registrations.len() < registry.size;
        let machines = self.machines.iter().filter(|machine| is_open && machine.can_register(registry));
        machines.map(|machine| (machine.id, machine.value.clone())).collect()
    }

    pub(super) fn has_id(&self, id: u64) -> bool {
        self.machines.iter().any(|machine| machine.id == id)
    }

    /// Whether the room has this machine with its present name and URLs.
    pub(super) fn has(&self, local: LocalMember<'_>) -> bool {
        self.machines.iter().any(|machine| (machine.id, machine.value.as_str()) == (local.id, local.value))
    }

    /// Decides for a machine that is not registered, while the token has free places and nobody is
    /// [unregistered](Self::unregistered). `has_entered` says that this process has seen its own entry before.
    ///
    /// # Errors
    /// Another running machine has the name, a URL or the data directory of this one.
    pub(super) fn visit(
        &self,
        local: LocalMember<'_>,
        registry: &Registry,
        has_entered: bool,
    ) -> Result<Visit, DiscoveryError> {
        let mut next = self.clone();
        next.machines.retain(|machine| machine.can_register(registry));
        next.is_final = false;

        let registered = registry.registrations.len();
        let mut has_news = std::mem::replace(&mut next.registered, registered) != registered;
        let own = Machine { id: local.id, value: local.value.to_owned(), is_confirmed: true };
        if !next.has(local) {
            let earlier = next.machines.extract_if(.., |machine| machine.id == own.id).next();
            if let Some(copy) = earlier.filter(|_| has_entered) {
                return Err(DiscoveryError::DuplicateId { id: own.id, theirs: copy.value, ours: own.value });
            }
            if next.machines.len() >= MACHINES_MAX {
                return Ok(Visit::Wait(registered));
            }
            next.machines.push(own.clone());
            has_news = true;
        }
        for machine in &mut next.machines {
            machine.is_confirmed = machine.id == own.id || (machine.is_confirmed && !has_news);
        }

        // An earlier machine that has confirmed since this one arrived is not its predecessor.
        let earlier = next.machines.iter().take_while(|machine| machine.id != own.id);
        earlier
            .filter(|machine| machine.is_confirmed)
            .try_for_each(|machine| own.check_differs_from(machine))?;

        let (chosen, free) = (next.confirmed(), registry.size.saturating_sub(registered));
        if chosen.len() >= free {
            next.machines = chosen.into_iter().take(free).collect();
            next.is_final = true;
        }
        Ok(if next == *self { Visit::Wait(registered + next.machines.len()) } else { Visit::Write(next) })
    }

    /// Of the machines that have a name or a URL in common, only the first one counts.
    fn confirmed(&self) -> Vec<Machine> {
        let mut chosen: Vec<Machine> = Vec::new();
        for machine in self.machines.iter().filter(|machine| machine.is_confirmed) {
            if chosen.iter().all(|other| machine.check_differs_from(other).is_ok()) {
                chosen.push(machine.clone());
            }
        }
        chosen
    }
}
