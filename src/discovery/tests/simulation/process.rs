//! Carries out the actions of the `Machine` and the `Founder` of each process, as `server::fleet::agent` and
//! `discovery::join` do. Each request to the service takes one round trip.

use super::member::Data;
use super::service::{Kind, Write};
use super::start::RESTORED_ID;
use super::{Rules, STEP_MS, World};
use crate::discovery::DiscoveryError;
use crate::discovery::founder::{Founder, Step};
use crate::discovery::registry::{FoundMember, Registry, registration_value};
use crate::fleet::start::{Answers, Origin};
use crate::fleet::{
    Action, Door, Event, JoinRequest, Judgement, Machine, NoAnswer, OwnState, Question, Settings, Verdict,
};
use crate::member::ids;
use crate::replica::{self, COMMAND_VERSION, ChangeError, Input, MemberInfo};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use std::collections::BTreeMap;
use std::time::Duration;

/// A question ends after this time if no member answers.
const QUESTION_MS: u64 = 3_000;

/// The pause between two reads of the waiting room.
const POLL_MS: u64 = 250;

pub(super) struct Process {
    pub(super) answers: Answers,
    /// The data that the directory gets next.
    pub(super) place: Option<Data>,
    /// The start has corrected the listed address, if it had to.
    pub(super) has_address: bool,
    machine: Machine,
    /// `None` unless the machine looks for a place.
    founder: Option<Founder>,
    /// See [`Action::Found`].
    may_join_instead: bool,
    task: Task,
    /// When the task ends.
    due: u64,
}

#[derive(Debug)]
enum Task {
    Wake,
    Report(Event),
    ReadToken {
        is_needed: bool,
    },
    /// A member has proposed the change that this request needs.
    Proposed(replica::Token, Box<JoinRequest>),
    /// The start reads the token, and claims it if it is unused.
    ReadHolder {
        claims: bool,
    },
    Claim(Write),
    ReadRegistry,
    ReadRoom(Registry),
    Write(Vec<Write>),
}

impl Process {
    pub(super) fn write_under_way(&self) -> Option<Write> {
        match &self.task {
            Task::Write(writes) => writes.first().cloned(),
            Task::Claim(write) => Some(write.clone()),
            _ => None,
        }
    }
}

impl World {
    fn time(&self) -> Duration {
        Duration::from_millis(self.now)
    }

    pub(super) fn process(&mut self, at: usize) -> &mut Process {
        self.hosts[at].process.as_mut().unwrap()
    }

    fn request(&self, at: usize) -> JoinRequest {
        let (name, peer_urls) = (self.hosts[at].name(), self.hosts[at].peer_urls());
        JoinRequest {
            name,
            peer_urls,
            command_version: COMMAND_VERSION,
            may_be_standby: true,
            ..JoinRequest::default()
        }
    }

    pub(super) fn start(&mut self, at: usize) {
        if self.hosts[at].process.is_some() {
            return;
        }
        self.choose_first_address(at);
        let settings =
            Settings { election_timeout: Duration::from_secs(1), has_peers: false, can_forward: false };
        self.hosts[at].process = Some(Process {
            answers: Answers::default(),
            place: None,
            has_address: false,
            machine: Machine::new(settings),
            founder: None,
            may_join_instead: false,
            task: Task::Wake,
            due: 0,
        });
        self.continue_start(at);
    }

    pub(super) fn ask_for_holder(&mut self, at: usize, claims: bool) {
        self.call_service(at, Task::ReadHolder { claims }, 0);
    }

    /// Looks for a place in the name of the stored key.
    pub(super) fn seek(&mut self, at: usize) {
        let (request, stored_id) =
            (self.request(at), (self.rules != Rules::OfEtcd).then_some(self.hosts[at].key));
        let (name, value) = (request.name.clone(), registration_value(&request.name, &request.peer_urls));
        let restores = self.hosts[at].background.restores;
        let derived_id = if restores {
            RESTORED_ID + self.hosts[at].key
        } else {
            ids::member_id(&request.peer_urls, "token")
        };
        let (id, now) = (stored_id.unwrap_or_else(|| self.fresh()), self.time());
        let process = self.process(at);
        process.founder = Some(Founder { name, value, derived_id, stored_id, has_entered: false });
        process.machine.set_stored_id(stored_id);
        let action = process.machine.seek(now, JoinRequest { id, derived_id, ..request }, derived_id);
        self.begin(at, action);
    }

    pub(super) fn become_member(&mut self, at: usize) {
        let data = self.hosts[at].data.as_ref().unwrap();
        let (id, incarnation, cluster) = (data.id, self.hosts[at].key, Some(data.state.cluster_id));
        self.trace(at, ("starts as member", id));
        if *self.owners.entry(id).or_insert(incarnation) != incarnation {
            self.fail("two data directories have one place");
        }
        self.boot(at);
        let request = JoinRequest { cluster, id, incarnation, ..self.request(at) };
        let action = self.process(at).machine.resume(request);
        self.begin(at, action);
    }

    fn schedule(&mut self, at: usize, task: Task, after_ms: u64) {
        let due = self.now + after_ms;
        let process = self.process(at);
        (process.task, process.due) = (task, due);
    }

    /// A read of the registry takes two requests.
    fn call_service(&mut self, at: usize, task: Task, pause_ms: u64) {
        let requests =
            if matches!(task, Task::ReadRegistry | Task::ReadToken { .. } | Task::ReadHolder { .. }) {
                2
            } else {
                1
            };
        let jitter = self.rng.random_range(0..=2 * STEP_MS);
        self.schedule(at, task, pause_ms + requests * self.service.round_trip_ms + jitter);
    }

    fn begin(&mut self, at: usize, action: Action) {
        if !matches!(action, Action::Pause(_)) {
            self.trace(at, &action);
        }
        match action {
            Action::Pause(time) => self.schedule(at, Task::Wake, time.as_millis() as u64),
            Action::ReadToken { is_needed } => self.call_service(at, Task::ReadToken { is_needed }, 0),
            Action::Ask(question) => self.ask(at, *question),
            Action::Found { may_join_instead: true } if self.hosts[at].background.restores => {
                self.on_found(at, None);
            }
            Action::Found { .. } if self.hosts[at].background.restores => self.stop(at),
            Action::Found { may_join_instead } => {
                self.process(at).may_join_instead = may_join_instead;
                self.call_service(at, Task::ReadRegistry, 0);
            }
            Action::Join { cluster, id, members } => {
                self.seen.insert("a machine joins a running cluster");
                let data = Data::joining(cluster, id, members, self.hosts[at].peer_urls());
                self.on_found(at, Some((data, Origin::Other)));
            }
            Action::Introduce(members) => {
                self.member(at).connections.introduced =
                    members.iter().map(|(id, info)| (*id, info.peer_urls.clone())).collect();
                self.tell(at, Input::Introduced { members });
            }
            Action::ReportRefusal => self.tell(at, Input::Refused),
            Action::ReportSplit(_) => self.fail("two clusters"),
            Action::Quit(_) => self.stop(at),
            Action::JoinThroughClientPort { .. } | Action::Forward { .. } | Action::Restart => {
                unreachable!("all members offer the protocol, and no machine forwards")
            }
        }
    }

    fn tell(&mut self, at: usize, input: Input) {
        self.schedule(at, Task::Wake, 0);
        self.input(at, input);
    }

    pub(super) fn run_process(&mut self, at: usize) {
        if !self.is_online(at) {
            return;
        }
        let (now, is_up) = (self.now, self.service.is_up());
        let Some(process) = self.hosts[at].process.as_mut().filter(|process| process.due <= now) else {
            return;
        };
        let event = match std::mem::replace(&mut process.task, Task::Wake) {
            Task::Wake => Event::Woke(self.own_state(at)),
            Task::Report(event) => event,
            Task::Proposed(..) => Event::Unanswered(NoAnswer::default()),
            Task::ReadToken { is_needed: false } if !is_up => Event::Token(Err("it is down".to_owned())),
            task if !is_up => return self.call_service(at, task, 500),
            Task::ReadToken { .. } => Event::Token(Ok(self.service.token())),
            Task::ReadHolder { claims } => {
                if let Some(write) = self.on_holder(at, claims) {
                    self.call_service(at, Task::Claim(write), 0);
                }
                return;
            }
            Task::Claim(write) => {
                self.service.apply(&write);
                return self.ask_for_holder(at, true);
            }
            Task::ReadRegistry => return self.call_service(at, Task::ReadRoom(self.service.registry()), 0),
            Task::ReadRoom(registry) => return self.decide(at, &registry),
            Task::Write(mut writes) => {
                self.service.apply(&writes.remove(0));
                let next = if writes.is_empty() { Task::ReadRegistry } else { Task::Write(writes) };
                return self.call_service(at, next, 0);
            }
        };
        let now = self.time();
        let action = self.process(at).machine.step(now, event);
        self.begin(at, action);
    }

    fn decide(&mut self, at: usize, registry: &Registry) {
        let (room, index) = self.service.room().unzip();
        let kind = self.service.kind;
        let room = (kind == Kind::Quorate).then(|| room.unwrap_or_default());
        let founder = self.process(at).founder.as_mut().unwrap();
        let step = founder.next_step(registry, room.as_ref(), kind != Kind::EtcdV2);
        self.trace(at, &step);
        match step {
            Ok(Step::Register(all)) => {
                self.check_final_list(&all);
                let writes = all.into_iter().map(|(id, value)| Write::Register(id, value)).collect();
                self.call_service(at, Task::Write(writes), 0);
            }
            Ok(Step::WriteRoom(room)) => {
                self.call_service(at, Task::Write(vec![Write::Room(room, index)]), 0);
            }
            Ok(Step::Wait { .. }) => self.call_service(at, Task::ReadRegistry, POLL_MS),
            Ok(Step::Start(id, members)) => self.found(at, id, members),
            Err(DiscoveryError::Full { .. }) if self.process(at).may_join_instead => {
                self.schedule(at, Task::Wake, 500);
            }
            Err(_) => self.stop(at),
        }
    }

    fn found(&mut self, at: usize, id: u64, members: BTreeMap<u64, FoundMember>) {
        let info = |(id, (name, peer_urls))| (id, MemberInfo { name, peer_urls, ..MemberInfo::default() });
        let members = members.into_iter().map(info).collect();
        self.on_found(at, Some((Data::founding(id, members), Origin::Fleet)));
    }

    /// A machine that has vanished before another one arrived must have freed its place.
    fn check_final_list(&mut self, list: &[(u64, String)]) {
        let last_arrival = list.iter().filter_map(|(id, _)| self.service.arrivals.get(id)).max().copied();
        let mut losses =
            list.iter().filter_map(|(id, _)| Some((self.losses.get(id)?, self.service.arrivals.get(id)?)));
        if losses.any(|(loss, arrival)| Some(*loss.max(arrival)) < last_arrival) {
            self.fail("a machine that has vanished keeps its place");
        }
        let has_waited = |(key, loss): (&u64, &u64)| {
            self.service.arrivals.contains_key(key) && Some(*loss) < self.service.final_at
        };
        if self.losses.iter().any(has_waited) {
            self.seen.insert("a waiting machine is lost");
        }
    }

    /// The peer URLs that the process knows of other members.
    pub(super) fn known_urls(&self, at: usize) -> Vec<String> {
        let of_machine =
            self.hosts[at].process.as_ref().map_or_default(|process| process.machine.known_urls());
        [of_machine, self.own_state(at).map_or_default(|own| own.peer_urls)].concat()
    }

    fn own_state(&self, at: usize) -> Option<OwnState> {
        let replica = &self.hosts[at].member.as_ref()?.replica;
        let state = replica.state();
        let answers = |id: u64| replica.outlook().is_none_or(|outlook| outlook.silence_of(id).is_zero());
        let followers = state.members.iter().filter(|(id, _)| answers(**id));
        let searches = replica.status().leads && state.healing.is_some();
        Some(OwnState {
            leader_contact: replica.last_leader_contact().map(|at| self.time().saturating_sub(at)),
            is_on_probation: replica.is_on_probation(),
            peer_urls: state.members.values().flat_map(|info| info.peer_urls.clone()).collect(),
            trusts_token: true,
            lineage: state.lineage(),
            followers: searches.then(|| followers.flat_map(|(_, info)| info.peer_urls.clone()).collect()),
        })
    }

    /// `None` unless the host runs a member with a state.
    fn door(&self, at: usize) -> Option<Door<'_>> {
        let member = self.hosts[at].member.as_ref()?;
        let (replica, state) = (&member.replica, member.replica.state());
        (state.applied.index > 0).then(|| Door {
            cluster: state.cluster_id,
            id: member.id,
            lineage: state.lineage(),
            members: &state.members,
            removed: &state.removed,
            healing: state.healing,
            enabled_version: state.enabled_version,
            has_users: false,
            applied: state.applied.index,
            outlook: replica.outlook().map(|outlook| &**outlook),
            is_current: replica.status().healthy,
            is_unfit: replica.is_on_probation(),
            is_split: replica.split().is_some(),
            is_certified: false,
        })
    }

    /// Asks the members in turn until one decides. A healthy member stands for one that can make a linearizable read.
    fn ask(&mut self, at: usize, question: Question) {
        let Question { request, mut urls, .. } = question;
        urls.shuffle(&mut self.rng);
        let (mut event, mut after_ms) = (Event::Unanswered(NoAnswer::default()), QUESTION_MS);
        for url in urls {
            let Some(other) = self.host_at(&url).filter(|_| !self.loses_message()) else { continue };
            let Some(door) = self.door(other) else { continue };
            let verdict = match (door.answer_at_once(&request), door.judge(&request)) {
                (Some(verdict), _) => verdict,
                (None, Judgement::Answer(verdict)) if door.is_current => verdict,
                (None, Judgement::Propose(change))
                    if door.is_current && self.may_admit(other, &request.peer_urls) =>
                {
                    let token = replica::Token(self.fresh());
                    self.schedule(at, Task::Proposed(token, Box::new(request)), QUESTION_MS);
                    return self.input(other, Input::Change { token, change });
                }
                _ => Verdict::Wait { reason: String::new() },
            };
            let answer = Box::new(door.answer(&request, verdict));
            let is_decision = answer.is_decision();
            event = Event::Answered { url, answer, paths: BTreeMap::new() };
            if is_decision {
                after_ms = STEP_MS;
                break;
            }
        }
        self.schedule(at, Task::Report(event), after_ms);
    }

    /// The member at `at` has applied a change. If a machine has asked for it, the member answers that machine.
    pub(super) fn answer_machine(
        &mut self,
        at: usize,
        token: replica::Token,
        result: &Result<(), ChangeError>,
    ) {
        let asker =
            self.hosts.iter().enumerate().find_map(|(asker, host)| match &host.process.as_ref()?.task {
                Task::Proposed(own, request) if *own == token => Some((asker, request)),
                _ => None,
            });
        let (Some((asker, request)), Some(door)) = (asker, self.door(at)) else { return };
        let answer = Box::new(door.answer(request, door.conclude(request, result)));
        let event =
            Event::Answered { url: super::url_of(self.hosts[at].address), answer, paths: BTreeMap::new() };
        self.schedule(asker, Task::Report(event), STEP_MS);
    }
}
