//! Parses command lines as etcd's tool does, because existing scripts rely on its rules:
//!
//! - A flag has one dash or two, and its value follows a space or `=`: `--ttl 60`, `--ttl=60`,
//!   `-ttl 60`.
//! - A command's flags may be before, between and after its arguments. Global flags must be before
//!   the command.
//! - An unknown flag before the first argument is an error. After the first argument, it is another
//!   argument, because it may belong to a program. The caller refuses it otherwise.
//! - Everything after `--` is an argument.
//! - If a flag is repeated, its last value is used, except for lists.
//!
//! These are the rules of Go's `flag` package and of the library that etcd's tool uses. `clap`
//! cannot be configured to follow all of them.

use crate::text::user_input;
use clap::{Arg, ArgAction};
use std::collections::BTreeMap;
use std::time::Duration;

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Bool,
    Int,
    /// A number of seconds, or a duration.
    Seconds,
    Text,
    /// A text that can be given several times.
    List,
    Duration,
}

/// The specification of a flag.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flag {
    /// The long name and the short one, if any, without dashes.
    pub(crate) names: &'static [&'static str],
    pub(crate) kind: Kind,
    pub(crate) help: &'static str,
    /// Only for the help text; empty for none.
    pub(crate) default: &'static str,
}

impl Flag {
    pub(crate) const fn bool(names: &'static [&'static str], help: &'static str) -> Self {
        Self { names, kind: Kind::Bool, help, default: "" }
    }

    pub(crate) const fn int(names: &'static [&'static str], help: &'static str) -> Self {
        Self { names, kind: Kind::Int, help, default: "0" }
    }

    pub(crate) const fn ttl(help: &'static str) -> Self {
        Self { names: &["ttl"], kind: Kind::Seconds, help, default: "0" }
    }

    pub(crate) const fn duration(names: &'static [&'static str], help: &'static str) -> Self {
        Self { names, kind: Kind::Duration, help, default: "" }
    }

    pub(crate) const fn list(names: &'static [&'static str], help: &'static str) -> Self {
        Self { names, kind: Kind::List, help, default: "" }
    }

    pub(crate) const fn text(names: &'static [&'static str], help: &'static str) -> Self {
        Self { names, kind: Kind::Text, help, default: "" }
    }

    /// Names the default in the help text.
    pub(crate) const fn or(self, default: &'static str) -> Self {
        Self { default, ..self }
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Value {
    Bool(bool),
    Int(i64),
    Text(String),
    List(Vec<String>),
    Duration(Duration),
}

/// A parsed command line.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Parsed {
    values: BTreeMap<&'static str, Value>,
    pub(crate) args: Vec<String>,
    /// For each of `args`, its index in the parsed words.
    pub(crate) positions: Vec<usize>,
    /// The number of arguments before `--`, if `--` was given.
    pub(crate) args_before_dashes: Option<usize>,
    /// Whether `-h` or `--help` was given.
    pub(crate) help: bool,
}

impl Parsed {
    /// Sets a flag that the user has called `name`, or adds to it if it is a list.
    pub(crate) fn set(&mut self, flag: &Flag, name: &str, text: &str) -> Result<(), String> {
        let value = match (convert(flag.kind, name, text)?, self.values.remove(flag.names[0])) {
            (Value::List(new), Some(Value::List(earlier))) => Value::List([earlier, new].concat()),
            (value, _) => value,
        };
        self.values.insert(flag.names[0], value);
        Ok(())
    }

    /// Whether a flag was given.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// The value of a boolean flag; `false` if it was not given.
    pub(crate) fn bool(&self, name: &str) -> bool {
        self.optional_bool(name).unwrap_or(false)
    }

    pub(crate) fn optional_bool(&self, name: &str) -> Option<bool> {
        match self.values.get(name) {
            Some(Value::Bool(value)) => Some(*value),
            _ => None,
        }
    }

    /// The value of a number; 0 if it was not given.
    pub(crate) fn int(&self, name: &str) -> i64 {
        match self.values.get(name) {
            Some(Value::Int(value)) => *value,
            _ => 0,
        }
    }

    /// The value of an index. As in etcd's tool, a negative number wraps to an index that never
    /// exists.
    pub(crate) fn index(&self, name: &str) -> u64 {
        self.int(name).cast_unsigned()
    }

    /// The value of `--ttl` in seconds. As in etcd's tool, zero means no TTL.
    pub(crate) fn ttl(&self) -> Option<u64> {
        u64::try_from(self.int("ttl")).ok().filter(|&ttl| ttl > 0)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        match self.values.get(name) {
            Some(Value::Text(value)) => Some(value),
            _ => None,
        }
    }

    /// The values of a list, in their order.
    pub(crate) fn list(&self, name: &str) -> &[String] {
        match self.values.get(name) {
            Some(Value::List(values)) => values,
            _ => &[],
        }
    }

    /// The value of a duration. Negative durations count as zero.
    pub(crate) fn duration(&self, name: &str) -> Option<Duration> {
        match self.values.get(name) {
            Some(Value::Duration(value)) => Some(*value),
            _ => None,
        }
    }
}

/// Parses the global flags. The first of the returned arguments is the command.
pub(crate) fn parse_global(flags: &[Flag], args: &[String]) -> Result<Parsed, String> {
    parse(flags, args, false)
}

/// Parses the flags and arguments after the command's name.
pub(crate) fn parse_command(flags: &[Flag], args: &[String]) -> Result<Parsed, String> {
    parse(flags, args, true)
}

fn parse(flags: &[Flag], words: &[String], interspersed: bool) -> Result<Parsed, String> {
    let mut parsed = Parsed::default();
    let mut args = words.iter().enumerate();
    while let Some((at, arg)) = args.next() {
        if arg == "--" {
            parsed.args_before_dashes = Some(parsed.positions.len());
            parsed.positions.extend(at + 1..words.len());
            break;
        }
        let body = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')).unwrap_or("");
        if body.is_empty() {
            // An argument, or a single dash, which is an argument too.
            parsed.positions.push(at);
            if !interspersed {
                parsed.positions.extend(at + 1..words.len());
                break;
            }
            continue;
        }
        let (name, inline) = body.split_once('=').map_or((body, None), |(name, value)| (name, Some(value)));
        if let Some(flag) = flags.iter().find(|flag| flag.names.contains(&name)) {
            let value = match (inline, flag.kind) {
                (Some(value), _) => value,
                (None, Kind::Bool) => "true",
                (None, _) => args.next().ok_or_else(|| format!("flag needs an argument: -{name}"))?.1,
            };
            parsed.set(flag, name, value)?;
        } else if matches!(name, "h" | "help") {
            parsed.help = true;
        } else if !parsed.positions.is_empty() {
            parsed.positions.push(at);
        } else if name.is_empty() || name.starts_with('-') {
            return Err(format!("bad flag syntax: {arg}"));
        } else {
            return Err(format!("flag provided but not defined: -{name}"));
        }
    }
    parsed.args = parsed.positions.iter().map(|at| words[*at].clone()).collect();
    Ok(parsed)
}

/// Whether a word has the form of a flag. Values such as `-5` and `-----BEGIN` do not.
pub(crate) fn looks_like_flag(word: &str) -> bool {
    let body = word.strip_prefix("--").or_else(|| word.strip_prefix('-')).unwrap_or_default();
    let name = body.split('=').next().unwrap_or_default();
    name.starts_with(|c: char| c.is_ascii_alphabetic()) && !name.contains(char::is_whitespace)
}

pub(crate) fn is_false(text: &str) -> bool {
    matches!(text, "0" | "f" | "F" | "false" | "FALSE" | "False")
}

fn convert(kind: Kind, name: &str, text: &str) -> Result<Value, String> {
    match kind {
        Kind::Text => Ok(Value::Text(text.to_owned())),
        Kind::List => Ok(Value::List(vec![text.to_owned()])),
        Kind::Bool => match text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
            _ if is_false(text) => Ok(Value::Bool(false)),
            _ => Err(format!("invalid boolean value {text:?} for -{name}: parse error")),
        },
        Kind::Int | Kind::Seconds => parse_int(text)
            .or_else(|why| user_input::ttl_seconds(text).filter(|_| kind == Kind::Seconds).ok_or(why))
            .map(Value::Int)
            .map_err(|why| format!("invalid value {text:?} for flag -{name}: {why}")),
        Kind::Duration => user_input::duration(text).map(Value::Duration).map_err(|cause| {
            format!(
                "invalid value {text:?} for flag -{name}: {}",
                if text.starts_with(|c: char| c.is_ascii_digit()) { cause } else { "parse error" }
            )
        }),
    }
}

/// Parses a number as Go does: decimal, `0x`, `0b`, octal with `0o` or `0`, with `_` between
/// digits.
fn parse_int(text: &str) -> Result<i64, &'static str> {
    let (negative, digits) = match text.strip_prefix(['-', '+']) {
        Some(digits) => (text.starts_with('-'), digits),
        None => (false, text),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, digits) = match lower.get(..2) {
        Some("0x") => (16, &lower[2..]),
        Some("0b") => (2, &lower[2..]),
        Some("0o") => (8, &lower[2..]),
        _ if lower.len() > 1 && lower.starts_with('0') => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    let digits = digits.replace('_', "");
    if digits.is_empty() || !digits.chars().all(|digit| digit.is_digit(radix)) {
        return Err("parse error");
    }
    let sign = if negative { "-" } else { "" };
    i64::from_str_radix(&format!("{sign}{digits}"), radix).map_err(|_| "value out of range")
}

/// Describes a flag for manual pages and completions.
pub(crate) fn describe_flag(flag: &Flag) -> Arg {
    let arg = flag.names.iter().fold(Arg::new(flag.names[0]), |arg, name| match name.chars().next() {
        Some(letter) if name.len() == 1 => arg.short(letter),
        _ if arg.get_long().is_none() => arg.long(name),
        _ => arg.visible_alias(name),
    });
    let arg = match flag.kind {
        Kind::Bool => arg.action(ArgAction::SetTrue),
        _ => arg.value_name("value"),
    };
    let default =
        if flag.default.is_empty() { String::new() } else { format!(" (default: {})", flag.default) };
    arg.help(format!("{}{default}", flag.help))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLAGS: &[Flag] = &[
        Flag::int(&["ttl"], ""),
        Flag::bool(&["recursive", "r"], ""),
        Flag::text(&["with-value"], ""),
        Flag { names: &["timeout"], kind: Kind::Duration, help: "", default: "2s" },
    ];

    fn line(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn flags_are_accepted_in_every_position_and_spelling() {
        for text in [
            "--ttl 60 -r /k v",
            "/k --ttl=60 --recursive v",
            "/k v -ttl 60 -recursive=true",
            "-ttl=60 /k -r=1 v",
            "--ttl 1 /k v --ttl 0x3c -r",
            "-r --ttl 60 -- /k v",
            "/k -r --ttl 60 -- v",
        ] {
            let parsed = parse_command(FLAGS, &line(text)).unwrap();
            assert_eq!(parsed.args, ["/k", "v"], "{text}");
            assert_eq!((parsed.ttl(), parsed.bool("recursive")), (Some(60), true), "{text}");
        }
    }

    #[test]
    fn unknown_flags_after_an_argument_are_arguments() {
        for (text, args) in [
            ("/k -v", vec!["/k", "-v"]),
            ("/k --bogus", vec!["/k", "--bogus"]),
            ("-- -k -v", vec!["-k", "-v"]),
            ("/k -- --ttl", vec!["/k", "--ttl"]),
            ("- x", vec!["-", "x"]),
        ] {
            assert_eq!(parse_command(FLAGS, &line(text)).unwrap().args, args, "{text}");
        }
        let parsed = parse_command(FLAGS, &line("--with-value --ttl /k")).unwrap();
        assert_eq!(parsed.text("with-value"), Some("--ttl"));
    }

    #[test]
    fn error_messages_match_go() {
        for (text, error) in [
            ("--bogus /k", "flag provided but not defined: -bogus"),
            ("---x /k", "bad flag syntax: ---x"),
            ("--=x", "bad flag syntax: --=x"),
            ("/k --ttl", "flag needs an argument: -ttl"),
            ("--ttl=abc", "invalid value \"abc\" for flag -ttl: parse error"),
            (
                "--ttl=99999999999999999999",
                "invalid value \"99999999999999999999\" for flag -ttl: value out of range",
            ),
            ("-r=x", "invalid boolean value \"x\" for -r: parse error"),
            ("--timeout x", "invalid value \"x\" for flag -timeout: parse error"),
            ("--timeout 1", "invalid value \"1\" for flag -timeout: it needs a unit, as in 10s or 10min"),
        ] {
            assert_eq!(parse_command(FLAGS, &line(text)), Err(error.to_owned()), "{text}");
        }
    }

    #[test]
    fn global_flags_end_at_the_command() {
        let parsed = parse_global(FLAGS, &line("-r set /k --ttl 5")).unwrap();
        assert_eq!(parsed.args, ["set", "/k", "--ttl", "5"]);
        assert_eq!(parsed.ttl(), None);
    }

    #[test]
    fn numbers_are_parsed_as_in_go() {
        for (text, value) in [("0", 0), ("-5", -5), ("010", 8), ("0b11", 3), ("1_000", 1000), ("+7", 7)] {
            assert_eq!(parse_int(text), Ok(value), "{text}");
        }
        for text in ["", "-", "0x", "1.5", "5s", "--1"] {
            assert!(parse_int(text).is_err(), "{text}");
        }
    }
}
