//! Measures the v3 API over gRPC. Each kind of work runs on a new cluster.

mod grpc;
mod leases;
mod pages;
mod requests;
pub(crate) mod watchers;

use crate::Failure;
use crate::figures::{Figures, Unit};
use crate::process::{Member, Product, cpu_time};
use bytes::Bytes;
use grpc::Connection;
use quorate::internals::proto::v3::etcdserverpb as pb;
pub(crate) use requests::Clients;
use requests::Kind;
use std::time::Duration;
use tokio::task::JoinSet;

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";

/// More clients than this share connections, as the tasks of one program do.
const CONNECTIONS_MAX: usize = 100;

const WATCHERS: usize = 10_000;

const VALUE: Bytes = Bytes::from_static(&[b'v'; 256]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Work {
    Put1,
    Put64,
    Put1000,
    /// Kubernetes' compare-and-put
    Swap1,
    Swap64,
    Swap1000,
    Range1,
    Range64,
    /// Many keys in pages at one revision, beside writers
    Pages,
    /// Many watchers of one prefix, which share connections
    Watchers,
    /// The same with one connection for each watcher
    WatcherConnections,
    /// Many leases that are kept alive; takes over a minute, so only in the first round
    Leases,
}

impl Work {
    /// The kind of requests and the number of clients, if this is a closed loop of requests.
    fn requests(self) -> Option<(Kind, usize)> {
        match self {
            Self::Put1 => Some((Kind::Put, 1)),
            Self::Put64 => Some((Kind::Put, 64)),
            Self::Put1000 => Some((Kind::Put, 1_000)),
            Self::Swap1 => Some((Kind::Swap, 1)),
            Self::Swap64 => Some((Kind::Swap, 64)),
            Self::Swap1000 => Some((Kind::Swap, 1_000)),
            Self::Range1 => Some((Kind::Range, 1)),
            Self::Range64 => Some((Kind::Range, 64)),
            Self::Pages | Self::Watchers | Self::WatcherConnections | Self::Leases => None,
        }
    }

    /// The numbers of watchers and of their connections for each of several clusters. The sum
    /// of the connections stays the same, because the load generator may not open more files.
    pub(crate) fn watchers(self, clusters: usize) -> Option<(usize, usize)> {
        match self {
            Self::Watchers => Some((WATCHERS, CONNECTIONS_MAX)),
            Self::WatcherConnections => Some((WATCHERS / clusters, WATCHERS / clusters)),
            _ => None,
        }
    }

    /// The title of a closed loop of requests.
    pub(crate) fn title(self) -> Option<String> {
        let (kind, clients) = self.requests()?;
        let name = match kind {
            Kind::Put => "Put",
            Kind::Swap => "compare-and-put of 2 KiB",
            Kind::Range => "linearizable Range of one key",
        };
        Some(format!("{name}, {clients} client{}", if clients == 1 { "" } else { "s" }))
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    /// Duration of a measurement of requests.
    pub(crate) length: Duration,
    /// Divides the numbers of keys, watchers and leases, and the TTL of the leases.
    pub(crate) divisor: usize,
}

/// Adds the figures of one product, with a common beginning of their titles.
struct Results<'a> {
    figures: &'a mut Figures,
    product: Product,
    title: String,
}

impl Results<'_> {
    fn add(&mut self, name: &str, unit: Unit, value: f64) {
        self.figures.add(self.product, format!("{}: {name}", self.title), unit, value);
    }
}

pub(crate) async fn run(
    work: Work,
    product: Product,
    members: &[Member],
    Sizes { length, divisor }: Sizes,
    figures: &mut Figures,
) -> Result<(), Failure> {
    let results = Results { figures, product, title: String::new() };
    let (watchers, leases) = (WATCHERS / divisor, 100_000 / divisor);
    match work {
        Work::Pages => pages::measure(members, 100_000 / divisor, results).await,
        Work::Watchers => watchers::measure(members, watchers, CONNECTIONS_MAX, results).await,
        Work::WatcherConnections => watchers::measure(members, watchers, watchers, results).await,
        Work::Leases => leases::measure(members, leases, 60 / divisor as u32, results).await,
        _ => requests::measure(members, work, length, results).await,
    }
}

fn key(prefix: &str, number: usize) -> Bytes {
    format!("{prefix}{number:08}").into()
}

fn put(key: Bytes, value: Bytes) -> pb::PutRequest {
    pb::PutRequest { key, value, ..pb::PutRequest::default() }
}

fn put_op(key: Bytes, value: Bytes) -> pb::RequestOp {
    pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put(key, value))) }
}

/// The end of the range of a prefix that ends with a slash.
fn range_end(prefix: &str) -> Bytes {
    format!("{}0", prefix.trim_end_matches('/')).into()
}

/// Writes `count` keys below a prefix.
async fn fill(members: &[Member], prefix: &str, count: usize) -> Result<(), Failure> {
    const PUTS_PER_TXN: usize = 100;
    let mut connection = Connection::open(&members[0].client).await?;
    for first in (0..count).step_by(PUTS_PER_TXN) {
        let puts = (first..count.min(first + PUTS_PER_TXN)).map(|number| put_op(key(prefix, number), VALUE));
        let txn = pb::TxnRequest { success: puts.collect(), ..pb::TxnRequest::default() };
        connection.call::<pb::TxnResponse>(TXN, &txn).await?;
    }
    Ok(())
}

/// Opens connections to all members in turn, beginning with the leader.
async fn connect(members: &[Member], count: usize) -> Result<Vec<Connection>, Failure> {
    let mut connections = Vec::new();
    for member in members.iter().cycle().take(count) {
        let mut connection = Connection::open(&member.client).await?;
        connection.flush().await?;
        connections.push(connection);
    }
    Ok(connections)
}

/// Runs tasks at the same time, and returns their results in any order.
async fn join<T: Send + 'static>(
    tasks: impl IntoIterator<Item = impl Future<Output = Result<T, Failure>> + Send + 'static>,
) -> Result<Vec<T>, Failure> {
    /// Longer than any work takes.
    const TIMEOUT: Duration = Duration::from_secs(300);
    let all = tasks.into_iter().collect::<JoinSet<_>>().join_all();
    tokio::time::timeout(TIMEOUT, all).await?.into_iter().collect()
}
