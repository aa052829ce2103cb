//! Reads the users and roles of the v2 API, which etcd keeps as JSON in its directory `/2`.

use crate::auth::{Auth, Permissions, ROOT, Role, User};
use crate::store::{Key, Node, Store};
use serde::Deserialize;
use serde::de::DeserializeOwned;

#[derive(Deserialize)]
struct SavedUser {
    #[serde(default)]
    password: String,
    roles: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct SavedRole {
    permissions: SavedPermissions,
}

#[derive(Deserialize)]
struct SavedPermissions {
    kv: Patterns,
}

#[derive(Deserialize)]
struct Patterns {
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
}

/// `store` contains the whole tree of the etcd.
pub(super) fn read(store: &Store) -> Result<Auth, String> {
    let mut auth = Auth::default();
    if let Some(node) = store.node(&Key::parse(b"/2/enabled")) {
        auth.enabled = parse(node)?.1;
    }
    for node in store.children(&Key::parse(b"/2/users")) {
        let (name, SavedUser { password, roles }) = parse(&node)?;
        auth.users.insert(name, User { password, roles });
    }
    for node in store.children(&Key::parse(b"/2/roles")) {
        let (name, SavedRole { permissions }) = parse(&node)?;
        let Patterns { read, write } = permissions.kv;
        auth.roles.insert(name, Role { permissions: Permissions::new(read, write), ranges: Vec::new() });
    }
    auth.roles.remove(ROOT);
    // Members take revision 0 to mean that there never were any users.
    auth.revision = u64::from(auth != Auth::default());
    Ok(auth)
}

/// Returns the name and the value of a node.
fn parse<T: DeserializeOwned>(node: &Node) -> Result<(String, T), String> {
    let value = serde_json::from_slice(node.value().unwrap_or_default());
    let value = value.map_err(|error| format!("{} is invalid: {error}", node.path()))?;
    Ok((String::from_utf8_lossy(node.path().name()).into_owned(), value))
}
