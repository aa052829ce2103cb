//! Users and their rights.
//!
//! While authentication is disabled, every request is allowed. While it is enabled, `port::rights`
//! says what each route requires. The rights are those of etcd 3.4, with these differences:
//!
//! - A guest has no rights, unless the role `guest` got some.
//! - A listing shows only nodes that the user may read. In etcd, the right to read a directory shows
//!   the values of all files in it.
//! - The response to a write does not contain the previous value if the user may not read the key.
//! - A `POST` also needs the right to the new key, not only to its directory.
//! - `/a/*` covers the directory `/a/`, but not a file `/a` that is requested as `/a/`.
//! - A guest needs a pattern that covers a whole directory to read it with `recursive=true`, as users do.
//! - A watch ends when the user loses the right to it.
//! - Statistics, metrics and `/debug/vars` require a user, and backups require root.
//! - The common name of a certificate only identifies a user if there is one name in it. In etcd, the names of
//!   its authorities count too.
//!
//! # No request is allowed by old rights
//!
//! The users and roles are a part of the replicated state, and a member may be behind the others.
//!
//! - A linearizable read is checked with the users and roles of the state that it returns.
//! - A write carries the revision of the users and roles by which it was allowed. If this is not the
//!   current one when the write is applied, the write fails, and the member checks it again.
//! - Changes of members, users and roles, and backups, are checked with the result of a linearizable
//!   read: before the body of the request is read, and again when it has arrived.
//! - A request that is not allowed is checked again with the result of a linearizable read, so that a
//!   new user can use all members at once.
//!
//! Only a read of the state of one member (`quorum=false`) is checked with the users and roles of
//! this state. If the member is cut off from the leader, both are old.
//!
//! `passwords` verifies passwords, and `tokens` the tokens of the v3 API.
//!
//! # Rights of v3 in requests of v2
//!
//! A right that was granted through v3 allows a v2 request only what it allows in v3. The TTL of a directory
//! needs the right to all keys below it, a `POST` to all names that it can create, and `prevValue` or
//! `prevIndex` the right to read. Errors still tell whether the path or one of its parents is a directory. With
//! the right to a single key, an update without a value has the action `compareAndSwap`.
//!
//! A right that was granted through v2 allows these requests, as in etcd. But it cannot set the TTL of a
//! directory with keys that v3 has created, unless it covers the whole directory.

mod caller;
pub(crate) mod credentials;
mod failures;
#[cfg_attr(not(feature = "server"), path = "jwt/absent.rs")]
pub(crate) mod jwt;
pub(crate) mod passwords;
mod root;
pub(crate) mod tokens;
mod tries;
#[cfg(feature = "v3")]
mod waiting_permit;
mod watch_guard;

pub(crate) use caller::{Caller, Permit, Refusal, path};
pub(crate) use root::{change_users, check_root, check_root_again, hash_password};
#[cfg(feature = "v3")]
pub(crate) use waiting_permit::WaitingPermit;
pub(crate) use watch_guard::WatchGuard;
