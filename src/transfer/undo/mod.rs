//! Brings the keys of a prefix back to an earlier state, with ordinary writes.
//!
//! 1. The command gets the wanted version of each key that may have changed: from the history of a
//!    member (`past`), or from a backup (`saved`).
//! 2. For the preview, a member compares these steps with its keys (`judge`). The command notes in each
//!    step what the member has seen, and saves the steps as a `plan`.
//! 3. After the confirmation, the member judges each step again. It writes the key on the condition that
//!    it is still as seen.
//!
//! A step finds its key equal if it was made before. So a request can be repeated, and an interrupted
//! plan can be applied again. The member keeps nothing between two requests.
//!
//! # Limits
//!
//! - A time selects a revision by the clock of the leader. A duration counts from the arrival of the request.
//! - A plan still works after its revisions were compacted. But then nothing shows whether a missing key was
//!   created and deleted again after the preview, so the command warns.
//! - After a restart, a member may no longer know the TTLs of the directories inside a removed directory. The
//!   preview then warns.

mod judge;
mod past;
#[cfg(test)]
mod tests;

pub(crate) use judge::{BATCH_BYTES, BATCH_STEPS, Verdict, Write, judge};
#[cfg(feature = "server")]
pub(crate) use past::{FLAT_ORDER, note_what_is_left, write_order};
pub(crate) use past::{Past, page};
