//! `/metrics`, for Prometheus. Metrics that etcd also has use etcd's names, so that its alerts and
//! dashboards work. The names of other metrics begin with `quorate_`.

use super::process::Process;
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::readiness::is_healthy;
use crate::frontend::shared::statistics::counters::{
    Counters, FAILURE_STATUSES, FIRST_BOUND, Operation, RequestKind,
};
use crate::member::{DurationCounts, Metrics, PeerTraffic, Traffic};
use crate::replica::{Newcomers, Reserve};
use crate::tls::TlsPort;
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

/// The upper bound of the first bucket of round trips, in seconds, as in etcd.
const ROUND_TRIP_FIRST_BOUND: f64 = 0.0001;

/// Whether a page has the metrics `process_*`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Process,
    /// For a host, which reports its process itself.
    Member,
}

pub(crate) async fn text(app: &App, scope: Scope) -> Result<String, String> {
    let quotas = super::limits::quotas_for_metrics(app).await;
    let mut metrics = Metrics::default();
    if app.member.waits_for_disk() {
        // It does not know the users, so anybody may read this.
        app.member.metrics(&mut metrics);
        return metrics.encode();
    }
    member(&mut metrics, app);
    healing(&mut metrics, app);
    super::backup::write_metrics(&mut metrics, app);
    operations(&mut metrics, &app.counters);
    requests(&mut metrics, &app.counters);
    app.counters.calls.write_metrics(&mut metrics);
    health_checks(&mut metrics, &app.counters);
    peers(&mut metrics, app.member.status().id, &app.member.traffic());
    if scope == Scope::Process {
        process(&mut metrics, app);
    }
    certificates(&mut metrics, &app.config.listeners.tls_ports);
    app.member.metrics(&mut metrics);
    super::limits::write_metrics(&mut metrics, app, &quotas);
    metrics.encode()
}

/// Responds to `/metrics`.
pub(crate) async fn handle(app: &App) -> Response {
    let text = match text(app, Scope::Process).await {
        Ok(text) => text,
        Err(error) => return response::message(StatusCode::INTERNAL_SERVER_ERROR, &error),
    };
    let mut response = response::text(StatusCode::OK, text);
    let content_type = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

fn count(counter: &AtomicU64) -> f64 {
    counter.load(Ordering::Relaxed) as f64
}

fn requests(metrics: &mut Metrics, counters: &Counters) {
    let by_method =
        || RequestKind::NAMES.iter().map(|method| ("method", (*method).to_owned())).zip(&counters.requests);
    metrics.counters(
        "etcd_http_received_total",
        "Requests for keys.",
        by_method().map(|(method, counters)| (vec![method], count(&counters.received))),
    );
    let failed = by_method().flat_map(|(method, counters)| {
        FAILURE_STATUSES
            .iter()
            .zip(&counters.failed)
            .map(move |(code, failed)| (vec![("code", code.to_string()), method.clone()], count(failed)))
    });
    metrics.counters("etcd_http_failed_total", "Failed requests for keys, by status.", failed);
    metrics.counter(
        "etcd_server_proposals_failed_total",
        "Writes of clients that this member could not serve.",
        counters.failed_writes() as f64,
    );
    metrics.histograms(
        "etcd_http_successful_duration_seconds",
        "Duration of successful requests for keys, except watches.",
        FIRST_BOUND,
        by_method().map(|(method, counters)| {
            let buckets = counters.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).collect();
            let sum = Duration::from_nanos(counters.nanos.load(Ordering::Relaxed));
            (vec![method], DurationCounts { buckets, sum })
        }),
    );
    metrics.counters(
        "quorate_http_requests_total",
        "Requests that are not for keys, by route and status.",
        counters.routes().into_iter().map(|((route, status), count)| {
            (vec![("route", route.to_owned()), ("code", status.to_string())], count as f64)
        }),
    );
}

fn health_checks(metrics: &mut Metrics, counters: &Counters) {
    let routes = counters.routes();
    let count = |succeeded: bool| {
        let checks =
            routes.iter().filter(|((route, status), _)| *route == "/health" && (*status == 200) == succeeded);
        checks.map(|(_, count)| count).sum::<u64>() as f64
    };
    metrics.counter("etcd_server_health_success", "Health checks that succeeded.", count(true));
    metrics.counter("etcd_server_health_failures", "Health checks that failed.", count(false));
}

fn member(metrics: &mut Metrics, app: &App) {
    let status = app.member.status();
    let state = app.member.summary();
    let is_leader = status.is_leader();
    let is_learner = state.members.get(&status.id).is_some_and(|member| member.learner);
    let mut gauge = |name, help, value: u64| metrics.gauge(name, help, value as f64);
    // A machine that forwards its clients has no member yet, and only knows whether their member is well.
    let forwards_well = app.config.diversion.as_ref().and_then(|diversion| diversion.is_well());
    gauge(
        "etcd_server_has_leader",
        "Whether a leader is known.",
        forwards_well.unwrap_or(status.condition.leader != 0).into(),
    );
    gauge("etcd_server_is_leader", "Whether this member is the leader.", is_leader.into());
    gauge("etcd_server_is_learner", "Whether this member is a learner, without a vote.", is_learner.into());
    gauge(
        "etcd_server_proposals_committed_total",
        "Highest committed log index.",
        status.condition.committed,
    );
    gauge("etcd_server_proposals_applied_total", "Highest applied log index.", status.condition.applied);
    gauge("etcd_debugging_store_watchers", "Number of watchers.", app.counters.watchers());
    gauge(
        "quorate_core_stalled",
        "Whether the thread that runs Raft, or the one that delivers events to watchers, has stalled.",
        app.member.is_stalled().into(),
    );
    gauge("quorate_healthy", "Whether /health returns 200.", is_healthy(app, &status).into());
    gauge(
        "quorate_ok_to_stop",
        "Whether the cluster keeps its quorum if this member stops.",
        status.condition.can_stop.into(),
    );
    // A follower has no figure until the first report of its leader.
    if let Some(reserve) = status
        .condition
        .reserve
        .or((status.condition.leader == 0 && forwards_well.is_none()).then(Reserve::default))
    {
        gauge(
            "quorate_failures_survived",
            "How many more voters can fail at the same time without ending the quorum.",
            reserve.failures.into(),
        );
        gauge(
            "quorate_ready_standbys",
            "Standbys to which self-healing could give a vote now.",
            reserve.standbys.into(),
        );
    }
    gauge("quorate_raft_term", "Current Raft term.", status.condition.term);
    gauge("quorate_store_index", "Current X-Etcd-Index.", state.index);
    gauge("quorate_store_nodes", "Number of keys and directories.", state.nodes as u64);
    gauge("quorate_store_bytes", "Total size of all keys and values.", state.bytes);
    gauge("quorate_store_ttl_nodes", "Number of keys and directories with a TTL.", state.ttl_nodes as u64);
    gauge(
        "quorate_history_events",
        "Number of past events that watches can start from.",
        state.events as u64,
    );
    gauge("quorate_client_connections", "Open client connections.", app.counters.connections());
    let mut counter = |name, help, value: u64| metrics.counter(name, help, value as f64);
    counter("etcd_debugging_store_expires_total", "Expired keys.", status.expired);
    counter(
        "etcd_debugging_store_watch_requests_total",
        "Watches started by clients.",
        app.counters.watches(),
    );
    counter(
        "quorate_stale_reads_total",
        "Reads that returned the state of this member because there was no leader.",
        app.counters.stale_reads(),
    );
    let id = format!("{:x}", status.id);
    metrics.gauges("etcd_server_id", "Id of this member.", [(vec![("server_id", id)], 1.0)]);
    let claimed = app.config.v3_version();
    metrics.gauges(
        "etcd_server_version",
        "Version of etcd that the v3 API reports.",
        [(vec![("server_version", claimed.server.to_owned())], 1.0)],
    );
    metrics.gauges(
        "etcd_cluster_version",
        "Version of etcd that the v3 API reports, without the patch number.",
        [(vec![("cluster_version", claimed.cluster.trim_end_matches(".0").to_owned())], 1.0)],
    );
    let version = env!("CARGO_PKG_VERSION").to_owned();
    metrics.gauges(
        "quorate_version",
        "Version of Quorate.",
        [(vec![("version", version), ("commit", crate::COMMIT.to_owned())], 1.0)],
    );
}

fn healing(metrics: &mut Metrics, app: &App) {
    let (status, state) = (app.member.status(), app.member.summary());
    let settings = state.healing_settings();
    metrics.gauge(
        "quorate_token_lost",
        "Whether this member leads, and its discovery token belongs to another cluster.",
        status.has_lost_token().into(),
    );
    metrics.gauge(
        "quorate_discovery_failing",
        "Whether this member leads, and new machines cannot find the cluster because the discovery service fails. 0 with -peers.",
        (status.lacks_discovery() && settings.newcomers != Newcomers::Closed).into(),
    );
    let voters = state.members.values().filter(|member| !member.learner).count();
    metrics.gauge(
        "quorate_wanted_voters",
        "The size of a cluster that heals itself; otherwise the number of voters.",
        if settings.is_on { settings.size } else { voters } as f64,
    );
}

fn operations(metrics: &mut Metrics, counters: &Counters) {
    for (name, help, is_read, is_failure) in [
        ("etcd_debugging_store_reads_total", "Successful reads by clients.", true, false),
        ("etcd_debugging_store_reads_failed_total", "Failed reads by clients.", true, true),
        ("etcd_debugging_store_writes_total", "Successful writes by clients.", false, false),
        ("etcd_debugging_store_writes_failed_total", "Failed writes by clients.", false, true),
    ] {
        let operations = Operation::ALL.into_iter().filter(|op| (*op == Operation::Get) == is_read);
        let samples = operations.map(|operation| {
            let (succeeded, failed) = counters.operation(operation);
            let count = if is_failure { failed } else { succeeded };
            (vec![("action", operation.name().to_owned())], count as f64)
        });
        metrics.counters(name, help, samples);
    }
}

fn peers(metrics: &mut Metrics, own_id: u64, traffic: &Traffic) {
    let connections = traffic.peers.iter().map(|(id, peer)| {
        (vec![("Local", format!("{own_id:x}")), ("Remote", format!("{id:x}"))], f64::from(peer.connected))
    });
    metrics.gauges("etcd_network_active_peers", "Whether there is a connection to a peer.", connections);
    let mut counter = |name, label, help, value: fn(&PeerTraffic) -> u64| {
        let samples =
            traffic.peers.iter().map(|(id, peer)| (vec![(label, format!("{id:x}"))], value(peer) as f64));
        metrics.counters(name, help, samples);
    };
    counter("etcd_network_peer_sent_bytes_total", "To", "Bytes sent to a peer.", |peer| peer.bytes_sent);
    counter("etcd_network_peer_received_bytes_total", "From", "Bytes received from a peer.", |peer| {
        peer.bytes_received
    });
    counter("etcd_network_peer_sent_failures_total", "To", "Connections to a peer that failed.", |peer| {
        peer.failures
    });
    metrics.histograms(
        "etcd_network_peer_round_trip_time_seconds",
        "Time from sending a message to its acknowledgement.",
        ROUND_TRIP_FIRST_BOUND,
        traffic.peers.iter().map(|(id, peer)| (vec![("To", format!("{id:x}"))], peer.round_trips.clone())),
    );
}

fn process(metrics: &mut Metrics, app: &App) {
    let Process { resident, virtual_size, cpu, open_files, max_files } = Process::read();
    let mut gauge = |name, help, value: Option<u64>| {
        if let Some(value) = value {
            metrics.gauge(name, help, value as f64);
        }
    };
    gauge("process_resident_memory_bytes", "Resident memory.", resident);
    gauge("process_virtual_memory_bytes", "Virtual memory.", virtual_size);
    gauge("process_open_fds", "Open files and sockets.", open_files);
    gauge("process_max_fds", "Limit of open files and sockets.", max_files);
    if let Some(seconds) = cpu {
        metrics.counter("process_cpu_seconds_total", "CPU time of all threads.", seconds);
    }
    metrics.counter(
        "quorate_log_dropped_lines_total",
        "Log lines that a blocked or failing output has lost.",
        count(&crate::logging::DROPPED_LINES),
    );
    let started = app.started.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    metrics.gauge("process_start_time_seconds", "Start time, in seconds since 1970.", started);
}

fn certificates(metrics: &mut Metrics, ports: &[(&str, Arc<TlsPort>)]) {
    let expiries = ports.iter().flat_map(|(name, port)| {
        port.expiries().into_iter().map(|expiry| {
            let labels = vec![("port", name.to_string()), ("file", expiry.path.display().to_string())];
            (labels, expiry.left().as_secs() as f64)
        })
    });
    metrics.gauges(
        "quorate_tls_expiry_seconds",
        "Time until a certificate or revocation list expires; 0 if it has expired.",
        expiries,
    );
    metrics.gauges(
        "quorate_tls_files_invalid",
        "Whether the TLS files have changed, but cannot be used.",
        ports
            .iter()
            .map(|(name, port)| (vec![("port", name.to_string())], f64::from(port.has_invalid_files()))),
    );
}
