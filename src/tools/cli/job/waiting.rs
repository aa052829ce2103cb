//! What a command does while another process holds its lock.
//!
//! With `--at-least` and `--busy-exit-code 0`, the machines that lose the race for a cron job skip it silently. They
//! must not do so for ever if the lock is stuck. So the holder stores when it has started, and a machine is silent
//! only if it has started at about the same time. cron starts each by its own clock, so the clocks need not agree.

use super::options;
use crate::system::boot_time::BootTime;
use crate::text::{printable, user_input};
use crate::tools::cli::failure::{BAD_ARGS, Failure, print_stderr};
use crate::tools::cli::flags::Parsed;
use crate::transfer::point::{now_ms, show_time};
use std::cell::Cell;
use std::time::Duration;

/// A shorter wait is not reported, because cron mails all output.
const NOTICE_DELAY: Duration = Duration::from_secs(1);

const HOLDER_CHARS_MAX: usize = 120;

/// Comes before the start time in the value of a holder.
const SINCE: &str = " since ";

pub(crate) struct Waiting {
    name: String,
    /// The end of `--wait`.
    pub(crate) deadline: BootTime,
    busy_exit_code: u8,
    notice_at: Cell<BootTime>,
    /// When this process has started, in milliseconds since 1970.
    started_ms: u64,
    /// With `--at-least`: by how much the start times of one run differ at most.
    run_time: Option<Duration>,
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
            started_ms: now_ms(),
            // The period of the job is at least twice as long as `--at-least`.
            run_time: options::at_least(flags)
                .map(|time| time.saturating_mul(2).saturating_add(wait.unwrap_or_default())),
        })
    }

    /// The value of this process's key in the queue: `HOST:PID`, and with `--at-least` its start time.
    pub(crate) fn own_name(&self) -> String {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let since = self.run_time.map_or_default(|_| format!("{SINCE}{}", show_time(self.started_ms)));
        format!("{host}:{}{since}", std::process::id())
    }

    /// Whether the holder may do what this process was started for.
    fn is_same_run(&self, holder: &str) -> bool {
        let Some(run_time) = self.run_time else { return true };
        let started_ms = holder.rsplit_once(SINCE).and_then(|(_, time)| user_input::time(time).ok());
        started_ms.is_some_and(|ms| Duration::from_millis(ms.abs_diff(self.started_ms)) <= run_time)
    }

    /// When the caller must look up the holder again, and call [`Self::blocked_by`].
    pub(crate) fn next_check(&self) -> BootTime {
        self.deadline.min(self.notice_at.get())
    }

    /// Names the holder once. Fails with the busy exit code after the deadline.
    pub(crate) fn blocked_by(&self, holder: &str) -> Result<(), Failure> {
        if self.deadline.has_passed() {
            return Err(match self.busy_exit_code {
                0 if self.is_same_run(holder) => Failure::silent(0),
                0 => Failure::error(
                    BAD_ARGS,
                    format_args!(
                        "the job was skipped, although it is due: {} is still locked by {holder}",
                        self.name
                    ),
                ),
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

/// Describes a holder by its value. etcd's clients store none, so they are known only by their key.
pub(crate) fn holder_name(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> String {
    let name = match value.as_ref() {
        [] => format!("the key {}", String::from_utf8_lossy(key.as_ref())),
        value => String::from_utf8_lossy(value).chars().take(HOLDER_CHARS_MAX).collect(),
    };
    printable(&name).into_owned()
}
