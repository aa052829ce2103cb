//! Makes one set of users and roles from the two that an etcd has, without opening keys to anybody
//! unless the operator chooses so.

use super::database::Database;
use super::users::{Users, grants};
use crate::auth::{Access, Auth, GUEST, Grant, KeyRange, ROOT, Role, User};
use crate::store::{Key, Node, Store};
use crate::transfer::report::list;
use std::fmt;

/// One of the two APIs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(in crate::transfer::import) enum Api {
    V2,
    V3,
}

impl fmt::Display for Api {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if *self == Self::V2 { "v2" } else { "v3" })
    }
}

/// Converts the users and roles of the v3 API.
pub(super) fn of_v3(users: &Users, warnings: &mut Vec<String>) -> Auth {
    let mut guest = format!("{GUEST}-v3");
    while users.roles.contains_key(&guest) {
        guest.push('_');
    }
    if users.roles.contains_key(GUEST) {
        warnings.push(format!(
            "the role {GUEST} is now called {guest}, because clients without a user have the role {GUEST}"
        ));
    }
    let renamed = |name: &String| if name == GUEST { guest.clone() } else { name.clone() };
    let mut auth = Auth { enabled: users.enabled, ..Auth::default() };
    for (name, user) in &users.by_name {
        let has_password = user.options.is_none_or(|options| !options.no_password);
        let password = match user.password.as_str() {
            _ if !has_password => String::new(),
            "" => crate::auth::UNKNOWN_HASH.to_owned(),
            hash => hash.to_owned(),
        };
        auth.users
            .insert(name.clone(), User { password, roles: Some(user.roles.iter().map(renamed).collect()) });
    }
    for (name, saved) in users.roles.iter().filter(|(name, _)| *name != ROOT) {
        let mut role = Role::default();
        for right in &saved.permissions {
            let keys = KeyRange::new(&right.key, &right.range_end);
            // etcd can list a range twice, and then grants both rights.
            let same = saved
                .permissions
                .iter()
                .filter(|other| (&other.key, &other.range_end) == (&right.key, &right.range_end));
            let [read, write] =
                [Access::Read, Access::Write].map(|access| same.clone().any(|other| grants(other, access)));
            if !keys.is_empty() && right.key.len() + right.range_end.len() > 0 {
                role.grant(Grant { keys, read, write });
            }
        }
        auth.roles.insert(renamed(name), role);
    }
    if auth.enabled {
        auth.roles.insert(GUEST.to_owned(), Role::default());
    }
    if auth != Auth::default() {
        // See `Auth::etcd_revision`. With a lower revision, signed tokens that a change has ended would work again.
        auth.revision = users.revision.saturating_sub(u64::from(!auth.enabled)).max(1);
        auth.has_added_root = users.roles.contains_key(ROOT);
    }
    auth
}

/// Returns the users of the API that has any. Fails if both have, unless there is a `choice`.
pub(in crate::transfer::import) fn choose_users(
    (v2, store): (Auth, &Store),
    database: &Database,
    choice: Option<Api>,
    warnings: &mut Vec<String>,
) -> Result<Auth, String> {
    let v3 = of_v3(&database.users, warnings);
    let api = match choice {
        Some(api) => api,
        None if v2.revision == 0 => Api::V3,
        None if v3.revision == 0 => Api::V2,
        None => {
            return Err(format!(
                "both APIs have their own users or roles, but Quorate has one set for all keys. v2 has {}. v3 has {}. \
                 Choose with --users v2 or --users v3; the rights of these users then also apply to the keys of the \
                 other API",
                describe(&v2),
                describe(&v3)
            ));
        }
    };
    let root = Key::root();
    let (mut kept, dropped, other, keys): (_, _, _, Vec<&[u8]>) = match api {
        Api::V2 => (v2, v3, Api::V3, database.keys.keys().map(|key| &**key).collect()),
        Api::V3 => (v3, v2, Api::V2, store.nodes_after(&root).map(Node::key).collect()),
    };
    if dropped.revision > 0 {
        warnings.push(format!("not imported from {other}: {}", describe(&dropped)));
    }
    if dropped.enabled {
        if !kept.enabled {
            return Err(format!(
                "authentication is disabled for {api}, so --users {api} would open the keys of {other} to everybody"
            ));
        }
        if kept
            .roles
            .insert(GUEST.to_owned(), Role::default())
            .is_some_and(|guest| !guest.grants().is_empty())
        {
            warnings.push(format!(
                "the role {GUEST} has lost its permissions, which would also apply to the keys of {other}"
            ));
        }
        let reaches = |user: &str, access| keys.iter().any(|key| kept.allows(Some(user), access, key, false));
        let users =
            kept.users.keys().filter(|user| reaches(user, Access::Read) || reaches(user, Access::Write));
        warnings.extend(list(&format!("users of {api} who can now access keys of {other}"), users));
    } else if kept.enabled && !keys.is_empty() {
        warnings.push(format!(
            "authentication was only enabled for {api}; now clients of {other} need permissions too"
        ));
    }
    Ok(kept)
}

fn describe(auth: &Auth) -> String {
    let parts = [list("users", auth.users.keys()), list("roles", auth.roles.keys())];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
#[test]
fn the_revision_of_the_users_continues_that_of_etcd() {
    for (enabled, revision, expected) in [(false, 40, 1), (true, 1, 1), (true, 40, 40)] {
        let users = Users { enabled, revision, ..Users::default() };
        assert_eq!(of_v3(&users, &mut Vec::new()).etcd_revision(), expected);
    }
}
