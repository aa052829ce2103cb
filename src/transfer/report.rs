//! Counts and names what an import or a backup leaves behind.

use crate::store::{Key, Node, Store};
use crate::text::printable;

/// Maximum number of names in a message.
pub(crate) const NAMES_SHOWN: usize = 5;

/// Maximum length of a name in a message, in bytes.
const NAME_BYTES_MAX: usize = 200;

/// Returns a text such as `what: 7 (a, b, c, d, e, ...)`, or `None` if there are no names.
pub(crate) fn list(what: &str, names: impl IntoIterator<Item: AsRef<[u8]>>) -> Option<String> {
    let mut names = names.into_iter().fuse();
    let first: Vec<_> = names.by_ref().take(NAMES_SHOWN).collect();
    count(what, first.len() + names.count(), &first)
}

/// Like [`list`], if only the first names are known.
pub(crate) fn count(what: &str, count: usize, first: &[impl AsRef<[u8]>]) -> Option<String> {
    let mut shown: Vec<String> = first.iter().map(|text| name(text.as_ref())).collect();
    if shown.is_empty() {
        return (count > 0).then(|| format!("{what}: {count}"));
    }
    if count > shown.len() {
        shown.push("...".to_owned());
    }
    Some(format!("{what}: {count} ({})", shown.join(", ")))
}

/// Makes a key or a name safe for a terminal.
pub(crate) fn name(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(NAME_BYTES_MAX));
    let end = if rest.is_empty() { "" } else { "..." };
    format!("{}{end}", printable(&String::from_utf8_lossy(shown)))
}

/// Lists the nodes that may have lost bytes in the JSON of an etcd.
pub(crate) fn replaced_bytes(store: &Store) -> Option<String> {
    let is_replaced =
        |bytes: &[u8]| bytes.utf8_chunks().any(|chunk| chunk.valid().contains(char::REPLACEMENT_CHARACTER));
    let root = Key::root();
    let nodes = store
        .nodes_after(&root)
        .filter(|node| is_replaced(node.path().name()) || node.value().is_some_and(is_replaced));
    list(
        "keys whose name or value contains U+FFFD, which etcd writes instead of bytes that are not UTF-8",
        nodes.map(Node::key),
    )
}

/// Prints a warning of a command.
#[cfg(feature = "server")]
pub(crate) fn warn(text: &str) {
    eprintln!("warning: {}", printable(text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_counted_shortened_and_escaped() {
        assert_eq!(list("keys", [""; 0]), None);
        assert_eq!(list("keys", ["a\n\x1b[2J", "\u{202e}"]).unwrap(), r"keys: 2 (a\n\u{1b}[2J, \u{202e})");
        assert_eq!(list("keys", ["a"; 7]).unwrap(), "keys: 7 (a, a, a, a, a, ...)");
        assert_eq!(count("keys", 3, &[""; 0]).unwrap(), "keys: 3");
        assert_eq!(name(&[b'a'; 999]).len(), NAME_BYTES_MAX + 3);
    }
}
