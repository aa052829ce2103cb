//! Compares the tree with a `BTreeMap`, while clones of older versions exist.

use super::{Order, Tree};
use crate::store::key::{self, Key};
use crate::store::node::{Node, Parts};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;

#[derive(Clone, Copy, Debug)]
enum ByKey {}

impl Order for ByKey {
    type Key<'a> = &'a [u8];
    type Separator = Vec<u8>;

    fn key(node: &Node) -> &[u8] {
        node.key()
    }

    fn separator_key(separator: &Vec<u8>) -> &[u8] {
        separator
    }

    fn separator(left: &[u8], right: &[u8]) -> Vec<u8> {
        right[..=key::compare(left, right).1].to_vec()
    }

    fn compare(left: &[u8], right: &[u8]) -> (Ordering, usize) {
        key::compare(left, right)
    }

    fn bytes(key: Self::Key<'_>) -> &[u8] {
        key
    }

    fn abbreviate(key: &[u8], skip: usize) -> u64 {
        key::abbreviate(&key[skip.min(key.len())..])
    }
}

type Model = BTreeMap<Key, u64>;

fn node(key: &Key, modified: u64) -> Node {
    Node::new(Parts { modified, ..Parts::directory(key.as_bytes(), 1) })
}

fn content<'a>(nodes: impl Iterator<Item = &'a Node>) -> Vec<(Key, u64)> {
    nodes.map(|node| (node.to_key(), node.modified())).collect()
}

fn check(tree: &Tree<ByKey>, model: &Model) {
    tree.check();
    assert_eq!(tree.len(), model.len());
    assert_eq!(content(tree.iter()), model.clone().into_iter().collect::<Vec<_>>());
    assert_eq!(tree.first().map(Node::to_key), model.keys().next().cloned());
}

/// Keys like those of clients: sequential or scattered, deep, with long common prefixes, and keys
/// that are prefixes of others.
fn random_key(rng: &mut ChaCha8Rng, shape: u32) -> Key {
    let number = rng.random_range(0..4_000_u32);
    let path = match shape {
        0 => format!("/k{number:08}"),
        1 => format!("/{:x}", number.wrapping_mul(2_654_435_761)),
        2 => format!("/a/{}/{}/{}", number % 7, number % 60, number),
        3 => format!("/registry/services/endpoints/{}/x{}", number / 40, number),
        4 => format!("/{}", "ab/".repeat(number as usize % 300)),
        _ => {
            let letters = b"/a/b.\x00-0\xff";
            let path: Vec<u8> =
                (0..rng.random_range(0..9)).map(|_| letters[rng.random_range(0..letters.len())]).collect();
            return Key::parse(&path);
        }
    };
    Key::parse(path.as_bytes())
}

#[test]
fn behaves_like_a_btree_map_and_leaves_older_versions_unchanged() {
    for seed in 0..30 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (mut tree, mut model) = (Tree::<ByKey>::default(), Model::new());
        let mut versions = Vec::new();
        let shapes = [seed as u32 % 6, rng.random_range(0..6)];
        for step in 0..6_000_u64 {
            // The tree grows first, then shrinks. With some seeds it becomes empty.
            let removes = if step < 3_000 { 2 } else { 8 };
            let key = match model.len() {
                len if len > 0 && rng.random_range(0..3) == 0 => {
                    model.keys().nth(rng.random_range(0..len.min(50))).unwrap().clone()
                }
                _ => random_key(&mut rng, shapes[step as usize % 2]),
            };
            if rng.random_range(0..10) < removes {
                let old = tree.remove(key.as_bytes()).map(|node| node.modified());
                assert_eq!(old, model.remove(&key), "seed {seed}, step {step}");
            } else if rng.random_ratio(1, 100) {
                // Neighbours below `key`, and one node elsewhere.
                let below = (0..rng.random_range(0..300)).map(|at| key.child(format!("{at}").as_bytes()));
                let mut new: Model = below.map(|key| (key, step)).collect();
                new.insert(random_key(&mut rng, shapes[0]), step);
                new.retain(|key, _| !model.contains_key(key));
                tree.splice(new.keys().map(|key| node(key, step)).collect());
                model.extend(new);
            } else {
                let old = tree.insert(node(&key, step)).map(|node| node.modified());
                assert_eq!(old, model.insert(key.clone(), step), "seed {seed}, step {step}");
            }
            let wanted = random_key(&mut rng, shapes[step as usize % 2]);
            let found = tree.get(wanted.as_bytes()).map(Node::modified);
            assert_eq!(found, model.get(&wanted).copied(), "seed {seed}, step {step}");
            let before = tree.before(wanted.as_bytes()).map(Node::to_key);
            assert_eq!(
                before,
                model.range(..&wanted).next_back().map(|(key, _)| key.clone()),
                "seed {seed}, step {step}"
            );
            for from in [Bound::Included(wanted.as_bytes()), Bound::Excluded(wanted.as_bytes())] {
                let bound = if matches!(from, Bound::Included(_)) {
                    Bound::Included(&wanted)
                } else {
                    Bound::Excluded(&wanted)
                };
                let expected = model.range((bound, Bound::Unbounded)).take(3);
                let expected: Vec<_> = expected.map(|(key, modified)| (key.clone(), *modified)).collect();
                assert_eq!(content(tree.range(from).take(3)), expected, "seed {seed}, step {step}");
            }
            if rng.random_range(0..500) == 0 {
                versions.push((tree.clone(), model.clone()));
            }
        }
        versions.push((tree, model));
        for (tree, model) in &versions {
            check(tree, model);
        }
    }
}

#[test]
fn sequential_keys_are_inserted_and_removed() {
    let nodes = (0..50_000).map(|number| node(&Key::parse(format!("/dir/{number:06}").as_bytes()), number));
    let mut tree: Tree<ByKey> = nodes.collect();
    tree.check();
    assert_eq!(tree.len(), 50_000);
    let before = tree.clone();
    for number in 0..50_000 {
        let key = Key::parse(format!("/dir/{number:06}").as_bytes());
        assert_eq!(tree.remove(key.as_bytes()).map(|node| node.modified()), Some(number));
    }
    check(&tree, &Model::new());
    before.check();
    assert_eq!(before.iter().count(), 50_000);
}
