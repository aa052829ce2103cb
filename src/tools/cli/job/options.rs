//! The flags that the lock commands share.

pub(crate) use crate::embed::AT_LEAST_MARKER;
use crate::tools::cli::flags::{Flag, Parsed};
use std::time::Duration;

pub(crate) const WAIT: Flag =
    Flag::duration(&["wait"], "give up if the lock is still busy after this time, such as 5s or 0");

pub(crate) const BUSY_EXIT_CODE: Flag =
    Flag::int(&["busy-exit-code"], "exit code when --wait gives up; with 0, nothing is printed, unless an earlier run with --at-least still has the lock").or("1");

pub(crate) const AT_LEAST: Flag = Flag::duration(
    &["at-least"],
    "keep the lock this long after acquiring it, even if the command exits or the machine dies",
);

pub(crate) const WAIT_BACKGROUND: Flag = Flag::duration(
    &["wait-background"],
    "after the command exits, wait at most this long for its background processes and daemons, and leave them running",
);

pub(crate) fn at_least(flags: &Parsed) -> Option<Duration> {
    flags.duration("at-least").filter(|time| !time.is_zero())
}
