//! The simulated v3 clients. They use the shared keys of the v2 clients, and a flat key beside each.
//! In some seeds, they also write and delete hundreds of other keys at once.

use crate::coverage::Coverage;
use crate::invariants::Invariants;
use crate::invariants::ttl::Moment;
use bytes::Bytes;
use quorate_core::replica::Token;
use quorate_core::store::v3::{
    Applied, Command, Compare, Error, KeyRange, Op, OpResult, Put, Range, Relation, Target, Txn,
};
use quorate_core::store::{Key, Store};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

pub struct Request {
    pub token: Token,
    /// `None` for a linearizable read.
    pub command: Option<Command>,
    pub since: Moment,
    /// The highest revision in any answer when the request started.
    pub observed: i64,
}

/// Sends one request at a time, and gives up after a while.
#[derive(Default)]
pub struct ClientV3 {
    pub request: Option<Request>,
    pub next_at: u64,
    /// Its lease, or 0.
    lease: i64,
    /// The `mod_revision` of each shared key, as it saw it last.
    seen: [i64; 3],
    has_bulk: bool,
}

fn shared() -> KeyRange {
    KeyRange::prefix("/shared/".into())
}

fn shared_key(number: usize) -> Bytes {
    format!("/shared/{number}").into()
}

/// The name of a key below a prefix. Some names are too long to be stored within a node.
fn bulk_key(prefix: &str, number: u32) -> Bytes {
    let padding = if number.is_multiple_of(100) { 200 } else { 0 };
    format!("{prefix}{}/{number:04}{}", number % 3, "-".repeat(padding)).into()
}

impl ClientV3 {
    pub fn new(has_bulk: bool) -> Self {
        Self { has_bulk, ..Self::default() }
    }

    pub fn next_command(
        &mut self,
        token: Token,
        rng: &mut ChaCha8Rng,
        invariants: &mut Invariants,
    ) -> Option<Command> {
        if self.has_bulk && rng.random_range(0..3) == 0 {
            return Some(Command::Txn(self.bulk(token, rng, invariants)));
        }
        let kept = if self.has_bulk { 200 } else { 30 };
        Some(match rng.random_range(0..30) {
            0 => Command::Compact(invariants.revisions.last - rng.random_range(0..kept)),
            1 => Command::Txn(Txn::of(Op::Delete(shared()))),
            2..10 if self.lease == 0 => {
                Command::Grant { id: token.0.cast_signed(), ttl: rng.random_range(1..4) }
            }
            2 => {
                invariants.leases.given_up(self.lease);
                Command::Revoke(std::mem::take(&mut self.lease))
            }
            3..10 => Command::KeepAlive(self.lease),
            10..22 => {
                let value = Bytes::from(format!("v3-{:x}", token.0));
                invariants.exactly_once.requested(value.clone());
                Command::Txn(self.swap(rng.random_range(0..self.seen.len()), &value))
            }
            _ => return None,
        })
    }

    /// Writes or deletes many keys, which are either files or flat keys.
    fn bulk(&self, token: Token, rng: &mut ChaCha8Rng, invariants: &mut Invariants) -> Txn {
        let prefix = ["/bulk/", "bulk/"][rng.random_range(0..2)];
        let count = match rng.random_range(0..24) {
            0 => return Txn::of(Op::Delete(KeyRange::prefix(prefix.into()))),
            1..3 => return Txn::of(Op::Delete(KeyRange::prefix(format!("{prefix}1/").into()))),
            3..6 => 1_100,
            _ => rng.random_range(1..300),
        };
        let long = Bytes::from(format!("v3-{:600x}", token.0));
        invariants.exactly_once.requested(long.clone());
        let (first, lease) =
            (rng.random_range(0..=1_100 - count), [0, 0, self.lease][rng.random_range(0..3)]);
        let put = |number| {
            let value = if number == first { long.clone() } else { Bytes::new() };
            Op::Put(Put { key: bulk_key(prefix, number), value, lease, ..Put::default() })
        };
        Txn { success: (first..first + count).map(put).collect(), ..Txn::default() }
    }

    /// Writes two keys if the first one has not changed, and reads all.
    fn swap(&self, number: usize, value: &Bytes) -> Txn {
        let keys = KeyRange::single(shared_key(number));
        let put = |key| Op::Put(Put { key, value: value.clone(), lease: self.lease, ..Put::default() });
        let read = Op::Range(Range { keys: shared(), ..Range::default() });
        Txn {
            compare: vec![Compare {
                keys,
                relation: Relation::Equal,
                target: Target::Mod(self.seen[number]),
            }],
            success: vec![put(shared_key(number)), put(format!("/shared/{number}/").into()), read.clone()],
            failure: vec![read],
        }
    }

    fn saw(&mut self, request: &Request, revision: i64, invariants: &mut Invariants) {
        assert!(revision >= request.observed, "revision {revision} is older than {}", request.observed);
        invariants.observed_revision = invariants.observed_revision.max(revision);
        self.seen = std::array::from_fn(|number| {
            invariants.revisions.at(&shared_key(number), revision).map_or(0, |pair| pair.modified)
        });
    }

    pub fn check_read(&mut self, request: &Request, store: &Store, invariants: &mut Invariants) {
        self.saw(request, store.revision(), invariants);
        if store.revision() == 0 {
            return;
        }
        for revision in [store.oldest_revision(), store.revision()] {
            let found = store
                .range(&Range { keys: shared(), revision, ..Range::default() })
                .expect("the revision is kept");
            invariants.revisions.read(&shared(), revision, &found.pairs);
            assert_eq!(usize::try_from(found.count), Ok(found.pairs.len()));
        }
        for key in (0..self.seen.len()).map(shared_key) {
            let v2 = invariants.history.value_at(&Key::parse(&key), store.index());
            assert_eq!(
                store.pair(&key).and_then(|node| node.value().map(Bytes::copy_from_slice)),
                v2,
                "the two APIs differ"
            );
        }
    }

    pub fn check_write(
        &mut self,
        request: &Request,
        result: Result<Applied, Error>,
        invariants: &mut Invariants,
        coverage: &mut Coverage,
    ) {
        let command = request.command.as_ref().expect("the request is a write");
        let mut applied = match (result, command) {
            (Ok(applied), _) => applied,
            (Err(Error::LeaseNotFound), Command::Txn(_) | Command::KeepAlive(_) | Command::Revoke(_)) => {
                self.lease = 0;
                return;
            }
            (Err(Error::OverQuota(_)), Command::Txn(txn))
                if txn.compare[0].keys.start() == &shared_key(0) =>
            {
                return coverage.note("refused by a quota");
            }
            (Err(Error::RightsChanged), _) => return coverage.note("refused after a change of the users"),
            (Err(Error::Compacted), Command::Compact(_)) => return,
            (Err(Error::NotStarted), _) if request.observed == 0 => return,
            (Err(error), _) => panic!("{command:?} failed: {error}"),
        };
        applied.complete(None).expect("it reads no old revision");
        match command {
            Command::Grant { id, .. } | Command::KeepAlive(id) => {
                self.lease = *id;
                invariants.leases.renewed(*id, request.since, applied.ttl);
            }
            Command::Txn(txn) => {
                coverage.note(if applied.txn.succeeded {
                    "v3 transactions"
                } else {
                    "v3 comparisons failed"
                });
                check_txn(txn, &applied, request.observed, invariants);
            }
            Command::Compact(_) | Command::Revoke(_) => {}
        }
        // As in etcd, the revision of a keep-alive may be old. The leader can answer it while its disk hangs.
        if !matches!(command, Command::KeepAlive(_)) {
            self.saw(request, applied.revision, invariants);
        }
    }
}

fn check_txn(txn: &Txn, applied: &Applied, observed: i64, invariants: &Invariants) {
    let (known, results) = (&invariants.revisions, &applied.txn.results);
    let has_changed = results.iter().any(|result| match result {
        OpResult::Delete { deleted, .. } => !deleted.is_empty(),
        other => matches!(other, OpResult::Put { .. }),
    });
    let before = applied.revision - i64::from(has_changed);
    assert!(before >= observed, "the transaction ran at {before}, but {observed} was observed before");
    let holds = txn.compare.iter().all(|compare| {
        compare.target == Target::Mod(known.at(compare.keys.start(), before).map_or(0, |pair| pair.modified))
    });
    assert_eq!(applied.txn.succeeded, holds, "{:?} at {before}", txn.compare);
    for (op, result) in if holds { &txn.success } else { &txn.failure }.iter().zip(results) {
        match (op, result) {
            (Op::Range(range), OpResult::Range(found)) => {
                known.read(&range.keys, applied.revision, &found.pairs);
            }
            (Op::Delete(keys), OpResult::Delete { deleted, .. }) => {
                known.read(keys, before, deleted.pairs());
                known.read(keys, applied.revision, &[]);
            }
            (Op::Put(put), OpResult::Put { previous, .. }) => {
                known.read(&KeyRange::single(put.key.clone()), before, previous.as_slice());
                let written = known.at(&put.key, applied.revision).expect("the key was written");
                assert_eq!((written.modified, written.value), (applied.revision, Some(put.value.clone())));
            }
            _ => panic!("wrong type of result for {op:?}"),
        }
    }
}
