//! The v2 API on the keyspace: its commands, errors, event history and watchers.

pub(super) mod apply;
pub(super) mod command;
pub(super) mod error;
pub(super) mod history;
pub(super) mod watch;
