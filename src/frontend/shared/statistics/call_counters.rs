//! Counters of the calls of the v3 API, with the names and labels of etcd's metrics.

use super::concurrent::Labeled;
use crate::member::{DurationCounts, Durations, Labels, Metrics};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The names of gRPC's status codes, by number.
pub(super) const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Which sides of a call send more than one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CallType {
    #[default]
    Unary,
    ServerStream,
    BidiStream,
}

/// The counters of one method.
#[derive(Debug, Default)]
pub(super) struct MethodCounters {
    /// For example `/etcdserverpb.KV/Range`.
    pub(super) path: &'static str,
    kind: CallType,
    pub(super) started: AtomicU64,
    pub(super) handled: [AtomicU64; CODES.len()],
    pub(super) received: AtomicU64,
    pub(super) received_bytes: AtomicU64,
    pub(super) sent: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    pub(super) succeeded: Durations,
    pub(super) failed: Durations,
}

impl MethodCounters {
    /// The names of the service and of the method.
    pub(super) fn names(&self) -> (&'static str, &'static str) {
        self.path.trim_start_matches('/').split_once('/').unwrap_or_default()
    }

    fn labels(&self) -> Labels<'static> {
        let (service, method) = self.names();
        let kind = match self.kind {
            CallType::Unary => "unary",
            CallType::ServerStream => "server_stream",
            CallType::BidiStream => "bidi_stream",
        };
        vec![
            ("grpc_method", method.to_owned()),
            ("grpc_service", service.to_owned()),
            ("grpc_type", kind.to_owned()),
        ]
    }
}

/// The counters of each method that was called.
#[derive(Debug, Default)]
pub(crate) struct CallCounters(Labeled<&'static str, MethodCounters>);

impl CallCounters {
    pub(super) fn of(&self, path: &'static str, kind: CallType) -> Arc<MethodCounters> {
        self.0.get_or_insert_with(path, || MethodCounters { path, kind, ..MethodCounters::default() })
    }

    pub(super) fn started(&self) -> u64 {
        self.0.all().values().map(|method| method.started.load(Ordering::Relaxed)).sum()
    }

    pub(crate) fn write_metrics(&self, metrics: &mut Metrics) {
        type Counter = fn(&MethodCounters) -> &AtomicU64;
        let methods = self.0.all();
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
        let mut by_method = |name, help, counter: Counter| {
            metrics.counters(
                name,
                help,
                methods.values().map(|method| (method.labels(), count(counter(method)))),
            );
        };
        by_method("grpc_server_started_total", "Calls of the v3 API that have begun.", |method| {
            &method.started
        });
        by_method("grpc_server_msg_received_total", "Messages from v3 clients.", |method| &method.received);
        by_method("grpc_server_msg_sent_total", "Messages to v3 clients.", |method| &method.sent);
        let mut total = |name, help, counter: Counter| {
            metrics.counter(
                name,
                help,
                methods.values().fold(0.0, |sum, method| sum + count(counter(method))),
            );
        };
        total(
            "etcd_network_client_grpc_received_bytes_total",
            "Size of the messages from v3 clients.",
            |method| &method.received_bytes,
        );
        total("etcd_network_client_grpc_sent_bytes_total", "Size of the messages to v3 clients.", |method| {
            &method.sent_bytes
        });
        let handled = methods.values().flat_map(|method| {
            CODES.iter().zip(&method.handled).map(|(code, handled)| {
                ([vec![("grpc_code", (*code).to_owned())], method.labels()].concat(), count(handled))
            })
        });
        metrics.counters(
            "grpc_server_handled_total",
            "Calls of the v3 API that have ended, by status.",
            handled,
        );
        let durations =
            methods.values().map(|method| (method.labels(), sum([&method.succeeded, &method.failed])));
        metrics.histograms(
            "grpc_server_handling_seconds",
            "Duration of calls of the v3 API.",
            Durations::FIRST_BOUND,
            durations,
        );
        write_totals(metrics, &methods.values().map(Arc::as_ref).collect::<Vec<_>>());
    }
}

/// Writes the metrics that combine several methods.
fn write_totals(metrics: &mut Metrics, methods: &[&MethodCounters]) {
    let started = |is_counted: &dyn Fn(&MethodCounters) -> bool| {
        let counted = methods.iter().filter(|method| is_counted(method));
        counted.map(|method| method.started.load(Ordering::Relaxed)).sum::<u64>() as f64
    };
    let by_type = [("unary", true), ("stream", false)].map(|(name, is_unary)| {
        (vec![("type", name.to_owned())], started(&|method| (method.kind == CallType::Unary) == is_unary))
    });
    metrics.counters(
        "etcd_server_client_requests_total",
        "Calls of the v3 API that have begun, by type.",
        by_type,
    );
    let is_range = |method: &MethodCounters| method.path.starts_with("/etcdserverpb.KV/Range");
    metrics.counter("etcd_mvcc_range_total", "Calls of Range and RangeStream.", started(&is_range));
    let ranges = || methods.iter().filter(|method| is_range(method));
    let durations = [
        ("true", sum(ranges().map(|method| &method.succeeded))),
        ("false", sum(ranges().map(|method| &method.failed))),
    ];
    metrics.histograms(
        "etcd_server_range_duration_seconds",
        "Duration of calls of Range and RangeStream.",
        Durations::FIRST_BOUND,
        durations.map(|(success, counts)| (vec![("success", success.to_owned())], counts)),
    );
}

fn sum<'a>(parts: impl IntoIterator<Item = &'a Durations>) -> DurationCounts {
    let mut total = Durations::default().counts();
    for part in parts.into_iter().map(Durations::counts) {
        total.sum += part.sum;
        total.buckets.iter_mut().zip(part.buckets).for_each(|(bucket, count)| *bucket += count);
    }
    total
}
