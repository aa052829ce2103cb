//! `/v2/status`: what this member knows about itself and its cluster, as one JSON document. The web
//! page reads it from every member. etcd does not have it.
//!
//! With `?member=ID`, this member fetches the document of another one through the peer port, because
//! that member may serve only the clients on its own machine. Both have the same users, so only this
//! one checks the client.
//!
//! Numbers of requests count since the process started, and only those to this member. Times are in
//! seconds. IDs are hexadecimal, as in `/v2/members`.

use super::advice::{self, Advice};
use super::parameters::Failure;
use super::v3_lists::Availability;
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::readiness::{is_healthy, readiness};
use crate::frontend::shared::statistics::counters::{
    BOUNDED_BUCKETS, Counters, FAILURE_STATUSES, RequestKind,
};
use crate::member::{Member, Summary, Traffic};
use crate::replica::MemberInfo;
use crate::store::ClusterTime;
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberStatus<'a> {
    id: String,
    name: &'a str,
    cluster_id: String,
    version: &'static str,
    uptime: u64,
    /// `null` if this member knows no leader.
    leader: Option<String>,
    /// How long this member has known the leader.
    leader_uptime: f64,
    term: u64,
    /// Highest log index that is known to be committed, and that is applied.
    committed: u64,
    applied: u64,
    /// The same as in `/health`.
    healthy: bool,
    /// The checks of `/health` that fail, by their names in `/readyz`.
    problems: BTreeMap<&'static str, String>,
    alarms: Vec<&'static str>,
    /// The advice for each of the `alarms`.
    alarm_advice: BTreeMap<&'static str, Advice>,
    /// Mistakes in the set-up of the cluster. They fail no health check.
    mistakes: Vec<Advice>,
    /// What an operator should know, although nothing is wrong.
    notices: Vec<String>,
    /// A fingerprint of each line of the cluster secret, separated by commas. `none` stands for connections without one.
    secret: &'a str,
    /// Why this member serves no keys.
    refusal: Option<String>,
    /// How many more voters can fail at the same time; `null` if no leader has said so.
    failures_survived: Option<u32>,
    self_healing: bool,
    /// The standbys that can take a vote now; `null` also while self-healing is off.
    ready_standbys: Option<u32>,
    /// Whether self-healing is about to replace a voter, or to add one.
    repairing: bool,
    /// The voters without which this member has found no quorum.
    awaited_voters: &'a [String],
    /// Without a quorum, the name of the member with the newest log, on which `quorate recover` would work.
    survivor: Option<&'a str>,
    /// Whether this member leads, and its discovery token belongs to another cluster.
    token_lost: bool,
    /// `X-Etcd-Index`.
    index: u64,
    keys: usize,
    keys_with_ttl: usize,
    /// Size of all keys and values.
    bytes: u64,
    /// What counts for the quota.
    used_bytes: u64,
    quota_bytes: Option<u64>,
    free_disk_bytes: Option<u64>,
    connections: u64,
    watchers: u64,
    reads: Requests,
    writes: Requests,
    /// Whether the web page offers to change keys.
    web_editing: bool,
    /// Whether this member serves `/v2/keys`.
    v2_enabled: bool,
    v3: V3Status,
    members: Vec<ListedMember<'a>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct V3Status {
    state: Availability,
    revision: i64,
    /// Clients can read and watch from this revision on.
    oldest_revision: i64,
    /// The last compaction by a client.
    compacted_revision: Option<i64>,
    /// The age of the oldest change in the history; `null` if there is none.
    history_age: Option<u64>,
    /// All keys that v3 sees, including the flat ones.
    keys: usize,
    flat_keys: usize,
    leases: usize,
}

/// Requests for keys, without watches.
#[derive(Debug, Default, Serialize)]
struct Requests {
    /// Successful requests by duration: at most 0.5 ms, at most 1 ms, and so on up to 2.048 s. The
    /// last number counts the longer ones.
    durations: [u64; BOUNDED_BUCKETS + 1],
    /// Requests that this member could not serve.
    failed: u64,
}

#[derive(Debug, Serialize)]
struct ListedMember<'a> {
    id: String,
    name: &'a str,
    #[serde(rename = "peerURLs")]
    peer_urls: &'a [String],
    #[serde(rename = "clientURLs")]
    client_urls: &'a [String],
    #[serde(rename = "isLearner")]
    is_learner: bool,
    /// Whether it is a standby that self-healing drops if it is dead.
    #[serde(rename = "isSpare")]
    is_spare: bool,
    /// Whether this member has a connection to it; `null` for this member itself, and between two standbys.
    connected: Option<bool>,
    /// Why there is none.
    #[serde(rename = "connectionError")]
    connection_error: Option<&'a str>,
    #[serde(rename = "roundTrip")]
    round_trip: Option<f64>,
}

/// Responds to `/v2/status`.
pub(crate) async fn handle(app: &App, query: Option<&str>) -> Response {
    let mut response = match find_document(app, query).await {
        Ok(document) => response::json(StatusCode::OK, document),
        Err(failure) => failure.respond(),
    };
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

async fn find_document(app: &App, query: Option<&str>) -> Result<Bytes, Failure> {
    // Released versions ignore the query, so other parameters are no error.
    let named = query.unwrap_or_default().split('&').find_map(|pair| pair.strip_prefix("member="));
    let id = named.map(|id| u64::from_str_radix(id, 16)).transpose();
    let id = id.map_err(|_| Failure::invalid("the parameter member is not a hexadecimal ID"))?;
    let Some(id) = id.filter(|id| *id != app.member.status().id) else { return Ok(document(app)) };
    match app.member.status_of(id).await {
        Ok(Some(document)) => Ok(document),
        Ok(None) => {
            Err(Failure::new(StatusCode::NOT_IMPLEMENTED, format!("member {id:x} runs an older release")))
        }
        Err(reason) => {
            Err(Failure::new(StatusCode::BAD_GATEWAY, format!("cannot ask member {id:x}: {reason}")))
        }
    }
}

/// The status of this member. It uses only what the member knows, so it never waits.
pub(crate) fn document(app: &App) -> Bytes {
    let status = app.member.status();
    let state = app.member.summary();
    let traffic = app.member.traffic();
    let healing = state.healing_settings();
    let heals = healing.is_on;
    let is_spare =
        |member: &Member| heals && state.member_infos.get(&member.id).is_some_and(MemberInfo::is_spare);
    let alarms: Vec<_> = status.alarms.iter().map(|alarm| alarm.name()).collect();
    let ready_standbys = status.reserve.filter(|_| heals).map(|reserve| reserve.standbys);
    let wastes_a_standby = healing.size == 2 && ready_standbys.is_some_and(|count| count > 0);
    let leftovers = app.member.leftovers();
    let survivor = app.member.survivor(&status);
    let clock_ahead_seconds = app.member.clock_ahead_seconds();
    let has_wrong_clock = clock_ahead_seconds != 0 && ![0, status.id].contains(&status.leader);
    let mistakes = [
        has_wrong_clock.then(|| advice::of_clock(&status.name, clock_ahead_seconds)),
        leftovers.has_flag.then_some(advice::FLAG_LEFT_OVER),
        app.member.is_refused(&status).then_some(advice::REFUSED),
        wastes_a_standby.then_some(advice::TWO_VOTERS),
        app.member.ignores_token().then_some(advice::TOKEN_IGNORED),
    ];
    let document = MemberStatus {
        id: hex(status.id),
        name: &status.name,
        cluster_id: hex(status.cluster_id),
        version: env!("CARGO_PKG_VERSION"),
        uptime: app.started.elapsed().unwrap_or_default().as_secs(),
        leader: (status.leader != 0).then(|| hex(status.leader)),
        leader_uptime: status.leader_uptime.as_secs_f64(),
        term: status.term,
        committed: status.commit,
        applied: status.applied,
        healthy: is_healthy(app, &status),
        problems: readiness(app, &status)
            .into_iter()
            .filter_map(|(name, problem)| Some((name, problem?)))
            .collect(),
        alarm_advice: alarms.iter().map(|name| (*name, advice::of_alarm(name, heals))).collect(),
        alarms,
        mistakes: mistakes.into_iter().flatten().collect(),
        notices: leftovers.lost_writes,
        secret: &app.config.secret_fingerprints,
        refusal: app.member.refusal().map(|refusal| refusal.to_string()),
        failures_survived: status.reserve.map(|reserve| reserve.failures),
        self_healing: heals,
        ready_standbys,
        repairing: status
            .outlook
            .as_ref()
            .and_then(|outlook| outlook.safety)
            .is_some_and(|safety| safety.is_repairing),
        awaited_voters: &status.awaited_voters,
        survivor: survivor.as_deref(),
        token_lost: status.has_lost_token,
        index: state.index,
        keys: state.nodes,
        keys_with_ttl: state.ttl_nodes,
        bytes: state.bytes,
        used_bytes: state.memory_bytes,
        quota_bytes: app.member.quota_bytes(),
        free_disk_bytes: status.free_disk_bytes,
        connections: app.counters.connections(),
        watchers: app.counters.watchers(),
        reads: Requests::sum(&app.counters, &[RequestKind::Get, RequestKind::QuorumGet]),
        writes: Requests::sum(&app.counters, &[RequestKind::Put, RequestKind::Post, RequestKind::Delete]),
        web_editing: app.config.web_editing,
        v2_enabled: app.config.enable_v2,
        v3: V3Status::new(&state, app.member.clock().cluster),
        members: state
            .members
            .values()
            .map(|member| ListedMember::new(member, is_spare(member), &traffic))
            .collect(),
    };
    serde_json::to_vec(&document).expect("all keys are texts").into()
}

fn hex(id: u64) -> String {
    format!("{id:x}")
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

impl<'a> ListedMember<'a> {
    fn new(member: &'a Member, is_spare: bool, traffic: &'a Traffic) -> Self {
        let peer = traffic.peers.get(&member.id);
        Self {
            id: hex(member.id),
            name: &member.name,
            peer_urls: &member.peer_urls,
            client_urls: &member.client_urls,
            is_learner: member.learner,
            is_spare,
            connected: peer.map(|peer| peer.connected),
            connection_error: peer.and_then(|peer| peer.last_error.as_deref()),
            round_trip: peer
                .filter(|peer| peer.connected && peer.receipts > 0)
                .map(|peer| peer.latency.last.as_secs_f64()),
        }
    }
}
