//! The helpers that the unit tests share with the other tests.

#![allow(dead_code, unreachable_pub, reason = "each kind of test uses a part")]

#[path = "../tests/support/process.rs"]
pub(crate) mod process;
#[path = "../tests/support/wait.rs"]
pub(crate) mod wait;
