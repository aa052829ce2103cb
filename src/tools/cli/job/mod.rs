//! Runs the job of `v2 lock`, `v2 elect` and `ctl lock`: a command and all its descendants.
//!
//! ```text
//!  tool (`run`)        renews the lock, and receives the user's signals
//!  +-- `witness`       tells which of these signals have reached the job too
//!  +-- `supervisor`    stops the job in time, even if the tool is killed, stopped or blocked
//!      +-- command     stays in the tool's process group, where it would be without a lock
//! ```
//!
//! The tool controls the supervisor through a `channel`. `options` has the flags that the commands
//! share, and `waiting` reports a busy lock. `foreign` knows the tool's other children, and
//! `leftovers` the processes that outlast the command.

mod channel;
mod foreign;
mod leftovers;
pub(crate) mod options;
mod run;
pub(crate) mod supervisor;
mod waiting;
mod witness;

pub(crate) use leftovers::Daemons;
pub(crate) use run::{HeldLock, Job, Outcome, RENEWALS_PER_TTL, keep_until_signal, report_failed_release};
pub(crate) use waiting::{Waiting, holder_name};
