//! The tokens of clients that have logged in with the v3 API.
//!
//! The table is replicated, so every member accepts every token. It contains only hashes, so a copy
//! of a data directory lets nobody log in. Unlike the rest of `auth`, this code runs when entries
//! are applied: a change of its rules or limits needs a new command version.

use imbl::{OrdMap, OrdSet};
use std::sync::Arc;

/// Maximum number of tokens of one user.
const PER_USER_MAX: usize = 10_000;

/// Maximum number of all tokens. They take 4.5 MB of a checkpoint.
const TOKENS_MAX: usize = 100_000;

/// The SHA-256 of a token.
pub type TokenHash = [u8; 32];

/// The valid tokens. Deadlines are in milliseconds of cluster time. Clones share their data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tokens {
    entries: OrdMap<TokenHash, (Arc<str>, u64)>,
    by_user: OrdMap<Arc<str>, OrdSet<(u64, TokenHash)>>,
    by_deadline: OrdSet<(u64, TokenHash)>,
}

/// A change of the [`Tokens`].
#[derive(Clone, Debug, Default)]
pub struct TokenChange {
    /// The new or renewed tokens.
    pub hashes: Vec<TokenHash>,
    /// How long they are valid from now on, in milliseconds.
    pub ttl_ms: u64,
    /// For new tokens: their user, and the revision of the users in which the password was correct.
    pub login: Option<(String, u64)>,
}

impl Tokens {
    /// Returns the user and the deadline of a token that is valid at this time.
    #[must_use]
    pub fn get(&self, hash: &TokenHash, now: u64) -> Option<(&Arc<str>, u64)> {
        let (user, deadline) = self.entries.get(hash)?;
        (now <= *deadline).then_some((user, *deadline))
    }

    /// Returns each user with the deadlines and hashes of its tokens.
    pub fn by_user(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = &(u64, TokenHash)>)> {
        self.by_user.iter().map(|(user, tokens)| (&**user, tokens.iter()))
    }

    /// Adds a token. Beyond a limit, the user with the most tokens loses the one that would expire first.
    pub fn insert(&mut self, user: &str, hash: TokenHash, deadline: u64) {
        self.remove(&hash);
        let own = self.by_user.get(user).filter(|tokens| tokens.len() >= PER_USER_MAX);
        let is_full = self.entries.len() >= TOKENS_MAX;
        let crowded = if own.is_none() && is_full {
            self.by_user.values().max_by_key(|tokens| tokens.len())
        } else {
            own
        };
        if let Some(&(_, oldest)) = crowded.and_then(OrdSet::get_min) {
            self.remove(&oldest);
        }
        let user =
            self.by_user.get_key_value(user).map_or_else(|| Arc::from(user), |(user, _)| Arc::clone(user));
        self.by_user.entry(Arc::clone(&user)).or_default().insert((deadline, hash));
        self.by_deadline.insert((deadline, hash));
        self.entries.insert(hash, (user, deadline));
    }

    /// Postpones the deadline of a token, if the table still has it.
    pub fn renew(&mut self, hash: TokenHash, deadline: u64) {
        if let Some((user, before)) = self.entries.get(&hash).cloned() {
            self.insert(&user, hash, deadline.max(before));
        }
    }

    /// Removes the tokens whose deadline has passed.
    pub fn expire(&mut self, now: u64) {
        while let Some(&(deadline, hash)) = self.by_deadline.get_min()
            && deadline < now
        {
            self.remove(&hash);
        }
    }

    /// Removes the tokens of all users for whom `keeps` returns `false`.
    pub fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        for user in self.by_user.clone().keys().filter(|user| !keeps(user)) {
            self.remove_user(user);
        }
    }

    /// Removes the tokens of a user.
    pub fn remove_user(&mut self, user: &str) {
        for (_, hash) in self.by_user.get(user).cloned().iter().flatten() {
            self.remove(hash);
        }
    }

    fn remove(&mut self, hash: &TokenHash) {
        let Some((user, deadline)) = self.entries.remove(hash) else { return };
        self.by_deadline.remove(&(deadline, *hash));
        if let Some(tokens) = self.by_user.get_mut(&user) {
            tokens.remove(&(deadline, *hash));
            if tokens.is_empty() {
                self.by_user.remove(&user);
            }
        }
    }
}

#[cfg(test)]
#[test]
fn a_user_with_many_logins_loses_only_own_tokens() {
    let hash = |number: u64| -> TokenHash { number.to_be_bytes().repeat(4).try_into().unwrap() };
    let mut tokens = Tokens::default();
    tokens.insert("bob", hash(0), 0);
    for number in 1..=PER_USER_MAX as u64 {
        tokens.insert("ann", hash(number), number);
    }
    tokens.renew(hash(1), 50_000);
    tokens.insert("ann", hash(50_000), 50_000);
    assert_eq!([0, 1, 2, 3].map(|number| tokens.get(&hash(number), 0).is_some()), [true, true, false, true]);
    tokens.expire(50_001);
    assert_eq!(tokens, Tokens::default());
}
