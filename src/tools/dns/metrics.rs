//! The metrics of `quorate dns`.

use super::zone::Zone;
use crate::member::Metrics;
use hickory_server::proto::op::{Metadata, ResponseCode};
use std::sync::atomic::{AtomicU64, Ordering};

/// The codes of the responses, with the names that `dig` prints.
const CODES: [(ResponseCode, &str); 7] = [
    (ResponseCode::NoError, "NOERROR"),
    (ResponseCode::NXDomain, "NXDOMAIN"),
    (ResponseCode::ServFail, "SERVFAIL"),
    (ResponseCode::Refused, "REFUSED"),
    (ResponseCode::FormErr, "FORMERR"),
    (ResponseCode::NotImp, "NOTIMP"),
    (ResponseCode::BADVERS, "BADVERS"),
];

#[derive(Default)]
pub(super) struct Counters {
    responses: [AtomicU64; CODES.len()],
    truncated: AtomicU64,
}

impl Counters {
    pub(super) fn add(&self, response: &Metadata) {
        if let Some(at) = CODES.iter().position(|(code, _)| *code == response.response_code) {
            self.responses[at].fetch_add(1, Ordering::Relaxed);
        }
        if response.truncation {
            self.truncated.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn encode(&self, zone: Option<&Zone>, is_stale: bool) -> Result<String, String> {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
        let size = |of: fn(&Zone) -> usize| zone.map_or(0, of) as f64;
        let responses = CODES.iter().zip(&self.responses);
        let mut metrics = Metrics::default();
        metrics.counters(
            "quorate_dns_responses_total",
            "Responses to well-formed messages, by their code.",
            responses.map(|((_, name), counter)| (vec![("code", (*name).to_owned())], count(counter))),
        );
        metrics.counter(
            "quorate_dns_truncated_responses_total",
            "Responses that lack records, because they were too large for the client.",
            count(&self.truncated),
        );
        metrics.gauge("quorate_dns_services", "Services that have a name.", size(Zone::service_count));
        metrics.gauge("quorate_dns_instances", "Instances of these services.", size(Zone::instance_count));
        metrics.gauge(
            "quorate_dns_invalid_instances",
            "Instances that are left out because of their value or name.",
            size(Zone::invalid_count),
        );
        metrics.gauge(
            "quorate_dns_stale",
            "1 while no quorum confirms the keys, so that answers may be old.",
            f64::from(is_stale),
        );
        metrics.encode()
    }
}
