//! Members that have applied the log up to the same index have the same state: keys, history,
//! cluster time, sessions and membership.

use prost::Message as _;
use quorate_core::proto::state::{Head, Record, record::Body};
use quorate_core::replica::{LogPosition, State};
use std::collections::{BTreeMap, HashMap};
use xxhash_rust::xxh3::xxh3_64;

/// The records without the history of revisions, whose length each member chooses.
fn replicated(state: &State) -> impl Iterator<Item = Record> {
    state.clone().into_records().filter_map(|mut record| {
        if let Some(Body::Head(Head { v3: Some(v3), .. })) = &mut record.body {
            v3.oldest = 0;
        }
        (!matches!(record.body, Some(Body::Changes(_)))).then_some(record)
    })
}

#[derive(Default)]
pub struct SameState {
    /// Digest of the keyspace, by log index.
    digests: HashMap<u64, u64>,
    /// Terms of applied entries, by log index.
    terms: BTreeMap<u64, u64>,
    /// Hash of the rest of the state, by log index.
    heads: HashMap<u64, u64>,
}

impl SameState {
    /// Call after each step of a member.
    pub fn digest(&mut self, state: &State) {
        let LogPosition { index, term } = state.applied;
        let known = *self.terms.entry(index).or_insert(term);
        assert_eq!(known, term, "members applied different entries at {index}");
        let digest = *self.digests.entry(index).or_insert(state.store.digest());
        assert_eq!(digest, state.store.digest(), "states differ at {index}");
    }

    /// Checks the parts of the state that the digest does not contain. Slower than `digest`.
    pub fn head(&mut self, state: &State) {
        let Some(head) = replicated(state).next() else { return };
        let hash = xxh3_64(&head.encode_to_vec());
        let known = *self.heads.entry(state.applied.index).or_insert(hash);
        assert_eq!(known, hash, "members, sessions or time differ at {}", state.applied);
    }

    /// Checks a received snapshot. A later entry may hide its position from `digest`.
    pub fn installed(&mut self, snapshot: &State) {
        self.digest(snapshot);
        self.head(snapshot);
    }

    /// Returns index and term of the applied entries from an index on.
    pub fn committed_from(&self, index: u64) -> impl Iterator<Item = (u64, u64)> {
        self.terms.range(index..).map(|(index, term)| (*index, *term))
    }

    /// Returns index and term of the last known applied entry up to an index.
    pub fn committed_upto(&self, index: u64) -> Option<(u64, u64)> {
        self.terms.range(..=index).next_back().map(|(index, term)| (*index, *term))
    }

    /// Checks that the final states are identical, byte for byte.
    pub fn check_final<'a>(states: impl Iterator<Item = &'a State>) {
        let all = |state: &State| -> Vec<Record> { replicated(state).collect() };
        let mut states = states.map(all);
        let Some(first) = states.next() else { return };
        for state in states {
            let differs = first.iter().zip(&state).find(|(a, b)| a != b);
            assert!(differs.is_none() && first.len() == state.len(), "the final states differ: {differs:?}");
        }
    }
}
