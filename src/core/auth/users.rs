//! Changes of users.

use super::error::PASSWORD_BYTES_MAX;
use super::{Auth, AuthError, ROOT};
use std::collections::BTreeSet;
use std::fmt;

/// A user.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The hash of the password: argon2id in the PHC format, or bcrypt for users of an etcd. Empty
    /// for a user who can only log in with a certificate.
    pub password: String,
    /// The names of the roles. `None` is an empty list that has never been changed: the API shows
    /// it as `null`, as etcd does.
    pub roles: Option<Vec<String>>,
}

impl fmt::Debug for User {
    /// Omits the hash, so that it never appears in a log.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("User").field("roles", &self.roles).finish_non_exhaustive()
    }
}

/// Checks the length of a new password.
///
/// # Errors
/// It is too long.
pub fn check_password(password: &str) -> Result<(), AuthError> {
    if password.len() <= PASSWORD_BYTES_MAX {
        return Ok(());
    }
    Err(AuthError::PasswordLength)
}

/// Stands for a hash that was left out. No password matches it. Unlike an empty hash, it can be replaced.
pub const UNKNOWN_HASH: &str = "*";

impl Auth {
    /// Returns the hash of a user's password. Tokens and watches end when it changes.
    #[must_use]
    pub fn password(&self, name: &str) -> Option<&str> {
        self.users.get(name).map(|user| user.password.as_str())
    }

    /// Checks that the password of a user can be changed.
    ///
    /// # Errors
    /// The user does not exist, or was created to log in only with a certificate.
    pub fn check_has_password(&self, name: &str) -> Result<(), AuthError> {
        match self.password(name) {
            None => Err(AuthError::NoUser(name.to_owned())),
            Some("") => Err(AuthError::NoPasswordUser(name.to_owned())),
            Some(_) => Ok(()),
        }
    }

    /// Returns a user. `root` always has the role `root`.
    ///
    /// # Errors
    /// There is no such user.
    pub fn user(&self, name: &str) -> Result<User, AuthError> {
        let user = self.users.get(name).ok_or_else(|| AuthError::NoUser(name.to_owned()))?;
        Ok(with_root_role(name, user.clone()))
    }

    /// Creates a user with the hash of a password.
    ///
    /// # Errors
    /// The user exists, or has no password.
    pub fn create_user(
        &mut self,
        name: &str,
        password: Option<String>,
        roles: Option<Vec<String>>,
    ) -> Result<User, AuthError> {
        let password = password.ok_or_else(|| AuthError::EmptyPassword(name.to_owned()))?;
        if self.users.contains_key(name) {
            return Err(AuthError::UserExists(name.to_owned()));
        }
        let user = with_root_role(name, User { password, roles });
        self.users.insert(name.to_owned(), user.clone());
        Ok(user)
    }

    /// Changes the password of a user if `password` is the hash of a new one, adds the roles in
    /// `grant`, and removes those in `revoke`.
    ///
    /// # Errors
    /// The user does not exist, has one of the roles in `grant`, lacks one in `revoke`, or would not
    /// change.
    pub fn update_user(
        &mut self,
        name: &str,
        password: Option<String>,
        grant: &[String],
        revoke: &[String],
    ) -> Result<User, AuthError> {
        let old = self.user(name)?;
        let mut roles: BTreeSet<String> = old.roles.clone().unwrap_or_default().into_iter().collect();
        let names = |role: &String| (role.clone(), name.to_owned());
        for role in grant {
            if !roles.insert(role.clone()) {
                let (role, user) = names(role);
                return Err(AuthError::RoleGranted { role, user });
            }
        }
        for role in revoke {
            if !roles.remove(role) {
                let (role, user) = names(role);
                return Err(AuthError::RoleNotGranted { role, user });
            }
        }
        let password = password.unwrap_or_else(|| old.password.clone());
        let new = User { password, roles: Some(roles.into_iter().collect()) };
        if new == old {
            return Err(AuthError::UserUnchanged);
        }
        self.users.insert(name.to_owned(), new.clone());
        Ok(new)
    }

    /// Takes a role from all users who have it.
    pub fn revoke_from_all(&mut self, role: &str) {
        let users = self.users.clone();
        for (name, _) in users.iter().filter(|(_, user)| user.roles.iter().flatten().any(|own| own == role)) {
            self.users.update(name, |user| user.roles.get_or_insert_default().retain(|own| own != role));
        }
    }

    /// Deletes a user.
    ///
    /// # Errors
    /// The user does not exist, or is `root` while authentication is enabled.
    pub fn delete_user(&mut self, name: &str) -> Result<(), AuthError> {
        if self.enabled && name == ROOT {
            return Err(AuthError::RootUserNeeded);
        }
        match self.users.remove(name) {
            Some(_) => Ok(()),
            None => Err(AuthError::NoUserToDelete(name.to_owned())),
        }
    }
}

fn with_root_role(name: &str, mut user: User) -> User {
    if name == ROOT {
        let roles = user.roles.get_or_insert_default();
        if !roles.iter().any(|role| role == ROOT) {
            roles.push(ROOT.to_owned());
        }
    }
    user
}
