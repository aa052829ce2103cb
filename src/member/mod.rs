//! A running member: connects the replica with the disk and the other members.
//!
//! ```text
//!  frontend ───────────┐                        ┌── transport ── other members
//!                      ├── Handle ── driver ────┤
//!  embedding program ──┘    (replica + store)   └── log thread, checkpoints ── storage
//! ```
//!
//! Everything above uses the [`Handle`] and the plain types of this module. The driver runs the
//! consensus core, and publishes the applied state after each batch. Reads and watches use the
//! published state.
//!
//! Threads:
//! - The core thread runs the driver and the connections to the other members, so that clients
//!   cannot delay a heartbeat.
//! - The log thread writes the log. Checkpoints have a thread of their own.
//! - The watch thread sends events to watchers.
//! - The watchdog notices if the core thread hangs.
//! - Clients are served on the runtime of the caller. While only a few clients are active, the core
//!   thread serves their short requests, which is faster (`frontend::shared::affinity`).
//!
//! Everything that all members must agree on is decided in `replica` and `store`, not here.

pub(crate) mod alarms;
pub(crate) mod disk;
pub(crate) mod driver;
mod end;
mod error;
mod grant_gate;
pub(crate) mod handle;
pub mod ids;
pub(crate) mod long_work;
pub(crate) mod memory;
mod metrics;
pub(crate) mod notes;
pub(crate) mod peers;
pub(crate) mod progress;
pub(crate) mod shares;
mod stall;
pub(crate) mod stats;
mod status;
pub(crate) mod token_aliases;
mod view;
pub(crate) mod watch;

pub use end::{ServerError, StopCause};
pub use error::{BackendError, MembersError, V3Error};
pub use handle::Handle;
pub use metrics::{DurationCounts, Durations, Labels, Metrics};
pub use status::{Alarm, Appends, Latency, PeerTraffic, Status, TokenProblem, Traffic};
pub(crate) use view::bootstrap_of;
pub use view::{ClockReading, Consistency, Member, Summary, View, WatchRequest, Written};
pub use watch::{QUEUED_BYTES_MAX, RangeWatches, Watch, WatchEvent, WatchItem, WatchStream};
