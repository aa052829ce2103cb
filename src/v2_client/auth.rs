//! Requests about users and roles. While authentication is enabled, they need the credentials of
//! root.

use super::builder::Client;
use super::encode;
use super::error::Error;
use super::http::Request;
use super::members::{JSON, check_status, decode};
use reqwest::Method;
use serde::{Deserialize, Serialize};

/// A user and the names of its roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The name.
    pub name: String,
    /// The names of the roles.
    pub roles: Vec<String>,
}

/// A role and its rights. A pattern is a key, or the beginning of keys followed by `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// The name.
    pub name: String,
    /// Patterns of the keys that may be read and watched.
    pub read: Vec<String>,
    /// Patterns of the keys that may be changed.
    pub write: Vec<String>,
}

/// A user with its roles in a response.
#[derive(Deserialize)]
struct UserJson {
    user: String,
    #[serde(default)]
    roles: Option<Vec<RoleJson>>,
}

/// A role in a response and in a request.
#[derive(Deserialize, Serialize)]
struct RoleJson {
    role: String,
    permissions: Permissions,
    #[serde(skip_serializing_if = "Option::is_none")]
    grant: Option<Permissions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revoke: Option<Permissions>,
}

#[derive(Default, Deserialize, Serialize)]
struct Permissions {
    kv: Patterns,
}

#[derive(Default, Deserialize, Serialize)]
struct Patterns {
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
}

/// A change of a user.
#[derive(Default, Serialize)]
struct UserChange<'a> {
    user: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    password: &'a str,
    roles: Option<()>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    grant: &'a [String],
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    revoke: &'a [String],
}

impl From<RoleJson> for Role {
    fn from(RoleJson { role, permissions, .. }: RoleJson) -> Self {
        let Patterns { read, write } = permissions.kv;
        Self { name: role, read: read.unwrap_or_default(), write: write.unwrap_or_default() }
    }
}

impl From<UserJson> for User {
    fn from(UserJson { user, roles }: UserJson) -> Self {
        Self { name: user, roles: roles.into_iter().flatten().map(|role| role.role).collect() }
    }
}

impl Client {
    /// Enables authentication. There must be a user `root`.
    pub async fn auth_enable(&self) -> Result<(), Error> {
        self.change(Method::PUT, "/v2/auth/enable".to_owned(), None).await
    }

    /// Disables authentication.
    pub async fn auth_disable(&self) -> Result<(), Error> {
        self.change(Method::DELETE, "/v2/auth/enable".to_owned(), None).await
    }

    /// Lists all users.
    pub async fn users(&self) -> Result<Vec<User>, Error> {
        #[derive(Deserialize)]
        struct List {
            users: Option<Vec<UserJson>>,
        }
        let response = self.transport.execute(&Request::get("/v2/auth/users")).await?;
        Ok(decode::<List>(&response)?.users.into_iter().flatten().map(User::from).collect())
    }

    /// Returns a user.
    pub async fn user(&self, name: &str) -> Result<User, Error> {
        let response = self.transport.execute(&Request::get(user_path(name))).await?;
        Ok(decode::<UserJson>(&response)?.into())
    }

    /// Creates a user. If the user exists, changes its password.
    pub async fn user_add(&self, name: &str, password: &str) -> Result<(), Error> {
        self.change_user(UserChange { user: name, password, ..UserChange::default() }).await
    }

    /// Deletes a user.
    pub async fn user_remove(&self, name: &str) -> Result<(), Error> {
        self.change(Method::DELETE, user_path(name), None).await
    }

    /// Gives roles to a user.
    pub async fn user_grant(&self, name: &str, roles: &[String]) -> Result<(), Error> {
        self.change_user(UserChange { user: name, grant: roles, ..UserChange::default() }).await
    }

    /// Takes roles from a user.
    pub async fn user_revoke(&self, name: &str, roles: &[String]) -> Result<(), Error> {
        self.change_user(UserChange { user: name, revoke: roles, ..UserChange::default() }).await
    }

    /// Lists all roles.
    pub async fn roles(&self) -> Result<Vec<Role>, Error> {
        #[derive(Deserialize)]
        struct List {
            roles: Option<Vec<RoleJson>>,
        }
        let response = self.transport.execute(&Request::get("/v2/auth/roles")).await?;
        Ok(decode::<List>(&response)?.roles.into_iter().flatten().map(Role::from).collect())
    }

    /// Returns a role.
    pub async fn role(&self, name: &str) -> Result<Role, Error> {
        let response = self.transport.execute(&Request::get(role_path(name))).await?;
        Ok(decode::<RoleJson>(&response)?.into())
    }

    /// Creates a role without rights.
    pub async fn role_add(&self, name: &str) -> Result<(), Error> {
        self.change_role(name, None, None).await
    }

    /// Deletes a role.
    pub async fn role_remove(&self, name: &str) -> Result<(), Error> {
        self.change(Method::DELETE, role_path(name), None).await
    }

    /// Adds the rights in `rights` to the role with its name.
    pub async fn role_grant(&self, rights: &Role) -> Result<(), Error> {
        self.change_role(&rights.name, Some(permissions(rights)), None).await
    }

    /// Takes the rights in `rights` from the role with its name.
    pub async fn role_revoke(&self, rights: &Role) -> Result<(), Error> {
        self.change_role(&rights.name, None, Some(permissions(rights))).await
    }

    async fn change_user(&self, change: UserChange<'_>) -> Result<(), Error> {
        self.change(Method::PUT, user_path(change.user), serde_json::to_string(&change).ok()).await
    }

    async fn change_role(
        &self,
        name: &str,
        grant: Option<Permissions>,
        revoke: Option<Permissions>,
    ) -> Result<(), Error> {
        let role = RoleJson { role: name.to_owned(), permissions: Permissions::default(), grant, revoke };
        self.change(Method::PUT, role_path(name), serde_json::to_string(&role).ok()).await
    }

    async fn change(&self, method: Method, path: String, body: Option<String>) -> Result<(), Error> {
        let body = body.map(|body| (JSON, body));
        let request = Request { method, body, ..Request::get(path) };
        check_status(&self.transport.execute(&request).await?)
    }
}

fn user_path(name: &str) -> String {
    format!("/v2/auth/users{}", encode::key_path(name))
}

fn role_path(name: &str) -> String {
    format!("/v2/auth/roles{}", encode::key_path(name))
}

/// An empty list is `null`, as in requests of etcd's clients.
fn permissions(Role { read, write, .. }: &Role) -> Permissions {
    let patterns = |patterns: &[String]| (!patterns.is_empty()).then(|| patterns.to_vec());
    Permissions { kv: Patterns { read: patterns(read), write: patterns(write) } }
}
