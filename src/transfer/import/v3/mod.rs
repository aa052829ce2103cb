//! Reads the data of the v3 API from the database of an etcd.
//!
//! The database contains each revision of each key since the last compaction. [`Database`] finds the
//! newest ones, and leaves their values in the file until they are needed. etcd writes the database
//! later than its log, so the last requests of a data directory are applied here ([`replay`]).

mod convert;
mod database;
mod file;
mod history;
mod location;
mod replay;
mod rights;
mod users;

pub(super) use convert::convert;
pub(super) use database::Database;
pub(crate) use file::open_snapshot;
pub(super) use file::with_path;
pub(super) use rights::{Api, choose_users};
