//! Connects the v3 clients and watchers with the members.

use super::{World, history_limits};
use crate::bugs::Bug;
use crate::clients_v3::{ClientV3, Request};
use crate::invariants::range_watches::RangeWatcher;
use crate::invariants::revisions::Change;
use crate::invariants::saved;
use crate::options::Options;
use quorate_core::proto::command::{LimitChange, Quota, limit_change};
use quorate_core::proto::state::Renumbering;
use quorate_core::replica::{Input, Migration, Reply, State, Token};
use quorate_core::store::HistoryLimits;
use quorate_core::store::v3::{Command, KeyRange, Range, Revision, SortBy, Txn, Write};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;
use std::sync::Arc;

/// The operator changes a quota after this many requests.
const QUOTA_INTERVAL: u64 = 16;

/// The token of these changes. Their answers are ignored.
const CHANGE_QUOTA: Token = Token((1 << 61) + 1);

/// The tokens of v3 clients begin here.
const FIRST_TOKEN: u64 = 1 << 50;

/// A client gives up after this time. Its request may still be applied.
const PATIENCE_MS: u64 = 3_000;

pub(super) struct V3 {
    clients: Vec<ClientV3>,
    next_token: u64,
    watcher: RangeWatcher,
    watcher_reads_at: u64,
}

impl V3 {
    pub(super) fn stop(&mut self) {
        self.clients.clear();
    }

    pub(super) fn new(options: &Options) -> Self {
        let clients = (0..options.v3_clients).map(|_| ClientV3::new(options.has_bulk)).collect();
        Self { clients, next_token: FIRST_TOKEN, watcher: RangeWatcher::new(), watcher_reads_at: 0 }
    }
}

/// Members keep different numbers of revisions: all, a few, or only the newest one.
pub(super) fn limits_of(options: &Options, member: u64) -> HistoryLimits {
    HistoryLimits { v3_bytes: [0, 1 << 20, 5_000][(member % 3) as usize], ..history_limits(options) }
}

/// Reads a state from its records with the limits of a member, as the server does.
pub(super) fn loaded_by(options: &Options, member: u64, state: &State) -> State {
    let loaded = State::from_stream(state.clone().into_records().map(Ok), limits_of(options, member), None)
        .expect("the records are valid");
    saved::check(state, &loaded);
    loaded
}

impl World {
    /// Saves and loads the newest state with the fields that only a migration or a restore from a backup sets.
    pub fn save_restored_state(&mut self) {
        let Some(mut state) = self.newest_state().cloned() else { return };
        let migration =
            Migration { from: vec!["http://etcd".into()], copier: self.rng.random(), ..Migration::default() };
        state.migration = Some(Arc::new(migration));
        state.renumbering = [Renumbering::Index, Renumbering::IndexAndRevision][self.rng.random_range(0..2)];
        state.skipped = self.rng.random();
        loaded_by(&self.options, 1, &state);
    }

    /// Chooses any member. Returns it if it serves v3 clients.
    fn choose_v3_member(&mut self) -> Option<usize> {
        let at = self.rng.random_range(0..self.members.len());
        let has_v3 = self.members[at].view.as_ref().is_some_and(|view| view.revision() > 0);
        (has_v3 && self.reachable[at] && self.is_checked(at)).then_some(at)
    }

    pub(super) fn run_v3_clients(&mut self) {
        for number in 0..self.v3.clients.len() {
            if !self.healing
                && self.v3.clients[number].next_at <= self.now
                && let Some(at) = self.choose_v3_member()
            {
                self.send_v3_request(number, at);
            }
        }
        if self.v3.watcher_reads_at <= self.now {
            self.v3.watcher_reads_at = self.now + self.rng.random_range(1..400);
            self.run_v3_watcher();
        }
    }

    fn send_v3_request(&mut self, number: usize, at: usize) {
        let token = Token(self.v3.next_token);
        self.v3.next_token += 1;
        if token.0.is_multiple_of(QUOTA_INTERVAL) {
            // Refuses the transactions that would create this flat key, or lifts that.
            let bytes = u64::from(token.0.is_multiple_of(3 * QUOTA_INTERVAL));
            let quota = Quota { prefix: "/shared/0/".into(), bytes, keys: 0 };
            let change = LimitChange { limit: Some(limit_change::Limit::Quota(quota)) };
            self.members[at].inputs.push(Input::ChangeLimit { token: CHANGE_QUOTA, change });
        }
        let client = &mut self.v3.clients[number];
        let mut command = client.next_command(token, &mut self.rng, &mut self.invariants);
        let (since, observed) = (self.invariants.ttl.now(), self.invariants.observed_revision);
        client.request = Some(Request { token, command: command.clone(), since, observed });
        client.next_at = self.now + PATIENCE_MS;
        let view = self.members[at].view.as_ref().expect("the member runs");
        match (self.options.bug, &mut command) {
            (Some(Bug::ComparedBeforeLog), Some(Command::Txn(txn))) => {
                let condition = Txn { compare: txn.compare.clone(), ..Txn::default() };
                if view.read_txn(&condition).is_ok_and(|result| result.succeeded) {
                    txn.compare.clear();
                }
            }
            (Some(Bug::KeepAliveBeforeCommit), Some(Command::KeepAlive(id))) => {
                if let Some(lease) = view.lease(*id) {
                    self.invariants.leases.renewed(*id, since, lease.ttl);
                }
            }
            _ => {}
        }
        let mut write = command.map(Write::new);
        // The second client has logged in, so a change of the users can refuse its writes.
        if let (Some(write), Some(replica), 1) = (&mut write, &self.members[at].replica, number) {
            (write.user, write.writable) = ("client".into(), Some(vec![KeyRange::all()]));
            write.auth_revision = Some(replica.state().auth.revision);
        }
        let input = write.map_or(Input::Read { token }, |write| Input::WriteV3 { token, write });
        self.members[at].inputs.push(input);
    }

    /// Checks a reply if a v3 client waits for it.
    pub(super) fn answer_v3(&mut self, at: usize, reply: &Reply) {
        let (Reply::WriteV3 { token, .. } | Reply::Read { token } | Reply::Failed { token, .. }) = reply
        else {
            return;
        };
        let Some(view) = self.members[at].view.as_ref().filter(|_| self.is_checked(at)) else { return };
        for client in &mut self.v3.clients {
            let Some(request) = client.request.take_if(|request| request.token == *token) else { continue };
            client.next_at = self.now + self.rng.random_range(1..400);
            match reply {
                Reply::WriteV3 { result, .. } => {
                    client.check_write(&request, result.clone(), &mut self.invariants, &mut self.coverage);
                }
                Reply::Read { .. } => client.check_read(&request, view, &mut self.invariants),
                _ => {}
            }
        }
    }

    /// Call after each step of a core, with the revisions that it has applied.
    pub(super) fn observe_v3(&mut self, at: usize, revisions: &[Arc<Revision>]) {
        let member = &self.members[at];
        let Some(replica) =
            member.replica.as_ref().filter(|replica| replica.has_keys() && self.is_checked(at))
        else {
            return;
        };
        let (state, invariants) = (replica.state(), &mut self.invariants);
        invariants.revisions.applied(&state.store, revisions);
        for _ in 0..invariants.leases.check(state, &invariants.ttl) {
            self.coverage.note("v3 leases expired");
        }
        if self.v3.watcher.at == Some((at, member.run)) {
            self.v3.watcher.publish(&state.store, revisions);
        }
        if let Some(newest) = revisions.last()
            && (self.options.has_bulk || self.rng.random_range(0..32) == 0)
        {
            self.look_back(at, newest);
        }
    }

    /// Watches from any revision that a member keeps, and sometimes reads at it. The keys are near the last change.
    fn look_back(&mut self, at: usize, newest: &Revision) {
        let (rng, known) = (&mut self.rng, &self.invariants.revisions);
        let store = &self.members[at].replica.as_ref().expect("the member runs").state().store;
        let Some(key) = newest.all_events().next().map(|event| event.node().to_key().to_bytes()) else {
            return;
        };
        let near = |rng: &mut ChaCha8Rng, omitted: usize| match rng.random_range(0..=omitted) {
            0 => KeyRange::single(key.clone()),
            omitted => KeyRange::prefix(key.slice(..key.len().saturating_sub(omitted).max(1))),
        };
        let first = rng.random_range(store.oldest_revision().max(known.first)..=store.revision());
        RangeWatcher::catch_up(store, near(rng, 1), first, known);
        self.coverage.note_if(known.count_from(first) > 2_000, "v3 watches behind thousands of events");

        if rng.random_range(0..8) == 0 {
            let range = Range {
                keys: near(rng, 8),
                revision: *[first, store.revision()].choose(rng).expect("revisions"),
                limit: *[0, 1, 10, 100].choose(rng).expect("limits"),
                sort_by: *[SortBy::Key, SortBy::Create].choose(rng).expect("orders"),
                descending: rng.random(),
                ..Range::default()
            };
            let found = store.range(&range).expect("the revision is kept");
            known.check_range(&range, &found);
            self.coverage.note_if(found.count > 600, "v3 reads of hundreds of keys");
        }
    }

    fn run_v3_watcher(&mut self) {
        let stays = self.rng.random_range(0..20) > 0;
        let connected = self
            .v3
            .watcher
            .at
            .filter(|(at, run)| stays && self.members[*at].run == *run && self.is_checked(*at));
        let Some(at) = connected.map(|(at, _)| at).or_else(|| self.choose_v3_member()) else { return };
        let (member, watcher) = (&self.members[at], &mut self.v3.watcher);
        // The stream stays while the keys are dropped.
        watcher.at = member.replica.as_ref().map(|_| (at, member.run));
        let Some(view) = &member.view else { return };
        if connected.is_none() {
            watcher.connect(view);
        } else {
            // Most of these ids do not exist.
            watcher.renew_watch(view, self.rng.random_range(0..40));
        }
        let count = [2, usize::MAX][self.rng.random_range(0..2)];
        let bug = self.options.bug;
        if bug == Some(Bug::ProgressOvertakesEvents) && watcher.is_before(view.revision()) {
            watcher.progress(view.revision(), &self.invariants.revisions);
        }
        let deliver = |changes: &mut Vec<Change>| {
            if bug == Some(Bug::RevisionSplit) {
                changes.dedup_by_key(|change| change.revision);
            }
        };
        watcher.read(view, count, deliver, &self.invariants.revisions, &mut self.coverage);
    }
}
