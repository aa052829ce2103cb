//! Reads, writes and watches keys.

use super::Handle;
use crate::member::driver::request_queue::Request;
use crate::member::error::{BackendError, V3Error};
use crate::member::long_work::on_blocking_thread;
use crate::member::view::{Consistency, View, WatchRequest, Written};
use crate::member::watch::{Watch, WatchStream};
use crate::store::{Command, ErrorCode, Event, Key, Node, StoreError, v3};
use bytes::Bytes;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How long a request waits for the v3 API if that is about to start, and how often it checks.
const V3_START_WAIT: Duration = Duration::from_secs(2);
const V3_START_POLL: Duration = Duration::from_millis(20);

impl Handle {
    /// Replicates a command. Returns when this member has applied it. Needs no rights.
    pub async fn write(&self, command: Command) -> Result<Written, BackendError> {
        self.submit_write(command, None, Bytes::new()).await
    }

    /// Replicates a command of a client that has the right to it by this revision of the users and
    /// roles; 0 if authentication is disabled. Fails with [`ErrorCode::Unauthorized`] if they have
    /// changed in the meantime.
    pub async fn write_for_client(
        &self,
        command: Command,
        auth_revision: u64,
        user: Option<&str>,
    ) -> Result<Written, BackendError> {
        self.submit_write(
            command,
            Some(auth_revision),
            Bytes::copy_from_slice(user.unwrap_or_default().as_bytes()),
        )
        .await
    }

    async fn submit_write(
        &self,
        command: Command,
        auth_revision: Option<u64>,
        user: Bytes,
    ) -> Result<Written, BackendError> {
        let requests = &self.responsive()?.requests;
        command.check_size()?;
        if self.is_worth_a_trial(command.value().map_or(0, Bytes::len)) {
            Box::pin(self.try_quotas(&command)).await?;
        }
        let (reply, answer) = oneshot::channel();
        requests.submit(Request::Write { command, auth_revision, user, submitted: Instant::now(), reply })?;
        self.answer(answer).await?
    }

    /// Returns a snapshot of the keyspace to read from.
    pub async fn read(&self, consistency: Consistency) -> Result<Arc<View>, BackendError> {
        if let Some(refusal) = self.refusal() {
            return Err(refusal);
        }
        if consistency == Consistency::Local {
            let running = self.running()?;
            if !running.alarms.serves_own_state.initialized() {
                Box::pin(self.await_own_state()).await?;
            }
            return running.alarms.stall.limit(running.published.view()).await?;
        }
        self.submit_read(consistency).await.map(|(view, _)| view)
    }

    /// Delays a local read after a start. The state is as old as the last stop, so a client could act on a lock that it
    /// has lost long ago.
    async fn await_own_state(&self) -> Result<(), BackendError> {
        let running = self.responsive()?;
        let barrier = running.requests.join_barrier()?;
        tokio::select! {
            biased;
            () = running.alarms.serves_own_state.wait() => Ok(()),
            // This read also limits the time of the wait.
            confirmed = running.alarms.stall.limit(barrier.wait()) => confirmed?.clone(),
        }
    }

    /// Returns the state for a local read, unless that read would wait or fail.
    #[cfg(feature = "v3")]
    pub(crate) fn try_read(&self) -> Option<Arc<View>> {
        let running = self.running().ok().filter(|running| running.alarms.serves_own_state.initialized())?;
        self.refusal().is_none().then(|| running.published.try_view())?
    }

    /// Like [`Self::read`], for a future of the embedding program. It keeps no state alive if the program
    /// stops polling it. Concurrent linearizable reads share one request to the core.
    pub(crate) async fn read_for_program(&self, is_linearizable: bool) -> Result<Arc<View>, BackendError> {
        // Otherwise, a loop of local reads would never let other tasks of its thread run.
        tokio::task::coop::consume_budget().await;
        if let Some(refusal) = self.refusal() {
            return Err(refusal);
        }
        let running = self.running()?;
        if is_linearizable {
            let barrier = running.requests.join_barrier()?;
            running.alarms.stall.limit(barrier.wait()).await?.clone()?;
        } else if !running.alarms.serves_own_state.initialized() {
            Box::pin(self.await_own_state()).await?;
        }
        match running.published.try_view() {
            Some(view) => Ok(view),
            // Boxed, so that the future of each read is small.
            None => Box::pin(running.alarms.stall.limit(running.published.view_when_polled())).await?,
        }
    }

    /// Like [`Self::read`], for a client that reads `key`. The member may log the key if this is slow.
    pub async fn read_for_client(
        &self,
        consistency: Consistency,
        key: &Key,
    ) -> Result<Arc<View>, BackendError> {
        if consistency == Consistency::Local || self.refusal().is_some() {
            return self.read(consistency).await;
        }
        let submitted = Instant::now();
        let answer = self.submit_read(consistency).await;
        self.running()?.slow_reads.end(key, submitted, answer.as_ref().ok().map(|(_, taken)| *taken));
        answer.map(|(view, _)| view)
    }

    /// Also returns when the core thread took the read from the queue.
    async fn submit_read(&self, consistency: Consistency) -> Result<(Arc<View>, Instant), BackendError> {
        let (reply, answer) = oneshot::channel();
        let fail_fast = consistency == Consistency::FailFast;
        self.responsive()?.requests.submit(Request::Read { reply, fail_fast })?;
        self.answer(answer).await?
    }

    /// Registers a watcher. It gets past events from the history, and then new events, without gaps
    /// or duplicates.
    pub fn watch(&self, request: WatchRequest) -> Result<Watch, StoreError> {
        let running =
            self.running().map_err(|error| StoreError::new(ErrorCode::RaftInternal, error.to_string(), 0))?;
        Watch::begin(&running.watches, request, running.clock.read())
    }

    /// Makes the live v2 watchers continue from the history, as the installation of a snapshot does.
    #[cfg(feature = "internals")]
    pub fn interrupt_watches(&self) {
        if let Ok(running) = self.running() {
            running.watches.unregister_all();
        }
    }

    /// Sets a key, optionally with a time to live. Returns when a quorum has the write on disk.
    pub async fn set(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        ttl: Option<Duration>,
    ) -> Result<Arc<Event>, BackendError> {
        let ttl = ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        let key = Key::parse(key.as_bytes());
        let command = Command::Set { key, value: value.into(), dir: false, ttl, refresh: false };
        Ok(self.write(command).await?.event)
    }

    /// Reads a key. The read is linearizable: it sees every write that was acknowledged before.
    pub async fn get(&self, key: &str) -> Result<Node, BackendError> {
        let view = self.read(Consistency::Linearizable).await?;
        Ok(view.store.get(&Key::parse(key.as_bytes()))?)
    }

    /// Like [`Self::read`], but fails while the v3 API is off.
    pub async fn read_v3(&self, consistency: Consistency) -> Result<Arc<View>, V3Error> {
        let view = self.read(consistency).await?;
        if view.summary.revision > 0 { Ok(view) } else { Box::pin(self.await_v3(consistency)).await }
    }

    /// Waits for the entry that starts v3. It follows the bootstrap, or the end of a migration.
    async fn await_v3(&self, consistency: Consistency) -> Result<Arc<View>, V3Error> {
        let deadline = Instant::now() + V3_START_WAIT;
        loop {
            let view = self.read(consistency).await?;
            let summary = &view.summary;
            if summary.revision > 0 {
                return Ok(view);
            }
            let is_migrating = summary.migration.as_ref().is_some_and(|migration| !migration.is_finished());
            if is_migrating || Instant::now() >= deadline {
                return Err(v3::Error::NotStarted.into());
            }
            tokio::time::sleep(V3_START_POLL).await;
        }
    }

    /// Replicates a v3 command. Returns its complete result when this member has applied it. A client
    /// needs a turn for a transaction with large ranges, because they are read on another thread.
    pub async fn write_v3(&self, mut write: v3::Write) -> Result<v3::Applied, V3Error> {
        let requests = &self.responsive()?.requests;
        write.check_size()?;
        let mut history = None;
        if write.reads_history() || self.summary().revision == 0 {
            let view = self.read_v3(Consistency::Linearizable).await?;
            write.readable = (view.store.oldest_revision(), view.store.revision());
            if let v3::Command::Txn(txn) = write.command.clone() {
                let view = Arc::clone(&view);
                on_blocking_thread(move |stop| view.store.check_old_ranges(&txn, stop)).await??;
            }
            history = Some(view);
        }
        write.puts_reserved = write.puts(v3::is_reserved);
        if self.is_worth_a_trial(write.command.put_bytes()) {
            Box::pin(self.try_quotas_v3(&write)).await?;
        }
        let (reply, answer) = oneshot::channel();
        requests.submit(Request::WriteV3 { write, submitted: Instant::now(), reply })?;
        let mut applied = self.answer(answer).await??;
        if applied.is_complete() {
            return Ok(applied);
        }
        let complete = move |stop: &_| {
            applied.complete_until(history.as_ref().map(|view| &view.store), stop).map(|()| applied)
        };
        Ok(on_blocking_thread(complete).await??)
    }

    /// Opens a stream for v3 watches.
    pub fn watch_v3(&self) -> WatchStream {
        self.running().map_or_default(|running| running.watches.ranges.open())
    }
}
