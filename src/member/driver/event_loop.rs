//! Steps the replica with the inputs that arrive, and executes the effects that it returns.
//!
//! The driver never blocks on a socket, and on the disk only for a rare note. The inputs that arrive while it works are
//! its next batch. So batches grow with the load, and a single client never waits for a batch to fill.
//!
//! The connections to the other members run on the same thread, as tasks of the same runtime. The
//! driver yields to them between two batches.

use super::change::{Change, ChangeReply};
use super::context::{DriverContext, Settings};
use super::diagnosis::Diagnosis;
use super::input::DriverInput;
use super::publisher::{self, Publisher};
use super::request_queue::Request;
use super::short_history::ShortHistory;
use super::waiters::{Waiter, Waiters};
use crate::limits::LogLimit;
use crate::member::BackendError;
use crate::member::disk::background::BackgroundThread;
use crate::member::disk::checkpoint;
use crate::member::disk::checkpoint_plan::CheckpointPlan;
use crate::member::disk::log_thread::DiskJob;
use crate::member::memory::{MemoryBudget, OldState, Usage};
use crate::member::peers::quorum::LeaderlessSurveys;
use crate::member::peers::{participation, recovery};
use crate::member::watch::AppliedBatch;
use crate::member::{ServerError, StopCause};
use crate::proto::command::ChangeKind;
use crate::replica::{
    DroppedKeys, Effect, Effects, Input, LogWrite, Replica, SnapshotToSend, SpaceLevel, State, WakeThresholds,
};
use crate::store::v3::{Command, Revision};
use crate::store::{Action, ClusterTime, Outcome};
use crate::system::thread_state::ThreadState;
use crate::text::setting::Remedy;
use futures_util::FutureExt as _;
use raft::eraftpb::Message;
use std::collections::BTreeMap;
use std::mem::replace;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::time::timeout;

/// Inputs in one batch, at most.
const BATCH_MAX: usize = 4_096;

/// Runs the replica of this member.
pub(crate) struct Driver {
    replica: Replica,
    context: DriverContext,
    /// The heartbeat interval.
    tick: Duration,
    waiters: Waiters,
    checkpoint_plan: CheckpointPlan,
    checkpoint_thread: BackgroundThread,
    /// Dropping this ends the pauses of the running checkpoint.
    checkpoint_may_pause: Option<crossbeam_channel::Sender<()>>,
    memory: MemoryBudget,
    /// The state of the running checkpoint.
    checkpoint_state: Option<OldState>,
    /// The states that are being sent, by their receiver.
    snapshot_states: BTreeMap<u64, OldState>,
    /// For the warning that writes wait for a checkpoint.
    hold_log: LogLimit,
    publisher: Publisher,
    diagnosis: Diagnosis,
    short_history: ShortHistory,
    /// The term and the cluster time that were saved last.
    saved_time: (u64, u64),
    leaderless_surveys: LeaderlessSurveys,
    /// The queue of the watch thread was full, so it lacks a batch of events.
    watch_batch_dropped: bool,
    /// The last revision that the watch thread has got, or did not need.
    notified_revision: i64,
    /// How many requests of clients must wait before they wake the driver.
    wake_thresholds: WakeThresholds,
}

impl Driver {
    pub(crate) fn new(replica: Replica, context: DriverContext, settings: Settings) -> Self {
        let Settings { tick, checkpoints: checkpoint_plan, memory, retention } = settings;
        Self {
            short_history: ShortHistory::new(&replica.state().store, retention),
            replica,
            waiters: Waiters::new(Arc::clone(&context.stats)),
            context,
            tick,
            checkpoint_plan,
            checkpoint_thread: BackgroundThread::default(),
            checkpoint_may_pause: None,
            memory,
            checkpoint_state: None,
            snapshot_states: BTreeMap::new(),
            hold_log: LogLimit::new(1),
            publisher: Publisher::default(),
            diagnosis: Diagnosis::default(),
            saved_time: (0, 0),
            leaderless_surveys: LeaderlessSurveys::default(),
            watch_batch_dropped: false,
            notified_revision: 0,
            wake_thresholds: WakeThresholds::default(),
        }
    }

    /// Runs until [`DriverInput::Stop`] or a failure. Returns the thread of the last checkpoint,
    /// which may still be writing.
    pub(crate) async fn run(mut self) -> BackgroundThread {
        if let Some(file) = ThreadState::own_file() {
            _ = self.context.alarms.stall.state_file.set(file);
        }
        // After a panic, the driver is only dropped.
        let reason = match AssertUnwindSafe(self.run_batches()).catch_unwind().await {
            Ok(Ok(())) => ServerError::new(StopCause::Shutdown, "the member was stopped"),
            Ok(Err(failure)) => {
                let text = Remedy::Rejoin.readdress(&failure.to_string(), self.context.audience);
                ServerError::new(failure.cause(), text)
            }
            Err(_) => ServerError::panic_of("core"),
        };
        _ = self.context.alarms.stopped.set(reason);
        self.checkpoint_thread
    }

    async fn run_batches(&mut self) -> Result<(), ServerError> {
        let mut next_tick = self.context.clock.now() + self.tick;
        participation::restore_notes(&mut self.replica, &self.context)?;
        self.set_wall_clock();
        let mut wake_at = self.flush()?;
        loop {
            let first = self.wait_for_input(wake_at.map_or(next_tick, |wake| wake.min(next_tick))).await;
            self.context.check_other_parts()?;
            let before = self.replica.status();
            let stop = self.take_batch(first)?;

            // These are the moments at which the core sends requests again.
            let now = self.context.clock.now();
            let status = self.replica.status();
            if now >= next_tick || (before.term, before.leader) != (status.term, status.leader) {
                self.forget_abandoned(now);
            }

            if now >= next_tick {
                self.on_tick(now);
                // After a pause, missed ticks are skipped: the member could not hear its leader
                // during the pause, so they must not count towards an election.
                next_tick = now + self.tick;
            }

            // A member that stops still sends what this batch has produced.
            if stop {
                self.replica.step(now, Input::Stopping);
            }
            wake_at = self.flush()?;
            if stop {
                self.save_cluster_time(now);
                return Ok(());
            }
        }
    }

    /// Returns the next input. Returns `None` at the time `until`, or at once if enough requests wait.
    async fn wait_for_input(&mut self, until: Duration) -> Option<DriverInput> {
        let now = self.context.clock.now();
        // A timer would round a time that has just passed up to the next millisecond.
        let can_sleep = now < until
            && self.context.inputs.is_empty()
            && self.context.requests.try_park(self.wake_thresholds);
        if can_sleep {
            // The channel cannot be closed: the driver holds a sender too.
            timeout(until.saturating_sub(now), self.context.inputs.recv()).await.ok().flatten()
        } else {
            // Without this, the connections to the peers would starve under load.
            tokio::task::yield_now().await;
            self.context.inputs.try_recv().ok()
        }
    }

    /// Advances the timers of the replica, and does the periodic work of the member.
    fn on_tick(&mut self, now: Duration) {
        self.set_wall_clock();
        self.replica.step(now, Input::Tick);
        self.save_cluster_time(now);

        self.context.stats.update(&self.replica, now);
        if self.replica.has_keys() {
            self.short_history.check(&self.replica.state().store, self.replica.state().time);
        }
        self.diagnosis.check(now, self.tick, &self.replica, &self.context.peers);

        let is_migrating = self.replica.state().is_migrating();
        self.context.alarms.migrating.send_if_modified(|known| replace(known, is_migrating) != is_migrating);
        self.context.alarms.grants.set_closed(self.replica.backlog(now).is_long);
        if self.replica.has_lost_leader() {
            self.waiters.fail_impatient_reads();
        }
    }

    fn set_wall_clock(&mut self) {
        self.replica.set_wall_clock(self.context.clock.now(), UNIX_EPOCH.elapsed().unwrap_or_default());
    }

    /// Tells the replica which clients have given up.
    fn forget_abandoned(&mut self, now: Duration) {
        let tokens = self.waiters.take_abandoned();
        if !tokens.is_empty() {
            self.replica.step(now, Input::Abandoned { tokens });
        }
    }

    /// Steps the replica with `first` and with everything that is queued. Returns whether to stop.
    fn take_batch(&mut self, first: Option<DriverInput>) -> Result<bool, ServerError> {
        let now = self.context.clock.now();
        let mut stop = false;
        let (mut next, mut taken) = (first, 0);
        while let Some(input) = next {
            stop |= self.take_input(now, input)?;
            taken += 1;
            next = if taken < BATCH_MAX { self.context.inputs.try_recv().ok() } else { None };
        }
        let mut requests = self.context.requests.take_all();
        let taken = Instant::now();
        for request in requests.drain(..) {
            self.take_request(now, taken, request);
        }
        self.context.requests.recycle(requests);
        Ok(stop)
    }

    /// Steps the replica with a request. The client waits under a token, which the reply repeats.
    fn take_request(&mut self, now: Duration, taken: Instant, request: Request) {
        let input = match request {
            Request::Write { command, auth_revision, user, submitted, reply } => {
                let timing = self.waiters.slow_writes.begin(command.key().to_bytes(), submitted);
                let token = self.waiters.add(Waiter::Write(reply, timing));
                match auth_revision {
                    Some(auth_revision) => Input::ClientWrite { token, command, auth_revision, user },
                    None => Input::Write { token, command },
                }
            }
            Request::WriteV3 { write, submitted, reply } => {
                let timing = self.waiters.slow_writes.begin(write.first_key(), submitted);
                let waiter = Waiter::WriteV3(reply, timing);
                // A late renewal harms nobody, and a lost one could end the lease.
                let token = match write.command {
                    Command::KeepAlive(_) => self.waiters.add_lasting(waiter),
                    _ => self.waiters.add(waiter),
                };
                Input::WriteV3 { token, write }
            }
            Request::Read { reply, fail_fast } => {
                if fail_fast && self.replica.has_lost_leader() {
                    return drop(reply.send(Err(BackendError::NoLeader)));
                }
                let waiter = if fail_fast { Waiter::ImpatientRead } else { Waiter::Read };
                Input::Read { token: self.waiters.add(waiter(reply, taken)) }
            }
            Request::Barrier(reply) => {
                let readers = reply.readers();
                Input::SharedRead { token: self.waiters.add(Waiter::Barrier(reply)), readers }
            }
        };
        self.replica.step(now, input);
    }

    /// Returns whether to stop.
    fn take_input(&mut self, now: Duration, input: DriverInput) -> Result<bool, ServerError> {
        match input {
            DriverInput::Replica(input) => self.take_replica_input(now, input)?,
            DriverInput::DropKeys { message, head, reply } => {
                drop(reply.send(self.drop_keys(&message, &head)));
            }
            DriverInput::Snapshot { message, state, reply } => {
                self.take_replica_input(now, Input::Snapshot { message, state })?;
                _ = reply.send(self.replica.is_installing_snapshot());
            }
            DriverInput::RequestsWaiting => {} // `take_batch` takes them afterwards
            DriverInput::Report { reply } => drop(reply.send(self.replica.report())),
            DriverInput::Surveyed { reply } => drop(reply.send(recovery::survey(&self.replica))),
            DriverInput::Assess { reports, reply } => {
                drop(reply.send(self.replica.assess_recovery(&reports)));
            }
            DriverInput::CloneState { reply } => {
                drop(reply.send(self.replica.has_keys().then(|| self.replica.state().clone())));
            }
            DriverInput::ReadView { reply } => self.publisher.add_reader(reply),
            DriverInput::Change { change, reply } => self.take_change(now, change, reply),
            DriverInput::CheckpointDone { upto } => {
                self.checkpoint_state = None;
                self.checkpoint_plan.on_done(now);
                self.replica.step(now, Input::Compactable { upto });
            }
            DriverInput::CheckpointFailed => {
                self.checkpoint_state = None;
                self.checkpoint_plan.on_failed(now);
            }
            DriverInput::Fatal(error) => return Err(ServerError::new(StopCause::Disk, error)),
            DriverInput::End(error) => return Err(error),
            DriverInput::Stop => return Ok(true),
        }
        Ok(false)
    }

    fn take_replica_input(&mut self, now: Duration, input: Input) -> Result<(), ServerError> {
        // Some inputs also concern the driver.
        match &input {
            Input::Reports { reports, complete: true } => {
                let id = self.context.status.load().id;
                let lost = self.leaderless_surveys.note(reports, id, &self.replica);
                self.context.alarms.lost_quorum.store(Arc::new(lost));
            }
            Input::Connected { .. } => self.forget_abandoned(now),
            Input::DiskSpace { level } => self.checkpoint_plan.set_low_space(*level >= SpaceLevel::Low),
            Input::SnapshotSent { peer, .. } => _ = self.snapshot_states.remove(peer),
            _ => {}
        }

        let is_snapshot = matches!(input, Input::Snapshot { .. });
        self.replica.step(now, input);
        if is_snapshot && self.replica.awaits_snapshot() {
            let text = "it has dropped its keys for a snapshot that it cannot use; start it again";
            return Err(ServerError::new(StopCause::Internal, text));
        }
        Ok(())
    }

    fn take_change(&mut self, now: Duration, change: Change, reply: ChangeReply) {
        let waiter = Waiter::Change(reply);
        let token =
            if change.is_lasting() { self.waiters.add_lasting(waiter) } else { self.waiters.add(waiter) };
        self.replica.step(now, change.into_input(token));
    }

    fn drop_keys(&mut self, message: &Message, head: &State) -> DroppedKeys {
        // A checkpoint would keep the keys in memory.
        if self.checkpoint_state.is_some() {
            self.checkpoint_may_pause = None;
            return DroppedKeys::Busy;
        }
        let dropped = self.replica.drop_keys(message, head);
        if !self.replica.has_keys() {
            self.publisher.withdraw(&self.replica, &self.context);
        }
        dropped
    }

    /// Keeps the states of the checkpoint and the snapshots within the memory; see [`crate::member::memory`].
    /// If entries are held, returns when they are taken again.
    fn limit_old_states(&mut self, now: Duration) -> Option<Duration> {
        let usage = Usage::of(&self.replica.state().store);
        if self.checkpoint_state.is_some_and(|old| old.must_hurry(usage)) {
            self.checkpoint_may_pause = None;
        }
        let holds = self.checkpoint_state.is_some_and(|old| old.holds_entries(usage, now));
        self.replica.hold_entries(holds);
        if holds && self.hold_log.allows() {
            tracing::warn!(
                "slowing down writes: the keys that they replace during a checkpoint need too much memory"
            );
        }

        // A snapshot cannot hold up writes, so it is aborted instead.
        if !self.replica.status().leads {
            self.snapshot_states.clear();
        }
        while let Some((&peer, _)) = self.snapshot_states.iter().find(|(_, old)| old.is_too_large(usage)) {
            self.snapshot_states.remove(&peer);
            tracing::warn!(
                peer = format_args!("{peer:x}"),
                "aborted a snapshot: the keys that were replaced meanwhile need too much memory. If this repeats, \
                 write less until that member has caught up, or add memory"
            );
            self.context.peers.stop_snapshot(peer);
            self.replica.step(now, Input::SnapshotSent { peer, ok: false });
        }
        // With a long heartbeat interval, each tick could miss the open part of the second.
        holds.then(|| Duration::from_secs(now.as_secs() + 1))
    }

    /// Executes the effects of the inputs since the last call. Returns when the replica must be
    /// stepped again, even without an input.
    fn flush(&mut self) -> Result<Option<Duration>, ServerError> {
        let now = self.context.clock.now();
        // The flush applies entries. Old copies of the state decide whether it may, and what it costs.
        let held_until = self.limit_old_states(now);
        self.publisher.reclaim_view(&self.replica, &self.context);
        let mut effects = self
            .replica
            .flush(now)
            .map_err(|error| ServerError::new(StopCause::Internal, error.to_string()))?;

        let revisions = std::mem::take(&mut effects.revisions);
        self.context.stats.count_changes(&revisions);
        let wake_at = effects.wake_at.into_iter().chain(held_until).min();
        self.wake_thresholds = effects.wake_thresholds;
        // Before the replies, so that their clients find the clock and the status up to date.
        self.publish_status(now, &effects);

        // The watch thread must learn of a gap even if no further event follows.
        if self.watch_batch_dropped {
            self.notify_watchers(Vec::new(), false);
        }
        let mut result = Ok(());
        effects.in_order(|effect| {
            if result.is_ok() {
                result = self.execute(effect);
            }
        });
        result?;

        // These steps need the state that the effects have published.
        self.publisher.answer_readers(&self.replica, &self.context);
        if !self.context.alarms.serves_own_state.initialized() && self.replica.may_serve_own_state() {
            _ = self.context.alarms.serves_own_state.set(());
        }
        if self.replica.has_keys() {
            self.notify_range_watchers(revisions);
            self.checkpoint_if_due();
        }
        Ok(wake_at)
    }

    /// Tells the other threads about the clock, the leader and the health of this member.
    fn publish_status(&self, now: Duration, effects: &Effects) {
        if let Some((to, reason)) = effects.handed_over {
            let to = format_args!("{to:x}");
            tracing::warn!(to, "{reason}: handing the leadership over");
        }
        for healed in &effects.healed {
            let member = format_args!("{:x}", healed.member);
            // The log adds the name to the id of a member, as long as the cluster lists it.
            let name = (healed.kind == ChangeKind::Drop).then_some(&healed.name);
            tracing::info!(member, name, "self-healing: {healed}");
        }
        self.context.clock.set_offset(self.replica.clock_offset_micros());
        self.context.clock.on_driver_ran(now, self.replica.last_leader_contact());
        self.context.alarms.set_cut_off(self.replica.is_cut_off() || self.context.alarms.stall.is_active());
        let expired = effects.events().iter().filter(|o| o.event.action == Action::Expire).count();
        publisher::update_status(&self.replica, &self.context, self.tick, expired as u64);
    }

    fn execute(&mut self, effect: Effect) -> Result<(), ServerError> {
        match effect {
            Effect::Send { to, outgoing } => self.context.peers.send(to, outgoing),
            Effect::Write(write) => self.write_to_log(write)?,
            Effect::Publish => self.publisher.publish(&self.replica, &self.context),
            Effect::Participation(change) => {
                participation::on_change(&change, &self.replica, &self.context)?;
            }
            Effect::Recoveries => recovery::save(&self.replica, &self.context),
            Effect::Split => participation::on_split(self.replica.split(), &self.context),
            Effect::LostEntries(lost) => participation::on_missing_entries(lost, &self.context),
            Effect::Unreadable(entry) => participation::on_unreadable_entry(&entry, &self.context),
            Effect::AskMembers => self
                .context
                .peers
                .request_reports(&recovery::survey(&self.replica), self.context.driver_sender.clone()),
            Effect::Notify { events, cleared } => self.notify_watchers(events, cleared),
            Effect::Reply(reply) => {
                let view = || self.publisher.view(&self.replica, &self.context);
                self.waiters.answer(reply, &self.replica, view);
            }
            Effect::SendSnapshot(snapshot) => self.send_snapshot(snapshot),
            Effect::ReadLog(read) => drop(self.context.log_reads.send(read)),
            Effect::Compact(upto) => drop(self.context.disk.send(DiskJob::Compact(upto))),
        }
        Ok(())
    }

    fn write_to_log(&mut self, write: LogWrite) -> Result<(), ServerError> {
        crash_point!("write.sent");
        if let Some(state) = &write.install {
            self.checkpoint_plan.on_snapshot(state.applied.index);
        }
        self.checkpoint_plan.on_write(write.entries.iter().map(|e| e.data.len() as u64 + 64).sum());
        if self.context.disk.send(DiskJob::Write(write)).is_err() {
            return Err(self.log_thread_error());
        }
        Ok(())
    }

    fn send_snapshot(&mut self, SnapshotToSend { to, message, state }: SnapshotToSend) {
        tracing::info!(
            to = format_args!("{to:x}"),
            index = state.applied.index,
            "a member needs log entries that were compacted: sending it the whole state"
        );
        crash_point!("snapshot.begun");
        self.snapshot_states.insert(to, OldState::new(Usage::of(&state.store), self.memory));
        self.context.peers.send_snapshot(to, &message, *state);
    }

    /// Passes events to the watch thread, if there may be a watcher for them. If its queue is full,
    /// the next batch tells it that events are missing.
    fn notify_watchers(&mut self, outcomes: Vec<Outcome>, history_replaced: bool) {
        let gap = history_replaced || self.watch_batch_dropped;
        let watches = &self.context.watches;
        if (gap && watches.has_live_watchers()) || watches.has_watcher_for(&outcomes) {
            let clock = self.context.clock.read();
            let batch = AppliedBatch { outcomes, clock, gap, open: None, revisions: None };
            self.watch_batch_dropped = !watches.offer(&self.context.watch_batches, batch);
        }
    }

    /// Passes new revisions to the watch thread, if there are v3 watchers. If its queue is full, the next
    /// call retries, and the watch thread finds the missing revisions in the history.
    fn notify_range_watchers(&mut self, newest: Vec<Arc<Revision>>) {
        let store = &self.replica.state().store;
        if store.revision() != self.notified_revision && self.context.watches.ranges.has_streams() {
            let (clock, revisions) = (self.context.clock.read(), Some((store.revisions().clone(), newest)));
            let batch = AppliedBatch { outcomes: Vec::new(), clock, gap: false, open: None, revisions };
            if !self.context.watches.offer(&self.context.watch_batches, batch) {
                return;
            }
        }
        self.notified_revision = store.revision();
    }

    /// Why the log thread ended. It sends the reason before it ends, unless it panicked.
    fn log_thread_error(&mut self) -> ServerError {
        let mut inputs = std::iter::from_fn(|| self.context.inputs.try_recv().ok());
        let error = inputs.find_map(|input| match input {
            DriverInput::Fatal(error) => Some(ServerError::new(StopCause::Disk, error)),
            _ => None,
        });
        error.unwrap_or_else(|| ServerError::panic_of("log"))
    }

    fn checkpoint_if_due(&mut self) {
        let state = self.replica.state();
        self.checkpoint_may_pause.take_if(|_| self.checkpoint_plan.is_late());
        let (free_bytes, now) =
            (self.context.space.free_bytes().unwrap_or(u64::MAX), self.context.clock.now());
        if self.checkpoint_plan.begin_if_due(state, free_bytes, now).is_none() {
            return;
        }
        let (sender, may_pause) = crossbeam_channel::bounded(0);
        self.checkpoint_may_pause = Some(sender);
        self.checkpoint_thread = checkpoint::write_in_background(
            Arc::clone(&self.context.checkpoints),
            (state.clone(), self.checkpoint_plan.replaced_bytes()),
            self.context.driver_sender.clone(),
            Arc::clone(&self.context.stats),
            may_pause,
        );
        if self.checkpoint_thread.has_started() {
            self.checkpoint_state = Some(OldState::new(Usage::of(&state.store), self.memory));
        } else {
            self.checkpoint_plan.on_failed(self.context.clock.now());
        }
    }

    /// Saves the cluster time once a second, so that a restarted cluster continues from it. Only
    /// needed while there are leases, or keys with a TTL.
    fn save_cluster_time(&mut self, now: Duration) {
        const INTERVAL_MS: u64 = 1_000;
        let (term, ClusterTime(ms)) = self.replica.known_time(now);
        let (saved_term, saved_ms) = self.saved_time;
        let due = term != saved_term || ms >= saved_ms.saturating_add(INTERVAL_MS);
        if self.replica.state().store.next_deadline().is_some() && due {
            self.saved_time = (term, ms);
            let _ = self.context.saved_times.send((term, ms));
        }
    }
}
