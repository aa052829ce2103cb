//! Health checks: `/health` of etcd, `/livez` and `/readyz` as in Kubernetes, and `/ok-to-stop` for
//! restarts. They use only what the member knows already, so the responses never wait.

use crate::frontend::http::compat::form;
use crate::frontend::http::response::{self, Response};
use crate::frontend::http::route::Rejection;
use crate::frontend::shared::app::App;
use crate::frontend::shared::readiness::{Check, needs_cluster, readiness};
use crate::member::{Alarm, BackendError, Status};
use crate::replica::{AlarmKind, MemberInfo};
use hyper::{Method, StatusCode};
use std::fmt::Write as _;
use std::time::Duration;

/// The thread that runs Raft runs at least with each heartbeat. After this time, it is stuck.
const CORE_DELAY_MAX: Duration = Duration::from_secs(30);

/// The parameters of a health check. Unknown names and invalid pairs are ignored, as in etcd.
#[derive(Default)]
struct Query {
    excluded: Vec<Vec<u8>>,
    is_serializable: bool,
    is_verbose: bool,
}

impl Query {
    fn parse(text: Option<&str>) -> Self {
        let mut query = Self::default();
        _ = form::pairs(text.unwrap_or("").as_bytes(), |name, value| match &*name {
            b"exclude" => query.excluded.push(value.to_vec()),
            b"serializable" => query.is_serializable |= *value == *b"true",
            b"verbose" => query.is_verbose = true,
            _ => {}
        });
        query
    }

    fn excludes(&self, name: &str) -> bool {
        self.excluded.iter().any(|excluded| excluded == name.as_bytes())
    }
}

/// `/health`: whether this member accepts reads and writes, and the cluster can rely on it.
///
/// It names all alarms. With `exclude=NOSPACE`, as in etcd, a member that only lacks space is healthy:
/// it still serves reads. With `serializable=true`, so is one without a leader.
pub(crate) fn health(app: &App, query: Option<&str>) -> Response {
    let (mut status, query) = (app.member.status(), Query::parse(query));
    status.raised.retain(|alarm| !query.excludes(alarm.kind.name()));
    let mut checks = readiness(app, &status);
    checks.retain(|(name, _)| !query.excludes("NOSPACE") || !status.raised.is_empty() || *name != "writes");
    checks.retain(|(name, _)| !query.is_serializable || !needs_cluster(name));
    let healthy = checks.iter().all(|(_, problem)| problem.is_none());
    let mut body = format!(r#"{{"health":"{healthy}""#);
    let alarms = alarm_names(&status, app.config.apis.is_etcd3);
    if !alarms.is_empty() {
        _ = write!(body, r#","reason":"ALARM {}""#, alarms.join(" "));
    } else if app.config.apis.is_etcd3 && healthy {
        body.push_str(r#","reason":"""#);
    }
    body.push('}');
    if healthy {
        return response::text(StatusCode::OK, body);
    }
    body.push('\n');
    response::plain_error(StatusCode::SERVICE_UNAVAILABLE, body)
}

/// A raised alarm has etcd's name. Outside the edition for etcd 3, `RAISED` tells it from one with a cause.
fn alarm_names(status: &Status, is_etcd3: bool) -> Vec<&'static str> {
    let no_space = status.has_raised(AlarmKind::NoSpace) || (is_etcd3 && status.lacks_space());
    let of_etcd = [(Alarm::NoSpace, no_space), (Alarm::Corrupt, status.has_raised(AlarmKind::Corrupt))];
    let of_etcd =
        of_etcd.into_iter().filter(|(alarm, is_active)| *is_active && !status.alarms.contains(alarm));
    let shows_raised = !is_etcd3 && !status.raised.is_empty();
    let own = status.alarms.iter().copied().filter(|alarm| *alarm != Alarm::Raised || shows_raised);
    of_etcd.map(|(alarm, _)| alarm).chain(own).map(Alarm::name).collect()
}

/// `/readyz` and `/readyz/CHECK`: whether clients should use this member.
///
/// A lack of space does not count, as in etcd. It concerns all members at once, and a load balancer
/// would then also refuse the deletes that end it.
pub(crate) fn ready(app: &App, only: Option<&[u8]>, query: Option<&str>) -> Response {
    let (status, query) = (app.member.status(), Query::parse(query));
    let mut checks = readiness(app, &status);
    checks.retain(|(name, _)| *name != "writes");
    let first_problem = |is_part: fn(&str) -> bool| {
        checks.iter().filter(|(name, _)| is_part(name)).find_map(|(_, problem)| problem.clone())
    };
    let is_corrupt = status.alarms.contains(&Alarm::Corrupt) || status.has_raised(AlarmKind::Corrupt);
    // A standby of self-healing serves everything, and may never get a vote.
    let summary = app.member.summary();
    let is_spare = summary.healing_settings().is_on
        && summary.member_infos.get(&status.id).is_some_and(MemberInfo::is_spare);
    let is_learner = !is_spare && summary.members.get(&status.id).is_some_and(|member| member.learner);
    let checks_of_etcd = [
        ("data_corruption", is_corrupt.then(|| "alarm activated: CORRUPT".to_owned())),
        ("serializable_read", first_problem(|name| !needs_cluster(name))),
        ("linearizable_read", first_problem(|_| true)),
        ("non_learner", is_learner.then(|| "not supported for learner".to_owned())),
    ];
    if only.is_none() {
        // A probe that was written for etcd knows only etcd's names.
        let whole = |name| if needs_cluster(name) { "linearizable_read" } else { "serializable_read" };
        checks.retain(|(name, _)| !query.excludes(whole(name)));
    }
    checks.extend(checks_of_etcd);
    probe(checks, only, &query)
}

/// `/livez` and `/livez/CHECK`: whether the process works. If not, restart it.
///
/// A member that refuses clients is alive: a restart would not help.
pub(crate) fn live(app: &App, only: Option<&[u8]>, query: Option<&str>) -> Response {
    let (delay, query) = (app.member.status().core_delay, Query::parse(query));
    let problem = (delay > CORE_DELAY_MAX)
        .then(|| format!("the thread that runs Raft has been stuck for {} s", delay.as_secs()));
    let failure = app.member.end().and_then(|end| end.into_failure().err());
    let problem = failure.map(|failure| failure.to_string()).or(problem);
    // One check with two names.
    let names = ["core", "serializable_read"];
    let is_excluded = only.is_none() && names.iter().any(|name| query.excludes(name));
    let checks = names.into_iter().filter(|_| !is_excluded).map(|name| (name, problem.clone()));
    probe(checks.collect(), only, &query)
}

/// Responds with the check that the path names, or with all that are not excluded.
fn probe(mut checks: Vec<Check>, only: Option<&[u8]>, query: &Query) -> Response {
    checks.retain(|(name, _)| only.map_or(!query.excludes(name), |only| name.as_bytes() == only));
    if only.is_some() && checks.is_empty() {
        return response::not_routed(Rejection::NotFound, &Method::GET);
    }
    report(&checks, query.is_verbose)
}

/// `/ok-to-stop`: whether the cluster keeps its quorum if this member stops now.
pub(crate) fn ok_to_stop(app: &App) -> Response {
    let status = app.member.status();
    let does_not_vote = matches!(app.member.refusal(), Some(BackendError::Removed | BackendError::Corrupt));
    let has_last_copy =
        app.member.lost_directory().is_some() && status.alarms.contains(&Alarm::WritesRefused);
    let problem = if has_last_copy {
        Some("the data directory is gone, and the memory of this member may have the only copy of the keys")
    } else if status.condition.can_stop || does_not_vote {
        None
    } else if status.condition.leader == 0 {
        Some("there is no leader, so the cluster may already lack a quorum")
    } else if app.member.summary().members.len() == 1 {
        Some("this is the only member")
    } else {
        Some("the other members are not a quorum: some are down, unreachable, or have not caught up yet")
    };
    report(&[("quorum", problem.map(str::to_owned))], true)
}

/// Responds in the format of Kubernetes and etcd. A failure always has a line for each check.
fn report(checks: &[Check], is_verbose: bool) -> Response {
    let has_passed = checks.iter().all(|(_, problem)| problem.is_none());
    let mut body = String::new();
    for (name, problem) in checks.iter().filter(|_| is_verbose || !has_passed) {
        _ = match problem {
            None => writeln!(body, "[+]{name} ok"),
            Some(problem) => writeln!(body, "[-]{name} failed: {problem}"),
        };
    }
    if has_passed {
        body.push_str("ok\n");
        return response::text(StatusCode::OK, body);
    }
    response::plain_error(StatusCode::SERVICE_UNAVAILABLE, body)
}
