//! Containers that requests on many cores can update without a global lock.

use arc_swap::ArcSwap;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A request holds a shard only briefly, so few collide even if there are more cores than shards.
const SHARDS: usize = 16;

/// Several values, each with its own lock. A request updates one, and a report combines all.
#[derive(Debug, Default)]
pub(super) struct Sharded<T>(Box<[Shard<T>; SHARDS]>);

/// Aligned, so that no two locks share a cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard<T>(Mutex<T>);

impl<T> Sharded<T> {
    /// Locks the shard of a number. Consecutive numbers have different shards.
    pub(super) fn lock(&self, number: u64) -> MutexGuard<'_, T> {
        self.0[number as usize % SHARDS].0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks one shard after the other.
    pub(super) fn shards(&self) -> impl Iterator<Item = MutexGuard<'_, T>> {
        (0..SHARDS as u64).map(move |number| self.lock(number))
    }
}

/// Counters by their labels. There must be few labels, because each new one copies the map.
#[derive(Debug, Default)]
pub(super) struct Labeled<K, V>(ArcSwap<BTreeMap<K, Arc<V>>>);

impl<K: Copy + Ord, V> Labeled<K, V> {
    pub(super) fn get_or_insert_with(&self, label: K, create: impl Fn() -> V) -> Arc<V> {
        loop {
            if let Some(known) = self.0.load().get(&label) {
                return Arc::clone(known);
            }
            self.0.rcu(|known| {
                let mut all = BTreeMap::clone(known);
                all.entry(label).or_insert_with(|| Arc::new(create()));
                all
            });
        }
    }

    pub(super) fn all(&self) -> Arc<BTreeMap<K, Arc<V>>> {
        self.0.load_full()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn concurrent_updates_are_all_counted() {
        let (sharded, labeled) = (Sharded::<u64>::default(), Labeled::<u64, AtomicU64>::default());
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for number in 0..100 {
                        *sharded.lock(number) += 1;
                        labeled
                            .get_or_insert_with(number, AtomicU64::default)
                            .fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
        });
        assert_eq!(sharded.shards().map(|count| *count).sum::<u64>(), 400);
        let counts: Vec<u64> = labeled.all().values().map(|count| count.load(Ordering::Relaxed)).collect();
        assert_eq!(counts, [4; 100]);
    }
}
