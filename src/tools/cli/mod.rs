//! What `quorate v2` and `quorate ctl` share: flags, errors, the terminal, the announcer, and the processes
//! of a lock.

pub(super) mod announcer;
pub(crate) mod descendants;
pub(super) mod failure;
pub(super) mod flags;
pub(super) mod job;
pub(super) mod log;
pub(super) mod outage;
pub(super) mod password;
mod process_table;
pub(super) mod signals;
pub(super) mod surplus_input;
pub(super) mod terminal;
pub(super) mod upgrade;
