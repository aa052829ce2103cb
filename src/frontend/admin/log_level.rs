//! `/config/local/log` of etcd: changes the log level of this member until it restarts.

use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::request_body;
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use hyper::{Request, StatusCode};
use serde::Deserialize;

/// `{"Level":"DEBUG"}`
#[derive(Deserialize)]
struct NewLevel {
    #[serde(rename = "Level")]
    level: String,
}

/// Responds to `PUT /config/local/log`.
pub(crate) async fn handle(app: &App, request: &mut Request<Incoming>) -> Response {
    let body = match request_body::read(app, request, app.config.limits.max_body_bytes).await {
        Ok(body) => body,
        Err(error) => {
            let response = response::message(error.status(), &error.to_string());
            return error.finish(response);
        }
    };
    let level = serde_json::from_slice::<NewLevel>(&body).map(|new| new.level.to_lowercase());
    let changed =
        level.map_err(|_| "Invalid json body".to_owned()).and_then(|level| crate::logging::set_level(&level));
    match changed {
        Ok(()) => response::empty(StatusCode::NO_CONTENT),
        Err(error) => response::message(StatusCode::BAD_REQUEST, &error),
    }
}
