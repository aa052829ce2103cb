//! The consensus core: Raft, the replicated state, and the requests of clients.
//!
//! [`Replica`] wraps `raft::RawNode` and the replicated [`State`]. It has no socket, file, thread
//! or clock, and its random numbers come from a seed. The same inputs at the same times produce the
//! same effects, so the simulation runs several members on one thread and replays a failure from
//! its seed.
//!
//! The caller passes everything that happens to [`Replica::step`], then calls [`Replica::flush`]
//! once and executes the [`Effects`]. Requests that arrive between two flushes share a log entry, a
//! ReadIndex round and a frame to each peer.
//!
//! ```text
//!  write -> requests::pending -> leader: leader::proposal_queue -> log -> state -> reply
//!  read  -> requests::reads ---> leader confirms its commit index ---------> state -> reply
//! ```
//!
//! Invariants:
//! - A request is answered after this member has applied it, and an entry is applied after a quorum
//!   has it on disk. Only keep-alives may be answered earlier (`ttl::late_keep_alives`).
//! - `base <= applied <= committed`; the state is the result of the log up to `applied`.
//! - A request is applied at most once, however often it was sent (`state::sessions`).
//! - Cluster time never decreases from one entry to the next (`ttl::clock`).
//! - A message that promises something about the disk is sent after the write is on disk
//!   (`log::writes`).
//!
//! The server decides when to take a checkpoint; `storage` writes it.

mod admission;
mod config;
mod core;
mod effects;
mod elections;
mod failure;
mod fatal;
mod handover;
mod health;
mod leader;
mod log;
mod membership;
mod participation;
mod peers;
mod replication;
mod requests;
mod state;
mod ttl;

pub use crate::proto::command::migration_step::Step as MigrationStep;
pub use crate::proto::command::{
    Import, ImportedEvent, ImportedNode, MigrationCutOver, MigrationFailure, MigrationFinish, MigrationSource,
};
pub use crate::proto::state::{Migration, MigrationPhase};
pub use admission::capacity::LowSpace;
pub use config::{Recovered, ReplicaConfig};
pub use core::Replica;
pub use core::snapshots::DroppedKeys;
pub use effects::{
    Effect, Effects, Input, LogRead, LogWrite, Outgoing, RaftStatus, Reply, SnapshotToSend, Token,
    WakeThresholds,
};
pub use failure::Failure;
pub use fatal::FatalError;
pub use handover::placement::HandoverReason;
pub use log::latency::DiskHealth;
pub use log::position::LogPosition;
pub use log::replay::Replay;
pub use participation::verdict::{Participation, ParticipationChange, Problem, Split, SplitSign};
pub use requests::batcher::is_renewal;
pub use state::State;
pub use state::alarms::{AlarmKind, RaisedAlarm};
pub(crate) use state::archived::{clocks_of, without_passwords};
pub(crate) use state::auth::encode as auth_record;
pub use state::limits::{LIMITS_MAX, LIMITS_VERSION, TenantLimits, UserLimit};
pub use state::members::{ChangeError, MemberChange, MemberInfo, Refused, Roster};
pub(crate) use state::records::{membership as membership_record, node_pages};
pub(crate) use state::records_v3::head as v3_head;
pub use state::v3::V3_VERSION;
pub use state::version::{COMMAND_VERSION, CommandVersions, ORIGINS_VERSION, Unreadable};
