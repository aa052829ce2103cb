//! The simulated cluster with its network and clients. Time advances from one event to the next.

mod accidents;
mod aftermath;
mod bootstrap;
mod byzantine;
mod conditions;
mod convergence;
mod delays;
mod discovery;
mod disks;
mod effects;
mod errors;
mod faults;
mod fleet;
mod group_faults;
mod handshake;
mod histories;
mod ledger;
mod lies;
mod lifecycle;
mod list;
mod lost_quorum;
mod lost_voters;
mod machines;
mod many_leases;
mod memory;
mod newcomers;
mod operator;
mod outages;
mod overload;
mod phases;
mod recovery;
mod scaling_group;
mod services;
mod sickness;
mod slow_network;
mod stalls;
mod users;
mod v3;
mod votes;

pub use histories::FIRST;

use crate::bugs::Bug;
use crate::clients::Clients;
use crate::coverage::Coverage;
use crate::disk::Disk;
use crate::excuses::{Excuse, Excuses};
use crate::invariants::ttl::TimesToLive;
use crate::invariants::watches::Watcher;
use crate::invariants::{Invariants, Raft};
use crate::member::{Member, Program};
use crate::network::{Network, Packet, Wire};
use crate::options::Options;
use crate::trace::Trace;
use faults::Faults;
use histories::{History, Origin};
use operator::Operator;
use quorate_core::replica::{Input, MemberInfo, Outgoing, Reply, State};
use quorate_core::store::HistoryLimits;
use raft::eraftpb::MessageType;
use rand::{RngExt as _, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;
use std::time::Duration;

pub const TICK_MS: u64 = 100;
const TICK: Duration = Duration::from_millis(TICK_MS);
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
const WATCHERS: usize = 3;

/// Maximum time after a pause until a member receives the messages that arrived during the pause.
const RESUME_MS: u64 = 20;

pub struct World {
    now: u64,
    rng: ChaCha8Rng,
    options: Options,
    /// The member with id `n` is at `n - 1`.
    members: Vec<Member>,
    network: Network,
    clients: Clients,
    v3: v3::V3,
    patients: sickness::Patients,
    services: services::Services,
    watchers: Vec<Watcher>,
    invariants: Invariants,
    histories: Vec<History>,
    coverage: Coverage,
    /// The excuses that this run has needed so far.
    excuses: Excuses,
    delays: delays::Delays,
    trace: Trace,
    faults: Faults,
    operator: Operator,
    errors: errors::Effects,
    ledger: ledger::Ledger,
    lies: lies::Lies,
    fleet: fleet::Fleet,
    newcomers: newcomers::Newcomers,
    votes: votes::Votes,
    /// The terms in which a saturated leader has begun a hand-over.
    busy_terms: BTreeSet<u64>,
    machines: machines::Machines,
    group_faults: group_faults::GroupFaults,
    /// The initial state of all founding members.
    founding: State,
    /// Whether clients can reach each member.
    reachable: Vec<bool>,
    /// The fault phase has ended.
    healing: bool,
    had_accident: bool,
    /// An accident or a recovery allows a second history, see `accidents`.
    may_have_forked: bool,
    /// The operator has stopped all histories but one, see `aftermath`.
    is_settling: bool,
}

impl World {
    pub fn new(seed: u64, options: Options) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let infos = (1..=options.members).map(|id| {
            (
                id,
                MemberInfo {
                    name: format!("m{id}"),
                    peer_urls: vec![machines::url_of(id)],
                    ..MemberInfo::default()
                },
            )
        });
        let state =
            bootstrap::first_state(&options, State::founding(7, infos.collect(), history_limits(&options)));
        let drift = options.drift_permille;
        let members: Vec<Member> = (1..=options.members)
            .map(|id| {
                let rate = rng.random_range(1_000 - drift..=1_000 + drift);
                let state = v3::loaded_by(&options, id, &state);
                let mut member = Member::new(id, Disk::founding(&state, options.bug), rate);
                member.program = if options.upgrades { Program::Older } else { Program::Present };
                member
            })
            .collect();
        Self {
            now: 0,
            rng,
            reachable: vec![true; members.len()],
            members,
            network: Network::new(&options),
            clients: Clients::new(&options),
            v3: v3::V3::new(&options),
            patients: sickness::Patients::default(),
            services: services::Services::default(),
            watchers: (0..WATCHERS).map(|_| Watcher::new()).collect(),
            invariants: Invariants::new(TimesToLive::new(
                drift,
                late_ms_max(&options),
                options.thresholds.expiries_per_entry,
            )),
            histories: vec![History::new(Origin::FirstBootstrap)],
            coverage: Coverage::default(),
            excuses: Excuses::default(),
            delays: delays::Delays::new(usual_late_ms(&options)),
            trace: Trace::new(),
            faults: Faults::default(),
            operator: Operator::default(),
            errors: errors::Effects::default(),
            ledger: ledger::Ledger::default(),
            lies: lies::Lies::default(),
            fleet: fleet::Fleet::default(),
            newcomers: newcomers::Newcomers::default(),
            votes: votes::Votes::default(),
            busy_terms: BTreeSet::new(),
            machines: machines::Machines::default(),
            group_faults: group_faults::GroupFaults::default(),
            founding: state,
            healing: false,
            had_accident: false,
            may_have_forked: false,
            is_settling: false,
            options,
        }
    }

    pub fn trace_hash(&self) -> u64 {
        self.trace.hash()
    }

    pub fn coverage(mut self) -> Coverage {
        self.coverage.note_many("expiries", self.invariants.ttl.expired);
        self.coverage.note_many("expiries after a restart of the TTL", self.invariants.ttl.restarted);
        self.coverage.note_max("max ms that an expiry was late", self.invariants.ttl.latest_ms);
        for Raft { confirmations, .. } in &self.invariants.raft {
            self.coverage.note_many("keep-alives acknowledged early", confirmations.early_acks);
            self.coverage.note_many("read indexes without a heartbeat", confirmations.short_reads);
        }
        self.coverage.note_many("simulated ms", self.now);
        self.coverage
    }

    pub fn excuses(&self) -> Excuses {
        self.excuses
    }

    /// Records that a check passes only with this excuse.
    fn excuse(&mut self, excuse: Excuse) {
        self.excuses = self.excuses.with(excuse);
    }

    fn has_bug(&self, bug: Bug) -> bool {
        self.options.bug == Some(bug)
    }

    fn ids(&self) -> Vec<u64> {
        self.members.iter().map(|m| m.id).collect()
    }

    /// Advances time to the next event, at most to `until`, and processes everything that is due.
    fn step(&mut self, until: u64) {
        self.votes.note_deaths(self.now, &self.operator.lost);
        let members = self.members.iter().map(Member::next_at);
        let watchers = self.watchers.iter().filter(|w| w.at.is_none()).map(|w| w.back_at);
        let others = [self.network.next_at(), self.clients.next_at(), Some(until)];
        let next = members.chain(watchers).chain(others.into_iter().flatten()).min().unwrap_or(until);
        let next = next.max(self.now + 1);
        self.invariants.ttl.time_passed(next - self.now, self.members.iter().any(Member::leads));
        self.now = next;
        self.follow_delays();
        for at in 0..self.members.len() {
            let member = &self.members[at];
            if member.crash_at.is_some_and(|crash| crash <= self.now) {
                self.crash(at);
            } else if member.replica.is_none() && !member.stopped && member.down_until <= self.now {
                self.boot(at);
            }
        }
        // After a pause, a member may process the waiting requests before or after the waiting
        // messages.
        let requests_first = self.rng.random_range(0..2) == 0;
        if requests_first {
            self.process_inputs();
        }
        self.deliver();
        self.process_inputs();
        for at in 0..self.members.len() {
            if self.members[at].runs(self.now) {
                self.sync_disk(at);
                self.finish_reads(at);
                self.finish_survey(at);
                self.finish_checkpoint(at);
                self.load_snapshot(at);
                self.maybe_tick(at);
            }
        }
        self.run_v3_clients();
        self.run_services();
        self.send_client_requests();
        for at in 0..self.members.len() {
            let member = &self.members[at];
            let is_due = member.wake_at.is_some_and(|wake| member.clock.when(wake) <= self.now);
            if member.runs(self.now) && (member.dirty || is_due) {
                self.flush(at);
                self.spend_work(at);
            }
        }
        self.reconnect_watchers();
        self.start_joining();
        self.restore_overwritten_tail();
        if self.heals() {
            self.run_machines();
        }
    }

    fn input(&mut self, at: usize, input: Input) {
        self.count_input(at, &input);
        self.note_disputes(at, &input);
        let member = &mut self.members[at];
        let now = member.clock.read(self.now);
        if let Some(replica) = &mut member.replica {
            note_input(&mut self.trace, self.now, at, &input);
            member.dirty = true;
            member.work_micros += overload::work_of_input(&input) * self.options.work_micros;
            if let Input::Abandoned { tokens } = &input {
                self.invariants.abandoned.noticed(tokens);
                self.coverage.note("writes abandoned");
            }
            if let Some(history) = member.disk.history {
                self.invariants.raft[history].confirmations.requested(self.now, member.id, &input);
            }
            replica.step(now, input);
        }
    }

    fn deliver(&mut self) {
        while let Some(packet) = self.network.next_arrived(self.now) {
            let at = (packet.to - 1) as usize;
            let member = &self.members[at];
            if member.replica.is_some() && member.paused_until > self.now {
                // A member that only works reads its connections in order.
                let is_busy = self.options.work_micros > 0;
                let until =
                    member.paused_until + if is_busy { 0 } else { self.rng.random_range(0..RESUME_MS) };
                self.network.deliver_at(packet, until);
                continue;
            }
            let Packet { from, to, wire } = packet;
            let arrives = member.replica.is_some() && !self.network.is_cut(from, to);
            let Some(wire) = self.shake_hands(at, from, wire, arrives) else { continue };
            let lost = !arrives || !self.accepts(from, to);
            let input = match wire {
                Wire::SnapshotSent(ok) => Input::SnapshotSent { peer: from, ok },
                Wire::Unreachable => Input::Unreachable { peer: from },
                Wire::PortClosed => Input::PortClosed { peer: from },
                Wire::Snapshot(message, state, sent_in) => {
                    let state = Box::new(v3::loaded_by(&self.options, to, &state));
                    if !lost && self.options.load_ms > 0 {
                        self.queue_snapshot(at, message, state, sent_in);
                        continue;
                    }
                    let result = Packet { from: to, to: from, wire: Wire::SnapshotSent(!lost) };
                    self.network.deliver_at(result, self.now + 1);
                    if !lost {
                        self.receive(at, sent_in, Input::Snapshot { message, state });
                    }
                    continue;
                }
                Wire::Hello
                | Wire::ReportRequest
                | Wire::Report(_)
                | Wire::UnlistedRequest
                | Wire::UnlistedReport(_)
                | Wire::Refused
                | Wire::Removed => continue,
                _ if lost => continue,
                Wire::Connected => Input::Connected { peer: from },
                Wire::Frame(frame, sent_in) => {
                    let Outgoing { messages, forwarded, leader_status, signals } = *frame;
                    let confirms_read =
                        |m: &raft::eraftpb::Message| m.get_msg_type() == MessageType::MsgReadIndexResp;
                    if self.has_bug(Bug::ReadsBeforeApplied) && messages.iter().any(confirms_read) {
                        for token in self.clients.reading_at(at) {
                            self.answer(at, Reply::Read { token });
                        }
                    }
                    let (sender, messages) = self.attribute_by_bug(from, at, messages);
                    self.receive(
                        at,
                        sent_in,
                        Input::Frame { from: sender, messages, forwarded, leader_status },
                    );
                    if signals.is_empty() {
                        continue;
                    }
                    Input::Signals { from, signals }
                }
            };
            self.input(at, input);
        }
    }

    fn maybe_tick(&mut self, at: usize) {
        let member = &mut self.members[at];
        let clock = member.clock.read(self.now);
        if member.replica.is_none() || member.next_tick > clock {
            return;
        }
        // After a pause, the core gets a single tick, as in the server.
        member.next_tick = clock + TICK;
        self.input(at, Input::Tick);
        self.save_clock(at);
        self.look_at_space(at);
        self.maybe_begin_hold(at);
        self.announce(at);
        self.try_to_connect(at);
        if self.heals() {
            self.keep_up(at);
            self.maybe_end_short_life(at);
        }
    }

    fn send_client_requests(&mut self) {
        let members = self.members.iter().zip(&self.reachable);
        let available = members.map(|(m, reachable)| {
            (*reachable && m.replica.is_some(), m.paused_until.saturating_sub(self.now))
        });
        let available: Vec<_> = available.collect();
        for (at, input) in self.clients.due(self.now, &available, &mut self.rng, &mut self.invariants) {
            self.members[at].inputs.push(input);
        }
        self.process_inputs();
    }

    fn process_inputs(&mut self) {
        for at in 0..self.members.len() {
            if !self.members[at].runs(self.now) {
                continue;
            }
            for input in std::mem::take(&mut self.members[at].inputs) {
                match input {
                    Input::Read { token } | Input::SharedRead { token, .. } if self.may_read_by_bug(at) => {
                        self.answer(at, Reply::Read { token });
                    }
                    input => self.input(at, input),
                }
            }
        }
    }
}

fn history_limits(options: &Options) -> HistoryLimits {
    HistoryLimits { events: options.history, bytes: options.history_bytes, v3_bytes: 1 << 20 }
}

/// Maximum time after its deadline at which a key may expire, with the usual delays and elections.
fn usual_late_ms(options: &Options) -> u64 {
    let election = 2 * options.election_ticks * TICK_MS;
    1_000 + 3 * election + 4 * (options.sync_ms + options.install_ms + options.delay_ms)
}

/// The same with all faults. A leader that is paused or cannot commit still advances cluster time
/// until it is replaced.
fn late_ms_max(options: &Options) -> u64 {
    let pause = if options.pause_every_ms > 0 { faults::PAUSE_MS.end } else { 0 };
    let jump = if options.clock_jump_every_ms > 0 { faults::JUMP_MS.end } else { 0 };
    let slower = 19 * (options.sync_ms + options.install_ms);
    let disk = if options.disk_fault_every_ms > 0 { slower + faults::SPACE_MS.end } else { 0 };
    let hold = if options.hold_every_ms > 0 || options.sicknesses { 1_000 } else { 0 };
    usual_late_ms(options) + hold + 2 * pause + 2 * jump + 4 * disk
}

/// Names of raft's message types, by number. A trace also contains the sender, term, index, log
/// term, commit index, number of entries, and rejection of each message.
const MESSAGES: [&str; 19] = [
    "Hup",
    "Beat",
    "Propose",
    "Append",
    "AppendResponse",
    "RequestVote",
    "RequestVoteResponse",
    "Snapshot",
    "Heartbeat",
    "HeartbeatResponse",
    "Unreachable",
    "SnapStatus",
    "CheckQuorum",
    "TransferLeader",
    "TimeoutNow",
    "ReadIndex",
    "ReadIndexResp",
    "RequestPreVote",
    "RequestPreVoteResponse",
];

fn note_input(trace: &mut Trace, now: u64, at: usize, input: &Input) {
    match input {
        Input::Frame { from, messages, forwarded, leader_status } => {
            let time = leader_status.as_ref().map_or(0, |b| b.time_ms);
            trace.note(now, at, "frame from, forwarded, time", &[*from, forwarded.len() as u64, time]);
            for m in messages {
                let [entries, reject] = [m.entries.len() as u64, u64::from(m.reject)];
                let name = MESSAGES[m.get_msg_type() as usize];
                trace.note(now, at, name, &[m.from, m.term, m.index, m.log_term, m.commit, entries, reject]);
            }
        }
        Input::Signals { from, signals } => {
            trace.note(now, at, "signals from, count", &[*from, signals.len() as u64]);
        }
        Input::LogRead { peer, read } => {
            let (after, count) =
                read.as_ref().map_or((0, 0), |(after, entries)| (after.index, entries.len()));
            trace.note(now, at, "log read for, after, entries", &[*peer, after, count as u64]);
        }
        Input::Snapshot { state, .. } => trace.note(now, at, "snapshot", &[state.applied.index]),
        other => trace.note_debug(now, at, other),
    }
}
