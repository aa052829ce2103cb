//! What a command does while another process holds its lock.

use crate::system::boot_time::BootTime;
use crate::text::printable;
use crate::tools::cli::failure::{BAD_ARGS, Failure, print_stderr};
use crate::tools::cli::flags::Parsed;
use std::cell::Cell;
use std::time::Duration;

/// A shorter wait is not reported, because cron mails all output.
const NOTICE_DELAY: Duration = Duration::from_secs(1);

const HOLDER_CHARS_MAX: usize = 100;

pub(crate) struct Waiting {
    name: String,
    /// The end of `--wait`.
    pub(crate) deadline: BootTime,
    busy_exit_code: u8,
    notice_at: Cell<BootTime>,
}

impl Waiting {
    /// Starts the wait for the lock `name`. Fails if the flags are invalid.
    pub(crate) fn new(name: &str, flags: &Parsed) -> Result<Self, &'static str> {
        let (now, wait) = (BootTime::now(), flags.duration("wait"));
        let busy_exit_code = match u8::try_from(flags.int("busy-exit-code")) {
            _ if !flags.has("busy-exit-code") => BAD_ARGS,
            _ if wait.is_none() => return Err("--busy-exit-code needs --wait, such as --wait 0"),
            code => code.map_err(|_| "--busy-exit-code must be between 0 and 255")?,
        };
        Ok(Self {
            name: printable(name).into_owned(),
            deadline: wait.map_or(BootTime::NEVER, |wait| now + wait),
            busy_exit_code,
            notice_at: Cell::new(if busy_exit_code == 0 { BootTime::NEVER } else { now + NOTICE_DELAY }),
        })
    }

    /// When the caller must look up the holder again, and call [`Self::blocked_by`].
    pub(crate) fn next_check(&self) -> BootTime {
        self.deadline.min(self.notice_at.get())
    }

    /// Names the holder once. Fails with the busy exit code after the deadline.
    pub(crate) fn blocked_by(&self, holder: &str) -> Result<(), Failure> {
        if self.deadline.has_passed() {
            return Err(match self.busy_exit_code {
                0 => Failure::silent(0),
                code => Failure::error(code, format_args!("{} is locked by {holder}", self.name)),
            });
        }
        if self.notice_at.get().has_passed() {
            self.notice_at.set(BootTime::NEVER);
            print_stderr(format_args!("waiting for {}, which is locked by {holder}", self.name));
        }
        Ok(())
    }
}

/// The value of this process's key in the queue of a lock: `HOST:PID`.
pub(crate) fn own_name() -> String {
    format!("{}:{}", rustix::system::uname().nodename().to_string_lossy(), std::process::id())
}

/// Describes a holder by its value. etcd's clients store none, so they are known only by their key.
pub(crate) fn holder_name(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> String {
    let name = match value.as_ref() {
        [] => format!("the key {}", String::from_utf8_lossy(key.as_ref())),
        value => String::from_utf8_lossy(value).chars().take(HOLDER_CHARS_MAX).collect(),
    };
    printable(&name).into_owned()
}
