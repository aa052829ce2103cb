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
//!  write -> requests::pending -> leader::proposal_queue -> log ---> state -> reply
//!  read  -> requests::reads ---> leader confirms its commit index -> state -> reply
//! ```
//!
//! Each folder is a part with a type whose fields are private. Its methods get the other parts that they
//! need as arguments, and only `step` sees all of them. `src/README.md` lists the parts, and
//! `README.md` in this folder the departures from Raft.
//!
//! Invariants, and where they are asserted:
//! - An entry is applied in order, and after a quorum has it on disk. So `base <= applied <= committed`,
//!   and the state is the result of the log up to `applied` (`node`).
//! - The term and the commit index never decrease (`node`).
//! - Cluster time never decreases from one entry to the next (`ttl::lessor`).
//! - A message that promises something about the disk is sent after the write is on disk (`log::writes`
//!   asserts it for votes).
//! - The state of a leader exists exactly during its term, and a leader has its keys (`step::flush`).
//!
//! Two more hold by construction, and the simulation checks them:
//! - A request is answered after this member has applied it. Only keep-alives may be answered earlier (`ttl`).
//! - A request is applied at most once, however often it was sent (`state::sessions`).
//!
//! A broken invariant is a bug, and stops the member with a panic. The core never asserts on what a peer or a
//! client has sent: it drops invalid messages (`peers::validate`). Data that it cannot use is a [`FatalError`].
//!
//! The server decides when to take a checkpoint; `storage` writes it.

mod admission;
mod borrowed;
mod config;
mod effects;
mod elections;
mod failure;
mod fatal;
mod handover;
mod health;
mod input;
mod leader;
mod log;
mod membership;
mod node;
mod participation;
mod peers;
mod replication;
mod requests;
mod state;
mod step;
mod survivors;
mod thresholds;
mod ttl;

pub use crate::proto::command::migration_step::Step as MigrationStep;
pub use crate::proto::command::{
    Description, HealingSettings, Import, ImportedEvent, ImportedNode, MigrationCutOver, MigrationFailure,
    MigrationFinish, MigrationSource, Newcomer, Newcomers, Presence,
};
pub use crate::proto::peer::{Outlook, Recoveries, Recovery, Reserve, Safety, SpaceLevel, UNLISTED};
pub use crate::proto::state::{Founding, Migration, MigrationPhase, StandbyKind};
pub use admission::capacity::LowSpace;
pub use config::{Recovered, ReplicaConfig};
pub use effects::{
    Effect, Effects, LogRead, LogWrite, Outgoing, RaftStatus, Reply, SnapshotToSend, Token, WakeThresholds,
};
pub use failure::Failure;
pub use fatal::FatalError;
pub use handover::placement::HandoverReason;
pub use health::probation::Probation;
pub use input::Input;
pub use log::latency::DiskHealth;
pub use log::position::LogPosition;
pub use log::replay::Replay;
pub(crate) use membership::healing::places::gives_way;
pub use participation::recovery_watch::Successor;
pub use participation::verdict::{Participation, ParticipationChange, Problem, Split, SplitSign};
pub use requests::{BacklogStatus, LATE_GRANTS_MAX};
pub use state::State;
pub use state::alarms::{AlarmKind, RaisedAlarm};
pub use state::archived::{clocks_of, without_passwords};
pub use state::auth::encode as auth_record;
pub use state::healed::Healed;
pub use state::healing::Healing;
pub use state::limits::{LIMITS_MAX, TenantLimits, UserLimit};
pub use state::lineage::Lineage;
pub use state::members::MEMBERS_MAX;
pub use state::members::{ChangeError, MemberChange, MemberInfo, Refused, Roster};
pub use state::records::{membership as membership_record, node_pages};
pub use state::records_v3::head as v3_head;
pub use state::v3::V3_VERSION;
pub use state::version::{
    BASELINE_VERSION, COMMAND_VERSION, CommandVersions, START_RECORD_VERSION, Unreadable,
};
pub use step::Replica;
pub use step::condition::Condition;
pub use step::snapshots::DroppedKeys;
pub use survivors::{Obstacle, Survivor, Survivors};
pub use thresholds::Thresholds;
pub use ttl::renewal_queue::{RenewalQueue, pause_after_renewal};
pub use ttl::renewals::is_renewal;
