//! The closed loop: each client sends its next request after the response to the previous one.

use super::calls::{PUT, RANGE, TXN, VALUE, connect, fill, join, key, put, put_op, watch_prefix};
use super::grpc::Connection;
use super::observer::Observer;
use super::results::Results;
use super::work::{CONNECTIONS_MAX, Kind, Setting, Work};
use crate::failure::Failure;
use crate::figures::Unit;
use crate::histogram::Histogram;
use crate::load::WARM_UP;
use crate::machine;
use crate::process::{Member, cpu_time};
use bytes::Bytes;
use pb::compare::{CompareTarget, TargetUnion};
use prost::Message as _;
use quorate::internals::proto::v3::etcdserverpb as pb;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use std::ops::Range;
use std::time::{Duration, Instant};

const PREFIX: &str = "/bench/";
const KEYS: usize = 10_000;

/// The size of a small object of Kubernetes.
const OBJECT: Bytes = Bytes::from_static(&[b'o'; 2048]);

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

/// A connection, and the clients that share it.
type Shared = (Connection, Vec<Client>);

/// Runs the clients of one connection. Returns the latencies of the responses within `window`.
async fn drive(
    (mut connection, mut clients): Shared,
    window: Range<Instant>,
) -> Result<(Shared, Histogram), Failure> {
    let (mut latencies, mut running) = (Histogram::default(), clients.len());
    for client in &mut clients {
        client.send(&mut connection);
    }
    while running > 0 {
        let (stream, response) = connection.receive().await?;
        let now = Instant::now();
        let client = clients.iter_mut().find(|client| client.stream == stream).ok_or("an unknown stream")?;
        client.check(response)?;
        if window.contains(&now) {
            latencies.record((now - client.sent).as_nanos() as u64);
        }
        if now < window.end {
            client.send(&mut connection);
        } else {
            running -= 1;
        }
    }
    Ok(((connection, clients), latencies))
}

/// All clients of one kind of work.
pub(crate) struct Clients {
    connections: Vec<Shared>,
    observer: Option<Observer>,
}

impl Clients {
    /// Writes the keys, and connects.
    pub(crate) async fn prepare(members: &[Member], work: Work) -> Result<Self, Failure> {
        let (kind, clients) = work.requests().ok_or("this work has no rate of requests")?;
        let count = if work.setting() == Setting::Million { 1_000_000 } else { KEYS };
        // The first swap of a key creates it.
        fill(members, PREFIX, if kind == Kind::Swap { 0 } else { count }).await?;
        let client = |number: usize| {
            let mut keys: Vec<_> = (number..count).step_by(clients).map(|at| (key(PREFIX, at), 0)).collect();
            if work.setting() == Setting::Million {
                keys.shuffle(&mut SmallRng::seed_from_u64(number as u64));
            }
            Client { kind, keys, at: 0, stream: 0, sent: Instant::now() }
        };
        let observer = match work.setting() {
            Setting::Watched => Some(Observer::start(members, PREFIX).await?),
            Setting::Plain | Setting::Million | Setting::Watching => None,
        };
        let shares = (0..).map(|first| (first..clients).step_by(CONNECTIONS_MAX).map(client).collect());
        let mut connections = connect(members, clients.min(CONNECTIONS_MAX)).await?;
        if work.setting() == Setting::Watching {
            for connection in &mut connections {
                watch_prefix(connection, "/idle/").await?;
            }
        }
        Ok(Self { connections: connections.into_iter().zip(shares).collect(), observer })
    }

    /// Sends requests until the end of `window`. Returns the latencies of the responses within it.
    pub(crate) async fn run(&mut self, window: Range<Instant>) -> Result<Histogram, Failure> {
        let mut latencies = Histogram::default();
        let running = self.connections.drain(..).map(|shared| drive(shared, window.clone()));
        for (shared, part) in join(running).await? {
            self.connections.push(shared);
            latencies.merge(&part);
        }
        if let Some(observer) = &mut self.observer {
            observer.catch_up().await?;
        }
        Ok(latencies)
    }
}

pub(super) async fn measure(
    members: &[Member],
    work: Work,
    length: Duration,
    mut results: Results<'_>,
) -> Result<(), Failure> {
    let mut clients = Clients::prepare(members, work).await?;
    let start = Instant::now() + WARM_UP;
    let cpu_at = async |time: Instant| {
        tokio::time::sleep_until(time.into()).await;
        (cpu_time(members), machine::own_cpu_time())
    };
    let (latencies, before, after) =
        tokio::join!(clients.run(start..start + length), cpu_at(start), cpu_at(start + length));
    let latencies = latencies?;

    results.title = work.title().unwrap_or_default();
    let (count, seconds) = (latencies.total().max(1) as f64, length.as_secs_f64());
    results.add("rate", Unit::PerSecond, count / seconds);
    results.add("p99", Unit::Time, latencies.quantile(0.99) as f64);
    results.add("CPU time per request", Unit::Time, (after.0 - before.0) * 1e9 / count);
    results.add("generator", Unit::Cores, (after.1 - before.1) / seconds);
    if work.setting() == Setting::Million {
        let largest = members.iter().map(|member| machine::memory(member.pid(), "VmRSS")).max();
        results.add("memory of the largest member", Unit::Bytes, largest.unwrap_or(0) as f64);
    }
    Ok(())
}
