//! Tests of the packed node.

use super::*;
use proptest::prelude::*;

/// Numbers on both sides of the limit for narrow counters.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![6 => 0..3_u64, 6 => Just(u64::from(u32::MAX)), 1 => Just(1 << 32), 1 => any::<u64>()]
}

/// Bytes with lengths on both sides of a limit.
fn bytes_around(limit: usize) -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![0..3_usize, limit - 1..limit + 3].prop_flat_map(|len| prop::collection::vec(any::<u8>(), len))
}

proptest! {
    #[test]
    fn a_node_returns_its_parts(
        key in bytes_around(INLINE_KEY_MAX),
        value in prop::option::of(bytes_around(INLINE_VALUE_MAX)),
        deadline in prop::option::of(number()),
        [created, modified, a, b, c, d] in prop::array::uniform6(number()),
        (dir, by_v3, is_first) in any::<(bool, bool, bool)>(),
    ) {
        let (created, a, c) = if is_first { (modified, b, 1) } else { (created, a, c) };
        let [create_revision, mod_revision, version, lease] = [a, b, c, d].map(u64::cast_signed);
        let v3 = Fields { create_revision, mod_revision, version, lease, by_v3 };
        let deadline = deadline.map(ClusterTime);
        let ttl = ShortTtl::new(a % 64, (b % 4) as u8);
        let parts = Parts { key: &key, value: value.as_deref(), dir, deadline, ttl, created, modified, v3 };
        let node = Node::new(parts);
        prop_assert_eq!(node.parts(), parts);
        let derived = node.derive(node.parts());
        prop_assert_eq!(derived.parts(), parts);
        let value = value.clone().unwrap_or_default();
        prop_assert_eq!(node.size(), (key.len() + value.len()) as u64);
        prop_assert_eq!(node.is_flat(), created == 0 && !dir);
        prop_assert_eq!(node.to_value(), value.clone());
        prop_assert_eq!(node.to_key_and_value(), (key.clone().into(), value.into()));
    }
}

#[test]
fn a_small_key_needs_few_bytes_besides_its_key_and_value() {
    let (key, value) = ([b'k'; 40], [b'v'; 100]);
    for (revision, version, bytes) in [(7, 1, 184), (4_000_000_000, 3, 192), (5_000_000_000, 3, 216)] {
        let v3 = Fields { create_revision: 7, mod_revision: revision, version, lease: 0, by_v3: true };
        let node = Node::new(Parts { key: &key, value: Some(&value), v3, ..Parts::default() });
        assert_eq!(size_of::<usize>() + size_of_val(&*node.0), bytes);
    }
    assert_eq!(size_of::<Option<Node>>(), size_of::<usize>());
}

#[test]
fn derived_nodes_share_long_values_and_paths() {
    let long = [b'a'; 2 * INLINE_VALUE_MAX];
    let file = Node::new(Parts { key: b"/k", value: Some(&long), ..Parts::default() });
    let value = file.value().unwrap();
    let renewed = file.derive(Parts { deadline: Some(ClusterTime(5)), ..file.parts() });
    assert!(std::ptr::eq(renewed.value().unwrap(), value));
    let shortened = file.derive(Parts { value: Some(&value[..value.len() - 1]), ..file.parts() });
    assert_eq!(shortened.value_len(), long.len() - 1);

    let deep = Node::new(Parts::directory(&long, 1));
    let above = deep.derive(Parts::directory(&deep.key()[..200], 1));
    assert_eq!((above.key().as_ptr(), above.key().len()), (deep.key().as_ptr(), 200));
}

/// A lease with many long keys would otherwise need their memory three times when it ends.
#[test]
fn the_versions_of_a_long_key_share_it() {
    let (key, value) = ([b'k'; INLINE_KEY_MAX + 1], [b'v'; INLINE_VALUE_MAX + 1]);
    let file = Node::new(Parts { key: &key, value: Some(&value), ..Parts::default() });
    for value in [None, Some(&b"short"[..]), Some(&value[..]), file.value()] {
        let parts = Parts { key: &key, value, ..Parts::default() };
        let next = file.derive(parts);
        assert_eq!(next.parts(), parts);
        let places =
            [next.key().as_ptr(), next.to_key().as_bytes().as_ptr(), next.to_key_and_value().0.as_ptr()];
        assert_eq!(places, [file.key().as_ptr(); 3]);
    }
    assert_eq!(file.derive(Parts { key: b"other", ..file.parts() }).key(), b"other");
}
