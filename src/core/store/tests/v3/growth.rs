//! Which transactions free as much memory as they need.

use super::*;
use crate::store::v3::{Compare, Relation, Target};

fn write(key: &str, length: usize) -> Op {
    Op::Put(Put { key: bytes(key), value: vec![0; length].into(), ..Put::default() })
}

fn remove(key: &str) -> Op {
    Op::Delete(KeyRange::single(bytes(key)))
}

#[test]
fn a_transaction_frees_what_it_needs_if_applying_it_adds_no_memory() {
    let mut store = started();
    for key in ["/q/waiting/1", "/q/waiting/2", "/q/running/0"] {
        apply(&mut store, Command::Txn(Txn::of(write(key, 1000)))).unwrap();
    }
    let all = |success| Txn { success, ..Txn::default() };
    let if_exists = |key: &str, txn: Txn| {
        let keys = KeyRange::single(bytes(key));
        Txn { compare: vec![Compare { keys, relation: Relation::Greater, target: Target::Create(0) }], ..txn }
    };
    let (job, jobs) = (|| remove("/q/waiting/1"), || Op::Delete(prefix("/q/waiting/")));
    let claim = || all(vec![job(), write("/q/running/1", 10)]);
    for (txn, expected) in [
        (claim(), true),
        (all(vec![job(), write("/q/running/1", 1000)]), true),
        (all(vec![job(), write("/q/running/1", 1001)]), false),
        (all(vec![job(), write("/q/stopped/1", 1000)]), false),
        (all(vec![job(), job(), write("/q/running/1", 1001)]), false),
        (all(vec![jobs(), write("/q/running/1", 2000)]), true),
        (all(vec![jobs(), job(), write("/q/running/1", 3000)]), false),
        (all(vec![remove("/q/waiting/9"), write("/q/running/1", 0)]), false),
        (all(vec![write("/q/waiting/1", 0), write("/q/running/1", 10)]), true),
        (all(vec![write("/q/running/1", 0)]), false),
        (all(vec![Op::Txn(claim())]), true),
        // Another worker has claimed the job.
        (if_exists("/q/waiting/9", all(vec![remove("/q/waiting/9"), write("/q/running/9", 10)])), true),
        (if_exists("/q/waiting/9", Txn { failure: vec![write("/q/running/9", 10)], ..claim() }), false),
    ] {
        let (command, mut after) = (Command::Txn(txn), store.clone());
        assert_eq!(store.frees_what_it_needs(&command), expected, "{command:?}");
        apply(&mut after, command.clone()).unwrap();
        assert_eq!(after.memory_bytes() <= store.memory_bytes(), expected, "{command:?}");
    }
}
