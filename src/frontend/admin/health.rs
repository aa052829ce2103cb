//! Health checks: `/health` of etcd, `/livez` and `/readyz` as in Kubernetes, and `/ok-to-stop` for
//! restarts. They use only what the member knows already, so the responses never wait.

use crate::api::{Backend, BackendError};
use crate::frontend::http::compat::form;
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::readiness::{Check, readiness};
use hyper::StatusCode;
use std::fmt::Write as _;
use std::time::Duration;

/// The thread that runs Raft runs at least with each heartbeat. After this time, it is stuck.
const CORE_DELAY_MAX: Duration = Duration::from_secs(30);

/// `/health`: whether this member accepts reads and writes, and the cluster can rely on it.
///
/// It names all alarms. With `exclude=NOSPACE`, as in etcd, a member that only lacks space is healthy:
/// it still serves reads. With `serializable=true`, so is one without a leader.
pub(crate) fn health<B: Backend>(app: &App<B>, query: Option<&str>) -> Response {
    let (mut ignores_space, mut is_local) = (false, false);
    // Invalid pairs are ignored.
    _ = form::pairs(query.unwrap_or("").as_bytes(), |name, value| {
        ignores_space |= *name == *b"exclude" && *value == *b"NOSPACE";
        is_local |= *name == *b"serializable" && *value == *b"true";
    });
    let status = app.backend.status();
    let mut checks = readiness(app, &status);
    checks.retain(|(name, _)| !ignores_space || *name != "writes");
    checks.retain(|(name, _)| !is_local || !matches!(*name, "leader" | "caught-up"));
    let healthy = checks.iter().all(|(_, problem)| problem.is_none());
    let mut body = format!(r#"{{"health":"{healthy}""#);
    let alarms: Vec<_> = status.alarms.iter().map(|alarm| alarm.name()).collect();
    if !alarms.is_empty() {
        _ = write!(body, r#","reason":"ALARM {}""#, alarms.join(" "));
    }
    body.push('}');
    if healthy {
        return response::text(StatusCode::OK, body);
    }
    body.push('\n');
    response::plain_error(StatusCode::SERVICE_UNAVAILABLE, body)
}

/// `/readyz`: the same as `/health`, with the result of each check.
pub(crate) fn ready<B: Backend>(app: &App<B>) -> Response {
    report(&readiness(app, &app.backend.status()))
}

/// `/livez`: whether the process works. If not, restart it.
pub(crate) fn live<B: Backend>(app: &App<B>) -> Response {
    let delay = app.backend.status().core_delay;
    let problem = format!("the thread that runs Raft has been stuck for {} s", delay.as_secs());
    report(&[("core", (delay > CORE_DELAY_MAX).then_some(problem))])
}

/// `/ok-to-stop`: whether the cluster keeps its quorum if this member stops now.
pub(crate) fn ok_to_stop<B: Backend>(app: &App<B>) -> Response {
    let status = app.backend.status();
    let does_not_vote = matches!(app.backend.refusal(), Some(BackendError::Removed | BackendError::Corrupt));
    let problem = if status.can_stop || does_not_vote {
        None
    } else if status.leader == 0 {
        Some("there is no leader, so the cluster may already lack a quorum")
    } else if app.backend.summary().members.len() == 1 {
        Some("this is the only member")
    } else {
        Some("the other members are not a quorum: some are down, unreachable, or have not caught up yet")
    };
    report(&[("quorum", problem.map(str::to_owned))])
}

/// The result of each check as a line of text, in the format of Kubernetes and etcd 3.5.
fn report(checks: &[Check]) -> Response {
    let mut body = String::new();
    for (name, problem) in checks {
        _ = match problem {
            None => writeln!(body, "[+]{name} ok"),
            Some(problem) => writeln!(body, "[-]{name} failed: {problem}"),
        };
    }
    if checks.iter().all(|(_, problem)| problem.is_none()) {
        body.push_str("ok\n");
        return response::text(StatusCode::OK, body);
    }
    response::plain_error(StatusCode::SERVICE_UNAVAILABLE, body)
}
