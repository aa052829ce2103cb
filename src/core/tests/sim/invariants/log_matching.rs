//! If two logs contain an entry with the same index and term, they are identical up to this entry.
//!
//! It is sufficient to check that the entry and the term of the previous entry are the same on all
//! disks.

use prost::Message as _;
use quorate_core::proto::command::Entry as CommandEntry;
use raft::eraftpb::Entry;
use std::collections::{HashMap, HashSet};
use xxhash_rust::xxh3::xxh3_64;

#[derive(Default)]
pub struct LogMatching {
    /// Hash of each entry, and term of the entry before it, by index and term.
    entries: HashMap<(u64, u64), (u64, Option<u64>)>,
    /// Log indexes of each request, by session and number.
    copies: HashMap<(u64, u64), HashSet<u64>>,
}

impl LogMatching {
    /// Call when entries were written to a disk. `term_before` is the term of the entry before
    /// them.
    pub fn logged(&mut self, entries: &[Entry], mut term_before: Option<u64>) {
        for entry in entries {
            let hash = xxh3_64(&entry.data);
            let known = self.entries.entry((entry.index, entry.term)).or_insert((hash, term_before));
            assert_eq!(known.0, hash, "two different entries {} of term {}", entry.index, entry.term);
            let is_same = known.1.is_none() || term_before.is_none() || known.1 == term_before;
            assert!(
                is_same,
                "entry {} of term {} follows entries of different terms",
                entry.index, entry.term
            );
            known.1 = known.1.or(term_before);
            term_before = Some(entry.term);
        }
    }

    /// Returns the number of requests in these entries that are also in another entry.
    pub fn copies(&mut self, entries: &[Entry]) -> u64 {
        let mut repeated = 0;
        for entry in entries.iter().filter(|e| !e.data.is_empty()) {
            let Ok(decoded) = CommandEntry::decode(entry.data.clone()) else { continue };
            for batch in &decoded.batches {
                for request in &batch.requests {
                    let at = self.copies.entry((batch.session, request.number)).or_default();
                    repeated += u64::from(at.insert(entry.index) && at.len() > 1);
                }
            }
        }
        repeated
    }
}
