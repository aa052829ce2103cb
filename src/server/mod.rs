//! Starts and stops a member: reads its configuration, recovers its data directory or forms a
//! cluster, creates its threads, and opens its ports.

mod access;
mod caretaker;
pub mod config;
mod error;
mod fleet;
mod handle;
mod hosted;
mod launch;
mod memory;
pub(crate) mod orders;
mod peer_routes;
mod port_settings;
mod preflight;
#[cfg(feature = "server")]
mod process;
mod recover;
#[cfg(feature = "server")]
pub(crate) mod relay;
mod restarts;
mod running;
mod slot;
mod start;
mod start_kind;
mod tasks;
mod tls;
mod wiring;

#[cfg(feature = "server")]
pub use crate::logging::print_problem;
pub use crate::member::{ServerError, StopCause};
#[cfg(feature = "server")]
pub(crate) use crate::transport::{ONE_WAY, OTHER_ADDRESS};
pub(crate) use access::Access;
pub use error::{LeaveError, StartError};
#[cfg(feature = "server")]
pub(crate) use fleet::newcomer::NO_MEMBER_YET;
pub use handle::ServerHandle;
#[cfg(feature = "server")]
pub use preflight::dry_run;
#[cfg(feature = "server")]
pub(crate) use preflight::use_listed_urls;
#[cfg(feature = "server")]
pub use process::serve;
pub use recover::{RecoverError, RecoveryPlan};
pub(crate) use running::Releases;
pub use running::Server;
pub(crate) use slot::Slot;
#[cfg(feature = "server")]
pub(crate) use start::follow::way_back;
#[cfg(feature = "server")]
pub(crate) use start::numbers::renumbering_warning;
pub use start::restore::RestoreError;
#[cfg(feature = "server")]
pub(crate) use start::restore::{Numbers, RestoreOptions};
pub use start::restore_command::{Restored, restore};
#[cfg(feature = "server")]
pub(crate) use start::restore_command::{restore_point, restore_with, step_after_restore};
#[cfg(feature = "server")]
pub(crate) use start::takeover::{Rehearsal, go_back, rehearse};
pub use start_kind::StartKind;
