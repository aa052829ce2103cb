//! The text that the command of `quorate follow` reads.

use crate::text::printable;
use crate::tools::check::escaped;
use crate::tools::lookup::{Address, Prefix};
use serde_json::json;
use std::collections::BTreeSet;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct List {
    pub(super) text: String,
    pub(super) is_empty: bool,
    /// A message for each key that the text lacks because of its value.
    pub(super) skipped: BTreeSet<String>,
}

/// A key and its value.
pub(super) type Pair<'a> = (&'a [u8], &'a [u8]);

impl List {
    /// One line for each instance. The address comes first, because a key can contain spaces.
    pub(super) fn lines<'a>(prefix: &Prefix, pairs: impl Iterator<Item = Pair<'a>>) -> Self {
        let mut list = Self::default();
        for (key, value) in instances(prefix, pairs) {
            match Address::parse(value) {
                Ok(address) => list.text.extend([&*address.to_string(), " ", &printable(&key), "\n"]),
                Err(invalid) => _ = list.skipped.insert(format!("{key} is left out: {invalid}")),
            }
        }
        list.is_empty = list.text.is_empty();
        list
    }

    /// An array that also has the keys without an address.
    pub(super) fn json<'a>(prefix: &Prefix, pairs: impl Iterator<Item = Pair<'a>>) -> Self {
        let describe = |(key, value): (String, &[u8])| {
            let address = Address::parse(value).ok().map(|address| address.to_string());
            json!({"key": key, "value": String::from_utf8_lossy(value), "address": address})
        };
        let items: Vec<_> = instances(prefix, pairs).map(describe).collect();
        Self { is_empty: items.is_empty(), text: escaped(&items.into()) + "\n", skipped: BTreeSet::new() }
    }
}

fn instances<'a>(
    prefix: &Prefix,
    pairs: impl Iterator<Item = Pair<'a>>,
) -> impl Iterator<Item = (String, &'a [u8])> {
    pairs.filter_map(|(key, value)| {
        let own = prefix.own_key();
        let key = if key == own.as_bytes() { own.to_owned() } else { prefix.key(&prefix.instance(key)?) };
        Some((key, value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAIRS: [Pair<'static>; 4] = [
        (b"/web/1", b"10.0.0.1:80"),
        (b"/web/2 \n", br#"{"Addr":"[fd00::2]:80"}"#),
        (b"/web/3", b"x; }"),
        (b"/web/_down/4", b"10.0.0.4:80"),
    ];

    #[test]
    fn each_line_has_one_valid_address() {
        let prefix = "/web".parse().unwrap();
        let list = List::lines(&prefix, PAIRS.into_iter());
        assert_eq!(list.text, "10.0.0.1:80 /web/1\n[fd00::2]:80 /web/2 \\n\n");
        assert_eq!(list.skipped, ["/web/3 is left out: the value is not HOST:PORT".to_owned()].into());
        assert!(!list.is_empty);
        assert!(List::lines(&prefix, PAIRS[2..].iter().copied()).is_empty);
    }

    #[test]
    fn the_key_of_a_service_with_one_instance_is_listed() {
        let pairs: [Pair<'_>; 2] = [(b"/db", b"10.0.0.1:80"), (b"/db-old/1", b"10.0.0.2:80")];
        assert_eq!(List::lines(&"/db/".parse().unwrap(), pairs.into_iter()).text, "10.0.0.1:80 /db\n");
    }

    #[test]
    fn json_has_all_values() {
        let prefix = "/web".parse().unwrap();
        let list = List::json(&prefix, PAIRS.into_iter());
        let expected = json!([
            {"key": "/web/1", "value": "10.0.0.1:80", "address": "10.0.0.1:80"},
            {"key": "/web/2 \n", "value": r#"{"Addr":"[fd00::2]:80"}"#, "address": "[fd00::2]:80"},
            {"key": "/web/3", "value": "x; }", "address": null},
        ]);
        assert_eq!(serde_json::from_str::<serde_json::Value>(&list.text).unwrap(), expected);
        let empty = List::json(&prefix, PAIRS[3..].iter().copied());
        assert_eq!((&*empty.text, empty.is_empty), ("[]\n", true));
    }
}
