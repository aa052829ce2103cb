//! `lock` runs a command while it holds a lock, and `elect` keeps a process the leader of an election.
//!
//! Both own a key with a TTL (`embed::Lease`) while `cli::job` runs the command. The fencing token is the
//! key's `createdIndex`, which increases with each owner.
//!
//! An owner that cannot watch its key, because its member hangs or it may not read the key, notices a deletion at
//! the next refresh.

pub(super) mod elect;
mod hold;
pub(super) mod mutex;
mod retry;
#[cfg(feature = "v3")]
mod v3_name;
