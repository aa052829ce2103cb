//! The product never destroys the last copy of an acknowledged write, even if there are several
//! histories. The writes of the ledger have keys of their own, which nothing changes or deletes.

use super::World;
use crate::disk::Disk;
use crate::excuses::Excuse;
use bytes::Bytes;
use prost::Message as _;
use quorate_core::proto::command::{Entry, request::Body};
use quorate_core::replica::{Input, Reply, State, Token};
use quorate_core::store::{Command, Key};
use raft::eraftpb::EntryType;
use rand::seq::IteratorRandom as _;
use std::collections::{BTreeMap, BTreeSet};

/// The tokens of the ledger begin here.
const FIRST_TOKEN: u64 = 1 << 54;

#[derive(Default)]
pub(super) struct Ledger {
    written: u64,
    /// Each acknowledged write, with the founding of the member that has answered.
    acknowledged: BTreeMap<u64, Option<u64>>,
    /// The writes in data directories that were moved aside.
    aside: BTreeSet<u64>,
    /// The writes whose last copy was on a machine that was lost or emptied.
    destroyed: BTreeSet<u64>,
}

impl Ledger {
    pub(super) fn answer(&mut self, reply: &Reply, state: &State) {
        if let Reply::Write { token: Token(token), result: Ok(_) } = reply
            && (FIRST_TOKEN..FIRST_TOKEN + self.written).contains(token)
        {
            self.acknowledged.insert(token - FIRST_TOKEN, founding_of(state));
        }
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    pub(super) fn move_aside(&mut self, disk: &Disk) {
        self.aside.extend(writes_on(disk));
    }

    /// Checks that a state has all writes that its own history has acknowledged. Returns whether it lacks others.
    pub(super) fn check_final(&self, state: &State) -> bool {
        let mut missing =
            self.acknowledged.iter().filter(|(number, _)| !state.store.contains(&key_of(**number)));
        let lacks_some = missing.clone().next().is_some();
        let own = missing.find(|(_, of)| **of == founding_of(state));
        assert_eq!(own, None, "the cluster has lost its own write");
        lacks_some
    }
}

fn founding_of(state: &State) -> Option<u64> {
    state.foundings.last().map(|founding| founding.value)
}

fn key_of(number: u64) -> Key {
    Key::parse(format!("/ledger/{number}").as_bytes())
}

fn number_in(key: &[u8]) -> Option<u64> {
    std::str::from_utf8(key).ok()?.strip_prefix("/ledger/")?.parse().ok()
}

/// The writes that any restart finds, in a checkpoint or in the log.
fn writes_on(disk: &Disk) -> BTreeSet<u64> {
    let nodes = disk.fallback_checkpoint().into_iter().flat_map(|state| state.store.nodes());
    let entries = disk.entries().iter().filter(|entry| entry.get_entry_type() == EntryType::EntryNormal);
    let batches = entries.flat_map(|entry| Entry::decode(entry.data.clone()).expect("a valid entry").batches);
    let logged = batches.flat_map(|batch| batch.requests).filter_map(|request| match request.body? {
        Body::Write(write) => number_in(&write.key),
        _ => None,
    });
    nodes.filter_map(|node| number_in(node.to_key().as_bytes())).chain(logged).collect()
}

impl World {
    /// Sends a write to any member that runs.
    pub(super) fn write_to_ledger(&mut self) {
        let now = self.now;
        let Some(member) = self.members.iter_mut().filter(|member| member.runs(now)).choose(&mut self.rng)
        else {
            return;
        };
        let key = key_of(self.ledger.written);
        let command = Command::Set { key, value: Bytes::new(), dir: false, ttl: None, refresh: false };
        member.inputs.push(Input::Write { token: Token(FIRST_TOKEN + self.ledger.written), command });
        self.ledger.written += 1;
    }

    fn copies(&self) -> BTreeSet<u64> {
        let kept = self.members.iter().filter(|member| !self.operator.lost.contains(&member.id));
        kept.flat_map(|member| writes_on(&member.disk)).chain(self.ledger.aside.iter().copied()).collect()
    }

    /// Call when a machine has just been lost. That is no fault of the product.
    pub(super) fn write_off(&mut self, at: usize) {
        if self.ledger.written > 0 {
            let (copies, lost) = (self.copies(), writes_on(&self.members[at].disk));
            self.ledger.destroyed.extend(lost.difference(&copies));
        }
    }

    pub(super) fn check_copies(&mut self) {
        let copies = self.copies();
        let gone: Vec<u64> =
            self.ledger.acknowledged.keys().copied().filter(|it| !copies.contains(it)).collect();
        for number in gone {
            assert!(
                self.ledger.destroyed.contains(&number),
                "the last copy of the acknowledged write {number} is gone"
            );
            self.excuse(Excuse::LastCopyDestroyed);
        }
    }
}
