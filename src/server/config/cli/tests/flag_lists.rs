//! Compares the table of flags with those of etcd.

use crate::server::config::cli::table;
use std::collections::{BTreeMap, BTreeSet};

/// The flags of each version, also those that its help does not show.
fn flags_of_etcd() -> BTreeMap<&'static str, BTreeSet<&'static str>> {
    let text = include_str!("etcd-flags.txt");
    let mut versions: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for line in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        match line.strip_prefix("etcd ") {
            Some(version) => {
                versions.insert(version, BTreeSet::new());
            }
            None => versions.last_entry().unwrap().get_mut().extend(line.split(' ')),
        }
    }
    versions
}

#[test]
fn the_table_contains_every_flag_of_etcd() {
    let versions = flags_of_etcd();
    assert_eq!(versions.keys().copied().collect::<Vec<_>>(), ["2.3", "3.4", "3.5", "3.6", "3.7"]);
    for (version, flags) in &versions {
        assert!(flags.len() > 60, "{version}");
        let missing: Vec<&&str> = flags.iter().filter(|name| table::find(name).is_none()).collect();
        assert!(missing.is_empty(), "etcd {version} has {missing:?}");
    }
}

#[test]
fn the_table_has_the_correct_versions() {
    let versions = flags_of_etcd();
    for flag in table::all().filter(|flag| flag.since != "quorate") {
        let listed =
            versions.iter().find(|(_, flags)| flags.contains(flag.name)).map(|(version, _)| *version);
        let expected = versions.keys().find(|version| **version >= flag.since).copied();
        // Only etcd 0.4 has the flags that no list contains.
        assert!(listed == expected || listed.is_none() && flag.since < "2", "-{}: {listed:?}", flag.name);
    }
}
