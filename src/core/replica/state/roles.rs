//! Roles and their changes in the log and in checkpoints.

use crate::auth::{Grant, KeyRange, Pattern, Permissions, Role};
use crate::proto::command::{self, Kept, RoleEdit};
use bytes::Bytes;

pub(super) fn encode_role(name: &str, Role { permissions, ranges }: &Role) -> command::Role {
    let texts = |patterns: &[Pattern]| command::TextList {
        texts: patterns.iter().map(|text| (**text).to_owned()).collect(),
    };
    command::Role {
        name: name.to_owned(),
        read: permissions.read.as_deref().map(texts),
        write: permissions.write.as_deref().map(texts),
        ranges: ranges.iter().map(encode_grant).collect(),
    }
}

pub(super) fn decode_role(role: command::Role) -> (String, Role) {
    let [read, write] = [role.read, role.write].map(|list| list.map(|list| list.texts));
    let ranges = role.ranges.iter().map(decode_grant).collect();
    (role.name, Role { permissions: Permissions::new(read, write), ranges })
}

fn encode_grant(Grant { keys, read, write }: &Grant) -> command::RangeRight {
    let (key, range_end) = (keys.start.clone().into(), Bytes::copy_from_slice(keys.range_end()));
    command::RangeRight { key, range_end, read: *read, write: *write }
}

fn decode_grant(right: &command::RangeRight) -> Grant {
    Grant { keys: KeyRange::new(&right.key, &right.range_end), read: right.read, write: right.write }
}

/// A role can have thousands of rights, so this omits those that stay at the beginning and at the end of each list.
pub(super) fn encode_edit(name: &str, before: &Role, after: &Role) -> RoleEdit {
    let of_patterns = |before: &Option<Vec<Pattern>>, after: &Option<Vec<Pattern>>| {
        after.as_deref().map(|after| split(before.as_deref().unwrap_or_default(), after)).unzip()
    };
    let (kept_read, read) = of_patterns(&before.permissions.read, &after.permissions.read);
    let (kept_write, write) = of_patterns(&before.permissions.write, &after.permissions.write);
    let (kept_ranges, ranges) = split(&before.ranges, &after.ranges);
    let middle = encode_role(name, &Role { permissions: Permissions { read, write }, ranges });
    RoleEdit { middle: Some(middle), read: kept_read, write: kept_write, ranges: Some(kept_ranges) }
}

/// Returns the name of the role, and a function that changes it.
pub(super) fn decode_edit(edit: RoleEdit) -> (String, impl FnOnce(&mut Role)) {
    let (name, middle) = decode_role(edit.middle.unwrap_or_default());
    let apply = move |role: &mut Role| {
        for (patterns, kept, middle) in [
            (&mut role.permissions.read, edit.read, middle.permissions.read),
            (&mut role.permissions.write, edit.write, middle.permissions.write),
        ] {
            *patterns = middle.map(|middle| join(patterns.take().unwrap_or_default(), kept, middle));
        }
        role.ranges = join(std::mem::take(&mut role.ranges), edit.ranges, middle.ranges);
    };
    (name, apply)
}

/// Returns how many items both lists have in common at each end, and the other items of `after`.
fn split<T: Clone + Eq>(before: &[T], after: &[T]) -> (Kept, Vec<T>) {
    let is_same = |(old, new): &(&T, &T)| old == new;
    let first = before.iter().zip(after).take_while(is_same).count();
    let last = before[first..].iter().rev().zip(after[first..].iter().rev()).take_while(is_same).count();
    (Kept { first: first as u64, last: last as u64 }, after[first..after.len() - last].to_vec())
}

/// The reverse of [`split`]. Numbers that are too high keep the whole list.
fn join<T>(mut list: Vec<T>, kept: Option<Kept>, middle: Vec<T>) -> Vec<T> {
    let Kept { first, last } = kept.unwrap_or_default();
    let at_most = |count: u64, max: usize| usize::try_from(count).unwrap_or(max).min(max);
    let start = at_most(first, list.len());
    let end = list.len() - at_most(last, list.len() - start);
    list.splice(start..end, middle);
    list
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use prost::Message as _;

    fn grant(number: u32, read: bool) -> Grant {
        Grant { keys: KeyRange::prefix(format!("/{number}/").as_bytes()), read, write: true }
    }

    /// The lists have few different items, so that their ends are often equal.
    fn roles() -> impl Strategy<Value = Role> {
        let patterns = || prop::option::of(prop::collection::vec("[ab]", 0..5));
        let ranges = prop::collection::vec((0_u32..2).prop_map(|number| grant(number, false)), 0..5);
        (patterns(), patterns(), ranges)
            .prop_map(|(read, write, ranges)| Role { permissions: Permissions::new(read, write), ranges })
    }

    proptest! {
        #[test]
        fn an_edit_turns_any_role_into_any_other(mut role in roles(), after in roles()) {
            let encoded = encode_edit("name", &role, &after).encode_to_vec();
            let (name, apply) = decode_edit(RoleEdit::decode(&encoded[..]).unwrap());
            apply(&mut role);
            prop_assert_eq!((&name[..], role), ("name", after));
        }
    }

    #[test]
    fn one_right_needs_few_bytes_however_large_its_role_is() {
        let mut role = Role::default();
        for step in 0..1500 {
            let (before, right) = (role.clone(), grant(step * 7 % 1000, step % 3 > 0));
            if step < 1000 {
                role.grant(right);
            } else {
                assert!(role.revoke(&right.keys));
            }
            assert!(encode_edit("name", &before, &role).encoded_len() < 80, "step {step}");
        }
    }

    #[test]
    fn wrong_numbers_lose_no_item() {
        for (first, last) in [(3, 0), (0, 3), (2, 2), (u64::MAX, u64::MAX)] {
            assert_eq!(join(vec![1, 2], Some(Kept { first, last }), Vec::new()), [1, 2]);
        }
    }
}
