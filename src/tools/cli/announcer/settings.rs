//! The arguments and the flags of `announce`.

use crate::text::comment::{refuse_comment, split_comment};
use crate::tools::cli::flags::{Flag, Kind, Parsed};
use std::time::Duration;

/// Default of `--ttl`, in seconds.
const TTL: u64 = 60;

pub(crate) const FLAGS: &[Flag] = &[
    Flag::ttl("key time-to-live in seconds").or("60"),
    Flag::text(&["check"], "shell command that tests the service; while it fails, the key does not exist"),
    seconds(&["interval"], "seconds from the start of one check to the next; a third of --ttl by default"),
    seconds(&["check-timeout"], "timeout for each check, in seconds; a third of --ttl by default"),
    Flag::int(&["failures"], "consecutive failed checks before the key is deleted").or("1"),
    Flag::bool(&["no-reason"], "do not store why the check fails"),
];

const fn seconds(names: &'static [&'static str], help: &'static str) -> Flag {
    Flag { names, kind: Kind::Seconds, help, default: "" }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) ttl: Duration,
    pub(super) check: Option<Check>,
    /// Whether a further key says why the check fails.
    pub(crate) stores_reason: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) command: String,
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    pub(super) failures: u64,
}

impl Settings {
    pub(crate) fn new(flags: &Parsed) -> Result<Self, String> {
        let (ttl, command) = (Duration::from_secs(flags.ttl().unwrap_or(TTL)), flags.text("check"));
        let number = |name: &str| match flags.int(name) {
            _ if !flags.has(name) => Ok(None),
            _ if command.is_none() => Err(format!("--{name} needs --check")),
            ..=0 => Err(format!("--{name} must be at least 1")),
            number => Ok(Some(number.unsigned_abs())),
        };
        let interval = number("interval")?.map_or(ttl / 3, Duration::from_secs);
        let timeout = number("check-timeout")?.map_or(ttl / 3, Duration::from_secs);
        let failures = number("failures")?.unwrap_or(1);
        let check = command.map(|command| Check { command: command.to_owned(), interval, timeout, failures });
        Ok(Self { ttl, stores_reason: check.is_some() && !flags.bool("no-reason"), check })
    }
}

/// Fails if a comment of an environment file has ended up in the key, or after the address.
pub(crate) fn refuse_comments(key: &str, value: &str) -> Result<(), String> {
    refuse_comment(key).map_err(|error| format!("invalid key: {error}"))?;
    // Other values are free text, such as `Room #5`.
    let is_address = |text: &str| {
        text.is_empty()
            || serde_json::from_str::<serde_json::Map<_, _>>(text).is_ok()
            || (!text.contains(char::is_whitespace) && text.contains([':', '.']))
    };
    if split_comment(value).is_some_and(|(before, _)| is_address(before)) {
        refuse_comment(value).map_err(|error| format!("invalid address: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
#[test]
fn the_check_follows_the_ttl_only_by_default() {
    for (line, expected) in [
        ("--check true", Ok((20, 20, 1))),
        ("--check true --ttl 6 --check-timeout 5", Ok((2, 5, 1))),
        ("--check true --interval 1m --failures 3", Ok((60, 20, 3))),
        ("--check true --interval 0", Err("--interval must be at least 1")),
        ("--check true --failures -1", Err("--failures must be at least 1")),
        ("--check-timeout 1", Err("--check-timeout needs --check")),
    ] {
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let settings = Settings::new(&crate::tools::cli::flags::parse_command(FLAGS, &args).unwrap());
        let check = settings.map(|settings| settings.check.unwrap());
        let got = check.map(|check| (check.interval.as_secs(), check.timeout.as_secs(), check.failures));
        assert_eq!(got, expected.map_err(str::to_owned), "{line}");
    }
}
