//! Counters of the calls of the v3 API, with the names and labels of etcd's metrics.

use crate::member::{Durations, Labels, Metrics};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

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
    pub(super) durations: Durations,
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
pub(crate) struct CallCounters(Mutex<BTreeMap<&'static str, Arc<MethodCounters>>>);

impl CallCounters {
    pub(super) fn of(&self, path: &'static str, kind: CallType) -> Arc<MethodCounters> {
        let mut methods = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(
            methods
                .entry(path)
                .or_insert_with(|| Arc::new(MethodCounters { path, kind, ..MethodCounters::default() })),
        )
    }

    pub(crate) fn write_metrics(&self, metrics: &mut Metrics) {
        type Counter = fn(&MethodCounters) -> &AtomicU64;
        let methods = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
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
        let durations = methods.values().map(|method| (method.labels(), method.durations.counts()));
        metrics.histograms(
            "grpc_server_handling_seconds",
            "Duration of calls of the v3 API.",
            Durations::FIRST_BOUND,
            durations,
        );
    }
}
