//! A continuous backup, from which the state of any past moment can be restored.
//!
//! The state is a pure function of the log. So an archive needs only some states, its *bases*, and the
//! entries after them. `tools::archive` asks a member for new entries each second, and `writer` appends them.
//! `replay` applies them to a base, and `check` reports what is damaged.
//!
//! # Format 1
//!
//! ```text
//! DIR/lock
//! DIR/diverged (a note of `writer` to itself, which readers ignore)
//! DIR/keep (another such note: the `retention`)
//! DIR/run-000001/end
//! DIR/run-000001/base-WALL_MS.gz
//! DIR/run-000001/log-FIRST_FRAME-INDEX_BEFORE
//! ```
//!
//! - A *run* has every entry of some time. If no member has the next entry any more, a new run begins. So
//!   there is a gap between two runs. All runs are of one history (`lineage`).
//! - A base is an ordinary backup, whose head also has the log position, the sessions and the time.
//! - A *segment* `log-*` has a line with the format, and then one frame (`transfer::frames`) for each
//!   `Chunk` of `proto/archive.proto`. Frames are numbered through the whole run.
//! - `end` has the same line, an `End`, and a checksum. It is replaced after each write is on disk. So a
//!   crash leaves only bytes that `end` does not count, and anything else that is missing is damage.

mod check;
mod lineage;
mod replay;
mod retention;
mod revisions;
mod run;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use check::GAP;
pub use check::{Report, check};
pub use replay::state_at;
pub(crate) use revisions::visit_revisions;
pub use run::is_archive;
pub(crate) use writer::Writer;
