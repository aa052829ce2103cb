//! Decides which keys a user may read and write.

use super::key_range::KeyRange;
use super::{Auth, GUEST, Pattern, ROOT, Role};

/// What a request does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It reads or watches the key.
    Read,
    /// It changes the key.
    Write,
}

impl Auth {
    /// Whether a user may do everything. `None` is a guest.
    #[must_use]
    pub fn is_root(&self, user: Option<&str>) -> bool {
        self.role_names(user).any(|role| role == ROOT)
    }

    /// Whether a user may access the key with this path. `None` is a guest. The path of a directory
    /// may end with a slash. With `recursive`, the user needs the right to all paths that begin with
    /// this one.
    #[must_use]
    pub fn allows(&self, user: Option<&str>, access: Access, path: &[u8], recursive: bool) -> bool {
        self.role_names(user).any(|name| {
            name == ROOT
                || self.roles.get(name).is_some_and(|role| {
                    role.patterns(access).iter().any(|pattern| covers(pattern, path, recursive))
                        || role.ranges(access).any(|keys| {
                            keys.contains(path) && (!recursive || keys.covers(&KeyRange::prefix(path)))
                        })
                })
        })
    }

    /// Whether a pattern gives a user the right to a path. Such a right allows all that it does in the
    /// v2 API of etcd.
    #[must_use]
    pub fn has_pattern(&self, user: Option<&str>, access: Access, path: &[u8]) -> bool {
        self.is_root(user)
            || self
                .roles_of(user)
                .any(|role| role.patterns(access).iter().any(|pattern| covers(pattern, path, false)))
    }

    /// Whether the rights of a user together cover a range in the notation of the v3 API.
    #[must_use]
    pub fn allows_range(&self, user: Option<&str>, access: Access, key: &[u8], range_end: &[u8]) -> bool {
        if range_end.is_empty() && !key.is_empty() {
            return self.allows(user, access, key, false);
        }
        let wanted = KeyRange::new(key, range_end);
        self.is_root(user) || self.ranges_near(user, access, &wanted).iter().any(|keys| keys.covers(&wanted))
    }

    /// The rights of a user that may overlap `wanted`, sorted and without overlaps.
    ///
    /// A user can have thousands of rights, so this skips the others. It ignores the role `root`.
    #[must_use]
    pub fn ranges_near(&self, user: Option<&str>, access: Access, wanted: &KeyRange) -> Vec<KeyRange> {
        let common = wanted.common_prefix();
        let is_near_pattern = |pattern: &&Pattern| {
            let start = pattern.strip_suffix('*').unwrap_or(pattern).as_bytes();
            // The first comparison is only a shortcut.
            let length = start.len().min(common.len());
            start[..length] == common[..length] && (wanted.start.starts_with(start) || wanted.contains(start))
        };
        let near = self.roles_of(user).flat_map(|role| {
            let patterns = role.patterns(access).iter().filter(is_near_pattern);
            let ranges = role
                .ranges(access)
                .filter(|keys| keys.contains(&wanted.start) || wanted.contains(&keys.start));
            patterns.filter_map(|pattern| KeyRange::of_pattern(pattern)).chain(ranges.cloned())
        });
        KeyRange::merged(near.collect())
    }

    /// An upper bound of the number of [`Self::ranges`], without visiting them.
    #[must_use]
    pub fn ranges_max(&self, user: Option<&str>, access: Access) -> usize {
        let count = |role: &Role| role.patterns(access).len() + role.ranges.len();
        if self.is_root(user) { 0 } else { self.roles_of(user).map(count).sum() }
    }

    /// The keys that a user may access, sorted and without overlaps. `None` for root.
    #[must_use]
    pub fn ranges(&self, user: Option<&str>, access: Access) -> Option<Vec<KeyRange>> {
        if self.is_root(user) {
            return None;
        }
        let ranges = self.roles_of(user).flat_map(|role| {
            let patterns = role.patterns(access).iter().filter_map(|pattern| KeyRange::of_pattern(pattern));
            patterns.chain(role.ranges(access).cloned())
        });
        Some(KeyRange::merged(ranges.collect()))
    }

    fn roles_of(&self, user: Option<&str>) -> impl Iterator<Item = &Role> {
        self.role_names(user).filter_map(|name| self.roles.get(name))
    }

    /// The roles of a user, also those that do not exist.
    pub fn role_names(&self, user: Option<&str>) -> impl Iterator<Item = &str> {
        let roles = user.and_then(|user| self.users.get(user)).and_then(|user| user.roles.as_deref());
        let implicit = match user {
            None => Some(GUEST),
            Some(ROOT) if self.users.contains_key(ROOT) => Some(ROOT),
            Some(_) => None,
        };
        roles.unwrap_or_default().iter().map(String::as_str).chain(implicit)
    }
}

impl Role {
    fn ranges(&self, access: Access) -> impl Iterator<Item = &KeyRange> {
        let granted = self.ranges.iter().filter(move |grant| match access {
            Access::Read => grant.read,
            Access::Write => grant.write,
        });
        granted.map(|grant| &grant.keys)
    }

    fn patterns(&self, access: Access) -> &[Pattern] {
        let patterns = match access {
            Access::Read => &self.permissions.read,
            Access::Write => &self.permissions.write,
        };
        patterns.as_deref().unwrap_or_default()
    }
}

/// Whether a pattern covers a path, or with `recursive`, all paths that begin with it.
fn covers(pattern: &str, path: &[u8], recursive: bool) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => path.starts_with(prefix.as_bytes()),
        None => !recursive && path == pattern.as_bytes(),
    }
}
