//! `/v2/auth`: users, roles, and the switch. The responses are those of etcd 3.4.
//!
//! `access` has checked that the request comes from root. A change is made on a copy of the current
//! state, which then replaces it. If somebody else has changed the state in the meantime, the change
//! is made again.

use crate::auth::{Auth, AuthError, Grant, Permissions, ROOT, Role, User};
use crate::frontend::http::compat::json;
use crate::frontend::http::headers::CLUSTER_ID;
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::request_body::{self, BodyError};
use crate::frontend::http::response::{self, Response};
use crate::frontend::http::route::AuthRoute;
use crate::frontend::shared::access::{self, Caller, Refusal};
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use crate::member::BackendError;
use crate::member::long_work::Work;
use bytes::{BufMut, BytesMut};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::sync::Arc;

/// The format repeats each role for each of its users.
const TOO_MANY_USERS: Failure = Failure::Invalid(
    StatusCode::BAD_REQUEST,
    "the users with their permissions exceed the size of a response; list them with `quorate ctl user list`",
);

/// A user in a request.
#[derive(Default, Deserialize)]
#[serde(default)]
struct UserBody {
    user: Option<String>,
    password: Option<String>,
    roles: Option<Vec<String>>,
    grant: Option<Vec<String>>,
    revoke: Option<Vec<String>>,
}

/// A role in a request.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RoleBody {
    role: Option<String>,
    permissions: Option<PermissionsBody>,
    grant: Option<PermissionsBody>,
    revoke: Option<PermissionsBody>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PermissionsBody {
    kv: Option<PatternsBody>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PatternsBody {
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
}

/// Why a request fails.
enum Failure {
    /// The status and message of the response.
    Invalid(StatusCode, &'static str),
    Change(AuthError),
    Refusal(Refusal),
    Body(BodyError),
}

impl From<BackendError> for Failure {
    fn from(error: BackendError) -> Self {
        Self::Refusal(error.into())
    }
}

impl From<AuthError> for Failure {
    fn from(error: AuthError) -> Self {
        Self::Change(error)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refusal(refusal)
    }
}

/// Responds to `/v2/auth`.
pub(crate) async fn handle(
    app: &App,
    route: AuthRoute,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Response {
    if route == AuthRoute::InvalidPath {
        return response::message(StatusCode::BAD_REQUEST, "Invalid path");
    }
    let mut response = match serve(app, route, request, connection).await {
        Ok((status, body)) => response::json(status, body.freeze()),
        Err(Failure::Invalid(status, text)) => response::message(status, text),
        Err(Failure::Change(error)) => response::message(status(&error), &error.to_string()),
        Err(Failure::Body(error)) => error.finish(response::message(error.status(), &error.to_string())),
        Err(Failure::Refusal(refusal)) => {
            let (status, text) = refusal.describe();
            response::message(status, &text)
        }
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Some(id) = app.cluster_id() {
        headers.insert(CLUSTER_ID, id);
    }
    response
}

async fn serve(
    app: &App,
    route: AuthRoute,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Result<(StatusCode, BytesMut), Failure> {
    let caller = &Caller::of(request, connection);
    let method = request.method().clone();
    let mut out = BytesMut::new();
    let mut status = StatusCode::OK;
    match (route, method) {
        (AuthRoute::InvalidPath, _) => {}
        (AuthRoute::IsEnabled, _) => {
            let enabled = app.member.summary().auth.enabled;
            out.put_slice(format!("{{\"enabled\":{enabled}}}\n").as_bytes());
        }
        (AuthRoute::Enable, _) => {
            let guest =
                if app.config.logins.auth_guest { Permissions::all() } else { Permissions::default() };
            change(app, caller, |auth| auth.enable(guest.clone())).await?;
            tracing::warn!(
                "authentication was enabled. Without TLS, everybody who can listen to the network can read the passwords"
            );
        }
        (AuthRoute::Disable, _) => {
            change(app, caller, Auth::disable).await?;
            tracing::warn!("authentication was disabled: everybody can read and change all keys");
        }
        (route @ (AuthRoute::Users | AuthRoute::Roles), _) => {
            let (auth, bytes_max) =
                (Arc::clone(&app.member.summary().auth), app.config.limits.client_memory_bytes / 2);
            let list = move |_: &_| match route {
                AuthRoute::Users => users(&auth, bytes_max).ok_or(TOO_MANY_USERS),
                _ => Ok(roles(&auth)),
            };
            out = app.compute(connection, Work::Long, list).await?;
        }
        (AuthRoute::User(name), Method::GET) => {
            let auth = &app.member.summary().auth;
            let user = auth.user(&name)?;
            // As in etcd, a role that does not exist is an error here, but not in the list of users.
            for role in user.roles.iter().flatten() {
                auth.role(role)?;
            }
            write_user(&mut out, auth, &name, &user);
            out.put_u8(b'\n');
        }
        (AuthRoute::User(name), Method::PUT) => {
            let (created, user) =
                put_user(app, caller, &name, read_json(app, request, connection).await?).await?;
            status = created;
            out.put_slice(b"{\"user\":");
            json::string(&mut out, name.as_bytes());
            out.put_slice(b",\"roles\":");
            write_texts(&mut out, user.roles.as_deref());
            out.put_slice(b"}\n");
        }
        (AuthRoute::User(name), _) => change(app, caller, |auth| auth.delete_user(&name)).await?,
        (AuthRoute::Role(name), Method::GET) => {
            write_role(&mut out, &app.member.summary().auth, &name, &app.member.summary().auth.role(&name)?);
            out.put_u8(b'\n');
        }
        (AuthRoute::Role(name), Method::PUT) => {
            let (created, permissions) =
                put_role(app, caller, &name, read_json(app, request, connection).await?).await?;
            status = created;
            write_role(&mut out, &app.member.summary().auth, &name, &permissions);
            out.put_u8(b'\n');
        }
        (AuthRoute::Role(name), _) => change(app, caller, |auth| auth.delete_role(&name)).await?,
    }
    Ok((status, out))
}

/// Changes the users and roles.
async fn change<T>(
    app: &App,
    caller: &Caller,
    change: impl Fn(&mut Auth) -> Result<T, AuthError>,
) -> Result<T, Failure> {
    access::change_users(app, caller, |auth| Ok(change(auth)?)).await
}

/// Creates or changes a user. As in etcd, the status of a creation is 200 if the request has roles.
async fn put_user(
    app: &App,
    caller: &Caller,
    name: &str,
    body: UserBody,
) -> Result<(StatusCode, User), Failure> {
    let invalid = |text| Err(Failure::Invalid(StatusCode::BAD_REQUEST, text));
    if body.user.as_deref().unwrap_or_default() != name {
        return invalid("User JSON name does not match the name in the URL");
    }
    let has_roles = body.roles.as_ref().is_some_and(|roles| !roles.is_empty());
    let [grant, revoke] = [body.grant, body.revoke].map(Option::unwrap_or_default);
    let updates = !grant.is_empty() || !revoke.is_empty();
    if updates && has_roles {
        return invalid("User JSON contains both roles and grant/revoke");
    }
    let password = match body.password.filter(|password| !password.is_empty()) {
        None => None,
        Some(password) => Some(access::hash_password::<Failure>(app, password).await?),
    };
    change(app, caller, |auth| {
        let creates = has_roles || (!updates && !auth.users.contains_key(name));
        if creates {
            let user = auth.create_user(name, password.clone(), body.roles.clone())?;
            return Ok((if has_roles { StatusCode::OK } else { StatusCode::CREATED }, user));
        }
        if password.is_some() {
            auth.check_has_password(name)?;
        }
        Ok((StatusCode::OK, auth.update_user(name, password.clone(), &grant, &revoke)?))
    })
    .await
}

async fn put_role(
    app: &App,
    caller: &Caller,
    name: &str,
    body: RoleBody,
) -> Result<(StatusCode, Permissions), Failure> {
    let invalid = |text| Err(Failure::Invalid(StatusCode::BAD_REQUEST, text));
    if body.role.as_deref().unwrap_or_default() != name {
        return invalid("Role JSON name does not match the name in the URL");
    }
    let permissions = |body: Option<PermissionsBody>| {
        let patterns = body.unwrap_or_default().kv.unwrap_or_default();
        Permissions::new(patterns.read, patterns.write)
    };
    let given = permissions(body.permissions);
    let [grant, revoke] = [body.grant, body.revoke].map(|body| body.map(|body| permissions(Some(body))));
    let is_empty = |permissions: &Option<Permissions>| permissions.as_ref().is_none_or(Permissions::is_empty);
    if is_empty(&grant) && is_empty(&revoke) {
        change(app, caller, |auth| auth.create_role(name, given.clone())).await?;
        return Ok((StatusCode::CREATED, given));
    }
    if !given.is_empty() {
        return invalid("Role JSON contains both permissions and grant/revoke");
    }
    let updated = change(app, caller, |auth| auth.update_role(name, grant.as_ref(), revoke.as_ref())).await?;
    Ok((StatusCode::OK, updated))
}

/// Reads the body of a request, which must be a JSON object. Ignores its content type, as etcd does.
async fn read_json<T: DeserializeOwned>(
    app: &App,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Result<T, Failure> {
    let invalid = || Failure::Invalid(StatusCode::BAD_REQUEST, "Invalid JSON in request body.");
    let body = request_body::read(app, request, app.config.limits.max_body_bytes).await;
    access::check_root_again(app, request, connection).await.map_err(Failure::Refusal)?;
    let object: Map<String, Value> =
        serde_json::from_slice(&body.map_err(Failure::Body)?).map_err(|_| invalid())?;
    serde_json::from_value(Value::Object(object)).map_err(|_| invalid())
}

fn status(error: &AuthError) -> StatusCode {
    match error {
        AuthError::AlreadyEnabled
        | AuthError::AlreadyDisabled
        | AuthError::NoRootUser
        | AuthError::UserExists(_)
        | AuthError::RoleGranted { .. }
        | AuthError::RoleNotGranted { .. }
        | AuthError::RoleExists(_)
        | AuthError::PermissionGranted { .. } => StatusCode::CONFLICT,
        AuthError::RootUserNeeded | AuthError::RootRole => StatusCode::FORBIDDEN,
        AuthError::NoUser(_)
        | AuthError::NoUserToDelete(_)
        | AuthError::NoRole(_)
        | AuthError::NoRoleToDelete(_) => StatusCode::NOT_FOUND,
        AuthError::EmptyPassword(_)
        | AuthError::NoPasswordUser(_)
        | AuthError::UserUnchanged
        | AuthError::RoleUnchanged
        | AuthError::PasswordLength
        | AuthError::TooLarge
        | AuthError::EntryTooLarge => StatusCode::BAD_REQUEST,
    }
}

/// Returns `None` if the list has more than `bytes_max`.
fn users(auth: &Auth, bytes_max: usize) -> Option<BytesMut> {
    let mut out = BytesMut::new();
    let users: Vec<_> = auth.users.keys().filter_map(|name| Some((name, auth.user(name).ok()?))).collect();
    out.put_slice(b"{\"users\":");
    write_list(&mut out, (!users.is_empty()).then_some(users), |out, (name, user)| {
        if out.len() <= bytes_max {
            write_user(out, auth, name, &user);
        }
    });
    out.put_slice(b"}\n");
    (out.len() <= bytes_max).then_some(out)
}

fn roles(auth: &Auth) -> BytesMut {
    let mut out = BytesMut::new();
    let mut names: Vec<&str> = auth.roles.keys().map(String::as_str).chain([ROOT]).collect();
    names.sort_unstable();
    out.put_slice(b"{\"roles\":");
    write_list(&mut out, Some(names), |out, name| {
        write_role(out, auth, name, &auth.role(name).unwrap_or_default());
    });
    out.put_slice(b"}\n");
    out
}

/// Writes a user with the permissions of its roles. Roles that do not exist are omitted.
fn write_user(out: &mut BytesMut, auth: &Auth, name: &str, user: &User) {
    out.put_slice(b"{\"user\":");
    json::string(out, name.as_bytes());
    let roles = user.roles.iter().flatten().filter_map(|role| Some((role, auth.role(role).ok()?)));
    let roles: Vec<_> = roles.collect();
    if !roles.is_empty() {
        out.put_slice(b",\"roles\":");
        write_list(out, Some(roles), |out, (name, permissions)| write_role(out, auth, name, &permissions));
    }
    out.put_u8(b'}');
}

fn write_role(out: &mut BytesMut, auth: &Auth, name: &str, permissions: &Permissions) {
    out.put_slice(b"{\"role\":");
    json::string(out, name.as_bytes());
    out.put_slice(b",\"permissions\":{\"kv\":{\"read\":");
    write_texts(out, permissions.read.as_deref());
    out.put_slice(b",\"write\":");
    write_texts(out, permissions.write.as_deref());
    out.put_u8(b'}');
    let ranges: Vec<&Grant> = auth.roles.get(name).into_iter().flat_map(Role::other_ranges).collect();
    if !ranges.is_empty() {
        out.put_slice(b",\"ranges\":");
        write_list(out, Some(ranges), write_grant);
    }
    out.put_slice(b"}}");
}

fn write_grant(out: &mut BytesMut, Grant { keys, read, write }: &Grant) {
    out.put_slice(b"{\"key\":");
    json::string(out, &keys.start);
    out.put_slice(b",\"rangeEnd\":");
    json::string(out, keys.range_end());
    out.put_slice(format!(",\"read\":{read},\"write\":{write}}}").as_bytes());
}

fn write_texts(out: &mut BytesMut, texts: Option<&[impl AsRef<str>]>) {
    write_list(out, texts, |out, text| json::string(out, text.as_ref().as_bytes()));
}

/// Writes a JSON array, or `null`.
fn write_list<T>(
    out: &mut BytesMut,
    items: Option<impl IntoIterator<Item = T>>,
    mut write: impl FnMut(&mut BytesMut, T),
) {
    let Some(items) = items else { return out.put_slice(b"null") };
    out.put_u8(b'[');
    for (at, item) in items.into_iter().enumerate() {
        if at > 0 {
            out.put_u8(b',');
        }
        write(out, item);
    }
    out.put_u8(b']');
}
