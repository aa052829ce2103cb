//! Changes of roles.

use super::key_range::KeyRange;
use super::{Auth, AuthError, GUEST, ROOT};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The text of a pattern. It is shared, because each change of a role copies all its patterns.
pub type Pattern = Arc<str>;

/// A role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// The keys that its users may access.
    pub permissions: Permissions,
    /// Rights of the v3 API that no pattern can express, or for which a pattern would allow more.
    pub ranges: Vec<Grant>,
}

/// A right to a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The keys.
    pub keys: KeyRange,
    /// Whether they may be read and watched.
    pub read: bool,
    /// Whether they may be changed.
    pub write: bool,
}

/// Patterns of keys. `None` is an empty list that has never been changed: the API shows it as
/// `null`, as etcd does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    /// The keys that may be read and watched.
    pub read: Option<Vec<Pattern>>,
    /// The keys that may be changed.
    pub write: Option<Vec<Pattern>>,
}

impl Permissions {
    /// The rights to read and to write the keys of these patterns.
    #[must_use]
    pub fn new(read: Option<Vec<String>>, write: Option<Vec<String>>) -> Self {
        let shared = |texts: Vec<String>| texts.into_iter().map(Pattern::from).collect();
        Self { read: read.map(shared), write: write.map(shared) }
    }

    /// The right to read and write all keys.
    #[must_use]
    pub fn all() -> Self {
        let all = || Some(vec!["/*".into()]);
        Self { read: all(), write: all() }
    }

    /// Whether there are no patterns.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        [&self.read, &self.write].into_iter().flatten().all(Vec::is_empty)
    }
}

impl Auth {
    /// Returns the permissions of a role.
    ///
    /// # Errors
    /// There is no such role.
    pub fn role(&self, name: &str) -> Result<Permissions, AuthError> {
        if name == ROOT {
            return Ok(Permissions::all());
        }
        let role = self.roles.get(name).ok_or_else(|| AuthError::NoRole(name.to_owned()))?;
        Ok(role.as_patterns())
    }

    /// Creates a role.
    ///
    /// # Errors
    /// The role exists.
    pub fn create_role(&mut self, name: &str, permissions: Permissions) -> Result<(), AuthError> {
        if name == ROOT {
            return Err(AuthError::RootRole);
        }
        if self.roles.contains_key(name) {
            return Err(AuthError::RoleExists(name.to_owned()));
        }
        self.roles.insert(name.to_owned(), Role { permissions, ranges: Vec::new() });
        Ok(())
    }

    /// Adds the permissions in `grant` to a role, then removes those in `revoke`. Returns the result.
    ///
    /// # Errors
    /// The role does not exist, has one of the permissions in `grant`, or would not change. But a guest
    /// may lose rights that it does not have: scripts for etcd take all rights from it, in several steps.
    pub fn update_role(
        &mut self,
        name: &str,
        grant: Option<&Permissions>,
        revoke: Option<&Permissions>,
    ) -> Result<Permissions, AuthError> {
        if name == ROOT {
            return Err(AuthError::RootRole);
        }
        let old = self.role(name)?;
        let mut new = old.clone();
        if let Some(grant) = grant {
            new.read = Some(add("read", new.read, grant.read.as_deref())?);
            new.write = Some(add("write", new.write, grant.write.as_deref())?);
        }
        if let Some(revoke) = revoke {
            new.read = Some(remove(new.read, revoke.read.as_deref()));
            new.write = Some(remove(new.write, revoke.write.as_deref()));
        }
        if new == old && !(name == GUEST && revoke.is_some_and(|revoke| !revoke.is_empty())) {
            return Err(AuthError::RoleUnchanged);
        }
        self.roles.update(name, |role| role.set_patterns(new.clone()));
        Ok(new)
    }

    /// Deletes a role. Users keep its name, and get the role again if it is created again.
    ///
    /// # Errors
    /// The role does not exist.
    pub fn delete_role(&mut self, name: &str) -> Result<(), AuthError> {
        if name == ROOT {
            return Err(AuthError::RootRole);
        }
        match self.roles.remove(name) {
            Some(_) => Ok(()),
            None => Err(AuthError::NoRoleToDelete(name.to_owned())),
        }
    }
}

fn add(
    access: &'static str,
    patterns: Option<Vec<Pattern>>,
    added: Option<&[Pattern]>,
) -> Result<Vec<Pattern>, AuthError> {
    let mut patterns: BTreeSet<Pattern> = patterns.unwrap_or_default().into_iter().collect();
    for pattern in added.unwrap_or_default() {
        if !patterns.insert(Arc::clone(pattern)) {
            return Err(AuthError::PermissionGranted { access, pattern: (**pattern).to_owned() });
        }
    }
    Ok(patterns.into_iter().collect())
}

fn remove(patterns: Option<Vec<Pattern>>, removed: Option<&[Pattern]>) -> Vec<Pattern> {
    let removed = removed.unwrap_or_default();
    let patterns: BTreeSet<Pattern> = patterns.unwrap_or_default().into_iter().collect();
    patterns.into_iter().filter(|pattern| !removed.contains(pattern)).collect()
}
