//! Requests of local clients: writes until they are applied, and linearizable reads.
//!
//! `pending` keeps the writes and decides when they go to the leader, within a `window`. `inquiry`
//! finds lost ones, and `answers` ends them. `reads` and `read_index` implement the ReadIndex protocol.
//! `batcher` groups both kinds. Keep-alives beyond the limit of `load` wait in the `backlog`.

mod answers;
mod backlog;
pub(crate) mod batcher;
mod inquiry;
pub(crate) mod load;
mod pending;
pub(crate) mod read_index;
mod reads;
mod window;

use crate::proto::command::request::Body;
use crate::proto::command::{Batch, Request};
use crate::proto::peer::RequestNumbers;
use crate::replica::config::ReplicaConfig;
use crate::replica::effects::{Effects, Reply, Token, WakeThresholds};
use crate::replica::failure::Failure;
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::requests::backlog::Backlog;
use crate::replica::requests::batcher::{EntryRate, RENEWAL_INTERVAL};
use crate::replica::requests::load::{Load, Sample};
use crate::replica::requests::pending::Pending;
use crate::replica::requests::reads::Reads;
use crate::replica::requests::window::Window;
use crate::replica::ttl::renewals::renewed_lease;
use crate::store::ClusterTime;
use prost::Message as _;
use raft::ReadState;
use std::collections::BTreeSet;
use std::time::Duration;

/// Of the grants that have waited for a long backlog, at most this many may run. If all of them started at
/// once, they and their first keep-alives would delay other writes by seconds.
pub const LATE_GRANTS_MAX: usize = load::RUNNING_MIN;

/// The keep-alives that wait because the cluster is overloaded.
#[derive(Clone, Copy, Debug)]
pub struct BacklogStatus {
    /// Their number.
    pub waiting: usize,
    /// The longest wait. The wait of a keep-alive counts when a third of the TTL of its lease has passed, and
    /// only while there is a leader.
    pub delay: Duration,
    /// Whether the backlog is more than a burst, so that the cluster should get no further leases.
    pub is_long: bool,
}

/// The unanswered requests of this member.
#[derive(Debug)]
pub(crate) struct Requests {
    pending: Pending,
    backlog: Backlog,
    load: Load,
    entry_rate: EntryRate,
    reads: Reads,
    /// Limits the uncommitted entries while this member leads. A follower measures it too, so that a new
    /// leader begins with the right limit.
    commit_window: Window,
    /// Numbers the requests that this process proposes in its own name, over all its terms.
    next_own_number: u64,
}

impl Requests {
    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        Self {
            pending: Pending::new(config.session),
            backlog: Backlog::new(config.election_timeout()),
            load: Load::new(),
            entry_rate: EntryRate::default(),
            reads: Reads::new(config.session, config.tick),
            commit_window: Window::default(),
            next_own_number: 0,
        }
    }

    pub(crate) fn session(&self) -> u64 {
        self.pending.session()
    }

    pub(crate) fn write_count(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn read_count(&self) -> usize {
        self.reads.len()
    }

    pub(crate) fn backlog(&self, node: &RaftNode, now: Duration) -> BacklogStatus {
        // Without a leader, clients must learn that, and not that there are too many requests.
        let delay = if node.status().leader == 0 { Duration::ZERO } else { self.backlog.delay(now) };
        let is_long = delay >= node.config().election_timeout() / 4;
        BacklogStatus { waiting: self.backlog.len(), delay, is_long }
    }

    /// Whether a write is a keep-alive that belongs into the backlog.
    pub(crate) fn must_wait(&self, node: &RaftNode, now: Duration, body: &Body) -> bool {
        renewed_lease(body).is_some() && (self.backlog.len() > 0 || !self.has_room_for_keep_alive(node, now))
    }

    fn has_room_for_keep_alive(&self, node: &RaftNode, now: Duration) -> bool {
        self.pending.keep_alives() < self.load.limit(node.config(), now)
    }

    pub(crate) fn add_to_backlog(
        &mut self,
        node: &RaftNode,
        now: Duration,
        time: ClusterTime,
        token: Token,
        body: Body,
    ) {
        let lease = renewed_lease(&body).and_then(|id| node.state().store.lease(id));
        self.backlog.push(token, body, lease, time, now);
    }

    /// Lets the keep-alives of the backlog run that have room, or cannot wait any longer.
    fn release_backlog(&mut self, node: &RaftNode, effects: &mut Effects, now: Duration) {
        let leases = node.state().store.lease_count();
        while let Some((token, body)) = self.backlog.pop(self.has_room_for_keep_alive(node, now), leases, now)
        {
            self.add_write(node, effects, now, token, body);
        }
    }

    pub(crate) fn add_write(
        &mut self,
        node: &RaftNode,
        effects: &mut Effects,
        now: Duration,
        token: Token,
        body: Body,
    ) {
        let is_full = self.pending.len() >= node.thresholds().pending_requests;
        if is_full || self.pending.add(token, body, now, node.config().request_timeout).is_err() {
            effects.fail(token, Failure::Overloaded);
        }
    }

    pub(crate) fn add_read(
        &mut self,
        node: &RaftNode,
        effects: &mut Effects,
        now: Duration,
        token: Token,
        readers: usize,
    ) {
        if self.reads.len() >= node.thresholds().pending_requests {
            effects.fail(token, Failure::Overloaded);
        } else {
            self.reads.add(token, readers, now, node.config().request_timeout);
        }
    }

    /// Forgets the writes whose clients have given up, and returns their numbers.
    pub(crate) fn abandon(&mut self, tokens: &BTreeSet<Token>) -> BTreeSet<u64> {
        self.pending.abandon(tokens)
    }

    /// Sends the writes that are due to the leader. Returns them instead if this member leads.
    pub(crate) fn route(&mut self, node: &RaftNode, effects: &mut Effects, now: Duration) -> Option<Batch> {
        self.release_backlog(node, effects, now);
        let status = node.status();
        if status.leader == 0 {
            return None;
        }
        if status.leads {
            // They wait for others in the queue of the leader.
            self.pending.flush_now();
        }
        let mut batch = self.pending.take_unsent(now)?;
        batch.version = node.config().versions.needed_by_all(&batch.requests);
        if status.leads {
            return Some(batch);
        }
        effects.outgoing(status.leader).forwarded.extend(split(batch, node.thresholds().forwarded_bytes));
        None
    }

    /// Numbers requests for which no client waits. They have a session of their own, in which no number
    /// may be used twice: the second request would count as a copy.
    pub(crate) fn own_batch(&mut self, node: &RaftNode, bodies: Vec<Body>) -> Batch {
        let floor = self.next_own_number;
        self.next_own_number += bodies.len() as u64;
        let requests: Vec<Request> =
            (floor..).zip(bodies).map(|(number, body)| Request { number, body: Some(body) }).collect();
        let version = node.config().versions.needed_by_all(&requests);
        Batch { session: !self.session(), floor, requests, version }
    }

    /// Sends all requests again, because the leader or the connection to it has changed.
    pub(crate) fn resend_all(&mut self) {
        self.pending.resend_all();
        self.resend_reads();
    }

    pub(crate) fn resend_reads(&mut self) {
        self.reads.restart();
    }

    /// The leader has answered an inquiry: it lacks these writes.
    pub(crate) fn on_missing(&mut self, missing: &RequestNumbers) {
        if missing.session == self.session() {
            for number in &missing.numbers {
                self.pending.resend(*number);
            }
        }
    }

    /// An entry of the leader has arrived. Renewals are timed by it, see `batcher`.
    pub(crate) fn on_entry_received(&mut self, now: Duration) {
        self.pending.on_entry_received(now);
    }

    pub(crate) fn on_entry_applied(&mut self, bytes: usize) {
        self.commit_window.on_completed(bytes);
        self.entry_rate.on_entry();
    }

    /// How many more bytes of ordinary writes this leader may propose.
    pub(crate) fn room_in_window(&self, node: &RaftNode) -> usize {
        self.commit_window.room(node.raft().uncommitted_size())
    }

    /// Whether renewals wait for each other, see `batcher`.
    pub(crate) fn groups_renewals(&self) -> bool {
        self.pending.groups_renewals()
    }

    /// Starts a ReadIndex round if reads are due.
    pub(crate) fn begin_reads(&mut self, node: &mut RaftNode, now: Duration) {
        if node.status().leader != 0
            && let Some(context) = self.reads.begin(now)
        {
            node.read_index(context);
        }
    }

    pub(crate) fn confirm_reads(&mut self, confirmed: &[ReadState]) {
        for read in confirmed {
            self.reads.confirm(&read.request_ctx, read.index);
        }
    }

    /// Answers the reads whose index is applied.
    pub(crate) fn answer_reads(&mut self, node: &RaftNode, effects: &mut Effects) {
        if node.has_keys() {
            self.reads.take_ready(node.applied(), |token| effects.replies.push(Reply::Read { token }));
        }
    }

    /// See [`Pending::progress`].
    pub(crate) fn write_progress(&self) -> Option<u64> {
        self.pending.progress()
    }

    /// When the oldest unanswered read arrived.
    pub(crate) fn oldest_read(&self, node: &RaftNode) -> Option<Duration> {
        self.reads.first_deadline().map(|deadline| deadline.saturating_sub(node.config().request_timeout))
    }

    /// Adapts the windows to the measured round trips and disks.
    pub(crate) fn tick_windows(&mut self, node: &RaftNode, peers: &Peers, now: Duration) {
        let (config, status, links) = (node.config(), node.status(), peers.links());
        let commit = links.commit_time(status.leader, node.voters());
        let is_fast = commit.is_none_or(|commit| commit < RENEWAL_INTERVAL / 2);
        self.pending.set_groups_renewals(self.entry_rate.tick(config.tick) && is_fast);
        let at_leader = commit.map(|commit| (commit * 2).min(config.request_timeout));
        self.commit_window.tick(now, at_leader);

        // A forwarded write crosses the link twice, and both directions should be busy.
        let to_leader = if status.leads { None } else { links.round_trip(node.id(), status.leader) };
        let forwarded = at_leader.zip(to_leader).map(|(there, trip)| there + trip * 2);
        self.pending.tick_windows(now, forwarded, config.election_timeout());

        let is_full = status.leads && self.room_in_window(node) == 0;
        self.pending.postpone_deadlines(now + config.request_timeout, is_full);
    }

    /// Fails the requests that have timed out. Returns the numbers of the writes that a leader should drop.
    pub(crate) fn fail_overdue(
        &mut self,
        node: &RaftNode,
        effects: &mut Effects,
        now: Duration,
    ) -> BTreeSet<u64> {
        let reason = |may_have_arrived| if may_have_arrived { Failure::Timeout } else { Failure::NoLeader };
        let useless = self.pending.tick(now, |token, was_sent| effects.fail(token, reason(was_sent)));
        self.reads.tick(now, |token| effects.fail(token, reason(node.status().leader != 0)));
        useless
    }

    /// Asks the leader about late writes. Returns the late keep-alives, which the leader can answer itself.
    pub(crate) fn ask_about_late_writes(
        &mut self,
        node: &RaftNode,
        peers: &Peers,
        effects: &mut Effects,
        now: Duration,
    ) -> Option<Batch> {
        let patience = self.tick_load(node, peers, now);
        inquiry::ask_about_late_writes(&mut self.pending, node, effects, now, patience)
    }

    /// See [`Load::tick`].
    fn tick_load(&mut self, node: &RaftNode, peers: &Peers, now: Duration) -> Duration {
        let round_trip = if node.status().leads {
            peers.links().standing(node.id(), node.voters()).map(|standing| standing.round_trip)
        } else {
            peers.links().round_trip(node.id(), node.status().leader)
        };
        let sample = Sample { now, round_trip, applied: node.applied(), running: self.pending.keep_alives() };
        self.load.tick(node.config(), sample)
    }

    pub(crate) fn fail_all(&mut self, effects: &mut Effects, reason: Failure) {
        self.pending.drain(|token| effects.fail(token, reason));
        self.backlog.drain(|token| effects.fail(token, reason));
        self.reads.drain(|token| effects.fail(token, reason));
    }

    /// When requests must be sent even if no others arrive.
    pub(crate) fn wake_at(&self, node: &RaftNode) -> Option<Duration> {
        let has_leader = node.status().leader != 0;
        let writes = if has_leader { self.pending.wake_at() } else { None };
        writes.into_iter().chain(self.reads.wake_at(has_leader)).min()
    }

    /// How many more requests complete the batches that this member sends to the leader.
    pub(crate) fn wake_thresholds(&self) -> WakeThresholds {
        WakeThresholds {
            reads: self.reads.wake_threshold(),
            renewals: self.pending.wake_threshold(),
            writes: 1,
        }
    }
}

/// Splits a batch into parts of about `part_bytes`.
fn split(mut batch: Batch, part_bytes: usize) -> impl Iterator<Item = Batch> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let last = batch.requests.iter().position(|request| {
            bytes += request.encoded_len();
            bytes >= part_bytes
        });
        let rest = last.map_or_else(Vec::new, |last| batch.requests.split_off(last + 1));
        let requests = std::mem::replace(&mut batch.requests, rest);
        (!requests.is_empty()).then_some(Batch { requests, ..batch })
    })
}
