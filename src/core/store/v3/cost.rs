//! Estimates how long a command occupies the thread that applies it.
//!
//! Every member applies it, and serves nothing else meanwhile. So the member of the client looks at
//! the cost before the log. Applying a command never depends on it.

use super::command::{Command, Error, Op, Target, Txn};
use super::plan::KEYS_MAX;
use super::write::REMOVAL_EVENTS_MAX;
use crate::store::key_range::KeyRange;
use crate::store::state_machine::Store;

/// This many bytes are compared in the time of visiting a node.
const BYTES_PER_VISIT: u64 = 256;
/// The cost of removing a key with its v2 event, and without it, in visits.
const EVENT_VISITS: usize = 48;
const REMOVAL_VISITS: usize = 4;
/// The cost of creating a directory, in visits.
const DIRECTORY_VISITS: usize = 5;

impl Command {
    /// Upper bound of the time to create the directories above the keys of all puts, in visits of a node.
    #[must_use]
    pub fn directory_visits(&self) -> usize {
        fn levels(txn: &Txn) -> usize {
            let of_op = |op: &Op| match op {
                Op::Put(put) if put.key.starts_with(b"/") => memchr::memchr_iter(b'/', &put.key).count() - 1,
                Op::Txn(txn) => levels(txn),
                _ => 0,
            };
            txn.ops().map(of_op).sum()
        }
        if let Self::Txn(txn) = self { levels(txn) * DIRECTORY_VISITS } else { 0 }
    }

    /// Whether the time to apply the command depends on the number of stored keys.
    #[must_use]
    pub fn visits_ranges(&self) -> bool {
        let compares_range = |txn: &Txn| txn.compare.iter().any(|compare| !compare.keys.is_single());
        let visits = |op: &Op| match op {
            Op::Range(range) => !range.keys.is_single() && range.keys.may_show_hidden(),
            Op::Delete(keys) => !keys.is_single(),
            Op::Txn(txn) => compares_range(txn),
            Op::Put(_) => false,
        };
        match self {
            Self::Txn(txn) => compares_range(txn) || txn.any(&visits),
            Self::Revoke(_) => true,
            Self::Compact(_) | Self::Grant { .. } | Self::KeepAlive(_) => false,
        }
    }
}

/// Sums over all branches of a transaction.
#[derive(Default)]
struct Cost {
    visits: usize,
    /// The comparisons of long keys and values, in visits.
    compared: usize,
}

impl Store {
    /// Upper bound of the time for the ranges of a command, in visits of a node.
    ///
    /// # Errors
    /// The comparisons read so many bytes that the member would miss heartbeats.
    pub fn cost(&self, command: &Command) -> Result<usize, Error> {
        let mut cost = Cost::default();
        match command {
            Command::Txn(txn) => self.add_cost(txn, &mut cost),
            Command::Revoke(id) => cost.visits = removal_visits(self.lease_key_count(*id)),
            Command::Compact(_) | Command::Grant { .. } | Command::KeepAlive(_) => {}
        }
        if cost.compared > KEYS_MAX { Err(Error::TooManyOps) } else { Ok(cost.visits + cost.compared) }
    }

    fn add_cost(&self, txn: &Txn, cost: &mut Cost) {
        let nodes = |keys: &KeyRange| if keys.is_single() { 0 } else { self.nodes.totals(keys).nodes };
        for compare in txn.compare.iter().filter(|compare| !compare.keys.is_single()) {
            let totals = self.nodes.totals(&compare.keys);
            let value = if let Target::Value(value) = &compare.target { value.len() } else { 0 };
            let for_each = (value + compare.keys.start().len()) as u64 / BYTES_PER_VISIT;
            let compared = (for_each * totals.nodes as u64).min(totals.bytes / BYTES_PER_VISIT);
            cost.visits += totals.nodes;
            cost.compared += compared as usize;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Range(range) if range.keys.may_show_hidden() => cost.visits += nodes(&range.keys),
                Op::Delete(keys) => cost.visits += removal_visits(nodes(keys)),
                Op::Txn(txn) => self.add_cost(txn, cost),
                Op::Range(_) | Op::Put(_) => {}
            }
        }
    }
}

fn removal_visits(nodes: usize) -> usize {
    nodes.min(REMOVAL_EVENTS_MAX) * EVENT_VISITS + nodes * REMOVAL_VISITS
}

#[cfg(test)]
#[test]
fn each_level_of_a_path_counts_as_a_directory() {
    let put = |key: &'static str| Op::Put(super::command::Put { key: key.into(), ..Default::default() });
    for (op, directories) in
        [(put("/a"), 0), (put("/a/b/c"), 2), (put("flat/a/b"), 0), (Op::Txn(Txn::of(put("/a/b"))), 1)]
    {
        assert_eq!(Command::Txn(Txn::of(op)).directory_visits(), directories * DIRECTORY_VISITS);
    }
}
