//! The routes of the server.
//!
//! Routes match the decoded path, as in etcd: `%2F` is a separator like `/`. If a path is not clean
//! (`//`, `.`, `..`), the response is a redirect to the clean path.

use super::compat::url::{clean_path, location, percent_decode};
use crate::discovery::ROOM_SUFFIX;
use crate::frontend::shared::statistics::activity::page as activity;
use crate::store::{Key, REGISTRY};
use bytes::Bytes;
use hyper::{Method, StatusCode};

/// The handler of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// `/v2/keys`, and the URLs of the discovery service, which serves keys too.
    Keys(Key),
    /// `/v2/members`.
    Members(MembersRoute),
    /// `/v2/machines`.
    Machines,
    /// `/v2/leader` of etcd 0.4.
    Leader,
    /// `/v2/admin` of etcd 0.4.
    Admin(AdminRoute),
    /// `/v2/stats/store`.
    StatsStore,
    /// `/v2/stats/self`.
    StatsSelf,
    /// `/v2/stats/leader`.
    StatsLeader,
    /// `/version`.
    Version,
    /// `/health`.
    Health,
    /// `/livez`, or one of its checks.
    Live(Option<Vec<u8>>),
    /// `/readyz`, or one of its checks.
    Ready(Option<Vec<u8>>),
    /// `/ok-to-stop`.
    OkToStop,
    /// `/v2/status`.
    MemberStatus,
    /// `/metrics`.
    Metrics,
    /// `/config/local/log`.
    LogLevel,
    /// `/debug/vars`.
    DebugVars,
    /// `/debug/requests`.
    DebugRequests,
    /// `/debug/v3`: lists for the web page.
    DebugV3(V3List),
    /// `/v2/backup`.
    Backup,
    /// `/v2/archive`: the state and the log, for a continuous backup.
    Archive,
    /// `/v2/undo`.
    Undo,
    /// `/v2/limits`: quotas and rates.
    Limits,
    /// `/v2/auth`.
    Auth(AuthRoute),
    /// `/v2/migration`: a migration from an etcd.
    Migration,
    /// `/v2/healing`.
    Healing,
    /// `/v2/upgrade`.
    Upgrade,
    /// `/v3`, `/v3beta` and `/v3alpha`: the JSON gateway.
    Gateway,
    /// `/new`: a new discovery token.
    NewToken,
    /// `/` and `/web/`: the file of the web page with this path.
    WebPage(Vec<u8>),
}

impl Route {
    /// The name in the metrics.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Keys(_) => "/v2/keys",
            Self::Members(_) => "/v2/members",
            Self::Machines => "/v2/machines",
            Self::Leader => "/v2/leader",
            Self::Admin(_) => "/v2/admin",
            Self::StatsStore | Self::StatsSelf | Self::StatsLeader => "/v2/stats",
            Self::Version => "/version",
            Self::Health | Self::Live(_) | Self::Ready(_) | Self::OkToStop => "/health",
            Self::MemberStatus => "/v2/status",
            Self::Metrics => "/metrics",
            Self::LogLevel => "/config/local/log",
            Self::DebugVars => "/debug/vars",
            Self::DebugRequests => activity::PATH,
            Self::DebugV3(_) => "/debug/v3",
            Self::Backup => "/v2/backup",
            Self::Archive => "/v2/archive",
            Self::Undo => "/v2/undo",
            Self::Limits => "/v2/limits",
            Self::Auth(_) => "/v2/auth",
            Self::Migration => "/v2/migration",
            Self::Healing => "/v2/healing",
            Self::Upgrade => "/v2/upgrade",
            Self::Gateway => activity::GATEWAY,
            Self::NewToken => "/new",
            Self::WebPage(_) => "/",
        }
    }
}

/// What a request to `/debug/v3` lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum V3List {
    Keys,
    Leases,
    History,
    Changes,
    Prefixes,
}

/// A request to `/v2/admin` of etcd 0.4.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AdminRoute {
    /// Read the cluster's configuration.
    Config,
    /// Change the cluster's configuration.
    ChangeConfig,
    /// List all members.
    Machines,
    /// Show the member with this name.
    Machine(Vec<u8>),
    /// Remove the member with this name.
    Remove(Vec<u8>),
}

/// A request to `/v2/auth`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AuthRoute {
    /// Show whether authentication is enabled.
    IsEnabled,
    /// Enable authentication.
    Enable,
    /// Disable authentication.
    Disable,
    /// List all users.
    Users,
    /// Show, change or delete the user with this name.
    User(String),
    /// List all roles.
    Roles,
    /// Show, change or delete the role with this name.
    Role(String),
    /// A path below a user or role: 400, as in etcd.
    InvalidPath,
}

/// A request to `/v2/members`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MembersRoute {
    /// List all members.
    List,
    /// Show the leader.
    Leader,
    /// Read a path below `/v2/members` that does not exist.
    Unknown,
    /// Add, change, promote or remove a member.
    Change,
    /// `PUT` or `DELETE` without an id: 405 without `Allow`, as in etcd.
    MissingId,
}

/// Why a request has no route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// `OPTIONS`, on any path: 200 without a body.
    Options,
    /// An invalid escape in the path: 400.
    BadPath,
    /// The path is not clean: 301 to the clean path with the same query.
    Moved(String),
    /// 404.
    NotFound,
    /// 405, with these methods as `Allow`.
    MethodNotAllowed(&'static str),
    /// The client lacks a right: this status and message.
    NotPermitted(StatusCode, String),
}

/// Finds the handler of a request.
pub(crate) fn route(method: &Method, path: &str, query: Option<&str>) -> Result<Route, Rejection> {
    let path = percent_decode(path.as_bytes(), false).map_err(|_| Rejection::BadPath)?;
    if method == Method::OPTIONS {
        return Err(Rejection::Options);
    }
    if !path.starts_with(b"/") {
        return Err(Rejection::BadPath);
    }
    if let Some(clean) = clean_path(&path) {
        return Err(Rejection::Moved(location(&clean, query)));
    }
    if let Some(key) = path.strip_prefix(b"/v2/keys").filter(|key| key.is_empty() || key[0] == b'/') {
        allow(method, "HEAD,GET,PUT,POST,DELETE")?;
        return key_of(b"", key).map(Route::Keys);
    }
    let get = |route| allow(method, "GET").map(|()| route);
    let get_or_head = |route| allow(method, "GET,HEAD").map(|()| route);
    match &path[..] {
        b"/v2/machines" => get_or_head(Route::Machines),
        b"/v2/leader" => get_or_head(Route::Leader),
        b"/v2/admin/config" if method == Method::PUT => Ok(Route::Admin(AdminRoute::ChangeConfig)),
        b"/v2/admin/config" => allow(method, "GET,PUT").map(|()| Route::Admin(AdminRoute::Config)),
        b"/v2/admin/machines" | b"/v2/admin/machines/" => get(Route::Admin(AdminRoute::Machines)),
        b"/v2/stats/store" => get(Route::StatsStore),
        b"/v2/stats/self" => get(Route::StatsSelf),
        b"/v2/stats/leader" => get(Route::StatsLeader),
        b"/v2/status" => get(Route::MemberStatus),
        b"/v2/backup" => allow(method, "GET,PUT").map(|()| Route::Backup),
        b"/v2/archive" => get(Route::Archive),
        b"/v2/undo" => allow(method, "GET,POST").map(|()| Route::Undo),
        b"/v2/healing" => allow(method, "GET,PUT").map(|()| Route::Healing),
        b"/v2/limits" => allow(method, "GET,PUT").map(|()| Route::Limits),
        b"/v2/auth/enable" => {
            allow(method, "GET,PUT,DELETE")?;
            Ok(Route::Auth(match *method {
                Method::PUT => AuthRoute::Enable,
                Method::DELETE => AuthRoute::Disable,
                _ => AuthRoute::IsEnabled,
            }))
        }
        b"/v2/migration" => allow(method, "GET,PUT,POST,DELETE").map(|()| Route::Migration),
        b"/v2/upgrade" => allow(method, "GET,POST").map(|()| Route::Upgrade),
        b"/version" => get(Route::Version),
        b"/health" => get(Route::Health),
        b"/livez" => get(Route::Live(None)),
        b"/readyz" => get(Route::Ready(None)),
        b"/ok-to-stop" => get(Route::OkToStop),
        b"/metrics" => Ok(Route::Metrics),
        b"/config/local/log" => allow(method, "PUT").map(|()| Route::LogLevel),
        b"/debug/vars" => get(Route::DebugVars),
        b"/debug/requests" => get(Route::DebugRequests),
        b"/debug/v3/keys" => get(Route::DebugV3(V3List::Keys)),
        b"/debug/v3/leases" => get(Route::DebugV3(V3List::Leases)),
        b"/debug/v3/history" => get(Route::DebugV3(V3List::History)),
        b"/debug/v3/changes" => get(Route::DebugV3(V3List::Changes)),
        b"/debug/v3/prefixes" => get(Route::DebugV3(V3List::Prefixes)),
        b"/new" => Ok(Route::NewToken),
        _ => subtree(method, &path),
    }
}

/// Routes the web page, and the paths that contain an id, a name or a token.
fn subtree(method: &Method, path: &[u8]) -> Result<Route, Rejection> {
    if ["/v3/", "/v3beta/", "/v3alpha/"].iter().any(|prefix| path.starts_with(prefix.as_bytes())) {
        return Ok(Route::Gateway);
    }
    if let Some(check) = path.strip_prefix(b"/livez/") {
        return allow(method, "GET").map(|()| Route::Live(Some(check.to_vec())));
    }
    if let Some(check) = path.strip_prefix(b"/readyz/") {
        return allow(method, "GET").map(|()| Route::Ready(Some(check.to_vec())));
    }
    if let Some(rest) = path.strip_prefix(b"/v2/members")
        && rest.first().is_none_or(|&byte| byte == b'/')
    {
        return members(method, rest).map(Route::Members);
    }
    if let Some(name) = path.strip_prefix(b"/v2/admin/machines/") {
        allow(method, "GET,DELETE")?;
        let name = name.to_vec();
        let removes = method == Method::DELETE;
        return Ok(Route::Admin(if removes { AdminRoute::Remove(name) } else { AdminRoute::Machine(name) }));
    }
    if (path == b"/" || path.starts_with(b"/web/")) && matches!(*method, Method::GET | Method::HEAD) {
        return Ok(Route::WebPage(path.to_vec()));
    }
    if let Some(rest) = path.strip_prefix(b"/v2/auth/users") {
        return auth(method, rest, AuthRoute::Users, AuthRoute::User);
    }
    if let Some(rest) = path.strip_prefix(b"/v2/auth/roles") {
        return auth(method, rest, AuthRoute::Roles, AuthRoute::Role);
    }
    registry(method, path)
}

/// Routes the rest of a path after `/v2/auth/users` or `/v2/auth/roles`.
fn auth(
    method: &Method,
    rest: &[u8],
    all: AuthRoute,
    one: fn(String) -> AuthRoute,
) -> Result<Route, Rejection> {
    let name = match rest {
        b"" | b"/" => return allow(method, "GET").map(|()| Route::Auth(all)),
        [b'/', name @ ..] => name.strip_suffix(b"/").unwrap_or(name),
        _ => return Err(Rejection::NotFound),
    };
    if name.contains(&b'/') {
        return Ok(Route::Auth(AuthRoute::InvalidPath));
    }
    allow(method, "GET,PUT,DELETE")?;
    Ok(Route::Auth(one(String::from_utf8_lossy(name).into_owned())))
}

/// Routes the rest of a path after `/v2/members`.
fn members(method: &Method, rest: &[u8]) -> Result<MembersRoute, Rejection> {
    allow(method, "GET,POST,DELETE,PUT")?;
    Ok(match (method == Method::GET, rest) {
        (true, b"" | b"/") => MembersRoute::List,
        (true, b"/leader") => MembersRoute::Leader,
        (true, _) => MembersRoute::Unknown,
        (false, b"" | b"/") if method != Method::POST => MembersRoute::MissingId,
        (false, _) => MembersRoute::Change,
    })
}

/// Length of a discovery token, in bytes.
const TOKEN_LEN: usize = 32;

/// Whether a path begins with `/` and a discovery token.
pub(crate) fn begins_with_token(path: &[u8]) -> bool {
    let token = path.get(1..=TOKEN_LEN);
    token.is_some_and(|token| token.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')))
}

/// Routes the discovery service: `/<token>`, `/<token>/<machine>` and `/<token>/_config/size` are
/// keys below [`REGISTRY`].
fn registry(method: &Method, path: &[u8]) -> Result<Route, Rejection> {
    if !begins_with_token(path) {
        return Err(Rejection::NotFound);
    }
    let rest = &path[1 + TOKEN_LEN..];
    match rest {
        b"" | b"/" => allow(method, "GET,HEAD,PUT")?,
        _ if rest == ROOM_SUFFIX.as_bytes() => allow(method, "GET,HEAD,PUT")?,
        b"/_config/size" => allow(method, "GET,HEAD")?,
        [b'/', machine @ ..] if !machine.contains(&b'/') => allow(method, "GET,HEAD,PUT,DELETE")?,
        _ => return Err(Rejection::NotFound),
    }
    key_of(REGISTRY.as_bytes(), &path[1..]).map(Route::Keys)
}

/// Converts a clean path to a key. Ignores a trailing slash.
fn key_of(prefix: &[u8], path: &[u8]) -> Result<Key, Rejection> {
    let mut key = [prefix, path].concat();
    if key.len() > 1 && key.ends_with(b"/") {
        key.pop();
    }
    if key.is_empty() {
        key.push(b'/');
    }
    Key::from_clean(Bytes::from(key)).ok_or(Rejection::NotFound)
}

fn allow(method: &Method, allowed: &'static str) -> Result<(), Rejection> {
    if allowed.split(',').any(|allowed| allowed == method.as_str()) {
        return Ok(());
    }
    Err(Rejection::MethodNotAllowed(allowed))
}

#[cfg(test)]
mod tests;
