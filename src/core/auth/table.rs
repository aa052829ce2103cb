//! Users or roles by name, in a map whose clones share their data.

use super::{Role, User};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use std::sync::Arc;

/// Something that counts towards the limits of [`Auth`](super::Auth).
pub trait Size {
    /// Approximate size in the log, in bytes, without the name.
    fn bytes(&self) -> usize;
}

impl Size for User {
    fn bytes(&self) -> usize {
        self.password.len() + list_bytes(self.roles.as_deref()) + 8
    }
}

impl Size for Role {
    fn bytes(&self) -> usize {
        let ranges =
            self.ranges.iter().map(|grant| grant.keys.start.len() + grant.keys.range_end().len() + 12);
        let patterns = [&self.permissions.read, &self.permissions.write];
        ranges.chain(patterns.map(|patterns| list_bytes(patterns.as_deref()))).sum::<usize>() + 8
    }
}

fn list_bytes(texts: Option<&[impl AsRef<str>]>) -> usize {
    texts.unwrap_or_default().iter().map(|text| text.as_ref().len() + 4).sum()
}

/// Users or roles in the order of their names. A clone takes constant time, and a change of the clone
/// copies only a few names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table<T> {
    entries: OrdMap<String, Arc<T>>,
    bytes: usize,
}

impl<T: Size + Clone + Eq> Table<T> {
    /// Returns the entry with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&T> {
        self.entries.get(name).map(|entry| &**entry)
    }

    /// Whether there is an entry with this name.
    #[must_use]
    pub fn contains_key(&self, name: &str) -> bool {
        self.entries.contains_key(name)
    }

    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the names.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &String> {
        self.entries.keys()
    }

    /// Returns the names with their entries.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &T)> {
        self.entries.iter().map(|(name, entry)| (name, &**entry))
    }

    /// Adds or replaces an entry. Returns the previous one.
    pub fn insert(&mut self, name: String, entry: T) -> Option<Arc<T>> {
        let name_bytes = name.len();
        self.bytes += name_bytes + entry.bytes();
        self.entries.insert(name, Arc::new(entry)).inspect(|old| self.bytes -= name_bytes + old.bytes())
    }

    /// Removes an entry and returns it.
    pub fn remove(&mut self, name: &str) -> Option<Arc<T>> {
        self.entries.remove(name).inspect(|old| self.bytes -= name.len() + old.bytes())
    }

    /// Changes an entry. Returns the result of `change`, or `None` if there is no such entry.
    pub fn update<R>(&mut self, name: &str, change: impl FnOnce(&mut T) -> R) -> Option<R> {
        let mut entry = self.get(name)?.clone();
        let result = change(&mut entry);
        self.insert(name.to_owned(), entry);
        Some(result)
    }

    /// Returns each name whose entry differs in `next`, with that entry; `None` if `next` has none. The
    /// parts that both tables share take no time.
    pub fn changes_to<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = (&'a String, Option<&'a T>)> {
        self.entries.diff(&next.entries).map(|item| match item {
            DiffItem::Add(name, entry) | DiffItem::Update { new: (name, entry), .. } => {
                (name, Some(&**entry))
            }
            DiffItem::Remove(name, _) => (name, None),
        })
    }

    /// The size of all names and entries, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether an entry is larger in `next`, and then has more than `bytes_max` with its name.
    pub(super) fn has_entry_outgrown(&self, next: &Self, bytes_max: usize) -> bool {
        self.changes_to(next).any(|(name, entry)| {
            let bytes = |entry: Option<&T>| entry.map_or(0, |entry| name.len() + entry.bytes());
            bytes(entry) > bytes_max.max(bytes(self.get(name)))
        })
    }
}

impl<T: Size + Clone + Eq> FromIterator<(String, T)> for Table<T> {
    fn from_iter<I: IntoIterator<Item = (String, T)>>(entries: I) -> Self {
        let mut table = Self { entries: OrdMap::new(), bytes: 0 };
        for (name, entry) in entries {
            table.insert(name, entry);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn user(password_bytes: usize) -> User {
        User { password: "x".repeat(password_bytes), roles: None }
    }

    proptest! {
        /// A change that is missed here would be answered, but never reach the log.
        #[test]
        fn exactly_the_changes_of_a_clone_are_found(
            count in 0_usize..400,
            edits in prop::collection::vec((0_usize..800, prop::option::of(0_usize..3)), 0..40),
        ) {
            let before: Table<User> = (0..count).map(|number| (format!("{:03}", 2 * number), user(0))).collect();
            let (mut next, mut expected) = (before.clone(), BTreeMap::new());
            for (number, password_bytes) in edits {
                let (name, entry) = (format!("{number:03}"), password_bytes.map(user));
                match entry.clone() {
                    Some(entry) => next.insert(name.clone(), entry),
                    None => next.remove(&name),
                };
                expected.insert(name, entry);
            }
            expected.retain(|name, entry| before.get(name) != entry.as_ref());
            let found = before.changes_to(&next).map(|(name, entry)| (name.clone(), entry.cloned()));
            prop_assert_eq!(found.collect::<BTreeMap<_, _>>(), expected);
            prop_assert_eq!(next.bytes(), next.iter().map(|(name, user)| name.len() + user.bytes()).sum::<usize>());
        }
    }
}
