//! Lets a watcher notice that its cluster has gone back, for example after a split brain.
//!
//! A member accepts a watch at any future revision or index, and then stays silent. A watcher that finds
//! its member below a position that has existed therefore makes a linearizable read. If the member only
//! lags, that read returns at least this position. Another bootstrap may have passed the position already, so the
//! watcher also keeps an [`Anchor`](crate::history::Anchor).

use std::fmt::Display;

/// How far ahead of its cluster a program may start a watch. A recovery or a restore jumps much further.
const AHEAD_MAX: u64 = 100_000;

/// The position that the cluster must have reached, if a program watches the changes `after` this one.
pub(crate) fn implied_by_start(after: u64) -> u64 {
    after.saturating_sub(AHEAD_MAX)
}

/// The text of the error. `unit` is "revision" or "index".
pub(crate) fn gone_back(unit: &str, reached: impl Display, current: impl Display) -> String {
    format!("the cluster has lost the changes up to {unit} {reached}, and is back at {current}")
}

/// The text of the error if the client has reached another bootstrap.
pub(crate) fn bootstrapped_again(unit: &str, reached: impl Display) -> String {
    format!(
        "the cluster has lost the changes up to {unit} {reached}, because it was restored or bootstrapped again"
    )
}
