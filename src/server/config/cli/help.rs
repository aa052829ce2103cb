//! The texts of `quorate --help` and `quorate --help-all`.

use super::table::{self, Effect, Flag, Group};
use crate::server::config::Config;
use std::fmt::Write;

const HEAD: &str = "\
quorate: a replicated key-value store that speaks the etcd v2 and v3 APIs

Usage:
  quorate [FLAGS]                 run a member
  quorate config [FLAGS]          show the configuration of a member
  quorate ctl COMMAND             put, get, watch and more, with the v3 API
  quorate demo                    run a cluster of three members on this machine
  quorate backup --out FILE       save all keys of a running cluster
  quorate archive DIR             keep a backup of each moment of a cluster
  quorate undo PREFIX --to 10m    bring keys back after a mistake
  quorate limit                   set quotas for prefixes, and rates for users
  quorate restore FILE [FLAGS]    create a member of a new cluster from a backup
  quorate check DATA-DIR | FILE   check a data directory or a backup for damage
  quorate import                  move the keys of an etcd to a new cluster
  quorate utl                     inspect or restore a snapshot, like etcdutl
  quorate cert                    create the certificates of a cluster
  quorate launchers DIR           write etcd, etcdctl and etcdutl, as in etcd 3
  quorate completion SHELL        print completions for bash, zsh or fish
  quorate help | man | version

quorate COMMAND --help describes a command.
";

const ETCD3_HEAD: &str = "\
etcd: this is quorate, with the names and the defaults of etcd 3

Usage:
  etcd [FLAGS]          run a member
  etcd config [FLAGS]   show the configuration of a member
  etcd gateway start    forward connections to the members
  etcd --version

quorate help lists the other commands.
";

const LAUNCHERS: &str = "\
Usage:
  quorate launchers DIR

Writes the files etcd, etcdctl and etcdutl into DIR. They run this program, at
its present path, with the commands and the defaults of etcd 3. They need no
shell. Other files with these names are not replaced.
";

const SHORT_TAIL: &str = "
Each flag can also be set with a variable: ETCD_DATA_DIR for -data-dir. Flags
have priority over the file, and the file over variables.

quorate --help-all lists all flags.
";

const FLAGS: &str = "
Flags start with one or two dashes. The value follows after a space or \"=\", and
lists are separated by commas. Each flag can also be set with a variable, such
as ETCD_DATA_DIR for -data-dir, or in the file of -config-file. Flags have
priority over the file, and the file over variables. Empty values count as not
set.
";

const HIDDEN: &str = "
Other flags of etcd are accepted, have no effect, or are rejected by a new
member that has no other way to find its cluster. A message at the start gives
the reason.
";

const CHECK: &str = "\
Usage:
  quorate check DATA-DIR         check the data directory of a stopped member
  quorate check BACKUP           check a backup
  quorate check BACKUP --json    print the keys of a backup as lines of JSON
  quorate check ARCHIVE          check the directory of quorate archive

The exit status is 1 if something is damaged, or if an archive has a gap.
";

const CONFIG: &str = "\
Usage:
  quorate config [FLAGS]

Shows the configuration that a member would have with these flags, the
variables of this shell, and the file of -config-file, and where each value
comes from. The output is itself a valid file for -config-file, but tokens and
passwords in URLs are shortened. The exit status is 2 if the member would not
start because of its settings, TLS files or data directory, so this command can
check a new configuration before a restart. Run it as the user of the member.

quorate --help-all lists the flags.
";

const RESTORE: &str = "\
Usage:
  quorate restore BACKUP [FLAGS]
  quorate restore ARCHIVE --until POINT [FLAGS]

Creates the data directory of a member of a new cluster from a backup. FLAGS are
those of the new member: -name, -data-dir, its addresses, and -initial-cluster.
Restore all members from the same backup with the same -initial-cluster, and
then start them. BACKUP can also be a file of etcdctl snapshot save.

ARCHIVE is a directory of quorate archive. POINT is a revision, or a time such
as 2030-05-01T14:30:00Z. quorate check ARCHIVE shows the points that it has.

quorate --help-all lists the flags.
";

/// The flags in the short help text.
const FREQUENT: [&str; 14] = [
    "name",
    "data-dir",
    "config-file",
    "log-level",
    "addr",
    "peer-addr",
    "discovery",
    "initial-cluster",
    "initial-cluster-state",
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

/// The usage, and the flags that most members need.
pub(super) fn short(defaults: &Config) -> String {
    let mut out = head(defaults);
    out.push_str("\nFrequent flags:\n");
    let frequent = FREQUENT.iter().filter_map(|name| table::find(name));
    frequent.for_each(|(flag, _)| describe(&mut out, flag, defaults));
    out.push_str(SHORT_TAIL);
    out
}

/// The help text of a command that has no flags of its own.
pub(super) fn command(name: &str) -> Option<String> {
    let text = match name {
        "check" => CHECK,
        "config" => CONFIG,
        "launchers" => LAUNCHERS,
        "restore" => RESTORE,
        _ => return None,
    };
    Some(text.to_owned())
}

/// The usage and all flags.
pub(super) fn complete(defaults: &Config) -> String {
    let mut out = head(defaults);
    out.push_str(FLAGS);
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

fn head(defaults: &Config) -> String {
    if defaults.is_etcd3 { ETCD3_HEAD } else { HEAD }.to_owned()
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
