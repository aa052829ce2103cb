//! The rights of a role as ranges, which is how the v3 API shows and changes them.

use super::key_range::KeyRange;
use super::roles::{Grant, Role};
use std::collections::BTreeMap;

impl Role {
    /// Returns all rights, also the patterns, in the order of their keys.
    #[must_use]
    pub fn grants(&self) -> Vec<Grant> {
        let mut by_keys: BTreeMap<KeyRange, [bool; 2]> =
            self.ranges.iter().map(|grant| (grant.keys.clone(), [grant.read, grant.write])).collect();
        for (at, patterns) in [&self.permissions.read, &self.permissions.write].into_iter().enumerate() {
            for keys in patterns.iter().flatten().filter_map(|pattern| KeyRange::of_pattern(pattern)) {
                by_keys.entry(keys).or_default()[at] = true;
            }
        }
        by_keys.into_iter().map(|(keys, [read, write])| Grant { keys, read, write }).collect()
    }

    /// Adds a right, or replaces the one to the same keys. If a pattern can express it, it is stored
    /// as one, so that the v2 API can revoke it.
    pub fn grant(&mut self, grant: Grant) {
        self.revoke(&grant.keys);
        let Some(pattern) = grant.keys.to_pattern() else { return self.ranges.push(grant) };
        for (is_granted, patterns) in
            [(grant.read, &mut self.permissions.read), (grant.write, &mut self.permissions.write)]
        {
            if is_granted {
                let patterns = patterns.get_or_insert_default();
                patterns.push(pattern.clone());
                patterns.sort_unstable();
            }
        }
    }

    /// Removes the right to exactly these keys. Returns whether the role had it.
    pub fn revoke(&mut self, keys: &KeyRange) -> bool {
        let mut removed = self.ranges.extract_if(.., |grant| grant.keys == *keys).count();
        for patterns in [&mut self.permissions.read, &mut self.permissions.write].into_iter().flatten() {
            removed += patterns
                .extract_if(.., |pattern| KeyRange::of_pattern(pattern).as_ref() == Some(keys))
                .count();
        }
        removed > 0
    }
}
