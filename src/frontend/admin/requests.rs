//! `/debug/requests`: a JSON document for `etcdctl top` and for people.

use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use hyper::StatusCode;

/// Responds to `/debug/requests`.
pub(crate) fn handle(app: &App) -> Response {
    let id = app.member.status().id;
    let member = app.member.summary().members.get(&id).map_or_default(|member| member.name.clone());
    let mut page = app.activity.page(member);
    (page.connections, page.watchers) = (app.counters.connections(), app.counters.watchers());
    let mut body = serde_json::to_vec_pretty(&page).unwrap_or_default(); // it has no key that can fail
    body.push(b'\n');
    response::json(StatusCode::OK, body.into())
}
