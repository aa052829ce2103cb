//! While a member runs, its term, commit index, applied index, store index and cluster time never
//! decrease. (`promises` and `durability` check restarts.)

use quorate_core::replica::{RaftStatus, State};
use std::collections::HashMap;

const NAMES: [&str; 5] = ["term", "commit", "applied", "store", "time"];

#[derive(Default)]
pub struct Monotonic {
    /// The last values of each member, and the run of its process.
    last: HashMap<u64, (u64, [u64; 5])>,
}

impl Monotonic {
    /// Call after each step of a member. `run` is the number of starts of its process.
    pub fn step(&mut self, member: u64, run: u64, status: RaftStatus, state: &State) {
        let RaftStatus { term, commit, .. } = status;
        let now = [term, commit, state.applied.index, state.store.index(), state.time.0];
        let (before_run, before) = self.last.insert(member, (run, now)).unwrap_or_default();
        if run == before_run {
            for ((name, before), now) in NAMES.iter().zip(before).zip(now) {
                assert!(now >= before, "{name} of member {member} decreased from {before} to {now}");
            }
        }
    }
}
