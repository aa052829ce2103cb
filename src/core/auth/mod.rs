//! Users, roles, and the rights to keys. Both APIs share them.
//!
//! [`Auth`] is a part of the replicated state. This module has no I/O and no password hashing: it
//! only decides which rights a user has, and what a change of users and roles results in. A member
//! makes a change on a copy, and proposes the users and roles that differ in it (see `Auth::revision`).
//! So the log contains results, and this logic may differ from version to version.
//!
//! A right is a pattern: a path, or the beginning of a path followed by `*`. `/a/*` covers `/a/`
//! and everything below it, but not `/a`. `/a*` also covers `/ab`. The v3 API can also grant any
//! other range of keys. A pattern allows all that it does in the v2 API of etcd. A range allows a v2
//! request only what it would allow a v3 request; see [`Role::grant`].

mod error;
mod grants;
mod key_range;
#[cfg(test)]
mod model_tests;
mod rights;
mod roles;
mod table;
#[cfg(test)]
mod tests;
mod tokens;
mod users;

pub use error::AuthError;
pub use key_range::KeyRange;
pub use rights::Access;
pub use roles::{Grant, Pattern, Permissions, Role};
pub use table::{Size, Table};
pub use tokens::{TokenChange, TokenHash, Tokens};
pub use users::{UNKNOWN_HASH, User, check_password};

/// The role that may do everything, and the user who always has it.
pub const ROOT: &str = "root";

/// The role of requests without credentials.
pub const GUEST: &str = "guest";

/// Upper bound of all users and roles, in bytes. They must fit into one log entry, and into the first
/// record of a snapshot.
const BYTES_MAX: usize = 16 << 20;

/// Upper bound of what an ordinary change writes to the log, in bytes: one user or one role. Before command
/// version 5, that is all users and roles.
const LOGGED_BYTES_MAX: usize = 1 << 20;

/// Users, roles, and whether authentication is enabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Auth {
    /// Number of changes so far. A change is applied only if its revision is the next one.
    pub revision: u64,
    /// Whether requests need rights.
    pub enabled: bool,
    /// The users by name.
    pub users: Table<User>,
    /// The roles by name, without the role `root`.
    pub roles: Table<Role>,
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
        if !self.roles.contains_key(GUEST) {
            self.roles.insert(GUEST.to_owned(), Role { permissions: guest, ranges: Vec::new() });
        }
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
    /// The error of `change`, or the state would grow beyond a limit. An imported state may be beyond
    /// the limits already, and can then be changed in ways that need no more space.
    pub fn changed<T, E: From<AuthError>>(
        &self,
        change: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<(Self, T), E> {
        let mut next = self.clone();
        let result = change(&mut next)?;
        if next.bytes() > BYTES_MAX.max(self.bytes()) {
            return Err(AuthError::TooLarge.into());
        }
        if self.users.has_entry_outgrown(&next.users, LOGGED_BYTES_MAX)
            || self.roles.has_entry_outgrown(&next.roles, LOGGED_BYTES_MAX)
        {
            return Err(AuthError::EntryTooLarge.into());
        }
        next.revision = next.revision.strict_add(1);
        Ok((next, result))
    }

    fn bytes(&self) -> usize {
        self.users.bytes() + self.roles.bytes()
    }
}
