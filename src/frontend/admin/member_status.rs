//! `/v2/status`: what this member knows about itself and its cluster, as one JSON document. The web
//! page reads it from every member. etcd does not have it.
//!
//! With `?member=ID`, this member fetches the document of another one through the peer port, because
//! that member may serve only the clients on its own machine. Both have the same users, so only this
//! one checks the client.

use super::advice;
use super::parameters::Failure;
use super::status_document::{CallerStatus, ListedMember, MemberStatus, Requests, V3Status};
use super::v3_lists::Availability;
use crate::auth::Access;
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::access::{Caller, Permit};
use crate::frontend::shared::app::App;
use crate::frontend::shared::readiness::{is_healthy, readiness};
use crate::frontend::shared::statistics::counters::{Counters, FAILURE_STATUSES, RequestKind};
use crate::member::{Member, Status, Summary, TokenProblem, Traffic};
use crate::replica::{Condition, MemberInfo};
use crate::store::ClusterTime;
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use std::sync::atomic::Ordering;

/// Number of directories that the status lists for its caller.
const DIRECTORIES_MAX: usize = 20;

/// Responds to `/v2/status`.
pub(crate) async fn handle(app: &App, query: Option<&str>, caller: Caller) -> Response {
    let mut response = match find_document(app, query, &caller).await {
        Ok(document) => response::json(StatusCode::OK, document),
        Err(failure) => failure.respond(),
    };
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

async fn find_document(app: &App, query: Option<&str>, caller: &Caller) -> Result<Bytes, Failure> {
    let parameter = |name| query.unwrap_or_default().split('&').find_map(|pair| pair.strip_prefix(name));
    let named = parameter("member=");
    let id = named.map(|id| u64::from_str_radix(id, 16)).transpose();
    let id = id.map_err(|_| Failure::invalid("the parameter member is not a hexadecimal ID"))?;
    let Some(id) = id.filter(|id| *id != app.member.status().id) else {
        let caller = (parameter("caller=") == Some("true")).then(|| CallerStatus::new(app, caller));
        return Ok(document_for(app, caller.flatten()));
    };
    let unreachable =
        |reason| Failure::new(StatusCode::BAD_GATEWAY, format!("cannot ask member {id:x}: {reason}"));
    app.member.status_of(id).await.map_err(unreachable)
}

/// The status of this member. It uses only what the member knows, so it never waits.
pub(crate) fn document(app: &App) -> Bytes {
    document_for(app, None)
}

fn document_for(app: &App, caller: Option<CallerStatus>) -> Bytes {
    let status = app.member.status();
    let Condition { term, committed, applied, reserve, ref outlook, .. } = status.condition;
    let state = app.member.summary();
    let traffic = app.member.traffic();
    let healing = state.healing_settings();
    let heals = healing.is_on;
    let alarms: Vec<_> = status.alarms.iter().map(|alarm| alarm.name()).collect();
    let ready_standbys = reserve.filter(|_| heals).map(|reserve| reserve.standbys);
    let wastes_a_standby = healing.size == 2 && ready_standbys.is_some_and(|count| count > 0);
    let leftovers = app.member.leftovers();
    let survivor = app.member.survivor(&status);
    let clock_ahead_seconds = app.member.clock_ahead_seconds();
    let has_wrong_clock = clock_ahead_seconds != 0 && ![0, status.id].contains(&status.condition.leader);
    let (token_gone, token_notice) = match status.token_problem.as_deref() {
        Some(TokenProblem::Gone(reason)) => (Some(advice::of_gone_token(reason)), None),
        Some(TokenProblem::Unanswered(reason) | TokenProblem::NeedsPeers(reason)) => {
            (None, Some(format!("new machines need -peers to join: {reason}")))
        }
        Some(TokenProblem::Lost) | None => (None, None),
    };
    let tls_problem = app.config.listeners.tls_ports.iter().find_map(|(_, port)| port.problem());
    let mistakes = [
        has_wrong_clock.then(|| advice::of_clock(&status.name, clock_ahead_seconds)),
        leftovers.has_flag.then_some(advice::FLAG_LEFT_OVER),
        app.member.is_refused(&status).then(|| advice::of_refusal(&app.config.data_dir, heals)),
        wastes_a_standby.then_some(advice::TWO_VOTERS),
        token_gone,
        tls_problem.as_deref().map(advice::of_tls_files),
    ];
    let crowded = healing.crowded_zone(&state.member_infos).filter(|_| status.is_leader());
    let notices =
        leftovers.lost_writes.into_iter().chain(token_notice).chain(crowded.map(advice::of_crowded_zone));
    let document = MemberStatus {
        id: hex(status.id),
        name: status.name.clone(),
        cluster_id: hex(status.cluster_id),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        uptime: Some(app.started.elapsed().unwrap_or_default().as_secs()),
        peer_urls: app.config.peer_urls.clone(),
        leader: (status.condition.leader != 0).then(|| hex(status.condition.leader)),
        leader_uptime: status.leader_uptime.as_secs_f64(),
        term,
        committed,
        applied,
        failures_survived: reserve.map(|reserve| reserve.failures),
        ready_standbys,
        wanted_voters: heals.then_some(healing.size),
        repairing: outlook
            .as_ref()
            .and_then(|outlook| outlook.safety)
            .is_some_and(|safety| safety.is_repairing),
        healthy: is_healthy(app, &status),
        problems: readiness(app, &status)
            .into_iter()
            .filter_map(|(name, problem)| Some((name.to_owned(), problem?)))
            .collect(),
        alarm_advice: alarms.iter().map(|name| (*name, advice::of_alarm(name, heals))).collect(),
        alarms: alarms.into_iter().map(str::to_owned).collect(),
        mistakes: mistakes.into_iter().flatten().collect(),
        notices: notices.chain(app.passwords.failures()).collect(),
        secret: Some(app.config.secret_fingerprints.clone()),
        refusal: app.member.refusal().map(|refusal| refusal.to_string()),
        self_healing: heals,
        awaited_voters: status.awaited_voters.clone(),
        survivor_dir: (survivor.as_ref() == Some(&status.name)).then(|| app.config.data_dir.clone()),
        survivor,
        token_lost: status.has_lost_token(),
        index: state.index,
        keys: state.nodes,
        keys_with_ttl: state.ttl_nodes,
        bytes: state.bytes,
        used_bytes: Some(state.memory_bytes),
        quota_bytes: app.member.quota_bytes(),
        free_disk_bytes: status.free_disk_bytes,
        connections: app.counters.connections(),
        watchers: app.counters.watchers(),
        reads: Requests::sum(&app.counters, &[RequestKind::Get, RequestKind::QuorumGet]),
        writes: Requests::sum(&app.counters, &[RequestKind::Put, RequestKind::Post, RequestKind::Delete]),
        web_editing: app.config.browsers.web_editing,
        v2_enabled: app.config.apis.enable_v2,
        v3: Some(V3Status::new(&state, app.member.clock().cluster)),
        members: state
            .members
            .values()
            .map(|member| ListedMember::new(member, &state, &status, &traffic))
            .collect(),
        caller,
    };
    serde_json::to_vec(&document).expect("all keys are texts").into()
}

fn hex(id: u64) -> String {
    format!("{id:x}")
}

impl CallerStatus {
    /// `None` if only a newer state than that of this member has the caller's password.
    fn new(app: &App, caller: &Caller) -> Option<Self> {
        let auth = &app.member.summary().auth;
        if !auth.enabled {
            return Some(Self { user: String::new(), directories: vec![String::new()] });
        }
        let permit = caller.known_permit(app, auth)?;
        Some(Self { user: permit.user()?.to_owned(), directories: readable_directories(&permit) })
    }
}

fn readable_directories(permit: &Permit) -> Vec<String> {
    let is_readable = |dir: &&str| permit.allows(Access::Read, format!("{dir}/").as_bytes(), true);
    if is_readable(&"") {
        return vec![String::new()];
    }
    let ranges = permit.auth.ranges(permit.user(), Access::Read).unwrap_or_default();
    let paths = ranges.iter().filter(|keys| keys.start.starts_with(b"/") && !keys.range_end().is_empty());
    let directories = paths.filter_map(|keys| Some(str::from_utf8(&keys.start).ok()?.trim_end_matches('/')));
    // Each check visits all permissions of the user, so the limit comes first.
    directories.take(DIRECTORIES_MAX).filter(is_readable).map(str::to_owned).collect()
}

impl V3Status {
    fn new(state: &Summary, now: ClusterTime) -> Self {
        Self {
            state: Availability::of(state),
            revision: state.revision,
            oldest_revision: state.oldest_revision,
            compacted_revision: (state.compacted > 0).then_some(state.compacted),
            history_age: state.oldest_revision_time.map(|time| now.0.saturating_sub(time.0) / 1000),
            keys: state.pairs,
            flat_keys: state.flat_keys,
            leases: state.leases,
        }
    }
}

impl Requests {
    fn sum(counters: &Counters, kinds: &[RequestKind]) -> Self {
        let mut sum = Self::default();
        for &kind in kinds {
            let counters = &counters.requests[kind as usize];
            for (total, bucket) in sum.durations.iter_mut().zip(&counters.buckets) {
                *total += bucket.load(Ordering::Relaxed);
            }
            for (status, failed) in FAILURE_STATUSES.iter().zip(&counters.failed) {
                // Other statuses are caused by the client, such as 404 for a key that does not exist.
                if *status >= 500 {
                    sum.failed += failed.load(Ordering::Relaxed);
                }
            }
        }
        sum
    }
}

impl ListedMember {
    fn new(member: &Member, state: &Summary, status: &Status, traffic: &Traffic) -> Self {
        let (peer, info) = (traffic.peers.get(&member.id), state.member_infos.get(&member.id));
        let silence = status.condition.outlook.as_ref().map(|outlook| outlook.silence_of(member.id));
        let down_for = silence.filter(|time| !time.is_zero()).max(peer.and_then(|peer| peer.failing_for));
        Self {
            id: hex(member.id),
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            client_urls: member.client_urls.clone(),
            zone: info.map_or_default(|info| info.description.zone.clone()),
            is_learner: member.learner,
            is_spare: state.healing_settings().is_on && info.is_some_and(MemberInfo::is_spare),
            connected: peer.map(|peer| peer.connected),
            connection_error: peer.and_then(|peer| peer.last_error.clone()),
            down_for: down_for.map(|time| time.as_secs()),
            round_trip: peer
                .filter(|peer| peer.connected && peer.receipts > 0)
                .map(|peer| peer.latency.last.as_secs_f64()),
        }
    }
}
