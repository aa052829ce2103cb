//! Runs the production `Machine` of each process in a fleet, and the `Door` of the members that it asks. This file
//! plays their sockets, as `server::fleet` does in the program.

mod questions;

use super::{TICK_MS, World, history_limits};
use crate::bugs::Bug;
use crate::disk::Disk;
use crate::member::Member;
use crate::options::Signal;
use quorate_core::fleet::{
    Action, Event, JoinRequest, Judgement, Machine, MemberStart, NoAnswer, OwnState, Readiness, Refusal,
    Settings, StartSignal, Token,
};
use quorate_core::replica::{self, COMMAND_VERSION, Input, Lineage, LogPosition, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A forwarder must leave a dead or blocked member within this many election timeouts.
const LEAVE_TIMEOUTS: u64 = 7;

#[derive(Default)]
pub(super) struct Machines {
    /// By the id of the member that the machine runs, or would run.
    processes: BTreeMap<u64, Process>,
    /// The machines that have the address of an earlier one, and the id of that one.
    pub(super) addresses: BTreeMap<u64, u64>,
    /// The addresses of dead machines at which another cluster runs.
    pub(super) strangers: BTreeSet<u64>,
    /// The address whose client port drops all packets.
    pub(super) blocked_client_port: Option<u64>,
    /// The machine that the members cannot reach. Its own questions get through.
    pub(super) blocked_peer_port: Option<u64>,
    /// `None` until the cluster has registered or the service has lost the token.
    pub(super) token: Option<Token>,
    pub(super) service_down_until: u64,
    pub(super) next_claim: u64,
    /// The machines that have given way, and the peer URLs of the recovered member.
    pub(super) follows: BTreeMap<u64, Vec<String>>,
}

struct Process {
    machine: Machine,
    /// The run of the member that the machine watches over. `None` while there is none.
    run: Option<u64>,
    task: Task,
    /// The member starts, after which the machine goes on.
    awaits_member: bool,
    /// A connection of a client that waits for a proof: its route, when it was opened, and whether it leads to
    /// another cluster.
    connection: Option<(u64, Duration, bool)>,
    /// Since when the route has led to a member that does not run.
    dead_route_since: Option<u64>,
    start_signal: StartSignal,
    started: u64,
    /// The history of its data, when its member last ran.
    lineage: Lineage,
}

enum Task {
    /// The action ends at this time, with this event or with `Woke`.
    Until(u64, Option<Event>),
    /// The member at an index has proposed a change, which has this token. Without its answer, the machine soon
    /// asks the `further` addresses too.
    Proposed {
        until: u64,
        at: usize,
        token: replica::Token,
        request: Box<JoinRequest>,
        further: Option<(u64, Vec<u64>)>,
    },
    /// The machine has registered as a founder.
    Founding,
}

pub(super) fn url_of(address: u64) -> String {
    format!("http://m{address}")
}

fn address_in(url: &str) -> Option<u64> {
    url.strip_prefix("http://m")?.parse().ok()
}

impl World {
    pub(super) fn address_of(&self, id: u64) -> u64 {
        self.machines.addresses.get(&id).copied().unwrap_or(id)
    }

    fn time(&self) -> Duration {
        Duration::from_millis(self.now)
    }

    /// Starts the process of a machine without data.
    pub(super) fn start_machine(&mut self, id: u64) {
        self.operator.joining.retain(|other| *other != id);
        let mut process = self.new_process();
        if let Some(peer_urls) = self.machines.follows.get(&id) {
            process.machine.follow(self.founding.cluster_id, peer_urls.clone());
        }
        let action = process.machine.seek(self.time(), self.request_of(id, 0), self.founder_id(id));
        self.machines.processes.insert(id, process);
        self.begin_action(id, action);
    }

    fn new_process(&self) -> Process {
        let election_timeout = Duration::from_millis(self.options.election_ticks * TICK_MS);
        Process {
            machine: Machine::new(Settings {
                election_timeout,
                has_peers: self.options.has_peers,
                can_forward: true,
            })
            .with_list(self.list()),
            run: None,
            task: Task::Until(u64::MAX, None),
            awaits_member: false,
            connection: None,
            dead_route_since: None,
            start_signal: StartSignal::default(),
            started: self.now,
            lineage: Lineage::default(),
        }
    }

    fn request_of(&self, id: u64, incarnation: u64) -> JoinRequest {
        let description = self.description_of(id);
        JoinRequest {
            cluster: (incarnation != 0).then_some(self.founding.cluster_id),
            id,
            incarnation,
            name: format!("m{id}"),
            peer_urls: vec![url_of(self.address_of(id))],
            command_version: COMMAND_VERSION,
            declines_vote: description.declines_vote,
            may_be_standby: true,
            zone: if self.has_bug(Bug::PlacesIgnoreZones) { String::new() } else { description.zone },
            ..JoinRequest::default()
        }
    }

    /// Whether the process of a machine runs without a member.
    pub(super) fn is_outside(&self, id: u64) -> bool {
        self.machines.processes.get(&id).is_some_and(|process| process.run.is_none())
    }

    /// How the member at an index would judge a machine that asks for a place.
    pub(super) fn judgement_of(&self, id: u64, at: usize) -> Option<Judgement> {
        let member = &self.members[(id - 1) as usize];
        let request = self.request_of(id, if member.run > 0 { member.incarnation } else { 0 });
        let lineage = self.machines.processes.get(&id).map_or_default(|process| process.lineage.clone());
        Some(self.door(at)?.judge(&JoinRequest { lineage, ..request }))
    }

    /// Whether a machine is not listed, and the leader has a place for it or would make one.
    pub(super) fn would_admit(&self, id: u64) -> bool {
        let judgement = self.members.iter().position(Member::leads).and_then(|at| self.judgement_of(id, at));
        matches!(judgement, Some(Judgement::Propose(_)))
    }

    /// Whether the process of a machine has no data, and has not heard of a cluster.
    pub(super) fn has_no_cluster(&self, id: u64) -> bool {
        self.machines.processes.get(&id).is_some_and(|process| process.machine.has_no_cluster())
    }

    /// Whether a machine gives this signal.
    pub(super) fn gives_signal(&self, id: u64, signal: Signal) -> bool {
        let member = &self.members[(id - 1) as usize];
        match (signal, &member.replica) {
            (Signal::Systemd, _) => {
                self.machines.processes.get(&id).is_some_and(|process| process.start_signal.is_given())
            }
            (_, None) => self.forwards_to(id).is_some(),
            (Signal::Health, Some(replica)) if replica.status().low_space.is_some() => false,
            (_, Some(replica)) => {
                member.announced && replica.status().healthy && !self.is_on_probation(id, replica)
            }
        }
    }

    fn is_on_probation(&self, id: u64, replica: &replica::Replica) -> bool {
        let is_overdue = || {
            let patience = 3 * self.options.election_ticks * TICK_MS;
            let answers = |voter: &u64| self.members[(voter - 1) as usize].replica.is_some();
            self.machines.processes.get(&id).is_some_and(|process| self.now > process.started + patience)
                && replica.state().membership.voters.len() as u64 == self.options.members
                && replica.state().membership.voters.iter().all(answers)
        };
        replica.is_on_probation()
            && !self.has_bug(Bug::HealthyAtOnce)
            && !(self.has_bug(Bug::ProbationTimesOut) && is_overdue())
    }

    /// The address to which a machine forwards its clients.
    pub(super) fn forwards_to(&self, id: u64) -> Option<u64> {
        address_in(self.machines.processes.get(&id)?.machine.route()?.path.urls().first()?)
    }

    /// Tells the service manager of a machine what its start has reached.
    fn report_start(&mut self, id: u64) {
        let member = &self.members[(id - 1) as usize];
        let Some(process) = self.machines.processes.get(&id) else { return };
        let readiness = match &member.replica {
            Some(replica) => {
                let state = replica.state();
                let is_guarded = state.healing.is_some_and(|healing| healing.guards_updates());
                let start = MemberStart {
                    has_data: state.applied.index > 0,
                    has_met_cluster: replica.status().leader != 0
                        || replica.last_leader_contact().is_some()
                        || process.machine.has_seen_quorum(),
                    is_announced: member.announced,
                    is_on_probation: is_guarded && self.is_on_probation(id, replica),
                };
                start.readiness()
            }
            None if self.has_bug(Bug::ReadyWithoutToken) && self.read_token().is_err() => Readiness::Alone,
            None => process.machine.readiness(),
        };
        let now = self.time();
        let serves = member.replica.is_some() || self.forwards_to(id).is_some();
        let signal = &mut self.process(id).start_signal;
        let was_given = signal.is_given();
        signal.update(now, readiness);
        assert!(
            was_given || !signal.is_given() || serves,
            "machine {id} lets an update go on, but has not joined"
        );
    }

    /// Lets each machine go on whose action has ended.
    pub(super) fn run_machines(&mut self) {
        self.claim_token();
        self.empty_refused_machines();
        for id in self.ids() {
            self.follow_member(id);
            self.forward_client(id);
            self.ask_further(id);
            if let Some(event) = self.finished_action(id) {
                self.continue_machine(id, event);
            }
            if self.options.group.is_some() {
                self.report_start(id);
                self.note_health(id);
            }
        }
    }

    /// A process ends with its member, unless it has stopped that member itself.
    fn follow_member(&mut self, id: u64) {
        let member = &self.members[(id - 1) as usize];
        let (run, incarnation) = (member.replica.is_some().then_some(member.run), member.incarnation);
        let known = self.machines.processes.get(&id).map(|process| process.run);
        if self.operator.lost.contains(&id) || known.flatten().is_some_and(|known| Some(known) != run) {
            self.machines.processes.remove(&id);
        }
        if run.is_none() || self.machines.processes.get(&id).is_some_and(|process| process.run == run) {
            return;
        }

        let starting = self.machines.processes.remove(&id).filter(|process| process.awaits_member);
        let mut process = starting.unwrap_or_else(|| self.new_process());
        (process.run, process.awaits_member) = (run, false);
        if process.machine.has_served() {
            self.input((id - 1) as usize, Input::HasServed);
        }
        let action = process.machine.resume(self.request_of(id, incarnation));
        self.machines.processes.insert(id, process);
        self.begin_action(id, action);
    }

    fn finished_action(&mut self, id: u64) -> Option<Event> {
        let member = &self.members[(id - 1) as usize];
        let is_token_owned = !matches!(self.machines.token, Some(Token::Open));
        let process = self.machines.processes.get_mut(&id).filter(|_| member.paused_until <= self.now)?;
        let event = match &mut process.task {
            Task::Until(until, event) if *until <= self.now => event.take(),
            Task::Proposed { until, .. } if *until <= self.now => {
                Some(Event::Unanswered(NoAnswer::default()))
            }
            Task::Founding if is_token_owned => None,
            _ => return None,
        };
        let own = member.replica.as_ref().map(|replica| OwnState {
            leader_contact: replica
                .last_leader_contact()
                .map(|at| member.clock.read(self.now).saturating_sub(at)),
            is_on_probation: replica.is_on_probation(),
            peer_urls: replica.state().members.values().flat_map(|info| info.peer_urls.clone()).collect(),
            trusts_token: true,
            lineage: replica.state().lineage(),
            followers: member.followers(),
        });
        if let Some(own) = &own {
            process.lineage.clone_from(&own.lineage);
        }
        Some(event.unwrap_or(Event::Woke(own)))
    }

    fn continue_machine(&mut self, id: u64, event: Event) {
        let now = self.time();
        let action = self.process(id).machine.step(now, event);
        self.begin_action(id, action);
    }

    fn process(&mut self, id: u64) -> &mut Process {
        self.machines.processes.get_mut(&id).expect("the process runs")
    }

    fn begin_action(&mut self, id: u64, action: Action) {
        let (at, now) = ((id - 1) as usize, self.now);
        self.trace.note_debug(now, at, &action);
        let task = match action {
            Action::Pause(time) => Task::Until(now + time.as_millis() as u64, None),
            Action::ReadToken { is_needed } => match self.read_token() {
                // The program waits for the service or ends, and is started again.
                Ok(Token::Missing(_)) | Err(_) if is_needed => Task::Until(now + 1_000, None),
                token => Task::Until(now + 1, Some(Event::Token(token))),
            },
            Action::Ask(question) => self.ask(id, *question),
            Action::Found { .. } if self.has_list() => {
                let disk = self.found_from_list();
                return self.take_id(id, self.founder_id(id), disk);
            }
            Action::Found { .. } => {
                self.coverage.note("machines that register as founders");
                assert!(
                    !self.options.has_peers,
                    "machine {id} founds a cluster, although it could ask its members"
                );
                self.process(id).machine.on_registered();
                Task::Founding
            }
            Action::JoinThroughClientPort { .. } => {
                unreachable!("all members offer the protocol, and have no users")
            }
            Action::Join { cluster, id: given, members } => {
                let state = State::joining(cluster, members, history_limits(&self.options));
                let disk = Disk::joining(&state, self.options.bug);
                if given == id {
                    self.coverage.note("members joined");
                    self.members[at].disk = disk;
                    self.start_member(id)
                } else if self.operator.lost.contains(&given) {
                    self.revive_newcomer(given);
                    return self.take_id(id, given, disk);
                } else {
                    assert!(self.may_have_forked, "machine {id} gets the id of the living member {given}");
                    Task::Until(now + 1_000, None)
                }
            }
            Action::Introduce(members) => {
                self.coverage.note("members that ask to return");
                self.tell(at, Input::Introduced { members })
            }
            Action::ReportSplit(peer) => self.tell(at, Input::OtherFounding { peer }),
            Action::ReportRefusal => self.tell(at, Input::Refused),
            Action::Forward { .. } => {
                self.coverage.note("machines that forward");
                if self.process(id).run.take().is_some() {
                    self.stop(at, u64::MAX, false);
                    self.members[at].stopped = true;
                    self.end_departure(at);
                }
                Task::Until(now + 1, None)
            }
            Action::Restart if self.members[at].run > 0 => self.start_member(id),
            Action::Restart => {
                let (time, request, founder_id) = (self.time(), self.request_of(id, 0), self.founder_id(id));
                let action = self.process(id).machine.seek(time, request, founder_id);
                return self.begin_action(id, action);
            }
            // Its next start chooses a new id, in case the cluster has removed this one.
            Action::Quit(Refusal::Refused(_)) if self.members[at].run == 0 => {
                self.lose(at);
                let new = self.add_machine_at(id);
                let follows = self.machines.follows.remove(&id);
                self.machines.follows.extend(follows.map(|peer_urls| (new, peer_urls)));
                return self.start_machine(new);
            }
            Action::Quit(_) => return self.start_machine(id),
        };
        self.process(id).task = task;
    }

    fn tell(&mut self, at: usize, input: Input) -> Task {
        self.input(at, input);
        Task::Until(self.now + 1, None)
    }

    /// A machine without data becomes the member `given`, whose earlier machine is lost.
    fn take_id(&mut self, id: u64, given: u64, mut disk: Disk) {
        assert!(self.operator.lost.remove(&given), "machine {id} takes the id of the living member {given}");
        self.operator.lost.insert(id);
        let process = self.machines.processes.remove(&id).expect("the process runs");
        self.machines.processes.insert(given, process);
        let at = (given - 1) as usize;
        self.leave_history(at);
        if disk.last_index() == LogPosition::FOUNDING.index {
            disk.history = Some(self.bootstrap_of(given));
        }
        let member = &mut self.members[at];
        member.incarnation += 1 << 32;
        (member.disk, member.removed, member.has_flag, member.must_recover) = (disk, false, false, None);
        self.process(given).task = self.start_member(given);
    }

    fn start_member(&mut self, id: u64) -> Task {
        let member = &mut self.members[(id - 1) as usize];
        (member.stopped, member.down_until) = (false, self.now + 1);
        self.process(id).awaits_member = true;
        Task::Until(u64::MAX, None)
    }

    /// The index of the member that runs at an address.
    fn member_at(&self, address: u64) -> Option<usize> {
        self.members.iter().position(|member| member.runs(self.now) && self.address_of(member.id) == address)
    }

    /// A forwarder always has a client that connects. Its data must reach only members of the own cluster.
    fn forward_client(&mut self, id: u64) {
        let Some(route) = self.machines.processes.get(&id).and_then(|process| process.machine.route()) else {
            return;
        };
        let (now, time) = (self.now, self.time());
        let address = route.path.urls().first().and_then(|url| address_in(url));
        let is_foreign = address.is_some_and(|address| self.machines.strangers.contains(&address));
        let is_dead = address.is_some_and(|address| {
            self.member_at(address).is_none() || self.machines.blocked_client_port == Some(address)
        });
        let trusts_address = self.has_bug(Bug::ForwarderTrustsAddress);
        let leave_ms =
            LEAVE_TIMEOUTS * (self.options.election_ticks * TICK_MS + 2 * self.options.delay_ms + TICK_MS);

        let process = self.process(id);
        if process.awaits_member {
            return;
        }
        process.dead_route_since = is_dead.then(|| process.dead_route_since.unwrap_or(now));
        assert!(
            process.dead_route_since.is_none_or(|since| now < since + leave_ms),
            "{id} stays at a dead or blocked member"
        );
        let (number, opened_at, was_foreign) =
            process.connection.take().unwrap_or((route.number, time, is_foreign));
        if trusts_address || route.covers(number, opened_at) {
            assert!(!was_foreign, "machine {id} forwards a client to another cluster");
        } else if number == route.number {
            process.connection = Some((number, opened_at, was_foreign));
        }
    }
}
