//! The texts of `quorate --help` and `quorate --help-all`.

use super::table::{self, Effect, Flag, Group};
use crate::server::config::Config;
use std::fmt::Write;

const SHORT_TAIL: &str = "
Each flag has an environment variable, such as ETCD_DATA_DIR for -data-dir.
Flags override the configuration file, which overrides the environment.

quorate --help-all lists all flags.
";

const FLAGS: &str = "
Flags start with one or two dashes. The value follows after a space or \"=\", and
lists are separated by commas. Each flag can also be set in the configuration
file, or with an environment variable, such as ETCD_DATA_DIR for -data-dir.
Flags override the file, which overrides the environment. Empty values count as
unset.
";

const HIDDEN: &str = "
Other etcd flags are accepted, have no effect, or are rejected by a new member
that has no other way to find its cluster. A message at startup explains why.
";

/// The flags in the short help text.
const FREQUENT: [&str; 15] = [
    "name",
    "data-dir",
    "config-file",
    "log-level",
    "addr",
    "peer-addr",
    "discovery",
    "initial-cluster",
    "initial-cluster-state",
    "cluster-secret-file",
    "cert-file",
    "key-file",
    "trusted-ca-file",
    "listen-client-urls",
    "advertise-client-urls",
];

/// Width of the text in columns.
pub(super) const WIDTH: usize = 80;
/// Where the descriptions of flags start, in columns.
const INDENT: usize = 26;

/// The flags that most members need.
pub(super) fn short(defaults: &Config) -> String {
    let mut out = "\nCommon flags:\n".to_owned();
    let frequent = FREQUENT.iter().filter_map(|name| table::find(name));
    frequent.for_each(|(flag, _)| describe(&mut out, flag, defaults));
    out.push_str(SHORT_TAIL);
    out
}

/// All flags.
pub(super) fn complete(defaults: &Config) -> String {
    let mut out = FLAGS.to_owned();
    for (group, title) in Group::SHOWN {
        line(&mut out, &format!("\n{title}:"));
        table::all().filter(|flag| flag.group == group).for_each(|flag| describe(&mut out, flag, defaults));
    }
    out.push_str(HIDDEN);
    list(&mut out, "Accepted", |effect| matches!(effect, Effect::Text(_) | Effect::Switch(_)));
    list(&mut out, "Without effect", |effect| matches!(effect, Effect::Ignored(_)));
    list(&mut out, "Rejected", |effect| matches!(effect, Effect::Rejected(_)));
    out
}

/// Appends the names of the hidden flags with this effect.
fn list(out: &mut String, title: &str, has_effect: impl Fn(Effect) -> bool) {
    let flags = table::all().filter(|flag| flag.group == Group::Hidden && has_effect(flag.effect));
    let names: Vec<String> = flags.map(|flag| format!("-{}", flag.name)).collect();
    line(out, &format!("\n{title}:"));
    wrap(out, "  ", 2, &names.join(", "));
}

fn describe(out: &mut String, flag: &Flag, defaults: &Config) {
    let value = if flag.is_boolean() { String::new() } else { format!(" {}", flag.value) };
    let mut start = format!("  -{}{value}", flag.name);
    if start.len() + 2 > INDENT {
        line(out, &start);
        start.clear();
    }
    let mut text = flag.help.to_owned();
    let default = flag.default.text(defaults);
    if !["", "none"].contains(&default.as_str()) {
        let _ = write!(text, " (default: {default})");
    }
    if !flag.variables.is_empty() {
        let _ = write!(text, " [also {}]", flag.variables.join(", "));
    }
    wrap(out, &format!("{start:INDENT$}"), INDENT, &text);
}

/// Appends a text, wrapped at [`WIDTH`] and indented. `start` replaces the first indentation.
fn wrap(out: &mut String, start: &str, indent: usize, text: &str) {
    let mut current = start.to_owned();
    let mut is_empty = true;
    for word in text.split(' ') {
        if !is_empty && current.chars().count() + 1 + word.len() > WIDTH {
            line(out, &current);
            current = " ".repeat(indent);
            is_empty = true;
        }
        if !is_empty {
            current.push(' ');
        }
        current.push_str(word);
        is_empty = false;
    }
    line(out, &current);
}

fn line(out: &mut String, text: &str) {
    // Writing to a String cannot fail.
    let _ = writeln!(out, "{text}");
}
