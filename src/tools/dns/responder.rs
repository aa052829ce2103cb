//! Responds to DNS messages from the zone, and keeps the zone current.

use super::answer::{Answer, Domain, Question};
use super::metrics::Counters;
use super::zone::Zone;
use crate::embed::Snapshot;
use crate::embed::v3::{Client, KeyValue};
use crate::tools::lookup::Prefix;
use crate::tools::lookup::feed::{self, Certainty};
use hickory_server::net::runtime::Time;
use hickory_server::net::xfer::Protocol;
use hickory_server::proto::op::{Edns, Header, HeaderCounts, Metadata, OpCode, ResponseCode};
use hickory_server::proto::rr::DNSClass;
use hickory_server::server::{Request, RequestHandler, ResponseHandler, ResponseInfo};
use hickory_server::zone_handler::MessageResponseBuilder;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

/// Upper bound of a response over UDP, in bytes, if the client allows that much. HAProxy 2.6 does not
/// repeat a query over TCP, and accepts at most this size.
const UDP_BYTES_MAX: u16 = 8192;

/// Clones share their state.
#[derive(Clone)]
pub(crate) struct Responder(Arc<Shared>);

struct Shared {
    domain: Domain,
    /// The address of this server, unless it listens on all.
    address: Option<IpAddr>,
    /// `None` until the first keys have arrived, and while the cluster refuses to show them.
    zone: RwLock<Option<Zone>>,
    is_stale: AtomicBool,
    /// Whether a quorum has ever confirmed the zone.
    was_confirmed: AtomicBool,
    counters: Counters,
}

impl Responder {
    pub(crate) fn new(domain: Domain, listen: IpAddr) -> Self {
        Self(Arc::new(Shared {
            domain,
            address: Some(listen).filter(|ip| !ip.is_unspecified()),
            zone: RwLock::default(),
            is_stale: AtomicBool::new(true),
            was_confirmed: AtomicBool::new(false),
            counters: Counters::default(),
        }))
    }

    /// Keeps the zone current. Fails only if the cluster refuses the first read.
    pub(crate) async fn follow(
        &self,
        client: &Client,
        prefix: &Prefix,
        log: fn(String),
    ) -> Result<Infallible, String> {
        let mut known = Snapshot::empty();
        let publish = |keys: Snapshot<KeyValue>, certainty| {
            if certainty == Certainty::Refused {
                *self.0.zone.write().unwrap_or_else(PoisonError::into_inner) = None;
                known = Snapshot::empty();
                return;
            }
            self.update(prefix, &known, &keys).into_iter().for_each(log);
            self.0.is_stale.store(certainty != Certainty::Current, Ordering::Relaxed);
            self.0.was_confirmed.store(certainty != Certainty::Unconfirmed, Ordering::Release);
            known = keys;
        };
        feed::run(client, prefix, prefix.keys(), log, publish).await
    }

    /// Applies the differences between two snapshots as one change. Returns the warnings.
    fn update(&self, prefix: &Prefix, old: &Snapshot<KeyValue>, new: &Snapshot<KeyValue>) -> Vec<String> {
        // Queries need not wait for the comparison, which visits all keys after an outage.
        let changes: Vec<_> = new.changes_since(old).collect();
        let mut zone = self.0.zone.write().unwrap_or_else(PoisonError::into_inner);
        let zone = zone.get_or_insert_default();
        let apply = |(key, kv): (&[u8], Option<&KeyValue>)| {
            let problem = zone.set(prefix.instance(key)?, kv.map(|kv| &kv.value[..]))?;
            Some(format!("{} is {problem}", String::from_utf8_lossy(key)))
        };
        changes.into_iter().filter_map(apply).collect()
    }

    /// The text for Prometheus.
    pub(super) fn metrics(&self) -> Result<String, String> {
        let zone = self.0.zone.read().unwrap_or_else(PoisonError::into_inner);
        self.0.counters.encode(zone.as_ref(), self.0.is_stale.load(Ordering::Relaxed))
    }

    fn answer(&self, request: &Request, size_limit: u16) -> Answer {
        if request.metadata.op_code != OpCode::Query {
            return Answer::error(ResponseCode::NotImp);
        }
        let [query] = request.queries.queries() else { return Answer::error(ResponseCode::FormErr) };
        if request.version() > 0 {
            return Answer::error(ResponseCode::BADVERS);
        }
        if !matches!(query.query_class(), DNSClass::IN | DNSClass::ANY) {
            return Answer::error(ResponseCode::Refused);
        }
        let question = Question {
            name: query.original().name(),
            kind: query.query_type(),
            server: self.0.address,
            size_limit: size_limit.into(),
            // With a counter, a client that always asks for A and AAAA would get only every second turn.
            turn: rand::random::<u32>() as usize,
        };
        let was_confirmed = self.0.was_confirmed.load(Ordering::Acquire);
        let answer = self
            .0
            .domain
            .answer(self.0.zone.read().unwrap_or_else(PoisonError::into_inner).as_ref(), &question);
        if answer.code == ResponseCode::NXDomain && !was_confirmed {
            return Answer::error(ResponseCode::ServFail);
        }
        answer
    }

    pub(super) async fn respond(&self, request: &Request, mut client: impl ResponseHandler) -> ResponseInfo {
        // The encoder takes its limit for UDP from the EDNS record of the response.
        let udp_limit = request.max_payload().min(UDP_BYTES_MAX);
        let mut edns = Edns::new();
        edns.set_max_payload(udp_limit);
        // The flag is copied, although there are no signatures (RFC 3225).
        edns.set_dnssec_ok(request.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok));
        let answer =
            self.answer(request, if request.protocol() == Protocol::Udp { udp_limit } else { u16::MAX });

        let mut metadata = Metadata::response_from_request(&request.metadata);
        metadata.response_code = answer.code;
        metadata.authoritative = matches!(answer.code, ResponseCode::NoError | ResponseCode::NXDomain);
        let response = MessageResponseBuilder::new(&request.queries, request.edns.is_some().then_some(&edns))
            .build(metadata, &answer.records, [], &answer.authority, &answer.additionals);
        match client.send_response(response).await {
            Ok(sent) => {
                self.0.counters.add(&sent);
                sent
            }
            // The socket is closed.
            Err(_) => Header { metadata, counts: HeaderCounts::default() }.into(),
        }
    }
}

#[tonic::async_trait]
impl RequestHandler for Responder {
    async fn handle_request<R: ResponseHandler, T: Time>(
        &self,
        request: &Request,
        client: R,
    ) -> ResponseInfo {
        self.respond(request, client).await
    }
}
