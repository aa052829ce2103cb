//! Tests of the v3 API of the store.

mod both_apis;
mod effort;
mod growth;
mod limits;
mod model;
mod random;

use crate::replica::{MemberInfo, State};
use crate::store::v3::{Applied, Changes, Command, Error, KeyRange, Op, Put, Range, Txn, Write};
use crate::store::{ClusterTime, HistoryLimits, Store};
use bytes::Bytes;

fn started() -> Store {
    let mut store = super::store();
    store.start_v3();
    store
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn prefix(text: &str) -> KeyRange {
    KeyRange::prefix(bytes(text))
}

fn put(key: &str, lease: i64) -> Command {
    Command::Txn(Txn::of(Op::Put(Put { key: bytes(key), value: bytes("v3"), lease, ..Put::default() })))
}

fn delete(keys: KeyRange) -> Command {
    Command::Txn(Txn::of(Op::Delete(keys)))
}

fn apply(store: &mut Store, command: Command) -> Result<Applied, Error> {
    store.apply_v3(ClusterTime(0), &Write::new(command), &mut Changes::default())
}

fn names(store: &Store, keys: KeyRange) -> Vec<String> {
    let result = store.range(&Range { keys, ..Range::default() }).unwrap();
    assert_eq!(usize::try_from(result.count), Ok(result.pairs.len()));
    result.pairs.iter().map(|node| node.to_key().to_string()).collect()
}

/// The store after a checkpoint and a restart.
fn restarted(store: &Store, limits: HistoryLimits) -> Store {
    let mut state = State::founding(7, [(1, MemberInfo::default())].into(), limits);
    state.store = store.clone();
    State::from_stream(state.into_records().map(Ok), limits, None).unwrap().store
}
