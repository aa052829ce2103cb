//! `/v2/migration`: starts and ends a migration from an etcd, for `quorate import`.
//!
//! - `GET` returns the phase and the progress. With `seconds=30`, also the events of the last 30 s
//!   and the indexes of the writes that this member forwarded in this time. With `leftBehind=true`,
//!   also warnings about what is not copied.
//! - `PUT` with `from` (client URLs of the etcd, with a user if necessary) and `also` (hidden directories) begins a migration.
//!   The body may contain them as a form.
//! - `POST` requests the cut-over; with `force=true`, even if the etcd does not answer.
//! - `DELETE` ends it, and empties the cluster.
//!
//! After the etcd has lost its data, `GET` shows `sourceLost`, and `POST` and `DELETE` need `force=true`.

use crate::frontend::http::compat::form;
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::request_body;
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::access;
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use crate::member::Consistency;
use crate::replica::{MigrationCutOver, MigrationPhase, MigrationSource, MigrationStep};
use crate::store::Event;
use crate::transfer::migration::{SOURCE_LOST, has_lost_source, is_forced, left_behind, split_credentials};
use bytes::Bytes;
use hyper::{Method, Request, StatusCode};
use serde_json::{Value, json};
use std::time::Duration;

/// Maximum number of URLs.
const URLS_MAX: usize = 16;

/// Maximum length of a URL or directory.
const TEXT_BYTES_MAX: usize = 1024;

/// Maximum size of a request body, in bytes. Enough for thousands of directories.
const BODY_BYTES_MAX: usize = 256 << 10;

/// The parameters of a request.
#[derive(Debug, Default)]
struct Parameters {
    from: Vec<String>,
    also: Vec<String>,
    /// From the user and password in a URL.
    authorization: String,
    force: bool,
    left_behind: bool,
    seconds: Option<u64>,
}

impl Parameters {
    fn parse(text: &[u8]) -> Result<Self, String> {
        let mut parameters = Self::default();
        let mut invalid = None;
        let parsed = form::pairs(text, |name, value| {
            let value = String::from_utf8_lossy(&value).into_owned();
            match &*name {
                b"from" if value.len() <= TEXT_BYTES_MAX => match split_credentials(&value) {
                    Some((url, authorization)) => {
                        parameters.from.push(url);
                        if !authorization.is_empty() {
                            parameters.authorization = authorization;
                        }
                    }
                    None => invalid = Some("a URL of the etcd is invalid".to_owned()),
                },
                b"also" if value.starts_with('/') && value.len() <= TEXT_BYTES_MAX => {
                    parameters.also.push(value);
                }
                b"force" => parameters.force = value == "true",
                b"leftBehind" => parameters.left_behind = value == "true",
                b"seconds" => parameters.seconds = value.parse().ok(),
                name => invalid = Some(format!("invalid {}: {value}", String::from_utf8_lossy(name))),
            }
        });
        parsed.map_err(|error| error.to_string())?;
        if parameters.from.len() > URLS_MAX {
            invalid = Some("too many URLs".to_owned());
        }
        invalid.map_or(Ok(parameters), Err)
    }
}

/// Responds to `/v2/migration`.
pub(crate) async fn handle(
    app: &App,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Response {
    let mut body = Bytes::new();
    if request.method() == Method::PUT {
        body = match request_body::read(app, request, BODY_BYTES_MAX).await {
            Ok(body) => body,
            Err(error) => return error.finish(response::message(error.status(), &error.to_string())),
        };
        if let Err(refusal) = access::check_root_again(app, request, connection).await {
            let (status, text) = refusal.describe();
            return response::message(status, &text);
        }
    }
    let method = request.method();
    let query = request.uri().query().unwrap_or("");
    let parameters = match Parameters::parse(&[query.as_bytes(), &body].join(&b'&')) {
        Ok(parameters) => parameters,
        Err(reason) => return response::message(StatusCode::BAD_REQUEST, &reason),
    };
    // A member that lags would let an abort discard the only copy.
    let consistency = if matches!(*method, Method::POST | Method::DELETE) {
        Consistency::Linearizable
    } else {
        Consistency::Local
    };
    let before = match app.member.read(consistency).await {
        Ok(view) => view.summary.migration.clone(),
        Err(error) => return response::message(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    };
    let phase = before.as_ref().map(|migration| migration.phase());
    let conflict = |reason: &str| response::message(StatusCode::CONFLICT, reason);
    if *method == Method::PUT {
        if parameters.from.is_empty() {
            return response::message(StatusCode::BAD_REQUEST, "the URL of the etcd is missing");
        }
        let has_users = app.member.summary().auth.enabled;
        let etcd = app.forwarder.etcd(&parameters.from, &parameters.authorization);
        if let Err(error) = async { etcd?.check(has_users).await }.await {
            return conflict(&error.to_string());
        }
    }
    let step = match *method {
        Method::PUT => MigrationStep::Begin(MigrationSource {
            urls: parameters.from.clone(),
            also: parameters.also.clone(),
            authorization: parameters.authorization,
        }),
        Method::POST | Method::DELETE if phase.is_none_or(|phase| phase == MigrationPhase::Finished) => {
            return conflict("there is no migration in progress");
        }
        Method::POST | Method::DELETE
            if !parameters.force && before.as_deref().is_some_and(has_lost_source) =>
        {
            return conflict(SOURCE_LOST);
        }
        Method::POST
            if !parameters.force && before.as_ref().is_some_and(|migration| !migration.is_complete) =>
        {
            return conflict("the keys are not copied yet");
        }
        Method::POST => MigrationStep::CutOver(MigrationCutOver { force: parameters.force }),
        Method::DELETE => MigrationStep::Abort(true),
        _ => return status(app, &parameters).await,
    };
    if let (MigrationStep::CutOver(_), Some(migration)) = (&step, &before)
        && !app.member.summary().auth.enabled
        && let Ok(etcd) = app.forwarder.etcd(&migration.from, &migration.authorization)
        && let Err(error) = etcd.check_open_cut_over(parameters.force).await
    {
        return conflict(&error.to_string());
    }
    if let Err(error) = app.member.migrate(step).await {
        return response::message(StatusCode::SERVICE_UNAVAILABLE, &error.to_string());
    }
    let now = app.member.summary().migration.clone();
    if *method == Method::PUT && now.as_ref().is_none_or(|migration| migration.from != parameters.from) {
        return conflict("only a cluster in which no key was ever written can take over the keys of an etcd");
    }
    if *method == Method::DELETE && now.as_ref().is_some_and(|migration| migration.is_finished()) {
        return conflict("this cluster has taken over meanwhile, and keeps its keys");
    }
    if now.is_some_and(|migration| parameters.also.iter().any(|key| !migration.also.contains(key)))
        && *method == Method::PUT
    {
        return conflict("the migration has begun with other hidden directories");
    }
    status(app, &Parameters::default()).await
}

async fn status(app: &App, parameters: &Parameters) -> Response {
    let view = match app.member.read(Consistency::Local).await {
        Ok(view) => view,
        Err(error) => return response::message(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    };
    let mut status = json!({ "phase": "none", "index": view.summary.index, "keys": view.summary.nodes });
    if let Some(migration) = &view.summary.migration {
        status["phase"] = match migration.phase() {
            MigrationPhase::Copying if !is_forced(migration) => "copying",
            MigrationPhase::Copying | MigrationPhase::CuttingOver => "cutting over",
            MigrationPhase::Finished => "finished",
        }
        .into();
        status["from"] = json!(migration.from);
        status["also"] = json!(migration.also);
        status["complete"] = migration.is_complete.into();
        status["report"] = migration.report.as_str().into();
        if has_lost_source(migration) {
            status["sourceLost"] = true.into();
        } else if !migration.is_finished() {
            let etcd = app.forwarder.etcd(&migration.from, &migration.authorization);
            status["etcdIndex"] = Value::Null;
            if let Ok(etcd) = etcd {
                status["etcdIndex"] = etcd.index(false).await.ok().into();
                status["etcdHasQuorum"] = etcd.has_quorum().into();
                if parameters.left_behind {
                    status["leftBehind"] = Box::pin(left_behind(&etcd, &view, &migration.also)).await.into();
                }
            }
        }
    }
    if let Some(seconds) = parameters.seconds {
        let observed = app.forwarder.index_before(Duration::from_secs(seconds));
        if view
            .summary
            .migration
            .as_ref()
            .is_some_and(|migration| migration.is_complete && !migration.is_finished())
        {
            status["startIndex"] = observed.map(|(index, _)| index).into();
            status["observedSeconds"] = observed.map_or(0, |(_, period)| period.as_secs()).into();
        }
        let since = app.member.clock().cluster.0.saturating_sub(seconds.saturating_mul(1000));
        let show = |event: &Event| json!({ "index": event.index, "action": event.action.name(), "key": event.node.path().to_string() });
        let recent = view.store.history().iter_from(0).filter(|event| event.time.0 >= since);
        status["events"] = recent.map(|event| show(event)).collect();
        status["forwarded"] = app.forwarder.recent_writes(Duration::from_secs(seconds)).into();
    }
    response::json(StatusCode::OK, format!("{status}\n").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_checked() {
        let parsed = Parameters::parse(b"from=http://a:1&from=http://b:2&also=/_x&force=true").unwrap();
        assert_eq!((parsed.from.len(), parsed.also, parsed.force), (2, vec!["/_x".to_owned()], true));
        for wrong in ["from=ftp://a", "also=x", "other=1", "from=%zz"] {
            assert!(Parameters::parse(wrong.as_bytes()).is_err(), "{wrong}");
        }
        let secret = Parameters::parse(b"from=https://me:p%2540w@a:1&from=https://b:1").unwrap();
        assert_eq!(secret.from, ["https://a:1", "https://b:1"]);
        assert_eq!(secret.authorization, "Basic bWU6cEB3"); // me:p@w
        let many = |text: &str| Parameters::parse(text.repeat(URLS_MAX + 1).as_bytes());
        assert!(many("from=http://a:1&").is_err());
        assert!(many("also=/_x&").is_ok());
    }
}
