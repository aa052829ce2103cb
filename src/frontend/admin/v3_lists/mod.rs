//! `/debug/v3`: short pages of what a user may read, for the web page and `quorate changes`.
//!
//! The v3 API cannot do this cheaply. It does not know which keys are flat, returns all leases and
//! all keys of a lease at once, and refuses a range if the user may read only a part of it.

mod changes;
mod history;
mod keys;
mod leases;
mod prefixes;
mod query;

use self::query::Query;
use crate::frontend::http::response::{self, Response};
use crate::frontend::http::route::V3List;
use crate::frontend::shared::access::{Caller, Permit};
use crate::frontend::shared::app::App;
use crate::frontend::shared::gate;
use crate::member::shares::ClientId;
use crate::member::{Consistency, Summary};
use crate::store::v3::Error;
use crate::transfer::point::now_ms;
use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use serde::Serialize;

/// Whether this member serves v3, or why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Availability {
    On,
    Off,
    Migrating,
    NotCompiled,
}

impl Availability {
    pub(super) fn of(state: &Summary) -> Self {
        if !cfg!(feature = "v3") {
            Self::NotCompiled
        } else if state.migration.as_ref().is_some_and(|migration| !migration.is_finished()) {
            Self::Migrating
        } else if state.revision == 0 {
            Self::Off
        } else {
            Self::On
        }
    }
}

/// Responds with one page, from the state of this member.
pub(crate) async fn handle(
    app: &App,
    list: V3List,
    query: Option<&str>,
    caller: Caller,
    client: ClientId,
) -> Response {
    let query = match Query::parse(list, query.unwrap_or_default()) {
        Ok(query) => query,
        Err(reason) => return response::message(StatusCode::BAD_REQUEST, &reason),
    };
    if let Some(refusal) = app.member.refusal() {
        return response::message(StatusCode::SERVICE_UNAVAILABLE, &refusal.to_string());
    }
    // A page may have to pass many hidden keys or leases of other users.
    // The thread comes before the read, so that a waiting request keeps no old state in memory.
    let thread = app.member.long_work().thread(client).await;
    // The web page asks again and again. A command asks once, and must not miss a change.
    let consistency = if query.after.is_some() { Consistency::Linearizable } else { Consistency::Local };
    let (view, permit) = match gate::read(app, &caller, consistency, Permit::is_user).await {
        Ok(allowed) => allowed,
        Err(refusal) => {
            let (status, reason) = refusal.describe();
            return response::message(status, &reason);
        }
    };
    match Availability::of(&view.summary) {
        Availability::On => {}
        Availability::NotCompiled => {
            return response::message(StatusCode::NOT_IMPLEMENTED, "this program has no v3 API");
        }
        Availability::Off | Availability::Migrating => {
            return response::message(StatusCode::SERVICE_UNAVAILABLE, &Error::NotStarted.to_string());
        }
    }
    let now = app.member.clock().cluster;
    let status = app.member.status();
    let seconds_ahead =
        if status.condition.leader == status.id { 0 } else { app.member.clock_ahead_seconds() };
    let leader_ms = now_ms().saturating_add_signed(seconds_ahead.saturating_mul(-1000));
    let page = thread.run(move |_| {
        match list {
            V3List::Keys => keys::page(&view.store, &permit, &query),
            V3List::Leases => leases::page(&view.store, &permit, &query, now),
            V3List::History => history::page(&view.store, &permit, &query, now),
            V3List::Changes => changes::page(&view.store, &permit, &query, leader_ms),
            V3List::Prefixes => prefixes::page(&view, &permit, &query),
        }
        .to_string()
    });
    match page.await {
        Ok(page) => {
            let mut response = response::json(StatusCode::OK, page.into());
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
            response
        }
        Err(error) => response::message(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}
