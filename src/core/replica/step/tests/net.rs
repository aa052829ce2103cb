//! Several members with a network that delivers messages at once and in order. `tests/sim` tests
//! faults.

use super::*;
use crate::proto::command::Operation;
use crate::proto::state::Founding;
use crate::store::{Command, HistoryLimits, Key};
use raft::eraftpb::{Entry, HardState};

pub(super) const LIMITS: HistoryLimits = HistoryLimits { events: 100, bytes: 1 << 20, v3_bytes: 1 << 20 };
pub(super) const TICK: Duration = Duration::from_millis(100);

/// The command version of an imagined next release, which brings in-order creation.
pub(super) const NEXT_VERSION: u32 = BASELINE_VERSION + 1;

pub(super) const LOG_HELD_BYTES: u64 = 4 << 20;

pub(super) struct Net {
    pub(super) members: BTreeMap<u64, Replica>,
    /// Members without a network.
    pub(super) cut: BTreeSet<u64>,
    /// Members with a full disk, and their pending writes.
    pub(super) full: BTreeMap<u64, Vec<LogWrite>>,
    pub(super) quota: u64,
    pub(super) now: Duration,
    pub(super) replies: Vec<(u64, Reply)>,
    /// Members that stopped because they were removed.
    pub(super) stopped: BTreeSet<u64>,
    pub(super) strict: bool,
    /// The commit index on the disk of each member.
    pub(super) committed: BTreeMap<u64, u64>,
    /// Members whose disk finishes at the next tick.
    pub(super) slow: BTreeSet<u64>,
    pub(super) queued: Vec<(u64, LogWrite)>,
    /// The newest command version of each member's program; the baseline by default.
    pub(super) newest: BTreeMap<u64, u32>,
    /// Members that rejected an entry.
    pub(super) unreadable: BTreeSet<u64>,
    /// Members that have a new data directory.
    wiped: BTreeSet<u64>,
    /// Number of starts of all members.
    runs: u64,
    /// Up to where each log was compacted.
    pub(super) compacted: Vec<(u64, LogPosition)>,
    /// All entries that each member has written, by member and index.
    pub(super) logs: BTreeMap<(u64, u64), Entry>,
    /// Number of snapshots that were sent.
    pub(super) snapshots: usize,
    /// Members that receive messages, but whose own messages are lost.
    pub(super) silent: BTreeSet<u64>,
    /// Members that are cut off as soon as a change is answered.
    pub(super) cut_when_answered: BTreeSet<u64>,
    /// A link whose frames are kept in `under_way`.
    pub(super) delayed: Option<(u64, u64)>,
    pub(super) under_way: Vec<Outgoing>,
}

impl Net {
    pub(super) fn founded(ids: impl Iterator<Item = u64> + Clone) -> Self {
        Self::with_quota(ids, 0)
    }

    pub(super) fn with_quota(ids: impl Iterator<Item = u64> + Clone, quota: u64) -> Self {
        let mut net = Self::unstarted(ids, quota);
        net.run(40);
        net
    }

    /// Starts members whose bootstrap is complete. They have no leader yet.
    pub(super) fn unstarted(ids: impl Iterator<Item = u64> + Clone, quota: u64) -> Self {
        Self::started(&bootstrapped(founding_state(ids)), quota, BTreeMap::new())
    }

    /// Starts founders whose programs support these command versions. They have no leader yet.
    pub(super) fn with_programs(newest: &[u32]) -> Self {
        Self::with_state(&founding_state(1..=newest.len() as u64), newest)
    }

    /// The same with this state on their disks.
    pub(super) fn with_state(state: &State, newest: &[u32]) -> Self {
        Self::started(state, 0, (1..).zip(newest.iter().copied()).collect())
    }

    fn started(state: &State, quota: u64, newest: BTreeMap<u64, u32>) -> Self {
        let mut net = Self {
            members: BTreeMap::new(),
            cut: BTreeSet::new(),
            full: BTreeMap::new(),
            quota,
            now: Duration::ZERO,
            replies: vec![],
            stopped: BTreeSet::new(),
            strict: true,
            committed: BTreeMap::new(),
            slow: BTreeSet::new(),
            queued: vec![],
            runs: 0,
            wiped: BTreeSet::new(),
            newest,
            unreadable: BTreeSet::new(),
            compacted: vec![],
            logs: BTreeMap::new(),
            snapshots: 0,
            silent: BTreeSet::new(),
            cut_when_answered: BTreeSet::new(),
            delayed: None,
            under_way: vec![],
        };
        for &id in state.members.keys() {
            let hard_state = HardState { term: 1, commit: 1, ..HardState::default() };
            net.start(id, state.clone(), LogPosition::FOUNDING, hard_state);
        }
        net
    }

    pub(super) fn start(&mut self, id: u64, state: State, base: LogPosition, hard_state: HardState) {
        self.restart(
            id,
            Recovered { state, base, entries: vec![], hard_state, clock: None, lost_entries: false },
        );
    }

    /// All entries that a member has written, also those that it no longer holds in memory.
    pub(super) fn written(&self, id: u64) -> Vec<Entry> {
        self.logs.range((id, 0)..=(id, u64::MAX)).map(|(_, entry)| entry.clone()).collect()
    }

    /// Restarts a member with these contents of its disk. Pending writes are lost.
    pub(super) fn restart(&mut self, id: u64, recovered: Recovered) {
        self.queued.retain(|(of, _)| *of != id);
        self.runs += 1;
        let config = self.config(id, self.newest.get(&id).copied().unwrap_or(BASELINE_VERSION));
        self.members.insert(id, Replica::new(config, recovered, self.now).unwrap());
    }

    /// Returns the configuration of a member whose program supports commands up to `newest`.
    pub(super) fn config(&self, id: u64, newest: u32) -> ReplicaConfig {
        ReplicaConfig {
            id,
            session: self.runs,
            seed: id,
            tick: TICK,
            election_ticks: 10,
            request_timeout: Duration::from_secs(7),
            incarnation: self.incarnation(id),
            strict_reconfig: self.strict,
            hands_over: true,
            quota_bytes: self.quota,
            log_held_bytes: LOG_HELD_BYTES,
            versions: CommandVersions { newest, needed_by },
            thresholds: Thresholds::DEFAULT,
        }
    }

    /// Restarts a member with a program that supports in-order creation.
    pub(super) fn upgrade(&mut self, id: u64) {
        self.newest.insert(id, NEXT_VERSION);
        self.restart_unchanged(id);
    }

    pub(super) fn downgrade(&mut self, id: u64) {
        self.newest.insert(id, BASELINE_VERSION);
        self.restart_unchanged(id);
    }

    /// Restarts a member with its present state and log.
    pub(super) fn restart_unchanged(&mut self, id: u64) {
        let member = &self.members[&id];
        let (state, hard_state) = (member.state().clone(), member.node.raft().hard_state());
        let entries = member.log_entries().into_iter().filter(|entry| entry.index > state.applied.index);
        let (base, entries) = (state.applied, entries.collect());
        self.restart(id, Recovered { state, base, entries, hard_state, clock: None, lost_entries: false });
    }

    fn incarnation(&self, id: u64) -> u64 {
        if self.wiped.contains(&id) { id + 100 } else { id }
    }

    /// Starts one of the founders `1..=founders` with an empty data directory.
    pub(super) fn wipe(&mut self, id: u64, founders: u64) {
        self.wiped.insert(id);
        let state = bootstrapped(founding_state(1..=founders));
        self.start(
            id,
            state,
            LogPosition::FOUNDING,
            HardState { term: 1, commit: 1, ..HardState::default() },
        );
    }

    /// Whether the transport of a member accepts the data directory of a peer.
    fn recognizes(&self, at: u64, peer: u64) -> bool {
        self.members
            .get(&at)
            .is_none_or(|member| [0, self.incarnation(peer)].contains(&member.state().incarnation_of(peer)))
    }

    /// Starts a new member without any state, which announces itself.
    pub(super) fn join(&mut self, id: u64) {
        self.join_unannounced(id);
        self.step(id, Input::Announce { token: Token(97), name: info(id).name, client_urls: vec![] });
    }

    pub(super) fn join_unannounced(&mut self, id: u64) {
        let members = self.members[&self.leader()].state().members.as_ref().clone();
        self.start(id, State::joining(7, members, LIMITS), LogPosition::default(), HardState::default());
    }

    pub(super) fn run(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.now += TICK;
            let ids: Vec<u64> = self.members.keys().copied().collect();
            for (id, write) in std::mem::take(&mut self.queued) {
                self.finish(id, write);
            }
            for id in &ids {
                self.step(*id, Input::Tick);
            }
        }
    }

    pub(super) fn step(&mut self, id: u64, input: Input) {
        self.step_all(vec![(id, input)]);
    }

    /// Finishes the first write of the slow disks.
    pub(super) fn finish_one(&mut self) {
        let (id, write) = self.queued.remove(0);
        self.finish(id, write);
    }

    /// Finishes the writes of a slow disk up to the first one with an entry.
    pub(super) fn finish_entry(&mut self, id: u64) {
        loop {
            let (_, write) = self.queued.remove(self.queued.iter().position(|(of, _)| *of == id).unwrap());
            let has_entry = !write.entries.is_empty();
            self.finish(id, write);
            if has_entry {
                return;
            }
        }
    }

    fn finish(&mut self, id: u64, write: LogWrite) {
        self.committed.extend(write.hard_state.map(|hard_state| (id, hard_state.commit)));
        self.step(id, Input::Persisted { number: write.number });
    }

    pub(super) fn reaches(&self, from: u64, to: u64) -> bool {
        !self.cut.contains(&from) && !self.cut.contains(&to) && !self.silent.contains(&from)
    }

    pub(super) fn step_all(&mut self, mut inputs: Vec<(u64, Input)>) {
        let now = self.now;
        while !inputs.is_empty() {
            let (to, input) = inputs.remove(0);
            let Some(member) = self.members.get_mut(&to) else { continue };
            member.step(now, input);
            member.flush(now).unwrap().in_order(|effect| self.execute(to, effect, &mut inputs));
            if self.members[&to].participation() == Participation::Ended(Problem::Removed) {
                self.stopped.insert(to);
            }
        }
    }

    /// Executes an effect of the member `at`, and adds the inputs that result from it.
    fn execute(&mut self, at: u64, effect: Effect, inputs: &mut Vec<(u64, Input)>) {
        match effect {
            Effect::Send { to, .. } if !self.recognizes(at, to) || !self.recognizes(to, at) => {}
            Effect::Send { to, outgoing } if self.delayed == Some((at, to)) => self.under_way.push(outgoing),
            Effect::Send { to, outgoing } if self.reaches(at, to) => {
                let signals = Input::Signals { from: at, signals: outgoing.signals.clone() };
                inputs.extend([(to, frame(at, outgoing)), (to, signals)]);
            }
            Effect::Write(write) => self.write_log(at, write, inputs),
            Effect::Unreadable(_) => {
                self.unreadable.insert(at);
            }
            Effect::AskMembers => inputs.push((at, self.answers(at))),
            Effect::Reply(reply) => {
                if matches!(reply, Reply::Changed { .. }) {
                    self.cut.append(&mut self.cut_when_answered);
                }
                self.replies.push((at, reply));
            }
            Effect::SendSnapshot(SnapshotToSend { to, message, state }) => {
                let ok = self.reaches(at, to) && self.members.contains_key(&to);
                if ok {
                    self.snapshots += 1;
                    inputs.push((to, Input::Snapshot { message, state }));
                }
                inputs.push((at, Input::SnapshotSent { peer: to, ok }));
            }
            Effect::ReadLog(LogRead { peer, after, last }) => {
                let stored = (after..=last).take(17).map(|index| self.logs.get(&(at, index)).cloned());
                let read = stored.collect::<Option<Vec<_>>>();
                let read = read.map(|mut entries| (LogPosition::of(&entries.remove(0)), entries));
                inputs.push((at, Input::LogRead { peer, read }));
            }
            Effect::Compact(upto) => self.compacted.push((at, upto)),
            Effect::Send { .. }
            | Effect::Publish
            | Effect::Participation(_)
            | Effect::LostEntries(_)
            | Effect::Recoveries
            | Effect::Split
            | Effect::Notify { .. } => {}
        }
    }

    fn write_log(&mut self, at: u64, write: LogWrite, inputs: &mut Vec<(u64, Input)>) {
        self.logs.extend(write.entries.iter().map(|entry| ((at, entry.index), entry.clone())));
        if self.slow.contains(&at) {
            self.queued.push((at, write));
        } else if let Some(waiting) = self.full.get_mut(&at) {
            waiting.push(write);
            inputs.push((at, Input::DiskFull));
        } else {
            self.committed.extend(write.hard_state.map(|hard_state| (at, hard_state.commit)));
            inputs.push((at, Input::Persisted { number: write.number }));
        }
    }

    /// Returns the answers of the reachable members to [`Effect::AskMembers`].
    fn answers(&self, asker: u64) -> Input {
        let listed = self.members[&asker].state().members.keys();
        let reached =
            listed.filter(|id| **id != asker && self.reaches(asker, **id) && self.reaches(**id, asker));
        let reached = reached.filter(|id| self.recognizes(asker, **id));
        let reports = reached.filter_map(|id| Some((*id, self.members.get(id)?.report())));
        Input::Reports { reports: reports.collect(), complete: true }
    }

    pub(super) fn leader(&self) -> u64 {
        let leads =
            |(id, member): (&u64, &Replica)| (member.status().leads && !self.cut.contains(id)).then_some(*id);
        self.members.iter().find_map(leads).expect("there is a leader")
    }

    pub(super) fn change(&mut self, at: u64, change: MemberChange) -> Result<(u64, MemberInfo), ChangeError> {
        self.replies.clear();
        self.step(at, Input::Change { token: Token(99), change });
        self.run(45);
        let found = self.replies.iter().find_map(|(from, reply)| match reply {
            Reply::Changed { token: Token(99), result } if *from == at => Some(result.clone()),
            _ => None,
        });
        found.unwrap_or_else(|| panic!("no answer: {:?}", self.replies))
    }

    pub(super) fn write(&mut self, at: u64, value: &'static str) -> bool {
        self.replies.clear();
        let key = Key::parse(b"/k");
        let command = Command::Set { key, value: value.into(), dir: false, ttl: None, refresh: false };
        self.step(at, Input::Write { token: Token(98), command });
        self.run(10);
        self.replies
            .iter()
            .any(|(_, reply)| matches!(reply, Reply::Write { token: Token(98), result: Ok(_) }))
    }

    pub(super) fn voters(&self) -> Vec<u64> {
        self.members[&self.leader()].state().membership.voters.clone()
    }
}

fn needed_by(body: &Body) -> u32 {
    match body {
        Body::Write(write) if write.operation() == Operation::CreateInOrder => NEXT_VERSION,
        other => (CommandVersions::default().needed_by)(other),
    }
}

pub(super) fn founding_state(ids: impl Iterator<Item = u64>) -> State {
    State::founding(7, ids.map(|id| (id, info(id))).collect(), LIMITS)
}

/// Completes the bootstrap without an entry, so that writes need no announcements.
pub(super) fn bootstrapped(state: State) -> State {
    let mut state = State { enabled_version: BASELINE_VERSION, command_version: BASELINE_VERSION, ..state };
    state.store.start_v3();
    state.foundings = vec![Founding { value: 1, ..Founding::default() }].into();
    state
}

pub(super) fn frame(from: u64, outgoing: Outgoing) -> Input {
    let Outgoing { messages, forwarded, leader_status, .. } = outgoing;
    Input::Frame { from, messages, forwarded, leader_status }
}

pub(super) fn info(id: u64) -> MemberInfo {
    MemberInfo { name: format!("m{id}"), peer_urls: vec![format!("http://m{id}:1")], ..MemberInfo::default() }
}

pub(super) fn add(id: u64) -> MemberChange {
    MemberChange::Add { id, peer_urls: vec![format!("http://m{id}:1")], standby: false }
}
