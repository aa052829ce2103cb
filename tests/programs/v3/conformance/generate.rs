//! Random requests, valid and invalid, on a few keys that collide in every way.

use super::play::{Exchange, Player, Step};
use crate::v3::client::{b64, with};
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

/// Paths, paths below paths, neighbours of `/` in byte order, and keys that are no paths.
const KEYS: &[u8] =
    b"/a /a/b /a/b/c /a/b/d /a/b-c /a/c /a-b /a-b/x /a.b/x /a0 /a0/x /a/_h /_h/x /b /b/a /a/\xff \
    /a\0 /a/ /a//b /a/../b / a a/b \0 \xff \xff\xff";
/// With two keys for locks, a range has at most 12 keys. Beyond that, the sort of etcd is not stable.
const KEYS_PER_SEED: usize = 10;
const VALUES: [&[u8]; 6] = [b"", b"1", b"2", b"10", b"\0\xff\xfe", b"a longer \"value\"\n"];
const LEASES: [i64; 4] = [1, -26, 3, i64::MAX];
/// A watch starts at most this number of revisions in the future.
const FUTURE_MAX: i64 = 2;

struct Generator {
    rng: ChaCha8Rng,
    keys: Vec<&'static [u8]>,
    player: Player,
    compacted: i64,
    /// From the last campaign.
    leader: Value,
    exchanges: Vec<Exchange>,
}

/// Plays at least `count` steps.
pub async fn run(player: Player, seed: u64, count: usize) -> Vec<Exchange> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut keys: Vec<_> = KEYS.split(|byte| *byte == b' ').collect();
    keys.shuffle(&mut rng);
    keys.truncate(KEYS_PER_SEED);
    let mut generator =
        Generator { rng, keys, player, compacted: 0, leader: Value::Null, exchanges: Vec::new() };
    while generator.exchanges.len() < count {
        generator.round().await;
    }
    generator.exchanges
}

impl Generator {
    /// Requests with watches, then compactions. If both overlap, the events of etcd depend on timing.
    async fn round(&mut self) {
        for _ in 0..120 {
            if self.chance(6) {
                let step = Step::Watch { gateway: self.chance(30), request: self.watch() };
                self.play(step).await;
            } else {
                let (method, request) = self.request();
                if let Some(leader) = self.call(method, request).await.get("leader") {
                    self.leader = leader.clone();
                }
            }
        }
        for _ in 0..FUTURE_MAX {
            self.call("Put", json!({"key": b64(self.keys[0])})).await;
        }
        self.play(Step::EndWatches {}).await;
        for _ in 0..2 {
            let revision = self.revision();
            if self.call("Compact", json!({"revision": revision, "physical": true})).await["code"].is_null() {
                self.compacted = revision;
            }
        }
    }

    async fn call(&mut self, method: &str, request: Value) -> Value {
        let gateway = self.chance(50) && method != "RangeStream";
        self.play(Step::Call { method: method.to_owned(), gateway, request }).await
    }

    async fn play(&mut self, step: Step) -> Value {
        let response = self.player.play(&step).await;
        self.exchanges.push(Exchange { step, response: response.clone() });
        response
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_ratio(percent, 100)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.rng).unwrap()
    }

    /// Adds each field with its probability in percent.
    fn maybe<const N: usize>(&mut self, mut object: Value, fields: [(u32, &str, Value); N]) -> Value {
        for (percent, name, value) in fields {
            if self.chance(percent) {
                object[name] = value;
            }
        }
        object
    }

    fn key(&mut self) -> &'static [u8] {
        if self.chance(1) { b"" } else { self.keys.choose(&mut self.rng).unwrap() }
    }

    fn value(&mut self) -> Value {
        b64(self.pick(&VALUES)).into()
    }

    fn revision(&mut self) -> i64 {
        let present = self.player.revision;
        match self.rng.random_range(0..20) {
            0 => self.pick(&[-1, 0, 1]),
            1..4 => self.compacted + self.rng.random_range(-1..=1),
            4..12 => present + self.rng.random_range(-8..=FUTURE_MAX),
            _ => self.rng.random_range(self.compacted..=present),
        }
    }

    /// One key, or with this probability a range.
    fn keys(&mut self, percent: u32) -> Value {
        let (key, other) = (self.key(), self.key());
        if !self.chance(percent) {
            return json!({"key": b64(key)});
        }
        let (key, end) = match self.rng.random_range(0..8) {
            0 | 1 => (b64("\0"), b64("\0")),
            2 => (b64(key), b64("\0")),
            3 => (b64([key, b"/"].concat()), b64([key, b"0"].concat())),
            4 => (b64([key, b"\0"].concat()), b64("0")),
            5 => (b64(key), b64(other)),
            _ => (b64(key.min(other)), b64(key.max(other))),
        };
        json!({"key": key, "range_end": end})
    }

    fn request(&mut self) -> (&'static str, Value) {
        let id = self.pick(&LEASES);
        match self.rng.random_range(0..100) {
            0..28 => ("Put", self.put()),
            28..50 => ("Range", self.range()),
            50..52 => ("RangeStream", self.plain_range()),
            52..56 => ("DeleteRange", self.delete()),
            56..82 => ("Txn", self.safe_txn()),
            82..87 => (
                "LeaseGrant",
                json!({"ID": id, "TTL": self.pick(&[3600, 7200, 9_000_000_000, 9_000_000_001_i64])}),
            ),
            87 => ("LeaseRevoke", json!({"ID": id.to_string()})),
            88..90 => ("LeaseKeepAlive", json!({"ID": id})),
            90..93 => ("LeaseTimeToLive", json!({"ID": id, "keys": self.chance(70)})),
            93 => ("LeaseLeases", json!({})),
            _ => self.lock_or_election(),
        }
    }

    /// Each name has one lease, so that no call waits.
    fn lock_or_election(&mut self) -> (&'static str, Value) {
        match self.rng.random_range(0..7) {
            0 => ("Lock", json!({"name": b64("lock"), "lease": LEASES[1]})),
            1 => ("Unlock", json!({"key": b64("lock/-1a")})),
            2 | 3 => ("Campaign", json!({"name": b64("/vote"), "lease": LEASES[0], "value": self.value()})),
            4 => ("Proclaim", json!({"leader": self.leader, "value": self.value()})),
            5 => ("Leader", json!({"name": b64("/vote")})),
            _ => ("Resign", json!({"leader": self.leader})),
        }
    }

    fn put(&mut self) -> Value {
        let keeps_value = self.chance(5);
        let fields = [
            (100, "key", b64(self.key()).into()),
            (if keeps_value { 10 } else { 100 }, "value", self.value()),
            (if keeps_value { 100 } else { 0 }, "ignore_value", true.into()),
            (25, "lease", self.pick(&LEASES).into()),
            (40, self.pick(&["prev_kv", "prevKv"]), true.into()),
            (5, "ignore_lease", true.into()),
        ];
        self.maybe(json!({}), fields)
    }

    fn delete(&mut self) -> Value {
        with(self.keys(30), json!({"prev_kv": self.chance(50)}))
    }

    fn plain_range(&mut self) -> Value {
        let keys = self.keys(75);
        let fields = [
            (35, "limit", self.rng.random_range(-1..6).into()),
            (35, "revision", self.revision().to_string().into()),
            (20, "serializable", true.into()),
            (10, "keys_only", true.into()),
            (10, "count_only", true.into()),
        ];
        self.maybe(keys, fields)
    }

    fn range(&mut self) -> Value {
        let range = self.plain_range();
        let fields = [
            (40, "sort_order", self.rng.random_range(0..3).into()),
            (35, "sort_target", self.pick(&["KEY", "VERSION", "CREATE", "MOD", "VALUE"]).into()),
            (1, self.pick(&["sort_order", "sort_target"]), 9.into()),
            (7, "min_mod_revision", self.revision().into()),
            (7, "max_mod_revision", self.revision().into()),
            (7, "min_create_revision", self.revision().into()),
            (7, "max_create_revision", self.revision().into()),
        ];
        self.maybe(range, fields)
    }

    fn compare(&mut self) -> Value {
        let (target, field, operand) = match self.rng.random_range(0..5) {
            0 => ("VERSION", "version", self.rng.random_range(0..4).into()),
            1 => ("CREATE", "create_revision", self.revision().into()),
            2 => ("MOD", "mod_revision", self.revision().into()),
            3 => ("LEASE", "lease", self.pick(&LEASES).into()),
            _ => ("VALUE", "value", self.value()),
        };
        let (keys, result) = (self.keys(20), self.pick(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]));
        self.maybe(keys, [(95, "target", target.into()), (90, "result", result.into()), (80, field, operand)])
    }

    /// etcd 3.7 panics if a put keeps the value or lease of a key that its transaction has deleted. Only
    /// a delete without an upper bound passes the check for duplicate keys.
    fn safe_txn(&mut self) -> Value {
        loop {
            let txn = self.txn(2);
            let text = txn.to_string();
            let mut deletes =
                text.split("request_delete_range").skip(1).filter_map(|rest| rest.split('}').next());
            if !text.contains("ignore_") || !deletes.any(|delete| delete.contains(r#""range_end":"AA==""#)) {
                return txn;
            }
        }
    }

    fn txn(&mut self, depth: u32) -> Value {
        let compare: Vec<_> = (0..self.rng.random_range(0..3)).map(|_| self.compare()).collect();
        json!({"compare": compare, "success": self.branch(depth), "failure": self.branch(depth)})
    }

    fn branch(&mut self, depth: u32) -> Vec<Value> {
        if self.chance(1) {
            let count = json!({"request_range": {"key": b64(self.key()), "count_only": true}});
            return vec![count; self.rng.random_range(125..=129)];
        }
        let ops = 0..self.rng.random_range(0..=2 + depth);
        ops.map(|_| match self.rng.random_range(0..200) {
            0 => json!({}),
            1..25 if depth > 0 => json!({"request_txn": self.txn(depth - 1)}),
            25..55 => json!({"request_delete_range": self.delete()}),
            55..130 => json!({"request_put": self.put()}),
            _ => json!({"request_range": self.range()}),
        })
        .collect()
    }

    fn watch(&mut self) -> Value {
        let (keys, start) = (self.keys(70), self.revision());
        // When the id of a compacted watch becomes free depends on timing.
        let with_id = if start < self.compacted { 0 } else { 30 };
        let fields = [
            (60, "start_revision", start.into()),
            (50, "prev_kv", true.into()),
            (25, "filters", json!([self.pick(&["NOPUT", "NODELETE"])])),
            (with_id, "watch_id", self.pick(&[100, 101, -7]).into()),
            (20, "fragment", true.into()),
        ];
        self.maybe(keys, fields)
    }
}
