//! The users and roles of etcd's v3 API. Its log also contains the requests that it has refused, so
//! a replay needs its rules.

use crate::auth::{Access, ROOT};
use crate::proto::etcd::v3_request::AuthChange;
use crate::proto::etcd::{Caller, Names, Permission, Role, User};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use std::collections::BTreeMap;

/// The default of etcd's `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Users {
    pub enabled: bool,
    /// Rises with each change. A request with an older revision is refused.
    pub revision: u64,
    pub by_name: BTreeMap<String, User>,
    pub roles: BTreeMap<String, Role>,
}

/// The first key after a range of the v3 API; `None` if the range has no end.
pub(super) fn end_of(key: &[u8], range_end: &[u8]) -> Option<Vec<u8>> {
    match range_end {
        [] => Some([key, &[0]].concat()),
        [0] => None,
        end => Some(end.max(key).to_vec()),
    }
}

pub(super) fn grants(permission: &Permission, access: Access) -> bool {
    matches!((permission.kind, access), (0, Access::Read) | (1, Access::Write) | (2, _))
}

impl Users {
    pub(super) fn is_root(&self, user: &str) -> bool {
        self.by_name.get(user).is_some_and(|user| user.roles.iter().any(|role| role == ROOT))
    }

    /// Whether etcd lets the caller access a range.
    pub(super) fn allow(&self, caller: &Caller, access: Access, key: &[u8], range_end: &[u8]) -> bool {
        !self.enabled
            || (caller.auth_revision >= self.revision && self.cover(&caller.user, access, key, range_end))
    }

    /// Whether the roles of a user together cover a range.
    pub(super) fn cover(&self, user: &str, access: Access, key: &[u8], range_end: &[u8]) -> bool {
        let roles = self.by_name.get(user).into_iter().flat_map(|user| &user.roles);
        let permissions = roles.filter_map(|role| self.roles.get(role)).flat_map(|role| &role.permissions);
        let mut permissions: Vec<_> = permissions.filter(|permission| grants(permission, access)).collect();
        permissions.sort_by_key(|permission| &permission.key);
        let (mut uncovered, end) = (key.to_vec(), end_of(key, range_end));
        for permission in permissions {
            if permission.key > uncovered {
                break;
            }
            match end_of(&permission.key, &permission.range_end) {
                Some(next) if end.as_ref().is_none_or(|end| next < *end) => uncovered = uncovered.max(next),
                _ => return true,
            }
        }
        self.is_root(user)
    }

    pub(super) fn apply(&mut self, caller: &Caller, change: AuthChange) {
        if self.enabled && !self.is_root(&caller.user) {
            return;
        }
        let counts = !matches!(change, AuthChange::Enable(_));
        if self.change(change).is_some() && counts {
            self.revision += 1;
        }
    }

    /// Returns `None` if etcd refuses the change.
    fn change(&mut self, change: AuthChange) -> Option<()> {
        let enabled = self.enabled;
        let is_protected = |name: &str| enabled && name == ROOT;
        match change {
            AuthChange::Enable(_) if self.is_root(ROOT) => self.enabled = true,
            AuthChange::Disable(_) if enabled => self.enabled = false,
            AuthChange::UserAdd(new) if !new.name.is_empty() && !self.by_name.contains_key(&new.name) => {
                let mut user = User { name: new.name.clone(), options: new.options, ..User::default() };
                set_password(&mut user, &new.password, &new.hash)?;
                self.by_name.insert(new.name, user);
            }
            AuthChange::UserDelete(Names { name, .. }) if !is_protected(&name) => {
                _ = self.by_name.remove(&name)?;
            }
            AuthChange::PasswordChange(new) => {
                set_password(self.by_name.get_mut(&new.name)?, &new.password, &new.hash)?;
            }
            AuthChange::RoleGrant(Names { name, role }) if role == ROOT || self.roles.contains_key(&role) => {
                let roles = &mut self.by_name.get_mut(&name)?.roles;
                roles.insert(roles.binary_search(&role).err()?, role);
            }
            AuthChange::RoleRevoke(Names { name, role }) if !is_protected(&name) || role != ROOT => {
                let roles = &mut self.by_name.get_mut(&name)?.roles;
                roles.remove(roles.binary_search(&role).ok()?);
            }
            AuthChange::RoleAdd(Names { name, .. })
                if !name.is_empty() && !self.roles.contains_key(&name) =>
            {
                self.roles.insert(name.clone(), Role { name, permissions: Vec::new() });
            }
            AuthChange::RoleDelete(Names { name, .. }) if !is_protected(&name) => {
                self.roles.remove(&name)?;
                self.by_name.values_mut().for_each(|user| user.roles.retain(|role| *role != name));
            }
            AuthChange::PermissionGrant(Role { name, mut permissions }) => {
                let (role, new) = (self.roles.get_mut(&name)?, permissions.pop()?);
                role.permissions.retain(|old| (&old.key, &old.range_end) != (&new.key, &new.range_end));
                role.permissions.push(new);
            }
            AuthChange::PermissionRevoke(revoked) => {
                let permissions = &mut self.roles.get_mut(&revoked.role)?.permissions;
                let before = permissions.len();
                permissions.retain(|old| (&old.key, &old.range_end) != (&revoked.key, &revoked.range_end));
                return (permissions.len() < before).then_some(());
            }
            _ => return None,
        }
        Some(())
    }
}

fn set_password(user: &mut User, password: &[u8], hash: &str) -> Option<()> {
    user.password = if user.options.is_some_and(|options| options.no_password) {
        String::new()
    } else if hash.is_empty() && !password.is_empty() {
        bcrypt::hash(password, BCRYPT_COST).ok()?
    } else {
        String::from_utf8(BASE64.decode(hash).ok()?).ok()?
    };
    Some(())
}
