//! `/debug/requests`: a JSON document for `etcdctl top` and for people.

use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::member::Backend;
use hyper::StatusCode;

/// Responds to `/debug/requests`.
pub(crate) fn handle<B: Backend>(app: &App<B>) -> Response {
    let id = app.backend.status().id;
    let member = app.backend.summary().members.get(&id).map(|member| member.name.clone()).unwrap_or_default();
    let mut page = app.activity.page(member);
    (page.connections, page.watchers) = (app.counters.connections(), app.counters.watchers());
    let mut body = serde_json::to_vec_pretty(&page).unwrap_or_default(); // it has no key that can fail
    body.push(b'\n');
    response::json(StatusCode::OK, body.into())
}
