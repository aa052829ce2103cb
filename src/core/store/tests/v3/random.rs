//! Random commands of both APIs, compared with the model. `V3_SEEDS` sets the number of seeds.

use super::model::{Answer, Change, Model, Pair};
use super::*;
use crate::store::tests::{LIMITS, check_invariants};
use crate::store::v3::{
    Compare, Next, OpResult, RangeResult, Relation, SortBy, StreamId, Target, TxnResult, WatchHub, WatchItem,
};
use crate::store::{Command as V2, Key, Node};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

const SMALL: HistoryLimits = HistoryLimits { events: 3, bytes: 1000, v3_bytes: 2000 };

/// Creates requests whose keys are often equal, nested, or neighbours in one of the two orders.
struct Requests {
    rng: ChaCha8Rng,
    revision: i64,
}

impl Requests {
    fn new(seed: u64) -> Self {
        Self { rng: ChaCha8Rng::seed_from_u64(seed), revision: 1 }
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())].clone()
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.rng.random_range(0..count) == 0
    }

    fn path(&mut self, depth: usize) -> Vec<u8> {
        let names: [&[u8]; 9] = [b"/a", b"/a", b"/a-", b"/a-.", b"/a.b", b"/a\0", b"/a0", b"/_h", b"/\xff"];
        (0..depth).flat_map(|_| self.pick(&names)).copied().collect()
    }

    fn name(&mut self) -> Bytes {
        let depth = self.pick(&[1, 2, 2, 3, 3]);
        let mut name = self.path(depth);
        match self.rng.random_range(0..12) {
            0 => name.push(b'/'),
            1 => _ = name.remove(0),
            2 => _ = name.pop(),
            _ => {}
        }
        name.into()
    }

    fn keys(&mut self) -> KeyRange {
        match self.rng.random_range(0..12) {
            0 => KeyRange::new(self.name(), bytes("\0")),
            1..4 => KeyRange::new(self.name(), self.name()),
            4..8 => KeyRange::prefix(self.name()),
            _ => KeyRange::single(self.name()),
        }
    }

    fn revision(&mut self, one_in: u32) -> i64 {
        if self.one_in(one_in) { (self.revision + 1 - self.rng.random_range(0..30)).max(0) } else { 0 }
    }

    fn value(&mut self) -> Bytes {
        bytes(self.pick(&["", "v", "w"]))
    }

    fn range(&mut self) -> Range {
        Range {
            keys: self.keys(),
            revision: if self.one_in(20) {
                self.pick(&[-1, -2, i64::MIN, i64::MAX])
            } else {
                self.revision(2)
            },
            limit: self.pick(&[0, 0, 1, 3]),
            sort_by: self.pick(&[
                SortBy::Key,
                SortBy::Key,
                SortBy::Key,
                SortBy::Version,
                SortBy::Create,
                SortBy::Mod,
                SortBy::Value,
            ]),
            descending: self.one_in(4),
            count_only: self.one_in(9),
            min_mod_revision: self.revision(9),
            max_create_revision: self.revision(9),
            ..Range::default()
        }
    }

    fn compare(&mut self) -> Compare {
        let targets = [
            Target::Version(1),
            Target::Create(self.revision(2)),
            Target::Mod(self.revision(2)),
            Target::Lease(0),
            Target::Value(self.value()),
        ];
        let relation = self.pick(&[Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater]);
        Compare { keys: self.keys(), relation, target: self.pick(&targets) }
    }

    fn op(&mut self) -> Op {
        match self.rng.random_range(0..16) {
            0 => Op::Txn(self.txn()),
            1 => Op::Delete(self.keys()),
            2 | 3 => Op::Range(self.range()),
            4 => Op::Put(Put {
                key: self.name(),
                ignore_value: self.one_in(2),
                ignore_lease: self.one_in(2),
                ..Put::default()
            }),
            _ => Op::Put(Put {
                key: self.name(),
                value: self.value(),
                lease: self.pick(&[0, 0, 0, 0, -1, i64::MAX]),
                ..Put::default()
            }),
        }
    }

    fn txn(&mut self) -> Txn {
        let compare = (0..self.pick(&[0, 1, 2])).map(|_| self.compare()).collect();
        let mut ops = || (0..self.pick(&[1, 1, 4])).map(|_| self.op()).collect();
        Txn { compare, success: ops(), failure: ops() }
    }

    fn v3(&mut self) -> Command {
        let id = self.pick(&[-1, i64::MAX]);
        match self.rng.random_range(0..40) {
            0 => Command::Compact(self.revision(1)),
            1 => Command::Revoke(id),
            2 => Command::KeepAlive(id),
            3..8 => Command::Grant { id, ttl: 5 },
            _ => Command::Txn(self.txn()),
        }
    }

    fn v2(&mut self) -> V2 {
        let depth = self.pick(&[1, 2, 3]);
        let (key, value, ttl) = (Key::parse(&self.path(depth)), self.value(), self.pick(&[None, Some(5)]));
        let (dir, refresh) = (self.one_in(6), self.one_in(3));
        match self.rng.random_range(0..6) {
            0 => V2::Delete { key, dir: true, recursive: true },
            1 => V2::Create { key, value, dir, ttl, refresh },
            2 => V2::Update { key, value, ttl, refresh },
            _ => V2::Set { key, value, dir, ttl, refresh },
        }
    }
}

fn pairs(nodes: &[Node]) -> Vec<Pair> {
    nodes.iter().map(Pair::of).collect()
}

fn answer(range: &RangeResult) -> Answer {
    (range.revision, pairs(&range.pairs), Some((usize::try_from(range.count).unwrap(), range.more)))
}

fn answers(txn: &TxnResult) -> Vec<Answer> {
    let answers = txn.results.iter().flat_map(|result| match result {
        OpResult::Range(range) => vec![answer(range)],
        OpResult::Put { revision, previous } => vec![(*revision, pairs(previous.as_slice()), None)],
        OpResult::Delete { revision, deleted } => vec![(*revision, pairs(deleted.pairs()), None)],
        OpResult::Txn(txn) => answers(txn),
    });
    answers.collect()
}

fn expected(model: &mut Model, command: &Command) -> Result<Vec<Answer>, Error> {
    match *command {
        Command::Txn(ref txn) => return model.txn(txn),
        Command::Compact(revision) if revision <= model.compacted => return Err(Error::Compacted),
        Command::Compact(revision) if revision > model.revision => return Err(Error::FutureRevision),
        Command::Compact(revision) => model.compacted = revision,
        Command::Grant { id, .. } if !model.leases.insert(id) => return Err(Error::LeaseExists),
        Command::Revoke(id) | Command::KeepAlive(id) if !model.leases.contains(&id) => {
            return Err(Error::LeaseNotFound);
        }
        Command::Revoke(id) => {
            model.leases.remove(&id);
            model.delete(|pair| pair.lease == id);
        }
        Command::Grant { .. } | Command::KeepAlive(_) => {}
    }
    Ok(Vec::new())
}

struct Run {
    requests: Requests,
    model: Model,
    /// The second store has a short history, and the third one treats each removal as a large one.
    stores: [Store; 3],
    hub: WatchHub,
    stream: StreamId,
    /// The range and the next revision of each watch.
    watches: BTreeMap<i64, (KeyRange, i64)>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let stores = [started(), restarted(&started(), SMALL), started()];
        let mut hub = WatchHub::default();
        let stream = hub.open();
        Self {
            requests: Requests::new(seed),
            model: Model::new(),
            stores,
            hub,
            stream,
            watches: BTreeMap::new(),
        }
    }

    fn write_v2(&mut self) {
        let command = self.requests.v2();
        let files =
            self.stores[0].nodes().filter(|node| !node.is_dir() && command.key().contains(&node.to_key()));
        let files: Vec<_> = files.map(|node| node.to_key().to_bytes()).collect();
        if let [Ok(outcome), ..] = self.stores.each_mut().map(|store| store.apply(ClusterTime(0), &command)) {
            self.model.follow(&outcome.event, &files);
        }
    }

    fn write_v3(&mut self) {
        let (write, before) = (Write::new(self.requests.v3()), self.stores[0].clone());
        let expected = expected(&mut self.model, &write.command);
        self.model.commit();
        for (store, events_max) in self.stores.iter_mut().zip([1000, 1000, 0]) {
            let applied = store.apply_v3_with(ClusterTime(0), &write, &mut Changes::default(), events_max);
            let found = applied.map(|mut applied| {
                applied.complete(Some(&before)).unwrap();
                answers(&applied.txn)
            });
            assert_eq!(found, expected, "{write:?}");
        }
    }

    fn read(&mut self) {
        let range = self.requests.range();
        let expected = self.model.range(&range);
        for (at, store) in self.stores.iter().enumerate() {
            let is_dropped = at == 1 && (1..store.oldest_revision()).contains(&range.revision);
            let expected = if is_dropped { Err(Error::Compacted) } else { expected.clone() };
            assert_eq!(store.range(&range).map(|range| answer(&range)), expected, "{range:?}");
        }
    }

    /// Checks that a watch has got exactly these changes up to a revision.
    fn received(&mut self, id: i64, until: i64, found: &[Change]) {
        let (keys, next) = self.watches.get_mut(&id).unwrap();
        let expected = self.model.changes.iter().filter(|(revision, before, after)| {
            (*next..=until).contains(revision) && before.iter().chain(after).any(|pair| pair.is_in(keys))
        });
        assert_eq!(found, expected.cloned().collect::<Vec<_>>(), "{keys:?}");
        assert!(until + 1 >= *next);
        *next = until + 1;
    }

    fn watch(&mut self) {
        let (id, keys, start) =
            (self.requests.rng.random_range(0..12), self.requests.keys(), self.requests.revision(2));
        let history = self.stores[2].revisions();
        assert_eq!(self.hub.cancel(self.stream, id), self.watches.contains_key(&id));
        assert!(self.hub.add(self.stream, history, id, keys.clone(), start));
        self.watches.insert(id, (keys, if start == 0 { self.model.revision + 1 } else { start }));
        self.hub.publish(history, &[]);
        self.hub.request_progress(self.stream, None, self.model.revision);
        for _ in 0..self.requests.pick(&[0, 3, 100]) {
            match self.hub.next(self.stream) {
                Next::Item(WatchItem::Events { id, batch }) => {
                    let pair = |node: Option<&Node>| node.map(Pair::of);
                    let found: Vec<_> = batch
                        .events()
                        .map(|event| (event.revision, pair(event.before), pair(event.after)))
                        .collect();
                    let takes_sharers = self.requests.pick(&[true, false]);
                    let sharers =
                        if takes_sharers { self.hub.take_sharers(self.stream, &batch) } else { vec![] };
                    for id in [id].into_iter().chain(sharers) {
                        self.received(id, batch.revision, &found);
                    }
                }
                Next::Item(WatchItem::Compacted { id, .. }) => {
                    assert!(self.watches.remove(&id).unwrap().1 < self.model.compacted);
                }
                Next::Item(WatchItem::Progress { revision, .. }) => {
                    self.watches.clone().into_keys().for_each(|id| self.received(id, revision, &[]));
                }
                Next::Searching | Next::Idle | Next::Closed => {}
            }
        }
        // A client that resumes after these revisions would miss nothing.
        for (id, revision) in self.hub.taken_revisions(self.stream) {
            if revision >= self.watches[&id].1 {
                let watch = self.watches[&id].clone();
                self.received(id, revision, &[]);
                self.watches.insert(id, watch);
            }
        }
    }

    fn restart(&mut self) {
        assert_eq!(self.stores[0].digest(), self.stores[1].digest());
        let nodes: Vec<_> = self.stores[0].nodes().collect();
        for store in &mut self.stores {
            check_invariants(store);
            let loaded = restarted(store, store.history().limits());
            assert_eq!(loaded.nodes().collect::<Vec<_>>(), nodes);
            assert_eq!(loaded.memory_bytes(), store.memory_bytes());
            *store = loaded;
        }
        // As after a snapshot from a member with a longer history.
        self.stores[1] = restarted(&self.stores[0], SMALL);
    }
}

fn seeds() -> impl Iterator<Item = u64> {
    let count = std::env::var("V3_SEEDS").map_or(12, |count| count.parse().unwrap());
    (0..count).inspect(|seed| println!("seed {seed}"))
}

#[test]
fn the_store_behaves_like_the_model() {
    for seed in seeds() {
        let mut run = Run::new(seed);
        for step in 1..=400 {
            if run.requests.one_in(3) {
                run.write_v2();
            } else {
                run.write_v3();
            }
            run.requests.revision = run.model.revision;
            run.read();
            if run.requests.one_in(4) {
                run.watch();
            }
            if step % 50 == 0 {
                run.restart();
            }
        }
    }
}

#[test]
fn ranges_of_a_large_tree_are_in_byte_order_and_counted_exactly() {
    for seed in seeds().step_by(4) {
        let (mut requests, mut store) = (Requests::new(seed), Store::new(LIMITS));
        store.start_v3();
        for _ in 0..2000 {
            let depth = requests.pick(&[3, 4, 4, 4, 4]);
            let put = Put { key: requests.path(depth).into(), ..Put::default() };
            apply(&mut store, Command::Txn(Txn::of(Op::Put(put)))).unwrap();
        }
        let (root, mut all) = (Key::root(), Vec::new());
        all.extend(
            store
                .nodes_after(&root)
                .chain(store.flat_after(b""))
                .filter(|node| !node.is_dir())
                .map(Node::key),
        );
        all.sort_unstable();
        for _ in 0..200 {
            let keys = requests.keys();
            let expected: Vec<_> = all.iter().copied().filter(|key| keys.contains(key)).collect();
            assert_eq!(store.pairs(&keys).map(Node::key).collect::<Vec<_>>(), expected);
            assert_eq!(store.nodes.count(&keys), expected.len(), "{keys:?}");
            let wanted = requests.pick(&[1, 2, 50]);
            let last: Vec<_> = store.nodes.last_pairs(&keys, wanted, 0).map(Node::key).collect();
            assert_eq!(last, expected[expected.len().saturating_sub(wanted)..], "{keys:?}");
        }
    }
}

/// The history of the model's runs is too short to have an index.
#[test]
fn pages_far_back_in_the_history_equal_those_of_their_time() {
    for seed in seeds().step_by(6) {
        let limits = HistoryLimits { v3_bytes: if seed % 4 == 0 { 1 << 30 } else { 1 << 20 }, ..LIMITS };
        let (mut requests, mut store, mut earlier) = (Requests::new(seed), Store::new(limits), Vec::new());
        store.start_v3();
        for step in 0..3000 {
            if requests.one_in(3) {
                _ = store.apply(ClusterTime(0), &requests.v2());
            } else if requests.one_in(10) {
                apply(&mut store, delete(requests.keys())).unwrap();
            } else {
                let count = if requests.one_in(200) { 900 } else { requests.pick(&[1, 1, 8]) };
                let keys: std::collections::BTreeSet<_> = (0..count).map(|_| requests.name()).collect();
                let success = keys.into_iter().map(|key| Op::Put(Put { key, ..Put::default() })).collect();
                apply(&mut store, Command::Txn(Txn { success, ..Txn::default() })).unwrap();
            }
            if step % 100 == 0 {
                earlier.push(store.clone());
            }
        }

        for store in [restarted(&store, limits), store] {
            earlier.retain(|then| then.revision() >= store.oldest_revision());
            assert!(earlier.len() >= 3);
            for then in earlier.iter().cycle().take(150) {
                let range = Range { revision: 0, ..requests.range() };
                let expected = then.range(&range).unwrap();
                let found = store.range(&Range { revision: then.revision(), ..range.clone() }).unwrap();
                let (found, expected) = (answer(&found), answer(&expected));
                assert_eq!((found.1, found.2), (expected.1, expected.2), "{range:?} at {}", then.revision());
            }
        }
    }
}
