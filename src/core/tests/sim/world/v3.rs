//! Connects the v3 clients and watchers with the members.

use super::{World, history_limits};
use crate::bugs::Bug;
use crate::clients_v3::{ClientV3, Request};
use crate::invariants::range_watches::RangeWatcher;
use crate::invariants::revisions::Change;
use crate::options::Options;
use quorate_core::proto::command::{LimitChange, Quota, limit_change};
use quorate_core::replica::{Input, Reply, State, Token};
use quorate_core::store::HistoryLimits;
use quorate_core::store::v3::{Command, Revision, Txn, Write};
use rand::RngExt as _;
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
        let clients = (0..options.v3_clients).map(|_| ClientV3::default()).collect();
        Self { clients, next_token: FIRST_TOKEN, watcher: RangeWatcher::new(), watcher_reads_at: 0 }
    }
}

/// Members keep different numbers of revisions: all, a few, or only the newest one.
pub(super) fn limits_of(options: &Options, member: u64) -> HistoryLimits {
    HistoryLimits { v3_bytes: [0, 1 << 20, 5_000][(member % 3) as usize], ..history_limits(options) }
}

/// Reads a state from its records with the limits of a member, as the server does.
pub(super) fn loaded_by(options: &Options, member: u64, state: State) -> State {
    State::from_stream(state.into_records().map(Ok), limits_of(options, member), None)
        .expect("the records are valid")
}

impl World {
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
        let input = command
            .map_or(Input::Read { token }, |command| Input::WriteV3 { token, write: Write::new(command) });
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
