//! What members do with the log of the process: they name each other in it, and change its level.
//!
//! [`lines`] is the log of the program `quorate`. A program that embeds a member has its own, and gets
//! the events of the crate `tracing`.

#[cfg(feature = "server")]
mod lines;
#[cfg(feature = "server")]
mod outputs;
#[cfg(feature = "server")]
pub(crate) mod queue;

#[cfg(feature = "server")]
pub use lines::print_problem;
#[cfg(feature = "server")]
pub(crate) use lines::{flush, init, parse_level, print_failure};
#[cfg(feature = "server")]
pub(crate) use outputs::check_outputs;

use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;

/// Changes the level.
type LevelSetter = dyn Fn(&str) -> Result<(), String> + Send + Sync;

/// Not set if an embedding program has set up its own logging.
static LEVEL_SETTER: OnceLock<Box<LevelSetter>> = OnceLock::new();

/// Number of lines that an output of the daemon has lost.
pub(crate) static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);

/// The names of members, by hexadecimal ID.
static NAMES: RwLock<Option<HashMap<String, String>>> = RwLock::new(None);

/// Prepares work for another thread, so that its events name the same embedded member.
pub(crate) fn in_span<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let span = tracing::Span::current();
    move || span.in_scope(work)
}

/// Changes the level to a value of `-log-level`.
pub(crate) fn set_level(level: &str) -> Result<(), String> {
    let set_level = LEVEL_SETTER.get().ok_or("this program does not use the log of quorate")?;
    set_level(level)
}

/// Sets the names that later lines contain. Members that were removed keep theirs.
pub(crate) fn set_names<'a>(members: impl IntoIterator<Item = (u64, &'a str)>) {
    let mut names = NAMES.write();
    let named = members.into_iter().filter(|(_, name)| !name.is_empty());
    let named = named.map(|(id, name)| (format!("{id:x}"), name.to_owned()));
    names.get_or_insert_default().extend(named);
}

/// The name of the member with this hexadecimal ID.
fn member_name(id: &str) -> Option<String> {
    let names = NAMES.read();
    names.as_ref()?.get(id).cloned()
}
