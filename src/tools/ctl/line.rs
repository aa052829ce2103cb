//! Parses the flags and arguments of one command.
//!
//! As in etcd's tool, flags may be anywhere, and a boolean flag takes a value only after `=`.

use super::error::{Error, FAILED, Result};
use crate::tools::cli::flags::describe_flag;
use crate::tools::cli::flags::{Flag, Kind, Parsed};
use crate::tools::connection::other_spellings;
use bytes::Bytes;
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, value_parser};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

/// A parsed command line, without the name of its command.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) flags: Parsed,
    /// Keys and values can be any bytes.
    pub(super) args: Vec<Bytes>,
    /// The number of arguments before `--`, if `--` was given.
    pub(super) args_before_dashes: Option<usize>,
}

impl Line {
    pub(super) fn parse(tables: &[&[Flag]], words: &[OsString]) -> Result<Self> {
        let known = || tables.iter().copied().flatten();
        let list = |name| Arg::new(name).action(ArgAction::Append).value_parser(value_parser!(OsString));
        let parser = clap::Command::new("ctl").no_binary_name(true).disable_help_flag(true);
        let parser = parser.args(known().map(argument)).arg(list("ARGS")).arg(list("REST").last(true));
        let mut found = parser.try_get_matches_from(words).map_err(|error| explain(&error))?;
        let mut flags = Parsed::default();
        for flag in known() {
            for text in found.remove_many::<String>(flag.names[0]).into_iter().flatten() {
                flags.set(flag, flag.names[0], &text).map_err(|error| Error::new(FAILED, error))?;
            }
        }
        let mut take = |name| -> Vec<Bytes> {
            found.remove_many::<OsString>(name).into_iter().flatten().map(|it| it.into_vec().into()).collect()
        };
        let (mut args, rest) = (take("ARGS"), take("REST"));
        let has_dashes = !rest.is_empty() || words.last().is_some_and(|word| word == "--");
        let args_before_dashes = has_dashes.then_some(args.len());
        args.extend(rest);
        Ok(Self { flags, args, args_before_dashes })
    }

    /// Parses the words of a line of stdin.
    pub(super) fn parse_input(flags: &[Flag], words: &[Vec<u8>]) -> Result<Self> {
        let words: Vec<OsString> = words.iter().cloned().map(OsString::from_vec).collect();
        Self::parse(&[flags], &words)
    }

    /// Returns an argument that must be text. The caller has checked that it exists.
    pub(super) fn text(&self, position: usize) -> Result<&str> {
        let arg = &self.args[position];
        str::from_utf8(arg)
            .map_err(|_| Error::bad_args(format_args!("{} is not valid UTF-8", arg.escape_ascii())))
    }

    /// The value of a flag, or an empty text.
    pub(super) fn option(&self, name: &str) -> &str {
        self.flags.text(name).unwrap_or_default()
    }
}

fn argument(flag: &Flag) -> Arg {
    let arg = describe_flag(flag).aliases(other_spellings(flag.names[0])).action(ArgAction::Append);
    match flag.kind {
        Kind::Bool => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        _ => arg.allow_hyphen_values(true),
    }
}

fn explain(error: &clap::Error) -> Error {
    let name = error.get(ContextKind::InvalidArg).map_or_default(ToString::to_string);
    let name = name.split(' ').next().unwrap_or_default();
    let text = match error.kind() {
        ErrorKind::UnknownArgument => format!("unknown flag: {name}"),
        ErrorKind::InvalidValue => format!("flag needs an argument: {name}"),
        kind => kind.to_string(),
    };
    Error::new(FAILED, text)
}
