//! Sends random commands to a cluster that refuses writes for random reasons.
//!
//! The model does not know the kinds of renewals. It applies each command to a copy of the store, and looks at what has changed.

use super::net::Net;
use super::renewals::{fill, write, write_v3};
use super::*;
use crate::proto::command::limit_change::Limit;
use crate::proto::command::{LimitChange, Quota};
use crate::replica::ttl::renewals::is_urgent;
use crate::store::{Command, Compare, HEARTBEAT_BYTES_MAX, Key, Store, v3};
use SpaceLevel::{Ample, Exhausted, Low};
use bytes::Bytes;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const PATHS: [&str; 6] = ["/t/a", "/t/_hidden", "/t/d", "/t/d/b", "/t/d/e", "/other"];
const LEASES: [i64; 2] = [1, 2];

fn value(random: &mut ChaCha8Rng) -> Bytes {
    vec![b'v'; *[0, 0, 1, HEARTBEAT_BYTES_MAX, HEARTBEAT_BYTES_MAX + 1].choose(random).unwrap()].into()
}

/// Any write of the v2 API. Its value and its conditions often fit the key.
fn command(random: &mut ChaCha8Rng, store: &Store) -> Command {
    let key = Key::parse(PATHS.choose(random).unwrap().as_bytes());
    let (old, modified) = store.node(&key).map_or_default(|node| (node.to_value(), node.modified()));
    let value = if random.random_bool(0.7) { old.clone() } else { value(random) };
    let ttl = random.random_bool(0.9).then(|| 1_000 * *[30, 60, 600, 86_400].choose(random).unwrap());
    let (dir, refresh) = (random.random_bool(0.2), ttl.is_some() && random.random_bool(0.3));
    let compare = match random.random_range(0..3) {
        0 => Compare { prev_value: old, prev_index: 0 },
        1 => Compare { prev_value: Bytes::new(), prev_index: modified },
        _ => Compare { prev_value: old, prev_index: modified },
    };
    match random.random_range(0..7) {
        0 => Command::Create { key, value, dir, ttl, refresh },
        1 | 2 => Command::Set { key, value, dir, ttl, refresh },
        3 | 4 => Command::Update { key, value, ttl, refresh },
        _ => Command::CompareAndSwap { key, compare, value, ttl, refresh },
    }
}

/// Whether the command succeeds, and leaves all keys with their values, and with a deadline if they have had one.
fn only_moves_deadline(before: &Store, now: ClusterTime, command: &Command) -> bool {
    let content = |store: &Store| -> Vec<_> {
        let root = Key::parse(b"/");
        store
            .nodes_after(&root)
            .map(|node| (node.to_key(), node.is_dir(), node.to_value(), node.expires()))
            .collect()
    };
    let mut after = before.clone();
    after.apply(now, command).is_ok()
        && content(&after) == content(before)
        && before.node(command.key()).is_some_and(crate::store::Node::expires)
}

/// Three members with two leases and random keys.
fn cluster(random: &mut ChaCha8Rng) -> Net {
    let mut net = Net::with_programs(&[COMMAND_VERSION; 3]);
    net.run(40);
    for id in 1..=3 {
        net.step(id, Input::Announce { token: Token(1), name: format!("m{id}"), client_urls: vec![] });
        net.run(5);
    }
    for id in LEASES {
        assert!(write_v3(&mut net, 1, v3::Command::Grant { id, ttl: 600 }));
    }
    for (path, dir) in PATHS.map(|path| (path, path.ends_with(['d', 'e']))) {
        let (value, ttl) = (value(random), random.random_bool(0.9).then_some(600_000));
        let key = Key::parse(path.as_bytes());
        assert!(write(&mut net, 1, Command::Set { key, value, dir, ttl, refresh: false }));
    }
    net
}

/// Enters the states whose bits are set. Each of them accepts renewals, and refuses new keys.
fn refuse_writes(net: &mut Net, states: u64, random: &mut ChaCha8Rng) {
    let has = |bit: u32| states & (1 << bit) != 0;
    if has(0) {
        let quota = Quota { prefix: "/t/".into(), bytes: 1, keys: 1 };
        net.step(
            1,
            Input::ChangeLimit { token: Token(1), change: LimitChange { limit: Some(Limit::Quota(quota)) } },
        );
        net.run(5);
    }
    if has(1) {
        net.quota = 1;
        (1..=3).for_each(|id| net.restart_unchanged(id));
        net.run(40);
    }
    for (bit, kind) in [(2, AlarmKind::NoSpace), (3, AlarmKind::Corrupt)] {
        assert!(!has(bit) || write(net, 1, RaisedAlarm { kind, member: 1 }.raise()));
    }
    if has(4) {
        let levels = [[Ample, Low, Low], [Low, Low, Low], [Low, Low, Exhausted], [Exhausted, Low, Low]];
        fill(net, *levels.choose(random).unwrap());
        net.run(20);
    }
}

fn succeeds(net: &mut Net, at: u64, command: Command) -> bool {
    net.replies.clear();
    net.step(at, Input::Write { token: Token(1), command });
    net.run(1);
    matches!(net.replies[..], [(_, Reply::Write { result: Ok(_), .. })])
}

#[test]
fn each_command_that_only_moves_a_deadline_succeeds_in_each_state_that_accepts_renewals() {
    let mut kinds = BTreeSet::new();
    for seed in 1..32 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut net = cluster(&mut random);
        refuse_writes(&mut net, seed, &mut random);
        for _ in 0..60 {
            let (at, State { store, time, .. }) = (random.random_range(1..=3), net.members[&1].state());
            let command = command(&mut random, store);
            if !only_moves_deadline(store, *time, &command) {
                continue;
            }
            let what = format!("{:.200} in seed {seed:05b}", format!("{command:?}"));
            let (node, encoded) = (store.node(command.key()).unwrap(), codec::encode(command.clone()));
            kinds.insert((encoded.operation, encoded.refresh, node.is_dir(), node.value_len()));
            let is_small = node.value_len() <= 1 && encoded.value.len() <= 1;
            assert!(
                !is_small || is_urgent(&Body::Write(encoded)),
                "it would wait behind other writes: {what}"
            );
            assert!(succeeds(&mut net, at, command), "{what}: {:.200}", format!("{:?}", net.replies));
        }

        let (key, value) = (Key::parse(b"/t/new"), Bytes::new());
        let new = Command::Set { key, value, dir: false, ttl: Some(60_000), refresh: false };
        for at in 1..=3 {
            assert!(
                LEASES.map(|id| write_v3(&mut net, at, v3::Command::KeepAlive(id))) == [true; 2],
                "seed {seed}"
            );
            assert!(!succeeds(&mut net, at, new.clone()), "seed {seed} refuses nothing");
        }
    }
    // Three operations with and without a refresh, on four sizes, and two updates of a directory.
    assert_eq!(kinds.len(), 3 * 2 * 4 + 2, "{kinds:?}");
}
