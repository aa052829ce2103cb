//! `quorate check FILE`: verifies a backup, and prints its keys as JSON.

use super::error::BackupError;
use super::read::{BackupReader, Contents, verify};
use crate::proto::state::record::Body;
use crate::proto::state::{Head, Membership, Node};
use crate::text::{is_unprintable, printable};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use serde_json::{Map, Value, json};
use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::Path;

/// Verifies the backup at `path`, and writes a summary to `out`. With `as_json`, writes one line of
/// JSON for each key and directory instead.
///
/// # Errors
/// The backup cannot be read or is damaged, or `out` failed.
pub fn check(path: &Path, as_json: bool, out: &mut dyn Write) -> Result<(), BackupError> {
    let written =
        |result: io::Result<()>| result.map_err(|error| BackupError::io(Path::new("output"), error));
    let contents = verify(path)?;
    if !as_json {
        let Contents { head: Head { cluster_id, store_index, membership, .. }, nodes } = contents;
        let source = match membership {
            Some(Membership { members, .. }) => {
                let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
                format!("backup of cluster {cluster_id:x} ({})", printable(&names.join(", ")))
            }
            None => "import from an etcd".to_owned(),
        };
        return written(writeln!(out, "{source}: {nodes} keys and directories at index {store_index}"));
    }
    for record in BackupReader::open(path)? {
        if let Some(Body::Page(page)) = record?.body {
            for node in &page.nodes {
                written(writeln!(out, "{}", escaped(&to_json(node, contents.head.time_ms))))?;
            }
        }
    }
    Ok(())
}

/// Also escapes the unprintable characters that JSON allows in strings.
fn escaped(json: &Value) -> String {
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
fn to_json(node: &Node, now_ms: u64) -> Value {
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
    if let Some(deadline) = node.deadline_plus_one.checked_sub(1) {
        shown.insert("ttl".into(), json!(deadline.saturating_sub(now_ms).div_ceil(1000)));
    }
    shown.insert("createdIndex".into(), node.created_index.into());
    shown.insert("modifiedIndex".into(), node.modified_index.into());
    Value::Object(shown)
}
