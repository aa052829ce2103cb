//! Flags of etcd that have no effect here. A flag is ignored with a warning if nobody misses its
//! effect, and rejected if the operator relies on it.

use super::flag::{Effect, Flag, Group, also};
use crate::server::config::cli::draft::Draft;

const fn hidden(name: &'static str, value: &'static str, since: &'static str, effect: Effect) -> Flag {
    Flag { name, variables: &[], value, default: "", since, group: Group::Hidden, help: "", effect }
}

const fn ignored(name: &'static str, value: &'static str, since: &'static str, why: &'static str) -> Flag {
    hidden(name, value, since, Effect::Ignored(why))
}

const fn rejected(name: &'static str, value: &'static str, since: &'static str, why: &'static str) -> Flag {
    hidden(name, value, since, Effect::Rejected(why))
}

fn must(condition: bool, error: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(error.to_owned()) }
}

/// Accepts the targets that mean the journal or stderr, because a missing log file is noticed too late.
fn log_outputs(_: &mut Draft, targets: &str) -> Result<(), String> {
    let is_stderr = |target: &str| ["default", "stderr", "systemd/journal"].contains(&target.trim());
    must(targets.split(',').all(is_stderr), "quorate logs to stderr, so redirect that")
}

const OBSOLETE: &str = "newer versions of etcd ignore it, too";
const V3: &str = "it is for the v3 API";
const NO_BOLT: &str = "it is for bbolt, which quorate does not use";
const NO_PROXY: &str = "quorate does not run as a proxy";
const FILES: &str = "quorate removes old files itself";
const HISTORY: &str = "-history-events limits the history";
const COMPARED: &str = "members always compare their states";
const NO_TRACES: &str = "quorate sends no traces";
const NO_LOG_FILES: &str = "quorate writes no log files";
const TOKENS: &str = "every member accepts the tokens of quorate";
const SLOW: &str = "quorate reports slow requests itself";
const TIMEOUTS: &str = "quorate chooses its timeouts itself";

const CERTIFICATES: &str = "create certificates with `quorate cert` instead";
const NO_PEERS: &str = "use -initial-cluster or -discovery";

pub(super) static ETCD_FLAGS: &[Flag] = &[
    // Accepted only with a value that describes what Quorate does.
    hidden("pre-vote", "", "3.4", Effect::Switch(|_, on| must(on, "quorate always uses pre-votes"))),
    hidden("log-outputs", "TARGETS", "3.4", Effect::Text(log_outputs)),
    hidden("log-output", "TARGETS", "3.4", Effect::Text(log_outputs)),
    hidden(
        "proxy",
        "MODE",
        "2.3",
        Effect::Text(|_, v| must(v == "off", "quorate does not run as a proxy, only \"off\" is supported")),
    ),
    // Versions 2.0 and later ignore these, too.
    ignored("cluster-active-size", "N", "0.4", OBSOLETE),
    ignored("cluster-remove-delay", "S", "0.4", OBSOLETE),
    ignored("cluster-sync-interval", "S", "0.4", OBSOLETE),
    ignored("config", "FILE", "0.4", "use -config-file"),
    ignored("force", "", "0.4", OBSOLETE),
    ignored("max-result-buffer", "N", "0.4", OBSOLETE),
    ignored("max-retry-attempts", "N", "0.4", OBSOLETE),
    ignored("peer-heartbeat-interval", "MS", "0.4", "use -heartbeat-interval"),
    ignored("peer-election-timeout", "MS", "0.4", "use -election-timeout"),
    ignored("retry-interval", "S", "0.4", OBSOLETE),
    ignored("snapshot", "", "0.4", OBSOLETE),
    also(ignored("v", "", "0.4", "use -log-level"), &["ETCD_VERBOSE"]),
    also(ignored("vv", "", "0.4", "use -log-level"), &["ETCD_VERY_VERBOSE"]),
    also(ignored("vvv", "", "0.4", "use -log-level"), &["ETCD_VERY_VERY_VERBOSE"]),
    ignored("http-read-timeout", "S", "0.4", TIMEOUTS),
    ignored("http-write-timeout", "S", "0.4", TIMEOUTS),
    ignored("trace", "PATTERN", "0.4", OBSOLETE),
    ignored("graphite-host", "HOST", "0.4", "/metrics has the measurements"),
    ignored("cpuprofile", "FILE", "0.4", "quorate contains no profiler"),
    // Versions 2.x and 3.x.
    ignored("enable-pprof", "", "2.3", "quorate contains no profiler"),
    ignored("max-snapshots", "N", "2.3", FILES),
    ignored("max-wals", "N", "2.3", FILES),
    ignored("log-package-levels", "LEVELS", "2.3", "use -log-level warn,quorate::http=debug"),
    ignored("proxy-failure-wait", "MS", "2.3", NO_PROXY),
    ignored("proxy-refresh-interval", "MS", "2.3", NO_PROXY),
    ignored("proxy-dial-timeout", "MS", "2.3", NO_PROXY),
    ignored("proxy-write-timeout", "MS", "2.3", NO_PROXY),
    ignored("proxy-read-timeout", "MS", "2.3", NO_PROXY),
    ignored("experimental-auto-compaction-retention", "HOURS", "2.3", HISTORY),
    ignored("auto-compaction-retention", "TIME", "3.4", HISTORY),
    ignored("auto-compaction-mode", "MODE", "3.4", HISTORY),
    ignored("auth-token", "KIND", "3.4", TOKENS),
    ignored("bcrypt-cost", "N", "3.4", "quorate hashes passwords with argon2id"),
    ignored("logger", "NAME", "3.4", "-log-format selects the format"),
    ignored("metrics", "KIND", "3.4", "/metrics always has all measurements"),
    ignored(
        "initial-election-tick-advance",
        "",
        "3.4",
        "quorate chooses the time of the first election itself",
    ),
    ignored("max-txn-ops", "N", "3.4", V3),
    ignored("enable-grpc-gateway", "", "3.4", V3),
    ignored("grpc-keepalive-min-time", "TIME", "3.4", V3),
    ignored("grpc-keepalive-interval", "TIME", "3.4", V3),
    ignored("grpc-keepalive-timeout", "TIME", "3.4", V3),
    ignored("backend-batch-interval", "TIME", "3.4", NO_BOLT),
    ignored("backend-batch-limit", "N", "3.4", NO_BOLT),
    ignored("experimental-backend-bbolt-freelist-type", "TYPE", "3.4", NO_BOLT),
    ignored("experimental-compaction-batch-limit", "N", "3.4", V3),
    ignored("experimental-corrupt-check-time", "TIME", "3.4", COMPARED),
    ignored("experimental-initial-corrupt-check", "", "3.4", COMPARED),
    ignored(
        "experimental-enable-lease-checkpoint",
        "",
        "3.4",
        "a new leader always knows the remaining TTLs",
    ),
    ignored(
        "experimental-enable-lease-checkpoint-persist",
        "",
        "3.4",
        "a new leader always knows the remaining TTLs",
    ),
    ignored("experimental-enable-v2v3", "PREFIX", "3.4", "quorate has no v3 store"),
    ignored(
        "experimental-peer-skip-client-san-verification",
        "",
        "3.4",
        "members always check the hosts in certificates",
    ),
    ignored("experimental-warning-apply-duration", "TIME", "3.4", SLOW),
    ignored("experimental-watch-progress-notify-interval", "TIME", "3.4", V3),
    ignored("unsafe-no-fsync", "", "3.4", "quorate always calls fsync"),
    ignored("backend-bbolt-freelist-type", "TYPE", "3.5", NO_BOLT),
    ignored("enable-log-rotation", "", "3.5", NO_LOG_FILES),
    ignored("log-rotation-config-json", "JSON", "3.5", NO_LOG_FILES),
    ignored("self-signed-cert-validity", "YEARS", "3.5", "`quorate cert --days` sets the validity"),
    ignored("socket-reuse-address", "", "3.5", "quorate always reuses addresses"),
    ignored("socket-reuse-port", "", "3.5", "a port belongs to a single member"),
    ignored("raft-read-timeout", "TIME", "3.5", TIMEOUTS),
    ignored("raft-write-timeout", "TIME", "3.5", TIMEOUTS),
    ignored("v2-deprecation", "PHASE", "3.5", "quorate keeps the v2 API"),
    ignored("experimental-bootstrap-defrag-threshold-megabytes", "MB", "3.5", NO_BOLT),
    ignored("experimental-compact-hash-check-enabled", "", "3.5", COMPARED),
    ignored("experimental-compact-hash-check-time", "TIME", "3.5", COMPARED),
    ignored("experimental-compaction-sleep-interval", "TIME", "3.5", V3),
    ignored("experimental-enable-distributed-tracing", "", "3.5", NO_TRACES),
    ignored("experimental-distributed-tracing-address", "ADDRESS", "3.5", NO_TRACES),
    ignored("experimental-distributed-tracing-instance-id", "ID", "3.5", NO_TRACES),
    ignored("experimental-distributed-tracing-sampling-rate", "N", "3.5", NO_TRACES),
    ignored("experimental-distributed-tracing-service-name", "NAME", "3.5", NO_TRACES),
    ignored("experimental-downgrade-check-time", "TIME", "3.5", V3),
    ignored("experimental-max-learners", "N", "3.5", "quorate does not limit the number of learners"),
    ignored("experimental-memory-mlock", "", "3.5", "quorate does not lock its memory"),
    ignored("experimental-snapshot-catchup-entries", "N", "3.5", "-log-bytes-min sets the size of the log"),
    ignored("experimental-stop-grpc-service-on-defrag", "", "3.5", V3),
    ignored("experimental-txn-mode-write-with-shared-buffer", "", "3.5", V3),
    ignored(
        "experimental-wait-cluster-ready-timeout",
        "TIME",
        "3.5",
        "requests always wait until the member is ready",
    ),
    ignored("experimental-warning-unary-request-duration", "TIME", "3.5", SLOW),
    // The operator relies on these.
    rejected("peers", "HOSTS", "0.4", NO_PEERS),
    rejected("peers-file", "FILE", "0.4", NO_PEERS),
    rejected("auto-tls", "", "3.4", CERTIFICATES),
    rejected("peer-auto-tls", "", "3.4", CERTIFICATES),
    rejected("discovery-proxy", "URL", "2.3", "the discovery service must be reached directly"),
    rejected("wal-dir", "DIR", "2.3", "the log is always in -data-dir"),
    rejected("listen-client-http-urls", "URLS", "3.5", "use -listen-client-urls"),
    rejected("experimental-v3demo", "", "2.3", "quorate has only the v2 API"),
    rejected("experimental-gRPC-addr", "ADDRESS", "2.3", "quorate has only the v2 API"),
];
