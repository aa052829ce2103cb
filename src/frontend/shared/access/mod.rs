//! Users and their rights.
//!
//! While authentication is disabled, every request is allowed. While it is enabled, `requirement`
//! says what each route requires. The rights are those of etcd 3.4, with these differences:
//!
//! - A guest has no rights, unless the role `guest` got some.
//! - A listing shows only nodes that the user may read. In etcd, the right to read a directory shows
//!   the values of all files in it.
//! - The response to a write does not contain the previous value if the user may not read the key.
//! - A `POST` also needs the right to the new key, not only to its directory.
//! - `/a/*` covers the directory `/a/`, but not a file `/a` that is requested as `/a/`.
//! - A guest needs a pattern that covers a whole directory to read it with `recursive=true`, as users do.
//! - A watch ends when the user loses the right to it.
//! - Statistics, metrics and `/debug/vars` require a user, and backups require root.
//! - The common name of a certificate only identifies a user if there is one name in it. In etcd, the names of
//!   its authorities count too.
//!
//! # No request is allowed by old rights
//!
//! The users and roles are a part of the replicated state, and a member may be behind the others.
//!
//! - A linearizable read is checked with the users and roles of the state that it returns.
//! - A write carries the revision of the users and roles by which it was allowed. If this is not the
//!   current one when the write is applied, the write fails, and the member checks it again.
//! - Changes of members, users and roles, and backups, are checked with the result of a linearizable
//!   read: before the body of the request is read, and again when it has arrived.
//! - A request that is not allowed is checked again with the result of a linearizable read, so that a
//!   new user can use all members at once.
//!
//! Only a read of the state of one member (`quorum=false`) is checked with the users and roles of
//! this state. If the member is cut off from the leader, both are old.
//!
//! `passwords` verifies passwords.

mod caller;
pub(crate) mod credentials;
mod keys;
pub(crate) mod passwords;
mod tries;
pub(crate) mod watch_guard;

pub(crate) use caller::{Caller, Permit, Refusal};
pub(crate) use keys::{Write, check_key, check_known_key, check_request, write};
pub(crate) use watch_guard::WatchGuard;

use super::app::App;
use super::state::ConnectionState;
use crate::api::{Backend, Consistency};
use crate::auth::Access;
use crate::frontend::admin::backup;
use crate::frontend::http::route::{AdminRoute, AuthRoute, MembersRoute, Rejection, Route};
use crate::store::{Key, REGISTRY};
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use std::borrow::Cow;
use std::sync::Arc;

/// What a request needs while authentication is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Requirement {
    Nothing,
    /// Rights to the key. The handler of keys checks them.
    Key,
    /// The credentials of any user.
    User,
    /// The right to write discovery tokens.
    Tokens,
    /// The role root.
    Root,
}

/// Returns what a route requires. There is no default, so that nobody can forget it for a new route.
fn requirement(route: &Route) -> Requirement {
    match route {
        Route::Keys(_) => Requirement::Key,
        // Clients ask for the members before they send credentials.
        Route::Members(
            MembersRoute::List | MembersRoute::Leader | MembersRoute::Unknown | MembersRoute::MissingId,
        )
        | Route::Machines
        | Route::Leader
        | Route::Admin(AdminRoute::Config | AdminRoute::Machines | AdminRoute::Machine(_))
        | Route::Auth(AuthRoute::IsEnabled | AuthRoute::InvalidPath)
        | Route::Version
        | Route::Health
        | Route::Live
        | Route::Ready
        | Route::OkToStop
        | Route::WebPage(_) => Requirement::Nothing,
        Route::StatsStore
        | Route::StatsSelf
        | Route::StatsLeader
        | Route::MemberStatus
        | Route::Metrics
        | Route::DebugVars => Requirement::User,
        Route::NewToken => Requirement::Tokens,
        Route::Members(MembersRoute::Change)
        | Route::Admin(AdminRoute::ChangeConfig | AdminRoute::Remove(_))
        | Route::Auth(
            AuthRoute::Enable
            | AuthRoute::Disable
            | AuthRoute::Users
            | AuthRoute::User(_)
            | AuthRoute::Roles
            | AuthRoute::Role(_),
        )
        | Route::DebugRequests
        | Route::LogLevel
        | Route::Migration
        | Route::Upgrade
        | Route::Backup => Requirement::Root,
    }
}

/// Checks whether a request is allowed. The handler of keys checks its requests itself.
pub(crate) async fn check<B: Backend>(
    app: &App<B>,
    route: Route,
    request: &Request<Incoming>,
    connection: &ConnectionState,
) -> Result<Route, Rejection> {
    let requirement = requirement(&route);
    if matches!(requirement, Requirement::Nothing | Requirement::Key) {
        return Ok(route);
    }
    let auth = if needs_newest_rights(&route, request.method(), request.uri().query()) {
        let view = app.backend.read(Consistency::Linearizable).await;
        view.map(|view| Arc::clone(&view.summary.auth)).map_err(|error| reject(&error.into()))?
    } else if !app.backend.knows_users() {
        let reason = "this member does not know the users of the cluster yet; /readyz says what it waits for";
        return Err(Rejection::NotPermitted(StatusCode::SERVICE_UNAVAILABLE, reason.to_owned()));
    } else {
        app.backend.auth_if_changed(0).unwrap_or_default()
    };
    if !auth.enabled {
        return Ok(route);
    }
    let is_allowed = |permit: &Permit| match requirement {
        Requirement::Nothing | Requirement::Key => true,
        Requirement::User => permit.is_user(),
        Requirement::Tokens => permit.allows(Access::Write, REGISTRY.as_bytes(), false),
        Requirement::Root => permit.is_root(),
    };
    let checked = Caller::of(request, connection).check(app, auth, is_allowed).await;
    checked.map(|_| route).map_err(|refusal| reject(&refusal))
}

/// Checks again whether a request comes from root, after its body has arrived: the client may have
/// sent it slowly, and may have lost its rights meanwhile.
pub(crate) async fn check_root_again<B: Backend>(
    app: &App<B>,
    request: &Request<Incoming>,
    connection: &ConnectionState,
) -> Result<(), Refusal> {
    let auth = Arc::clone(&app.backend.read(Consistency::Linearizable).await?.summary.auth);
    if auth.enabled {
        Caller::of(request, connection).check(app, auth, Permit::is_root).await?;
    }
    Ok(())
}

/// Whether the response may contain more than the state of this member, or changes something. Old
/// rights must not allow that.
fn needs_newest_rights(route: &Route, method: &Method, query: Option<&str>) -> bool {
    match route {
        Route::Backup => !backup::reads_own_state(query),
        Route::NewToken => true,
        _ => !matches!(*method, Method::GET | Method::HEAD),
    }
}

fn reject(refusal: &Refusal) -> Rejection {
    let (status, reason) = refusal.describe();
    Rejection::NotPermitted(status, reason)
}

/// The path of a key, as patterns see it: `/a/*` covers the directory `/a` only if the request ends
/// with a slash.
fn path(key: &Key, slash: bool) -> Cow<'_, [u8]> {
    if !slash || key.is_root() {
        return Cow::Borrowed(key.as_bytes());
    }
    Cow::Owned([key.as_bytes(), b"/"].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::http::route::route;

    #[test]
    fn each_route_has_its_requirement() {
        for (method, path, expected) in [
            (Method::GET, "/v2/keys/a", Requirement::Key),
            (Method::GET, "/0123456789abcdef0123456789abcdef", Requirement::Key),
            (Method::GET, "/v2/members", Requirement::Nothing),
            (Method::POST, "/v2/members", Requirement::Root),
            (Method::POST, "/v2/members/1/promote", Requirement::Root),
            (Method::DELETE, "/v2/members/1", Requirement::Root),
            (Method::GET, "/v2/admin/config", Requirement::Nothing),
            (Method::PUT, "/v2/admin/config", Requirement::Root),
            (Method::DELETE, "/v2/admin/machines/a", Requirement::Root),
            (Method::GET, "/v2/auth/enable", Requirement::Nothing),
            (Method::PUT, "/v2/auth/enable", Requirement::Root),
            (Method::GET, "/v2/auth/users", Requirement::Root),
            (Method::GET, "/v2/auth/roles/r", Requirement::Root),
            (Method::GET, "/v2/backup", Requirement::Root),
            (Method::GET, "/new", Requirement::Tokens),
            (Method::GET, "/metrics", Requirement::User),
            (Method::PUT, "/config/local/log", Requirement::Root),
            (Method::GET, "/debug/requests", Requirement::Root),
            (Method::GET, "/health", Requirement::Nothing),
            (Method::GET, "/readyz", Requirement::Nothing),
        ] {
            assert_eq!(requirement(&route(&method, path, None).unwrap()), expected, "{method} {path}");
        }
    }
}
