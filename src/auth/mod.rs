//! Users, roles, and the rights to keys. Both APIs share them.
//!
//! [`Auth`] is a part of the replicated state. This module has no I/O and no password hashing: it
//! only decides which rights a user has, and what a change of users and roles results in. A member
//! makes a change on a copy, and proposes the copy as the next state (see `Auth::revision`). So the
//! log contains results, and this logic may differ from version to version.
//!
//! A right is a pattern: a path, or the beginning of a path followed by `*`. `/a/*` covers `/a/`
//! and everything below it, but not `/a`. `/a*` also covers `/ab`. The v3 API can also grant any
//! other range of keys. A pattern allows all that it does in the v2 API of etcd. A range allows a v2
//! request only what it would allow a v3 request; see [`Role::grant`].

mod error;
mod grants;
mod key_range;
mod rights;
mod roles;
#[cfg(test)]
mod tests;
mod tokens;
mod users;

pub use error::AuthError;
pub use key_range::KeyRange;
pub use rights::Access;
pub use roles::{Grant, Permissions, Role};
pub use tokens::{TokenChange, TokenHash, Tokens};
pub use users::{User, check_password};

use crate::strict::Strict as _;
use std::collections::BTreeMap;

/// The role that may do everything, and the user who always has it.
pub const ROOT: &str = "root";

/// The role of requests without credentials.
pub const GUEST: &str = "guest";

/// Upper bound of [`Auth::bytes`]. Every change writes the whole state to the log.
const BYTES_MAX: usize = 1 << 20;

/// Users, roles, and whether authentication is enabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Auth {
    /// Number of changes so far. A change is applied only if its revision is the next one.
    pub revision: u64,
    /// Whether requests need rights.
    pub enabled: bool,
    /// The users by name.
    pub users: BTreeMap<String, User>,
    /// The roles by name, without the role `root`.
    pub roles: BTreeMap<String, Role>,
    /// Whether a v3 client has added the role `root`. It has all rights either way.
    pub has_added_root: bool,
}

impl Auth {
    /// The revision that v3 clients see. In etcd, it begins with 1, and enabling does not increase it. So a token
    /// that an operator has signed just before stays valid.
    #[must_use]
    pub fn etcd_revision(&self) -> u64 {
        self.revision + u64::from(!self.enabled)
    }

    /// Enables authentication. Creates the role `guest` with these permissions if it does not exist.
    ///
    /// # Errors
    /// It is enabled already, or there is no user `root`.
    pub fn enable(&mut self, guest: Permissions) -> Result<(), AuthError> {
        if self.enabled {
            return Err(AuthError::AlreadyEnabled);
        }
        if !self.users.contains_key(ROOT) {
            return Err(AuthError::NoRootUser);
        }
        self.roles.entry(GUEST.to_owned()).or_insert(Role { permissions: guest, ranges: Vec::new() });
        self.enabled = true;
        Ok(())
    }

    /// Disables authentication. Users and roles remain.
    ///
    /// # Errors
    /// It is disabled already.
    pub fn disable(&mut self) -> Result<(), AuthError> {
        if !std::mem::replace(&mut self.enabled, false) {
            return Err(AuthError::AlreadyDisabled);
        }
        Ok(())
    }

    /// Returns the state after `change`, with the next revision.
    ///
    /// # Errors
    /// The error of `change`, or the state would be too large.
    pub fn changed<T, E: From<AuthError>>(
        &self,
        change: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<(Self, T), E> {
        let mut next = self.clone();
        let result = change(&mut next)?;
        if next.bytes() > BYTES_MAX {
            return Err(AuthError::TooLarge.into());
        }
        next.revision = next.revision.plus(1);
        Ok((next, result))
    }

    /// Approximate size in bytes.
    fn bytes(&self) -> usize {
        let texts = |texts: &[String]| texts.iter().map(|text| text.len() + 4).sum::<usize>();
        let users = self.users.iter().map(|(name, user)| {
            name.len() + user.password.len() + texts(user.roles.as_deref().unwrap_or_default()) + 8
        });
        let roles = self.roles.iter().map(|(name, Role { permissions, ranges })| {
            let patterns = [&permissions.read, &permissions.write];
            let patterns = patterns.map(|patterns| texts(patterns.as_deref().unwrap_or_default()));
            let ranges =
                ranges.iter().map(|grant| grant.keys.start.len() + grant.keys.range_end().len() + 12);
            name.len() + patterns.into_iter().chain(ranges).sum::<usize>() + 8
        });
        users.sum::<usize>() + roles.sum::<usize>()
    }
}
