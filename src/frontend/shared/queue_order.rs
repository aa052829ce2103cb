//! The order of the keys in the queue of a lock or an election.
//!
//! The store sorts keys by their names, and a queue by the revisions of their creation. So all calls for
//! one queue share a sorted copy of its names. The history of the store keeps this copy up to date, and
//! the cost of a call does not depend on the length of the queue.

use super::client_memory::Reserved;
use crate::store::v3::KeyRange;
use crate::store::{Node, Store};
use bytes::Bytes;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Estimated memory of a key in an order, without its name, in bytes.
const ENTRY_BYTES: usize = 96;

/// The orders that calls use, by the prefix of their keys.
#[derive(Default)]
pub(crate) struct QueueOrders(Arc<Orders>);

type Orders = Mutex<HashMap<Bytes, Weak<SharedOrder>>>;

/// The order of one queue. It is dropped with the last call that uses it.
pub(crate) struct SharedOrder {
    keys: KeyRange,
    order: Mutex<Order>,
    all: Arc<Orders>,
}

/// A queue at one revision.
#[derive(Default)]
pub(crate) struct Order {
    /// 0 if the queue was not read yet.
    revision: i64,
    /// The keys with the revisions of their creation.
    entries: BTreeSet<(i64, Bytes)>,
    name_bytes: usize,
    owner: Option<Node>,
    memory: Option<Reserved>,
}

impl QueueOrders {
    /// `keys` must be those of a prefix.
    pub(crate) fn of(&self, keys: &KeyRange) -> Arc<SharedOrder> {
        let mut orders = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        orders.get(keys.start()).and_then(Weak::upgrade).unwrap_or_else(|| {
            let all = Arc::clone(&self.0);
            let order = Arc::new(SharedOrder { keys: keys.clone(), order: Mutex::default(), all });
            orders.insert(keys.start().clone(), Arc::downgrade(&order));
            order
        })
    }
}

impl SharedOrder {
    /// Reads the order at the revision of `store`, or at a later one. This may take long.
    ///
    /// The order is kept for the next call only if `reserve` returns memory for its size in bytes.
    pub(crate) fn read<T>(
        &self,
        store: &Store,
        reserve: impl FnOnce(usize) -> Option<Reserved>,
        read: impl FnOnce(&Order) -> T,
    ) -> T {
        let mut order = self.order.lock().unwrap_or_else(PoisonError::into_inner);
        if order.revision < store.revision() {
            order.advance(store, &self.keys);
            order.memory = None;
            order.memory = reserve(order.entries.len() * ENTRY_BYTES + order.name_bytes);
        }
        let result = read(&order);
        if order.memory.is_none() {
            *order = Order::default();
        }
        result
    }
}

impl Drop for SharedOrder {
    fn drop(&mut self) {
        let mut orders = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        // A new call may have replaced this order already.
        if orders.get(self.keys.start()).is_some_and(|order| order.strong_count() == 0) {
            orders.remove(self.keys.start());
        }
    }
}

impl Order {
    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    /// The oldest key.
    pub(crate) fn owner(&self) -> Option<&Node> {
        self.owner.as_ref()
    }

    pub(crate) fn contains(&self, key: &Bytes, create_revision: i64) -> bool {
        self.entries.contains(&(create_revision, key.clone()))
    }

    /// The newest key that was created before this revision.
    pub(crate) fn predecessor(&self, create_revision: i64) -> Option<&Bytes> {
        self.entries.range(..(create_revision, Bytes::new())).next_back().map(|(_, key)| key)
    }

    fn advance(&mut self, store: &Store, keys: &KeyRange) {
        let (history, next) = (store.revisions(), self.revision + 1);
        // Reading the queue again is faster than reading more revisions than it has keys.
        let is_near = store.revision() - self.revision <= self.entries.len().try_into().unwrap_or(i64::MAX);
        if is_near && history.get(next).is_some() {
            for event in history.iter_from(next).flat_map(|revision| revision.all_events_in(keys)) {
                if let Some(node) = event.before {
                    self.remove(node);
                }
                if let Some(node) = event.after.filter(|node| keys.shows(node)) {
                    self.insert(node);
                }
            }
        } else {
            *self = Self::default();
            store.pairs(keys).for_each(|node| self.insert(node));
        }
        self.owner = self.entries.first().and_then(|(_, key)| store.pair(key)).cloned();
        self.revision = store.revision();
    }

    fn insert(&mut self, node: &Node) {
        if self.entries.insert(entry(node)) {
            self.name_bytes += node.key().len();
        }
    }

    fn remove(&mut self, node: &Node) {
        if self.entries.remove(&entry(node)) {
            self.name_bytes -= node.key().len();
        }
    }
}

/// Copies the name, because a reference to the node would keep its value in memory.
fn entry(node: &Node) -> (i64, Bytes) {
    (node.create_revision(), Bytes::copy_from_slice(node.key()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::shared::client_memory::ClientMemory;
    use crate::member::shares::ClientId;
    use crate::store::v3::{Changes, Command, Op, Put, Txn, Write};
    use crate::store::{self, ClusterTime, HistoryLimits, Key};
    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    fn change(store: &mut Store, random: &mut ChaCha8Rng) {
        // A key with `_` is hidden while v2 has written it last.
        let (queue, mark) =
            (["q", "q", "r"][random.random_range(0..3)], ["", "_"][random.random_range(0..2)]);
        let key = Bytes::from(format!("/{queue}/{mark}{}", random.random_range(0..20)));
        let op = match random.random_range(0..100) {
            0 => Op::Delete(KeyRange::prefix("/q/1".into())),
            1..25 => Op::Delete(KeyRange::single(key)),
            25..40 => {
                let (key, value) = (Key::parse(&key), Bytes::new());
                let set = store::Command::Set { key, value, dir: false, ttl: None, refresh: false };
                return drop(store.apply(ClusterTime(0), &set).unwrap());
            }
            _ => Op::Put(Put { key, ..Put::default() }),
        };
        let write = Write::new(Command::Txn(Txn::of(op)));
        store.apply_v3(ClusterTime(0), &write, &mut Changes::default()).unwrap();
    }

    #[test]
    fn an_order_equals_the_sorted_keys_and_ends_with_its_last_call() {
        let (memory, client) = (ClientMemory::new(1 << 20), ClientId::new([192, 0, 2, 1].into(), 0));
        let (orders, keys) = (QueueOrders::default(), KeyRange::prefix("/q/".into()));
        // The short history often lacks the changes since the last read.
        for v3_bytes in [2000, 1 << 20] {
            let mut store = Store::new(HistoryLimits { events: 1000, bytes: v3_bytes, v3_bytes });
            store.start_v3();
            let (shared, mut random) = (orders.of(&keys), ChaCha8Rng::seed_from_u64(1));
            for round in 0..300 {
                let old = store.clone();
                (0..random.random_range(1..30)).for_each(|_| change(&mut store, &mut random));
                let expected: BTreeSet<_> = store.pairs(&keys).map(entry).collect();
                let has_memory = round % 10 != 0;
                let reserve = |bytes| memory.try_reserve(client, bytes).filter(|_| has_memory);
                orders.of(&keys).read(&store, reserve, |order| {
                    assert_eq!((order.revision(), &order.entries), (store.revision(), &expected));
                    assert_eq!(order.owner().map(entry).as_ref(), expected.first());
                    assert_eq!(order.name_bytes, expected.iter().map(|(_, key)| key.len()).sum::<usize>());
                });
                if store.revision() > old.revision() {
                    let kept = if has_memory { &store } else { &old };
                    assert_eq!(shared.read(&old, reserve, Order::revision), kept.revision());
                }
            }
            drop(shared);
            assert!(orders.0.lock().unwrap().is_empty());
        }
    }
}
