//! The source files of the core that the model runs, under the module names that they use.

#![allow(dead_code, reason = "the core uses more of these files than the model")]

#[path = "../../src/core/replica/borrowed.rs"]
pub(crate) mod borrowed;
#[path = "../../src/core/fleet/copies.rs"]
mod copies;
#[path = "../../src/core/replica/ttl/early_ack_note.rs"]
mod early_ack_note;
#[path = "../../src/core/replica/ttl/early_ack_report.rs"]
mod early_ack_report;
#[path = "../../src/core/replica/log/position.rs"]
pub(crate) mod position;
#[path = "../../src/core/proto/mod.rs"]
pub(crate) mod proto;
#[path = "../../src/core/store/short_ttl.rs"]
mod short_ttl;
#[path = "../../src/core/fleet/start.rs"]
pub(crate) mod start;
#[path = "../../src/core/store/time.rs"]
mod time;
#[path = "../../src/core/fleet/token.rs"]
mod token;

pub(crate) use copies::{KeyOwner, urls_of_original};
pub(crate) use early_ack_note::{EarlyAckNote, Receiver, Stored};
pub(crate) use early_ack_report::EarlyAckReport;
pub(crate) use token::{Token, TokenOwner, key_url};

pub(crate) mod replica {
    pub(crate) use super::borrowed;

    pub(crate) mod log {
        pub(crate) use crate::product::position;
    }
}

pub(crate) mod store {
    pub(crate) use super::short_ttl::RESTARTS_MAX;
}

// Other files of the core have these implementations, which hide passwords.
impl std::fmt::Debug for proto::command::User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("User")
    }
}

impl std::fmt::Debug for proto::command::MigrationSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MigrationSource")
    }
}

impl std::fmt::Debug for proto::state::Migration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Migration")
    }
}
