//! The closed loop: each client sends its next request after the response to the previous one.

use super::grpc::Connection;
use super::{
    CONNECTIONS_MAX, PUT, RANGE, Results, TXN, VALUE, connect, cpu_time, fill, join, key, put, put_op,
};
use crate::figures::Unit;
use crate::histogram::Histogram;
use crate::load::WARM_UP;
use crate::process::Member;
use crate::{Failure, machine};
use bytes::Bytes;
use pb::compare::{CompareTarget, TargetUnion};
use prost::Message as _;
use quorate::internals::proto::v3::etcdserverpb as pb;
use std::ops::Range;
use std::time::{Duration, Instant};

const PREFIX: &str = "/bench/";
const KEYS: usize = 10_000;

/// The size of a small object of Kubernetes.
const OBJECT: Bytes = Bytes::from_static(&[b'o'; 2048]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Put,
    /// Puts a key if its revision is the known one, and otherwise reads it.
    Swap,
    /// Linearizable reads of one key.
    Range,
}

/// A client, which uses its own keys in turn.
struct Client {
    kind: Kind,
    /// Each key, and its last revision.
    keys: Vec<(Bytes, i64)>,
    at: usize,
    stream: u32,
    sent: Instant,
}

impl Client {
    fn send(&mut self, connection: &mut Connection) {
        self.at = (self.at + 1) % self.keys.len();
        let (key, revision) = self.keys[self.at].clone();
        let range = pb::RangeRequest { key: key.clone(), ..pb::RangeRequest::default() };
        self.sent = Instant::now();
        self.stream = match self.kind {
            Kind::Put => connection.begin_call(PUT, &put(key, VALUE)),
            Kind::Range => connection.begin_call(RANGE, &range),
            Kind::Swap => {
                let compare = vec![pb::Compare {
                    key: key.clone(),
                    target: CompareTarget::Mod.into(),
                    target_union: Some(TargetUnion::ModRevision(revision)),
                    ..pb::Compare::default()
                }];
                let failure =
                    vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range)) }];
                connection
                    .begin_call(TXN, &pb::TxnRequest { compare, success: vec![put_op(key, OBJECT)], failure })
            }
        };
    }

    fn check(&mut self, response: Bytes) -> Result<(), Failure> {
        let is_right = match self.kind {
            Kind::Put => true,
            Kind::Range => pb::RangeResponse::decode(response)?.count == 1,
            Kind::Swap => {
                let response = pb::TxnResponse::decode(response)?;
                self.keys[self.at].1 = response.header.map_or(0, |header| header.revision);
                response.succeeded
            }
        };
        if is_right { Ok(()) } else { Err(format!("a wrong response to {:?}", self.kind).into()) }
    }
}

/// Runs the clients of one connection. Returns the latencies of the responses within `window`.
async fn drive(
    mut connection: Connection,
    mut clients: Vec<Client>,
    window: Range<Instant>,
) -> Result<Histogram, Failure> {
    let mut latencies = Histogram::default();
    for client in &mut clients {
        client.send(&mut connection);
    }
    loop {
        let (stream, response) = connection.receive().await?;
        let now = Instant::now();
        if now >= window.end {
            return Ok(latencies);
        }
        let client = clients.iter_mut().find(|client| client.stream == stream).ok_or("an unknown stream")?;
        client.check(response)?;
        if now >= window.start {
            latencies.record((now - client.sent).as_nanos() as u64);
        }
        client.send(&mut connection);
    }
}

pub(super) async fn measure(
    members: &[Member],
    kind: Kind,
    clients: usize,
    length: Duration,
    mut results: Results<'_>,
) -> Result<(), Failure> {
    // The first swap of a key creates it.
    fill(members, PREFIX, if kind == Kind::Swap { 0 } else { KEYS }).await?;
    let connections = connect(members, clients.min(CONNECTIONS_MAX)).await?;
    let client = |number| {
        let keys = (number..KEYS).step_by(clients).map(|at| (key(PREFIX, at), 0)).collect();
        Client { kind, keys, at: 0, stream: 0, sent: Instant::now() }
    };
    let start = Instant::now() + WARM_UP;
    let tasks = connections.into_iter().enumerate().map(|(first, connection)| {
        let clients = (first..clients).step_by(CONNECTIONS_MAX).map(client).collect();
        drive(connection, clients, start..start + length)
    });
    let cpu_at = async |time: Instant| {
        tokio::time::sleep_until(time.into()).await;
        (cpu_time(members), machine::own_cpu_time())
    };
    let (done, before, after) = tokio::join!(join(tasks), cpu_at(start), cpu_at(start + length));
    let mut latencies = Histogram::default();
    done?.iter().for_each(|part| latencies.merge(part));

    let name = match kind {
        Kind::Put => "Put",
        Kind::Swap => "compare-and-put of 2 KiB",
        Kind::Range => "linearizable Range of one key",
    };
    results.title = format!("{name}, {clients} client{}", if clients == 1 { "" } else { "s" });
    let (count, seconds) = (latencies.total().max(1) as f64, length.as_secs_f64());
    results.add("rate", Unit::PerSecond, count / seconds);
    results.add("p99", Unit::Time, latencies.quantile(0.99) as f64);
    results.add("processor time per request", Unit::Time, (after.0 - before.0) * 1e9 / count);
    results.add("generator", Unit::Cores, (after.1 - before.1) / seconds);
    Ok(())
}
