//! `quorate check`: verifies stored data, and prints the keys of a backup as JSON.

use super::tool::{Failure, Tool, print};
use crate::proto::state::record::Body;
use crate::proto::state::{Head, Membership, Node};
use crate::text::{is_unprintable, printable};
use crate::transfer::archive;
use crate::transfer::backup::{BackupError, Contents, is_backup, summarize};
use crate::transfer::open_saved;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Check stored data for damage. The exit status is 1 if something is damaged, or if an archive has a gap
#[derive(clap::Parser)]
#[command(name = "quorate check")]
pub(super) struct Args {
    /// The data directory of a stopped member, a backup, a snapshot, or an archive
    path: PathBuf,
    /// Print a backup's keys as JSON lines
    #[arg(long)]
    json: bool,

    /// Do not count gaps in an archive as damage
    #[arg(long)]
    allow_gaps: bool,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        if !self.json && archive::is_archive(&self.path) {
            let mut found = archive::check(&self.path)?;
            found.lines.extend(
                found.problems.extract_if(.., |problem| self.allow_gaps && problem.starts_with(archive::GAP)),
            );
            return report(&found.lines, &found.problems);
        }
        if self.json || is_backup(&self.path) {
            let mut out = io::BufWriter::new(io::stdout().lock());
            check(&self.path, self.json, &mut out)?;
            return Ok(out.flush()?);
        }
        let found = crate::storage::check(&self.path)?;
        report(&found.lines, &found.problems)
    }
}

fn report(lines: &[String], problems: &[impl std::fmt::Display]) -> Result<(), Failure> {
    print(&(lines.join("\n") + "\n"))?;
    let Some((last, others)) = problems.split_last() else { return Ok(()) };
    for problem in others {
        eprintln!("quorate check: {}", printable(&problem.to_string()));
    }
    Err(last.to_string().into())
}

/// Verifies the backup at `path`, and writes a summary to `out`. With `as_json`, writes one line of
/// JSON for each key and directory instead.
///
/// # Errors
/// The backup cannot be read or is damaged, or `out` failed.
pub fn check(path: &Path, as_json: bool, out: &mut dyn Write) -> Result<(), BackupError> {
    let written =
        |result: io::Result<()>| result.map_err(|error| BackupError::io(Path::new("output"), error));
    let (records, _) = open_saved(path, true)?;
    if !as_json {
        let contents = summarize(path, records)?;
        let v3 = contents.describe_v3().map_or_default(|line| format!("\n{line}"));
        let Contents { head: Head { cluster_id, store_index, membership, .. }, nodes, .. } = contents;
        let source = match membership {
            Some(Membership { members, .. }) => {
                let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
                format!("backup of cluster {cluster_id:x} ({})", printable(&names.join(", ")))
            }
            None => "import from an etcd".to_owned(),
        };
        return written(writeln!(out, "{source}: {nodes} keys and directories at index {store_index}{v3}"));
    }
    let (mut now_ms, mut leases) = (0, HashMap::new());
    for record in records {
        match record?.body {
            Some(Body::Head(head)) => now_ms = head.time_ms,
            Some(Body::Leases(page)) => {
                leases.extend(page.leases.iter().map(|lease| (lease.id, lease.deadline_ms)));
            }
            Some(Body::Page(page) | Body::Flat(page)) => {
                for node in &page.nodes {
                    let deadline = leases.get(&node.lease).copied().or(node.deadline_plus_one.checked_sub(1));
                    let ttl = deadline.map(|deadline| deadline.saturating_sub(now_ms).div_ceil(1000));
                    written(writeln!(out, "{}", escaped(&to_json(node, ttl))))?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Also escapes the unprintable characters that JSON allows in strings.
pub(super) fn escaped(json: &Value) -> String {
    let mut text = String::new();
    for c in json.to_string().chars() {
        if is_unprintable(c) {
            _ = write!(text, "\\u{:04x}", u32::from(c));
        } else {
            text.push(c);
        }
    }
    text
}

/// Uses the names of the v2 API. Bytes that are not UTF-8 are in `keyBase64` and `valueBase64`.
fn to_json(node: &Node, ttl: Option<u64>) -> Value {
    let mut shown = Map::new();
    shown.insert("key".into(), String::from_utf8_lossy(&node.key).into());
    if std::str::from_utf8(&node.key).is_err() {
        shown.insert("keyBase64".into(), BASE64.encode(&node.key).into());
    }
    if node.directory {
        shown.insert("dir".into(), true.into());
    } else if let Ok(text) = std::str::from_utf8(&node.value) {
        shown.insert("value".into(), text.into());
    } else {
        shown.insert("valueBase64".into(), BASE64.encode(&node.value).into());
    }
    shown.extend(ttl.map(|ttl| ("ttl".into(), ttl.into())));
    if node.created_index == 0 {
        shown.insert("v3Only".into(), true.into());
    } else {
        shown.insert("createdIndex".into(), node.created_index.into());
        shown.insert("modifiedIndex".into(), node.modified_index.into());
    }
    if node.version != 0 {
        shown.insert("createRevision".into(), node.create_revision.into());
        shown.insert("modRevision".into(), node.mod_revision.into());
        shown.insert("version".into(), node.version.into());
    }
    if node.lease != 0 {
        shown.insert("lease".into(), format!("{:x}", node.lease).into());
    }
    Value::Object(shown)
}
