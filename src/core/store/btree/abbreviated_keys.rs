//! The first bytes of every key of a page, side by side in memory.
//!
//! A search compares these abbreviations first. It reads a full key, which costs a cache miss, only
//! if the abbreviations are equal, or if the keys of the page have a common prefix longer than
//! [`PREFIX_MAX`].

use super::order::Order;
use std::cmp::Ordering;

/// Maximum number of keys in a page.
pub(super) const SLOTS: usize = 16;

/// Maximum length of the stored part of the common prefix, in bytes.
const PREFIX_MAX: usize = 32;

/// [`Order::abbreviate`] of each key of a page, in order.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AbbreviatedKeys {
    /// Number of bytes that the abbreviations omit. All keys of the page have these bytes in
    /// common.
    skip: usize,
    /// The first [`PREFIX_MAX`] of the omitted bytes, padded with zeros.
    prefix: [u8; PREFIX_MAX],
    len: usize,
    /// The first `len` are used. Writes often copy a page, and an `ArrayVec` would copy them one by one.
    numbers: [u64; SLOTS],
}

impl AbbreviatedKeys {
    /// Abbreviates `len` keys; `key_at` returns the key of a slot.
    pub(super) fn new<'k, O: Order>(len: usize, key_at: impl Fn(usize) -> O::Key<'k>) -> Self {
        // Keys are sorted, so the common prefix of the first and the last key is common to all
        // keys.
        let skip = if len < 2 { 0 } else { O::compare(key_at(0), key_at(len - 1)).1 };
        let mut prefix = [0; PREFIX_MAX];
        if skip > 0 {
            prefix.iter_mut().zip(&O::bytes(key_at(0))[..skip]).for_each(|(to, from)| *to = *from);
        }
        let mut numbers = [0; SLOTS];
        for (slot, number) in numbers[..len].iter_mut().enumerate() {
            *number = O::abbreviate(key_at(slot), skip);
        }
        Self { skip, prefix, len, numbers }
    }

    /// Returns the slot of a key. The error is the slot where the key would be inserted.
    pub(super) fn find<'k, O: Order>(
        &self,
        key: O::Key<'_>,
        key_at: impl Fn(usize) -> O::Key<'k>,
    ) -> Result<usize, usize> {
        // A key without the common prefix is less than all keys of the page, or greater than all.
        let outside = |order| Err(if order == Ordering::Less { 0 } else { self.len });
        let stored = self.skip.min(PREFIX_MAX);
        if stored > 0 && O::bytes(key).get(..stored) != Some(&self.prefix[..stored]) {
            return outside(O::compare(key, key_at(0)).0);
        }

        // Only the slots with the same abbreviation can have the key.
        let number = O::abbreviate(key, self.skip);
        let numbers = &self.numbers[..self.len];
        let mut low = numbers.partition_point(|other| *other < number);
        let mut high = low + numbers[low..].iter().take_while(|other| **other == number).count();
        if low == high {
            // The end of the common prefix is not stored. Compare it in one of the keys.
            if self.skip > stored
                && let Some(last) = self.len.checked_sub(1)
            {
                let (order, common) = O::compare(key, key_at(low.min(last)));
                if common < self.skip {
                    return outside(order);
                }
            }
            return Err(low);
        }

        // These slots need their full keys, and each comparison may miss the cache.
        while low < high {
            let middle = usize::midpoint(low, high);
            let (order, common) = O::compare(key, key_at(middle));
            match order {
                Ordering::Equal => return Ok(middle),
                order if common < self.skip => return outside(order),
                Ordering::Less => high = middle,
                Ordering::Greater => low = middle + 1,
            }
        }
        Err(low)
    }

    /// The number of keys up to this one, if the abbreviations suffice to tell. Reads no full key.
    pub(super) fn guess<O: Order>(&self, key: O::Key<'_>) -> usize {
        let number = O::abbreviate(key, self.skip);
        self.numbers[..self.len].partition_point(|other| *other <= number)
    }

    /// Loads the abbreviations into the processor's cache.
    pub(super) fn touch(&self) {
        std::hint::black_box((
            self.skip,
            self.len,
            self.prefix[0],
            self.numbers[0],
            self.numbers[SLOTS / 2 - 1],
        ));
    }

    /// Updates the abbreviations after a key was inserted into `slot` of the page.
    pub(super) fn insert<'k, O: Order>(&mut self, slot: usize, key_at: impl Fn(usize) -> O::Key<'k>) {
        let len = self.len + 1;
        let first_or_last = slot == 0 || slot + 1 == len;
        // A new first or last key may shorten the common prefix. Also compute the prefix again each
        // time the number of keys doubles: it is empty for a single key, and removals may have made
        // it longer.
        if len.is_power_of_two() || (first_or_last && O::compare(key_at(0), key_at(len - 1)).1 < self.skip) {
            *self = Self::new::<O>(len, key_at);
        } else {
            self.numbers.copy_within(slot..self.len, slot + 1);
            self.numbers[slot] = O::abbreviate(key_at(slot), self.skip);
            self.len = len;
        }
    }

    /// Updates the abbreviations after a key was removed from `slot` of the page.
    pub(super) fn remove(&mut self, slot: usize) {
        self.numbers.copy_within(slot + 1..self.len, slot);
        self.len -= 1;
        if self.len == 0 {
            // If there is a prefix, `find` reads the first key, which no longer exists.
            *self = Self::default();
        }
    }

    #[cfg(test)]
    pub(super) fn check<'k, O: Order>(&self, len: usize, key_at: impl Fn(usize) -> O::Key<'k>) {
        assert_eq!(self.len, len);
        if len > 1 {
            assert!(self.skip <= O::compare(key_at(0), key_at(len - 1)).1);
        }
        if self.skip > 0 {
            let stored = self.skip.min(PREFIX_MAX);
            assert_eq!(self.prefix[..stored], O::bytes(key_at(0))[..stored]);
        }
        for slot in 0..len {
            assert_eq!(self.numbers[slot], O::abbreviate(key_at(slot), self.skip));
            assert_eq!(self.find::<O>(key_at(slot), &key_at), Ok(slot));
        }
    }
}
