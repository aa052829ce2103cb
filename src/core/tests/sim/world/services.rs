//! Services that send heartbeats during the random faults, through both APIs.
//!
//! If a registration expires, its owner must have had a fault of its own shortly before the deadline. Faults
//! of the leader or the quorum are no cause, because the cluster must not count that time.

use super::World;
use super::lies::LIAR;
use super::sickness::write_v3;
use crate::bugs::Bug;
use crate::excuses::Excuse;
use crate::member::Member;
use bytes::Bytes;
use quorate_core::replica::{Failure, Input, LowSpace, Participation, Reply, State, Token};
use quorate_core::store::{Action, ClusterTime, Command, Compare, Key, Outcome, v3};
use rand::RngExt as _;

const TTL_MS: u64 = 3_000;
const HEARTBEAT_MS: u64 = 500;

/// This much cluster time without a fault of the owner must be enough for a renewal. It covers the wait for
/// the next heartbeat, and a message that is sent again.
const RENEWAL_MS: u64 = 2_000;

/// The tokens and the leases of this module begin here.
const FIRST_NUMBER: u64 = 1 << 45;

/// Causes of an expiry that the guarantee does not name, and that therefore need an excuse.
const WITH_LIAR: &str = "services lost with the faulty follower";
const WITH_HEARTBEATS: &str = "services lost with their heartbeats";

#[derive(Clone, Copy, Debug)]
enum Heartbeat {
    Set,
    Refresh,
    KeepAlive,
    /// A set with a new value each time.
    Timestamp,
    /// In turn, a write that needs the key to exist, and one that needs its value.
    Conditional,
}

impl Heartbeat {
    /// The write of the v2 API. Each has another `ttl`.
    fn command(self, key: Key, ttl_ms: u64, renews: bool) -> Command {
        let value = match self {
            Self::Timestamp => format!("{ttl_ms:08}").into(),
            Self::Conditional => "up".into(),
            _ => Bytes::new(),
        };
        let (ttl, refresh) = (Some(ttl_ms), renews && matches!(self, Self::Refresh));
        match self {
            Self::Conditional if renews && ttl_ms % 12 < 6 => Command::Update { key, value, ttl, refresh },
            Self::Conditional if renews => {
                let compare = Compare { prev_value: value.clone(), prev_index: 0 };
                Command::CompareAndSwap { key, compare, value, ttl, refresh }
            }
            _ => Command::Set { key, value, dir: false, ttl, refresh },
        }
    }
}

#[derive(Debug)]
struct Service {
    heartbeat: Heartbeat,
    next_at: u64,
    /// The member on its machine.
    home: usize,
    /// The token of its last attempt to register. It also names the key or the lease.
    number: u64,
    /// The deadline in the newest state. `None` until the registration is applied.
    deadline: Option<ClusterTime>,
    /// The last fault of the owner, and the cluster time of that fault.
    fault: Option<(&'static str, ClusterTime)>,
}

impl Service {
    fn key(&self) -> Key {
        Key::parse(format!("/services/{}", self.number - FIRST_NUMBER).as_bytes())
    }

    fn deadline_in(&self, state: &State) -> Option<ClusterTime> {
        match self.heartbeat {
            Heartbeat::KeepAlive => Some(state.store.lease(self.number.cast_signed())?.deadline),
            _ => state.store.get(&self.key()).ok()?.deadline(),
        }
    }
}

#[derive(Default)]
pub(super) struct Services {
    all: Vec<Service>,
    requests: u64,
    /// The highest log index that any member has applied.
    applied: u64,
    /// The highest cluster time that any member has known.
    time: ClusterTime,
}

impl World {
    pub fn start_services(&mut self) {
        let service = |heartbeat| Service {
            heartbeat,
            next_at: 0,
            home: 0,
            number: FIRST_NUMBER,
            deadline: None,
            fault: None,
        };
        self.services.all = [
            Heartbeat::Set,
            Heartbeat::Refresh,
            Heartbeat::KeepAlive,
            Heartbeat::Timestamp,
            Heartbeat::Conditional,
            Heartbeat::KeepAlive,
        ]
        .map(service)
        .into();
    }

    /// Call in each step, before the members flush.
    pub(super) fn run_services(&mut self) {
        if self.healing || self.may_have_forked {
            self.services.all.clear();
        }
        for number in 0..self.services.all.len() {
            if self.services.all[number].next_at <= self.now {
                self.services.all[number].next_at = self.now + HEARTBEAT_MS;
                self.send_heartbeat(number);
            }
            if let Some(fault) = self.fault_of_owner(self.services.all[number].home) {
                self.services.all[number].fault = Some((fault, self.cluster_time()));
            }
        }
    }

    /// Renews the registration, or tries a new one at any member.
    fn send_heartbeat(&mut self, number: usize) {
        self.services.requests += 1;
        let (token, service) = (Token(FIRST_NUMBER + self.services.requests), &mut self.services.all[number]);
        let renews = service.deadline.is_some();
        if !renews {
            (service.home, service.number) = (self.rng.random_range(0..self.members.len()), token.0);
        }
        let (at, id, key) = (service.home, service.number.cast_signed(), service.key());
        // Each request for a key has another TTL, so that an expiry identifies its request.
        let ttl = TTL_MS + self.services.requests;
        let input = match service.heartbeat {
            Heartbeat::KeepAlive if renews => write_v3(token, v3::Command::KeepAlive(id)),
            Heartbeat::KeepAlive => {
                write_v3(token, v3::Command::Grant { id, ttl: TTL_MS.cast_signed() / 1_000 })
            }
            heartbeat => {
                self.invariants.ttl.requested(key.clone(), ttl);
                let command = heartbeat.command(key, ttl, renews);
                Input::Write { token, command }
            }
        };

        let member = &self.members[at];
        let Some(replica) = member.replica.as_ref().filter(|_| self.is_checked(at)) else { return };
        if replica.status().low_space == Some(LowSpace::Disk) && self.has_bug(Bug::TimeRunsWithoutRenewals) {
            return;
        }
        self.members[at].inputs.push(input);
    }

    /// Why the services on a machine cannot reach the leader now.
    fn fault_of_owner(&self, at: usize) -> Option<&'static str> {
        let member = &self.members[at];
        let Some(replica) = member.replica.as_ref().filter(|_| member.runs(self.now) && self.is_checked(at))
        else {
            return Some("services lost with a dead or paused member");
        };
        let leaders = self
            .members
            .iter()
            .filter_map(|other| other.replica.as_ref().filter(|_| other.leads()).zip(Some(other.id)));
        let (leader, id) = leaders.max_by_key(|(leader, _)| leader.status().term)?;
        let shuns_leader = replica.split().is_some() && replica.status().leader != id;
        let is_former_liar = self.options.faulty_follower && id == LIAR;
        if replica.participation() != Participation::Full || !leader.state().members.contains_key(&member.id)
        {
            Some("services lost with a suspended or removed member")
        } else if self.network.is_cut(member.id, id) || self.network.is_cut(id, member.id) {
            Some("services lost in a partition")
        } else if self.is_faulty(at) && (leader.split().is_some() || shuns_leader) {
            // Its false reports look like another history, so the leader has stopped talking to it. The liar
            // learns of that conflict from a survey, and needs another one to learn of its end.
            Some(WITH_LIAR)
        } else if is_former_liar
            && replica.status().leader != id
            && leader.split().or(replica.split()).is_some()
        {
            // The same, if the liar has become the leader before this member has learned the truth.
            Some(WITH_LIAR)
        } else {
            None
        }
    }

    /// The network has lost or held back requests that a member has forwarded.
    pub(super) fn note_lost_requests(&mut self, at: usize) {
        self.note_fault_of(at, WITH_HEARTBEATS);
    }

    fn note_fault_of(&mut self, at: usize, cause: &'static str) {
        let fault = Some((cause, self.cluster_time()));
        for service in self.services.all.iter_mut().filter(|service| service.home == at) {
            service.fault = fault;
        }
    }

    fn cluster_time(&mut self) -> ClusterTime {
        let known =
            |member: &Member| Some(member.replica.as_ref()?.known_time(member.clock.read(self.now)).1);
        self.services.time = self.members.iter().filter_map(known).fold(self.services.time, Ord::max);
        self.services.time
    }

    /// Call after each step of a member, with the events that it has applied.
    pub(super) fn observe_services(&mut self, at: usize, events: &[Outcome]) {
        let Some(replica) = self.members[at].replica.as_ref().filter(|replica| replica.has_keys()) else {
            return;
        };
        let state = replica.state();
        if !self.is_checked(at) || state.applied.index <= self.services.applied {
            return;
        }
        self.services.applied = state.applied.index;
        for service in &mut self.services.all {
            // The next heartbeat may have set the key again.
            let expires = |outcome: &Outcome| {
                outcome.event.action == Action::Expire && outcome.event.node.to_key() == service.key()
            };
            let deadline = service.deadline_in(state).filter(|_| !events.iter().any(expires));
            if let (Some(missed), None) = (service.deadline, deadline) {
                let fault = service.fault.filter(|(_, time)| time.plus(RENEWAL_MS) >= missed);
                let (cause, _) = fault.unwrap_or_else(|| panic!("a live service has expired: {service:?}"));
                self.coverage.note(cause);
                match cause {
                    WITH_LIAR => self.excuses = self.excuses.with(Excuse::ServiceOfLiar),
                    WITH_HEARTBEATS => self.excuses = self.excuses.with(Excuse::HeartbeatsLost),
                    _ => {}
                }
                service.number = FIRST_NUMBER;
            }
            service.deadline = deadline;
        }
    }

    pub(super) fn answer_service(&mut self, at: usize, reply: &Reply) {
        let is_low = self.members[at].replica.as_ref().is_some_and(|it| it.status().low_space.is_some());
        let (token, event) = match reply {
            Reply::Write { token, .. } | Reply::WriteV3 { token, .. } => (token, "heartbeats with low space"),
            Reply::Failed { token, .. } => (token, "heartbeats failed with low space"),
            _ => return,
        };
        if (FIRST_NUMBER..2 * FIRST_NUMBER).contains(&token.0) {
            self.coverage.note_if(is_low, event);
            if matches!(reply, Reply::Failed { reason: Failure::Overloaded, .. }) {
                self.note_fault_of(at, "services lost with an overloaded member");
            }
        }
    }
}
