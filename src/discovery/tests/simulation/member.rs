//! Runs the `Replica` of each member, a client that writes through it, and the tasks of `server::fleet`. A disk stores
//! each write at once; the simulation of the core has the faults of disks.

use super::service::Write;
use super::transport::Connections;
use super::{STEP_MS, World};
use crate::discovery::registry::{CLUSTER_NAME, registration_value};
use crate::fleet::{Claim, key_url};
use crate::member::ids;
use crate::replica::{
    CommandVersions, Effect, HealingSettings, Input, LogPosition, LogRead, LogWrite, MemberChange,
    MemberInfo, Participation, Recovered, Replica, ReplicaConfig, Reply, State, Thresholds, Token,
};
use crate::store::{Command, HistoryLimits, Key};
use raft::eraftpb::{Entry, HardState};
use std::collections::BTreeMap;
use std::time::Duration;

const TICK_MS: u64 = 100;
const LIMITS: HistoryLimits = HistoryLimits { events: 10, bytes: 1 << 16, v3_bytes: 1 << 16 };

/// What the member at an index does periodically.
type Task = fn(&mut World, usize);

/// The data directory of a member.
#[derive(Clone)]
pub(super) struct Data {
    pub(super) id: u64,
    /// The checkpoint, at the base of the log.
    pub(super) state: State,
    pub(super) entries: Vec<Entry>,
    pub(super) hard_state: HardState,
    /// The peer URLs in its identity.
    pub(super) first_urls: Vec<String>,
    /// Stands for the keys that it had before the run.
    pub(super) has_keys: bool,
}

impl Data {
    pub(super) fn founding(id: u64, members: BTreeMap<u64, MemberInfo>) -> Self {
        let first_urls = members[&id].peer_urls.clone();
        let state =
            State::founding(ids::cluster_id(&members.keys().copied().collect::<Vec<_>>()), members, LIMITS);
        let LogPosition { index, term } = LogPosition::FOUNDING;
        let hard_state = HardState { term, commit: index, ..HardState::default() };
        Self { id, state, entries: Vec::new(), hard_state, first_urls, has_keys: false }
    }

    pub(super) fn joining(
        cluster: u64,
        id: u64,
        members: BTreeMap<u64, MemberInfo>,
        first_urls: Vec<String>,
    ) -> Self {
        let state = State::joining(cluster, members, LIMITS);
        Self { id, state, entries: Vec::new(), hard_state: HardState::default(), first_urls, has_keys: false }
    }

    /// The state with the whole log.
    pub(super) fn replayed(&self) -> State {
        let mut state = self.state.clone();
        state.replay(&self.entries).unwrap();
        state
    }

    fn read(&self, LogRead { after, last, .. }: LogRead) -> Option<(LogPosition, Vec<Entry>)> {
        let mut positions = self.entries.iter().map(LogPosition::of).chain([self.state.applied]);
        let position = positions.find(|position| position.index == after)?;
        let entries = self.entries.iter().filter(|entry| (after + 1..=last).contains(&entry.index));
        Some((position, entries.cloned().collect()))
    }

    fn write(&mut self, write: LogWrite) {
        if let Some(state) = write.install {
            (self.state, self.entries) = (*state, Vec::new());
        }
        if let Some(first) = write.entries.first() {
            self.entries.retain(|entry| entry.index < first.index);
        }
        self.entries.extend(write.entries);
        self.hard_state = write.hard_state.unwrap_or_else(|| self.hard_state.clone());
    }
}

/// A running member.
pub(super) struct Member {
    pub(super) id: u64,
    /// Identifies the process.
    pub(super) run: u64,
    pub(super) replica: Replica,
    pub(super) connections: Connections,
    /// It has served a follower from its disk.
    pub(super) has_read_log: bool,
    steps: u64,
    is_announced: bool,
    /// The request that `keep_described` or the client waits for, and the last acknowledged write when it was sent.
    awaited: Option<(Token, Option<u64>)>,
}

fn key_of(write: u64) -> Key {
    Key::parse(format!("/{write}").as_bytes())
}

impl World {
    pub(super) fn member(&mut self, at: usize) -> &mut Member {
        self.hosts[at].member.as_mut().unwrap()
    }

    pub(super) fn boot(&mut self, at: usize) {
        let data = self.hosts[at].data.clone().unwrap();
        let (id, run) = (data.id, self.fresh());
        let config = ReplicaConfig {
            id,
            session: run,
            seed: run,
            tick: Duration::from_millis(TICK_MS),
            election_ticks: 10,
            request_timeout: Duration::from_secs(5),
            incarnation: self.hosts[at].key,
            strict_reconfig: true,
            hands_over: true,
            log_held_bytes: self.log_held_bytes,
            quota_bytes: 0,
            versions: CommandVersions::default(),
            thresholds: Thresholds::DEFAULT,
        };
        let Data { state, entries, hard_state, .. } = data;
        let recovered =
            Recovered { base: state.applied, state, entries, hard_state, clock: None, lost_entries: false };
        let replica = Replica::new(config, recovered, Duration::from_millis(self.now)).unwrap();
        let connections = Connections::default();
        let member = Member {
            id,
            run,
            replica,
            connections,
            has_read_log: false,
            steps: 0,
            is_announced: false,
            awaited: None,
        };
        self.hosts[at].member = Some(member);
    }

    pub(super) fn input(&mut self, at: usize, input: Input) {
        let now = Duration::from_millis(self.now);
        let Some(member) = &mut self.hosts[at].member else { return };
        member.replica.step(now, input);
        let mut effects = Vec::new();
        member.replica.flush(now).unwrap().in_order(|effect| effects.push(effect));
        let mut persisted = None;
        for effect in effects {
            match effect {
                Effect::Write(write) => {
                    persisted = Some(Input::Persisted { number: write.number });
                    self.hosts[at].data.as_mut().unwrap().write(write);
                }
                Effect::ReadLog(request) => {
                    self.member(at).has_read_log = true;
                    let read = self.hosts[at].data.as_ref().unwrap().read(request);
                    self.post(at, Input::LogRead { peer: request.peer, read });
                }
                Effect::Send { to, outgoing } => self.send(at, to, outgoing),
                Effect::SendSnapshot(snapshot) => self.send_snapshot(at, snapshot),
                Effect::AskMembers => self.ask_members(at),
                Effect::Reply(reply) => self.on_reply(at, reply),
                Effect::Split => self.fail("two clusters"),
                Effect::Participation(change) if matches!(change.now, Participation::Ended(_)) => {
                    self.trace(at, change.now);
                    return self.stop(at);
                }
                _ => {}
            }
        }
        if let Some(input) = persisted {
            self.input(at, input);
        }
    }

    fn on_reply(&mut self, at: usize, reply: Reply) {
        let (Reply::Write { token, .. }
        | Reply::Announced { token }
        | Reply::Changed { token, .. }
        | Reply::Failed { token, .. }) = reply
        else {
            unreachable!("nobody has made such a request")
        };
        let awaited = self.member(at).awaited.take_if(|(awaited, _)| *awaited == token);
        match reply {
            Reply::Announced { .. } => self.member(at).is_announced = true,
            Reply::Changed { result, .. } => self.answer_machine(at, token, &result.map(drop)),
            Reply::Write { result: Ok(_), .. } => {
                // A second cluster would lack a write of the first one.
                let earlier = awaited.and_then(|(_, earlier)| earlier);
                if earlier
                    .is_some_and(|write| !self.member(at).replica.state().store.contains(&key_of(write)))
                {
                    self.fail("two clusters acknowledge writes");
                }
                (self.last_write, self.hosts[at].acknowledged_at) = (Some(token.0), self.now);
            }
            _ => {}
        }
    }

    pub(super) fn run_member(&mut self, at: usize) {
        let Some(member) = &mut self.hosts[at].member else { return };
        member.steps += 1;
        let uptime = member.steps * STEP_MS;
        if uptime % 500 == STEP_MS {
            self.keep_connections(at);
        }
        let tasks: [(u64, Task); 5] = [
            (TICK_MS, |world, at| world.input(at, Input::Tick)),
            (500, Self::make_request),
            (1_000, Self::keep_registered),
            (2_000, Self::follow_moved_peers),
            (3_000, Self::exchange_addresses),
        ];
        for (interval, task) in tasks {
            if uptime.is_multiple_of(interval) && self.hosts[at].member.is_some() {
                task(self, at);
            }
        }
    }

    /// Makes the requests of `keep_described`, and then those of a client.
    fn make_request(&mut self, at: usize) {
        let (token, last_write) = (Token(self.fresh()), self.last_write);
        let member = self.member(at);
        if member.awaited.is_some() {
            return;
        }
        let (id, state) = (member.id, member.replica.state());
        let lacks_settings = state.healing.is_none() && state.enabled_version != 0;
        let input = if !member.is_announced {
            Input::Announce { token, name: self.hosts[at].name(), client_urls: self.hosts[at].peer_urls() }
        } else if let Some(change) = self.change_for_start(at) {
            Input::Change { token, change }
        } else if lacks_settings {
            let settings = HealingSettings { is_on: Some(true), ..HealingSettings::default() };
            Input::Change { token, change: MemberChange::Configure { id, settings, only_if_unset: true } }
        } else {
            let command = Command::Set {
                key: key_of(token.0),
                value: "".into(),
                dir: false,
                ttl: None,
                refresh: false,
            };
            Input::Write { token, command }
        };
        self.member(at).awaited = Some((token, last_write));
        self.input(at, input);
    }

    fn is_listed_rightly(&self, at: usize) -> bool {
        let own =
            self.hosts[at].member.as_ref().and_then(|member| member.replica.state().members.get(&member.id));
        own.is_none_or(|own| own.peer_urls == self.hosts[at].peer_urls())
    }

    /// The conditions that `server::fleet::door` adds to those of the `Door`.
    pub(super) fn may_admit(&self, at: usize, peer_urls: &[String]) -> bool {
        let member = self.hosts[at].member.as_ref().unwrap();
        let members = &member.replica.state().members;
        let is_starting = !self.hosts[at].process.as_ref().unwrap().has_address;
        let lives = |id: u64| id == member.id || self.connected(at, id).is_some();
        let may_have_moved = is_starting && members.values().filter(|member| !member.standby).count() == 1;
        !may_have_moved && !members.iter().any(|(id, info)| info.peer_urls == peer_urls && lives(*id))
    }

    /// A leader lets the token lead to its members.
    fn keep_registered(&mut self, at: usize) {
        let replica = &self.hosts[at].member.as_ref().unwrap().replica;
        let state = replica.state();
        if !replica.status().leads || state.healing.is_none() || !self.service.is_up() || !self.is_online(at)
        {
            return;
        }
        let mut urls: Vec<String> = state.members.values().flat_map(|info| info.peer_urls.clone()).collect();
        if state.members.len() == 1 {
            urls.push(key_url(self.hosts[at].key));
        }
        let (id, value) = (state.cluster_id, registration_value(CLUSTER_NAME, &urls));
        match self.service.token().claim(id, &urls) {
            Claim::Holds => {}
            Claim::Register => self.service.apply(&Write::Register(id, value)),
            Claim::Update => self.service.apply(&Write::Update(id, value)),
            Claim::Restore | Claim::Lost => self.fail("two lists"),
        }
    }

    /// A member without a leader looks for the others at the token.
    fn exchange_addresses(&mut self, at: usize) {
        let (peer_urls, has_moved) = (self.hosts[at].peer_urls(), !self.is_listed_rightly(at));
        let reaches_service = self.service.is_up() && self.is_online(at);
        let member = self.hosts[at].member.as_mut().unwrap();
        if member.replica.status().leader != 0 || !reaches_service {
            return;
        }
        let (registry, state) = (self.service.registry(), member.replica.state());
        for (id, value) in registry.updates(member.id, &peer_urls, has_moved.then_some(state.cluster_id)) {
            self.service.apply(&Write::Update(id, value));
        }
        let listed = state.members.iter().map(|(id, info)| (*id, &info.peer_urls[..], !info.standby));
        let hints =
            crate::discovery::hints(registry.addresses(), state.cluster_id, (member.id, &peer_urls), listed);
        member.connections.hints = hints;
    }
}
