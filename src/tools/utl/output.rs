//! The formats of `snapshot status` and `hashkv`. Scripts parse them, so they equal those of `etcdutl`.

use crate::text::go::size;
use crate::text::printable;
use crate::tools::table;
use crate::transfer::database_file::{KeysHash, Status};

const HEADINGS: [&str; 5] = ["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"];

/// Returns `None` for an unknown format.
pub(super) fn render(status: &Status, format: &str) -> Option<String> {
    let Status { hash, revision, keys, bytes, version } = status;
    let shown = printable(version).into_owned();
    let cells = [format!("{hash:x}"), revision.to_string(), keys.to_string(), size(*bytes), shown.clone()];
    let text = match format {
        "simple" => cells.join(", "),
        "table" => table::framed(&HEADINGS, &[cells]),
        "json" => format!(
            r#"{{"hash":{hash},"revision":{revision},"totalKey":{keys},"totalSize":{bytes},"version":{}}}"#,
            serde_json::Value::from(version.as_str())
        ),
        "fields" => format!(
            "\"Hash\" : {hash}\n\"Revision\" : {revision}\n\"Keys\" : {keys}\n\"Size\" : {bytes}\n\"Version\" : {shown}"
        ),
        _ => return None,
    };
    Some(text + "\n")
}

/// Returns `None` for an unknown format.
pub(super) fn render_hash(KeysHash { hash, revision, compacted }: &KeysHash, format: &str) -> Option<String> {
    let cells = [hash.to_string(), revision.to_string(), compacted.to_string()];
    let text = match format {
        "simple" => cells.join(", "),
        "table" => table::framed(&["HASH", "HASH REVISION", "COMPACT REVISION"], &[cells]),
        "json" => format!(r#"{{"hash":{hash},"hashRevision":{revision},"compactRevision":{compacted}}}"#),
        "fields" => {
            format!("\"Hash\" : {hash}\n\"Hash revision\" : {revision}\n\"Compact revision\" : {compacted}")
        }
        _ => return None,
    };
    Some(text + "\n")
}
