//! The right that each route requires.

use crate::auth::Access;
use crate::frontend::admin::backup;
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::route::{AdminRoute, AuthRoute, MembersRoute, Rejection, Route};
use crate::frontend::shared::access::{Caller, Permit, Refusal};
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use crate::member::Consistency;
use crate::store::REGISTRY;
use hyper::{Method, Request, StatusCode};
use std::sync::Arc;

/// What a request needs while authentication is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Requirement {
    Nothing,
    /// Rights to the key. The handler passes `gate`, which checks them.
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
        Route::Keys(_) | Route::Gateway | Route::Undo => Requirement::Key,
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
        | Route::Live(_)
        | Route::Ready(_)
        | Route::OkToStop
        | Route::WebPage(_) => Requirement::Nothing,
        Route::StatsStore
        | Route::StatsSelf
        | Route::StatsLeader
        | Route::MemberStatus
        | Route::Metrics
        | Route::DebugV3(_)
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
        | Route::Archive
        | Route::Limits
        | Route::Healing
        | Route::Backup => Requirement::Root,
    }
}

/// Checks whether a request is allowed. The handler of keys checks its requests itself.
pub(crate) async fn check(
    app: &App,
    route: Route,
    request: &Request<Incoming>,
    connection: &ConnectionState,
) -> Result<Route, Rejection> {
    let requirement = requirement(&route);
    // The operator has opened a port for metrics so that they need no credentials. In etcd 3, they never do.
    // A member that waits for its disk shows only its alarm, as `/health` does.
    let has_open_metrics = app.config.apis.is_etcd3 || app.member.waits_for_disk();
    let is_open = connection.is_monitor() || has_open_metrics && matches!(route, Route::Metrics);
    if is_open || matches!(requirement, Requirement::Nothing | Requirement::Key) {
        return Ok(route);
    }
    let auth = if needs_newest_rights(&route, request.method(), request.uri().query()) {
        let view = app.member.read(Consistency::Linearizable).await;
        view.map(|view| Arc::clone(&view.summary.auth)).map_err(|error| reject(&error.into()))?
    } else if !app.member.knows_users() {
        let reason = crate::frontend::admin::advice::USERS_UNKNOWN;
        return Err(Rejection::NotPermitted(StatusCode::SERVICE_UNAVAILABLE, reason.to_owned()));
    } else {
        app.member.auth_if_changed(0).unwrap_or_default()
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

/// Whether the response may contain more than the state of this member, or changes something. Old
/// rights must not allow that.
fn needs_newest_rights(route: &Route, method: &Method, query: Option<&str>) -> bool {
    match route {
        Route::Backup => !backup::reads_own_state(query),
        Route::NewToken | Route::Archive => true,
        _ => !matches!(*method, Method::GET | Method::HEAD),
    }
}

fn reject(refusal: &Refusal) -> Rejection {
    let (status, reason) = refusal.describe();
    Rejection::NotPermitted(status, reason)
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
            (Method::GET, "/v2/archive", Requirement::Root),
            (Method::PUT, "/v2/healing", Requirement::Root),
            (Method::PUT, "/v2/limits", Requirement::Root),
            (Method::POST, "/v2/undo", Requirement::Key),
            (Method::GET, "/new", Requirement::Tokens),
            (Method::GET, "/metrics", Requirement::User),
            (Method::PUT, "/config/local/log", Requirement::Root),
            (Method::GET, "/debug/requests", Requirement::Root),
            (Method::GET, "/debug/v3/keys", Requirement::User),
            (Method::GET, "/health", Requirement::Nothing),
            (Method::GET, "/readyz", Requirement::Nothing),
        ] {
            assert_eq!(requirement(&route(&method, path, None).unwrap()), expected, "{method} {path}");
        }
    }
}
