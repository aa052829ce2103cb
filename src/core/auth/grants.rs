//! The rights of a role as ranges, which is how the v3 API shows and changes them.

use super::key_range::KeyRange;
use super::roles::{Grant, Pattern, Permissions, Role};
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

    /// Adds a right of the v3 API, or replaces the one to the same keys.
    ///
    /// It is stored as a pattern only if that allows no more. In the v2 API, a pattern for one key also
    /// lets a directory of this name expire, and a pattern for writing also allows comparisons.
    pub fn grant(&mut self, grant: Grant) {
        self.revoke(&grant.keys);
        let means_the_same = |pattern: &String| !grant.write || (grant.read && pattern.ends_with('*'));
        let Some(pattern) = grant.keys.to_pattern().filter(means_the_same) else {
            return self.ranges.push(grant);
        };
        for (is_granted, patterns) in
            [(grant.read, &mut self.permissions.read), (grant.write, &mut self.permissions.write)]
        {
            if is_granted {
                let patterns = patterns.get_or_insert_default();
                let at = patterns.partition_point(|other| **other < *pattern);
                patterns.insert(at, pattern.as_str().into());
            }
        }
    }

    /// Removes the right to exactly these keys. Returns whether the role had it.
    pub fn revoke(&mut self, keys: &KeyRange) -> bool {
        let mut removed = self.ranges.extract_if(.., |grant| grant.keys == *keys).count();
        for patterns in [&mut self.permissions.read, &mut self.permissions.write].into_iter().flatten() {
            removed += patterns.extract_if(.., |pattern| keys.is_of_pattern(pattern)).count();
        }
        removed > 0
    }

    /// Returns the rights that patterns can express, which is how the v2 API shows them.
    pub(super) fn as_patterns(&self) -> Permissions {
        let mut shown = self.permissions.clone();
        for grant in &self.ranges {
            let Some(pattern) = grant.keys.to_pattern() else { continue };
            for (is_granted, patterns) in [(grant.read, &mut shown.read), (grant.write, &mut shown.write)] {
                if is_granted {
                    patterns.get_or_insert_default().push(pattern.as_str().into());
                }
            }
        }
        for (all, stored) in
            [(&mut shown.read, &self.permissions.read), (&mut shown.write, &self.permissions.write)]
        {
            if all != stored {
                all.get_or_insert_default().sort_unstable();
            }
        }
        shown
    }

    /// Stores a changed result of [`Self::as_patterns`]. The rights of the v3 API in it remain ranges.
    pub(super) fn set_patterns(&mut self, mut shown: Permissions) {
        self.ranges.retain_mut(|grant| {
            let Some(pattern) = grant.keys.to_pattern() else { return true };
            let take = |patterns: &mut Option<Vec<Pattern>>| {
                patterns
                    .as_mut()
                    .is_some_and(|all| all.extract_if(.., |other| **other == *pattern).count() > 0)
            };
            grant.read = grant.read && take(&mut shown.read);
            grant.write = grant.write && take(&mut shown.write);
            grant.read || grant.write
        });
        self.permissions = shown;
    }

    /// Returns the rights that no pattern can express.
    pub fn other_ranges(&self) -> impl Iterator<Item = &Grant> {
        self.ranges.iter().filter(|grant| grant.keys.to_pattern().is_none())
    }
}
