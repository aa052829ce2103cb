//! The most frequent names among many, in constant memory: the space-saving algorithm (Metwally, Agrawal
//! and El Abbadi, 2005).
//!
//! A new name replaces the one with the lowest count, and continues its count. So a name is never missing
//! if it occurs more often than 1 in [`NAMES`] times. The part of a count before a name took its place is
//! subtracted again, so [`Frequent::iter`] never returns too high a count.

use xxhash_rust::xxh3::xxh3_64;

/// Number of names in a table. They are searched one after the other, which takes less time than any
/// other part of a request.
const NAMES: usize = 64;

/// Longer names are shortened to this length in bytes.
const NAME_BYTES_MAX: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Frequent {
    hashes: Vec<u64>,
    /// In the same order as `hashes`.
    entries: Vec<Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    name: Box<[u8]>,
    count: u64,
    /// The count when the name took this place.
    inherited: u64,
}

impl Frequent {
    pub(super) fn add(&mut self, name: &[u8], weight: u64) {
        let name = &name[..name.len().min(NAME_BYTES_MAX)];
        let hash = xxh3_64(name);
        if let Some(at) = self.hashes.iter().position(|known| *known == hash) {
            self.entries[at].count += weight;
            return;
        }
        if self.entries.len() < NAMES {
            self.hashes.push(hash);
            self.entries.push(Entry { name: name.into(), count: weight, inherited: 0 });
            return;
        }
        let rarest = (0..NAMES).min_by_key(|&at| self.entries[at].count).unwrap_or(0);
        let inherited = self.entries[rarest].count;
        self.hashes[rarest] = hash;
        self.entries[rarest] = Entry { name: name.into(), count: inherited + weight, inherited };
    }

    /// Returns the names, and how often each occurred at least.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.entries.iter().map(|entry| (&*entry.name, entry.count - entry.inherited))
    }
}

#[cfg(test)]
#[test]
fn frequent_names_are_found_among_many() {
    let mut frequent = Frequent::default();
    for turn in 0..10_000_u32 {
        frequent.add(&turn.to_be_bytes(), 1);
        if turn % 10 == 0 {
            frequent.add(b"often", 1);
        }
    }
    assert_eq!(frequent.entries.len(), NAMES);
    let top = frequent.iter().max_by_key(|(_, count)| *count).unwrap();
    assert!(top.0 == b"often" && (900..=1_000).contains(&top.1), "{top:?}");
}
