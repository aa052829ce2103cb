//! Receives the snapshot of a leader: writes its records to a file in the data directory, and
//! builds the state when all of them have arrived.
//!
//! Only one state is built at a time. It shares equal keys and events with the current state, so it
//! needs memory only for those that differ, and a few words for each key.

use super::codec::decode;
use crate::member::core::input::DriverInput;
use crate::member::core::published::Published;
use crate::replica::{Input, State};
use crate::storage::{DataDir, Spool};
use crate::store::{HistoryLimits, Store};
use crate::transport::SnapshotSink;
use bytes::Bytes;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::sync::mpsc;

/// Opens an [`IncomingSnapshot`] for each snapshot that arrives.
pub(crate) struct SnapshotReceiver {
    /// Weak, since a connection may outlive the member, and must not keep the directory locked.
    data_dir: Weak<DataDir>,
    driver: mpsc::Sender<DriverInput>,
    limits: HistoryLimits,
    published: Arc<Published>,
    /// Disk space that a snapshot must leave free for the log.
    reserve_bytes: u64,
    /// Locked while a state is built.
    building: Arc<Mutex<()>>,
}

impl SnapshotReceiver {
    pub(crate) fn new(
        data_dir: &Arc<DataDir>,
        driver: mpsc::Sender<DriverInput>,
        limits: HistoryLimits,
        published: Arc<Published>,
        reserve_bytes: u64,
    ) -> Self {
        let (data_dir, building) = (Arc::downgrade(data_dir), Arc::default());
        Self { data_dir, driver, limits, published, reserve_bytes, building }
    }

    pub(crate) fn open(&self) -> Result<IncomingSnapshot, String> {
        let data_dir = self.data_dir.upgrade().ok_or("the member is stopping")?;
        let spool = data_dir.spool(self.reserve_bytes).map_err(|error| error.to_string())?;
        let (driver, limits, published) = (self.driver.clone(), self.limits, Arc::clone(&self.published));
        Ok(IncomingSnapshot { spool, driver, limits, published, building: Arc::clone(&self.building) })
    }
}

/// Receives one snapshot.
pub(crate) struct IncomingSnapshot {
    spool: Spool,
    driver: mpsc::Sender<DriverInput>,
    limits: HistoryLimits,
    published: Arc<Published>,
    building: Arc<Mutex<()>>,
}

impl SnapshotSink for IncomingSnapshot {
    fn add(&mut self, records: &[Bytes]) -> Result<(), String> {
        self.spool.append(records).map_err(|error| error.to_string())
    }

    fn complete(self: Box<Self>, from: u64, raft: Bytes) -> Result<(), String> {
        let Self { spool, driver, limits, published, building } = *self;
        let message = decode(&raft).filter(|message| message.from == from);
        let message = message.ok_or("its raft message is invalid or has another sender")?;
        let lock = building.lock().unwrap_or_else(PoisonError::into_inner);
        let current = published.blocking_view().map_err(|error| error.to_string())?;
        let state = build(spool, limits, current.store.clone());
        drop(lock);
        let state = state.inspect_err(|error| {
            tracing::error!(peer = format_args!("{from:x}"), error, "dropped an invalid snapshot");
        })?;
        let input = Input::Snapshot { message: Box::new(message), state: Box::new(state) };
        driver.blocking_send(DriverInput::Replica(input)).map_err(|_| "the member is stopping".to_owned())
    }
}

fn build(spool: Spool, limits: HistoryLimits, current: Store) -> Result<State, String> {
    let records = spool.read().map_err(|error| error.to_string())?;
    State::from_stream(records.map(|record| record.map_err(|error| error.to_string())), limits, Some(current))
}
