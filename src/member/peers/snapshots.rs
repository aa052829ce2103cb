//! Receives the snapshot of a leader: writes its records to a file in the data directory, and
//! builds the state when all of them have arrived.
//!
//! Only one state is built at a time. It shares equal keys and events with the current state, so it
//! needs memory only for those that differ, and a few words for each key. If two states could exceed
//! the memory, the current one is dropped first.

use super::codec::decode;
use crate::member::core::input::DriverInput;
use crate::member::core::published::Published;
use crate::member::memory::MemoryBudget;
use crate::member::progress::{Progress, key_count};
use crate::proto::state::Record;
use crate::replica::{DroppedKeys, Input, State};
use crate::storage::{DataDir, Spool};
use crate::store::{HistoryLimits, NODE_BYTES, Store};
use crate::transport::SnapshotSink;
use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::Message;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How often a member that is busy with a checkpoint is asked again to drop its keys.
const DROP_RETRY: Duration = Duration::from_millis(100);

const STOPPING: &str = "the member is stopping";

/// Opens an [`IncomingSnapshot`] for each snapshot that arrives.
pub(crate) struct SnapshotReceiver {
    /// Weak, since a connection may outlive the member, and must not keep the directory locked.
    data_dir: Weak<DataDir>,
    /// Disk space that a snapshot must leave free for the log.
    reserve_bytes: u64,
    builder: Arc<Mutex<StateBuilder>>,
}

impl SnapshotReceiver {
    pub(crate) fn new(data_dir: &Arc<DataDir>, reserve_bytes: u64, builder: StateBuilder) -> Self {
        Self { data_dir: Arc::downgrade(data_dir), reserve_bytes, builder: Arc::new(Mutex::new(builder)) }
    }

    pub(crate) fn open(&self) -> Result<IncomingSnapshot, String> {
        let data_dir = self.data_dir.upgrade().ok_or(STOPPING)?;
        Ok(IncomingSnapshot {
            spool: data_dir.spool(self.reserve_bytes).map_err(|error| error.to_string())?,
            memory_bytes: 0,
            progress: Progress::start("receiving a snapshot", "keys"),
            builder: Arc::clone(&self.builder),
        })
    }
}

/// Receives one snapshot.
pub(crate) struct IncomingSnapshot {
    spool: Spool,
    /// Estimated memory for the records in `spool`.
    memory_bytes: u64,
    progress: Progress,
    builder: Arc<Mutex<StateBuilder>>,
}

impl SnapshotSink for IncomingSnapshot {
    fn add(&mut self, records: &[Bytes]) -> Result<(), String> {
        for encoded in records {
            let keys = Record::decode(encoded.clone()).map_or(0, |record| key_count(&record));
            self.memory_bytes += encoded.len() as u64 + keys * NODE_BYTES;
            self.progress.add(keys);
        }
        self.spool.append(records).map_err(|error| error.to_string())
    }

    fn complete(self: Box<Self>, from: u64, raft: Bytes) -> Result<(), String> {
        let Self { spool, memory_bytes, progress, builder } = *self;
        drop(progress);
        let message = decode(&raft).filter(|message| message.from == from);
        let message = message.ok_or("its raft message is invalid or has another sender")?;
        let builder = builder.lock().unwrap_or_else(PoisonError::into_inner);
        builder.install(message, spool, memory_bytes).inspect_err(|error| {
            tracing::error!(peer = format_args!("{from:x}"), error, "could not load a snapshot");
        })
    }
}

/// Builds the states of snapshots, and passes them to the driver.
pub(crate) struct StateBuilder {
    pub driver: mpsc::Sender<DriverInput>,
    pub limits: HistoryLimits,
    pub published: Arc<Published>,
    pub memory: MemoryBudget,
}

impl StateBuilder {
    fn install(&self, message: Message, spool: Spool, memory_bytes: u64) -> Result<(), String> {
        let progress = Progress::start("loading a snapshot", "keys");
        let records = spool.read().map_err(|error| error.to_string())?;
        let mut records = records.map(|record| record.map_err(|error| error.to_string()));
        let head = records.next().ok_or("it is empty")??;
        let keeps_keys = self.memory.holds_both(self.published.summary().memory_bytes, memory_bytes);
        let older = if keeps_keys {
            self.published.blocking_view().map_err(|error| error.to_string())?.store.clone()
        } else {
            let Some(empty) = self.drop_keys(&message, &head)? else { return Ok(()) };
            empty
        };
        let records = records.inspect(|record| record.iter().for_each(|record| progress.count(record)));
        let state = State::from_stream(std::iter::once(Ok(head)).chain(records), self.limits, Some(older));
        let state = state.inspect_err(|error| {
            if !keeps_keys {
                let text =
                    format!("it has dropped its keys for an invalid snapshot ({error}); start it again");
                let _ = self.send(DriverInput::Fatal(text));
            }
        })?;
        self.send(DriverInput::Replica(Input::Snapshot {
            message: Box::new(message),
            state: Box::new(state),
        }))
    }

    /// Frees the present keys. Returns the empty store that continues their `replaced_bytes`, or `None` if the
    /// member does not need the snapshot.
    fn drop_keys(&self, message: &Message, head: &Record) -> Result<Option<Store>, String> {
        let head = Box::new(State::from_records(std::slice::from_ref(head), self.limits)?);
        loop {
            let (reply, answer) = oneshot::channel();
            self.send(DriverInput::DropKeys {
                message: Box::new(message.clone()),
                head: head.clone(),
                reply,
            })?;
            match answer.blocking_recv().map_err(|_| STOPPING)? {
                DroppedKeys::Dropped { old, empty } => {
                    tracing::warn!(
                        keys_mib = old.memory_bytes() >> 20,
                        "a snapshot needs the memory of the present keys: this member serves no reads until it is loaded"
                    );
                    return Ok(Some(*empty));
                }
                DroppedKeys::Busy => std::thread::sleep(DROP_RETRY),
                DroppedKeys::Unneeded => return Ok(None),
            }
        }
    }

    fn send(&self, input: DriverInput) -> Result<(), String> {
        self.driver.blocking_send(input).map_err(|_| STOPPING.to_owned())
    }
}
