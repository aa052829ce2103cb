//! Flags of etcd that the help text only names. Most have no effect here, and cause a warning.

use super::clients::{progress_interval, slow_request};
use super::flag::{DefaultValue, Effect, Flag, Group, also};
use crate::server::config::cli::draft::{AutoCompaction, list};

const fn hidden(name: &'static str, value: &'static str, since: &'static str, effect: Effect) -> Flag {
    Flag {
        name,
        variables: &[],
        value,
        default: DefaultValue::Described(""),
        since,
        group: Group::Hidden,
        help: "",
        effect,
    }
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

pub(super) const fn accepted(
    name: &'static str,
    value: &'static str,
    since: &'static str,
    help: &'static str,
    effect: Effect,
) -> Flag {
    Flag { help, ..hidden(name, value, since, effect) }
}

const OBSOLETE: &str = "newer versions of etcd ignore it, too";
const NO_DOWNGRADE: &str = "quorate has no downgrade protocol";
const NO_BOLT: &str = "it is for bbolt, which quorate does not use";
const NO_PROXY: &str = "quorate does not run as a proxy";
const FILES: &str = "quorate removes old files itself";
const COMPARED: &str = "members always compare their states";
const NO_TRACES: &str = "quorate sends no traces";
const ROTATION: &str = "use logrotate with copytruncate";
const SLOW: &str = "use -warning-unary-request-duration";
const TIMEOUTS: &str = "quorate chooses its timeouts itself";

const NO_PEERS: &str = "use -initial-cluster or -discovery";

pub(super) static ETCD_FLAGS: &[Flag] = &[
    accepted(
        "pre-vote",
        "",
        "3.4",
        "Always true",
        Effect::Switch(|d, on| {
            if !on {
                d.warnings
                    .push("-pre-vote=false has no effect: quorate always uses pre-votes; remove it".into());
            }
            Ok(())
        }),
    ),
    accepted(
        "log-output",
        "TARGETS",
        "3.4",
        "The same as -log-outputs",
        Effect::Text(|d, v| {
            d.config.log_outputs = list(v);
            Ok(())
        }),
    ),
    accepted(
        "listen-client-http-urls",
        "URLS",
        "3.5",
        "More URLs for -listen-client-urls",
        Effect::Text(|d, v| {
            d.http_urls = d.tcp_urls(v)?;
            Ok(())
        }),
    ),
    accepted(
        "proxy",
        "MODE",
        "2.3",
        "Must be off",
        Effect::Text(|_, v| {
            // YAML tools rewrite off as false.
            must(["off", "false"].contains(&v), "quorate does not run as a proxy, only \"off\" is supported")
        }),
    ),
    // Versions 2.0 and later ignore these, too.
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
    ignored("log-package-levels", "LEVELS", "2.3", "use -log-level warn,quorate::frontend=debug"),
    ignored("proxy-failure-wait", "MS", "2.3", NO_PROXY),
    ignored("proxy-refresh-interval", "MS", "2.3", NO_PROXY),
    ignored("proxy-dial-timeout", "MS", "2.3", NO_PROXY),
    ignored("proxy-write-timeout", "MS", "2.3", NO_PROXY),
    ignored("proxy-read-timeout", "MS", "2.3", NO_PROXY),
    ignored("experimental-auto-compaction-retention", "HOURS", "2.3", "-v3-history-bytes limits the history"),
    accepted(
        "auto-compaction-retention",
        "TIME",
        "3.4",
        "The member warns if -v3-history-bytes keeps less history than this. It does not drop older revisions earlier",
        Effect::Text(|d, v| {
            d.retention = Some(AutoCompaction::parse(v)?);
            Ok(())
        }),
    ),
    accepted(
        "auto-compaction-mode",
        "MODE",
        "3.4",
        "With revision, -auto-compaction-retention is a number of revisions",
        Effect::Text(|d, v| {
            d.retains_revisions = v == "revision";
            must(d.retains_revisions || v == "periodic", "it must be periodic or revision")
        }),
    ),
    ignored("bcrypt-cost", "N", "3.4", "quorate hashes passwords with argon2id"),
    ignored("logger", "NAME", "3.4", "-log-format selects the format"),
    ignored("metrics", "KIND", "3.4", "/metrics always has all measurements"),
    ignored(
        "initial-election-tick-advance",
        "",
        "3.4",
        "quorate chooses the time of the first election itself",
    ),
    ignored("grpc-keepalive-min-time", "TIME", "3.4", "clients may send pings at any rate"),
    ignored("backend-batch-interval", "TIME", "3.4", NO_BOLT),
    ignored("backend-batch-limit", "N", "3.4", NO_BOLT),
    ignored("experimental-backend-bbolt-freelist-type", "TYPE", "3.4", NO_BOLT),
    ignored("experimental-compaction-batch-limit", "N", "3.4", NO_BOLT),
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
    ignored("experimental-enable-v2v3", "PREFIX", "3.4", "v2 and v3 always share their keys"),
    ignored("experimental-warning-apply-duration", "TIME", "3.4", SLOW),
    accepted(
        "experimental-watch-progress-notify-interval",
        "DURATION",
        "3.4",
        "The same as -watch-progress-notify-interval",
        Effect::Text(progress_interval),
    ),
    ignored("unsafe-no-fsync", "", "3.4", "quorate always calls fsync"),
    ignored("backend-bbolt-freelist-type", "TYPE", "3.5", NO_BOLT),
    ignored("enable-log-rotation", "", "3.5", ROTATION),
    ignored("log-rotation-config-json", "JSON", "3.5", ROTATION),
    ignored("socket-reuse-address", "", "3.5", "quorate always reuses addresses"),
    ignored("socket-reuse-port", "", "3.5", "a port belongs to a single member"),
    ignored("raft-read-timeout", "TIME", "3.5", TIMEOUTS),
    ignored("raft-write-timeout", "TIME", "3.5", TIMEOUTS),
    ignored("v2-deprecation", "PHASE", "3.5", "quorate keeps the v2 API"),
    ignored("experimental-bootstrap-defrag-threshold-megabytes", "MB", "3.5", NO_BOLT),
    ignored("experimental-compact-hash-check-enabled", "", "3.5", COMPARED),
    ignored("experimental-compact-hash-check-time", "TIME", "3.5", COMPARED),
    ignored("experimental-compaction-sleep-interval", "TIME", "3.5", NO_BOLT),
    ignored("experimental-enable-distributed-tracing", "", "3.5", NO_TRACES),
    ignored("experimental-distributed-tracing-address", "ADDRESS", "3.5", NO_TRACES),
    ignored("experimental-distributed-tracing-instance-id", "ID", "3.5", NO_TRACES),
    ignored("experimental-distributed-tracing-sampling-rate", "N", "3.5", NO_TRACES),
    ignored("experimental-distributed-tracing-service-name", "NAME", "3.5", NO_TRACES),
    ignored("experimental-downgrade-check-time", "TIME", "3.5", NO_DOWNGRADE),
    ignored("experimental-max-learners", "N", "3.5", "quorate does not limit the number of learners"),
    ignored("experimental-memory-mlock", "", "3.5", "quorate does not lock its memory"),
    ignored("experimental-snapshot-catchup-entries", "N", "3.5", "-log-bytes-min sets the size of the log"),
    ignored("experimental-stop-grpc-service-on-defrag", "", "3.5", NO_BOLT),
    ignored("experimental-txn-mode-write-with-shared-buffer", "", "3.5", NO_BOLT),
    ignored(
        "experimental-wait-cluster-ready-timeout",
        "TIME",
        "3.5",
        "requests always wait until the member is ready",
    ),
    accepted(
        "experimental-warning-unary-request-duration",
        "DURATION",
        "3.5",
        "The same as -warning-unary-request-duration",
        Effect::Text(slow_request),
    ),
    ignored("discovery-proxy", "URL", "2.3", "quorate calls the discovery service directly"),
    ignored("experimental-v3demo", "", "2.3", "the client port serves the v3 API"),
    ignored("experimental-gRPC-addr", "ADDRESS", "2.3", "the client port serves the v3 API"),
    // Versions 3.6 and 3.7.
    ignored(
        "feature-gates",
        "GATES",
        "3.6",
        "quorate has no feature gates, and members always compare their states",
    ),
    ignored("enable-distributed-tracing", "", "3.6", NO_TRACES),
    ignored("distributed-tracing-address", "ADDRESS", "3.6", NO_TRACES),
    ignored("distributed-tracing-service-name", "NAME", "3.6", NO_TRACES),
    ignored("distributed-tracing-instance-id", "ID", "3.6", NO_TRACES),
    ignored("distributed-tracing-sampling-rate", "N", "3.6", NO_TRACES),
    ignored("corrupt-check-time", "TIME", "3.6", COMPARED),
    ignored("compact-hash-check-time", "TIME", "3.6", COMPARED),
    ignored("compaction-batch-limit", "N", "3.6", NO_BOLT),
    ignored("compaction-sleep-interval", "TIME", "3.6", NO_BOLT),
    ignored("downgrade-check-time", "TIME", "3.6", NO_DOWNGRADE),
    ignored("warning-apply-duration", "TIME", "3.6", SLOW),
    ignored("memory-mlock", "", "3.6", "quorate does not lock its memory"),
    ignored("bootstrap-defrag-threshold-megabytes", "MB", "3.6", NO_BOLT),
    ignored("max-learners", "N", "3.6", "quorate does not limit the number of learners"),
    ignored("snapshot-catchup-entries", "N", "3.6", "-log-bytes-min sets the size of the log"),
    ignored("discovery-keepalive-time", "TIME", "3.6", TIMEOUTS),
    ignored("discovery-keepalive-timeout", "TIME", "3.6", TIMEOUTS),
    // The operator relies on these.
    rejected("peers-file", "FILE", "0.4", NO_PEERS),
];
