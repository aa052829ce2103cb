//! The closed loop: each connection sends its next request after the response to the previous one.

use crate::failure::Failure;
use crate::histogram::Histogram;
use crate::http::{self, Connection};
use crate::machine;
use crate::process::{Member, Product};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The kind of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Put,
    /// Linearizable reads.
    Get,
    /// Reads from the member's own state.
    GetLocal,
    /// 90% linearizable reads, 10% writes.
    Mixed,
    /// Like `Mixed`, with the reads of a client that does not choose. These are local in etcd.
    MixedDefault,
    /// Reads of a constant, which show the overhead of HTTP and the load generator.
    Version,
}

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) kind: Kind,
    pub(crate) connections: usize,
}

pub(crate) const PUT64: Row =
    Row { name: "put64", title: "PUT, 64 connections", kind: Kind::Put, connections: 64 };

/// All rows. A single connection uses the leader; several connections are distributed over the
/// members.
pub(crate) const ROWS: &[Row] = &[
    Row { name: "put1", title: "PUT, 1 connection", kind: Kind::Put, connections: 1 },
    PUT64,
    Row { name: "put256", title: "PUT, 256 connections", kind: Kind::Put, connections: 256 },
    Row { name: "get64", title: "GET linearizable, 64 connections", kind: Kind::Get, connections: 64 },
    Row { name: "get256", title: "GET linearizable, 256 connections", kind: Kind::Get, connections: 256 },
    Row {
        name: "local64",
        title: "GET of the member's own state, 64 connections",
        kind: Kind::GetLocal,
        connections: 64,
    },
    Row {
        name: "mixed64",
        title: "90% GET linearizable, 10% PUT, 64 connections",
        kind: Kind::Mixed,
        connections: 64,
    },
    Row {
        name: "default8",
        title: "90% GET without options, 10% PUT, 8 connections",
        kind: Kind::MixedDefault,
        connections: 8,
    },
    Row {
        name: "default64",
        title: "90% GET without options, 10% PUT, 64 connections",
        kind: Kind::MixedDefault,
        connections: 64,
    },
    Row {
        name: "version256",
        title: "GET of a constant (`/version`), 256 connections",
        kind: Kind::Version,
        connections: 256,
    },
];

pub(crate) fn row_by_name(name: &str) -> Result<Row, String> {
    ROWS.iter().copied().find(|row| row.name == name).ok_or_else(|| {
        format!(
            "unknown row; the rows are: {}",
            ROWS.iter().map(|row| row.name).collect::<Vec<_>>().join(", ")
        )
    })
}

/// The layout of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// All in one directory.
    Flat,
    /// A tree with four levels, and a hundred keys in each directory.
    Deep,
}

/// The keys and values of the requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) keys: u32,
    pub(crate) value_size: usize,
    pub(crate) shape: Shape,
}

impl Workload {
    pub(crate) fn form(&self) -> String {
        format!("value={}", "v".repeat(self.value_size))
    }
}

/// The result of one row in one round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) latencies: Histogram,
    pub(crate) failed: u64,
    pub(crate) measured: Duration,
    /// Processor time of the load generator, as a fraction of one core.
    pub(crate) generator_share: f64,
}

impl Outcome {
    pub(crate) fn per_second(&self) -> f64 {
        self.latencies.total() as f64 / self.measured.as_secs_f64()
    }
}

/// Time for opening connections and filling caches.
pub(crate) const WARM_UP: Duration = Duration::from_millis(500);
/// If a request takes longer than this, the benchmark fails.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const FILL_CONNECTIONS: u32 = 64;

pub(crate) fn path(product: Product, kind: Kind, shape: Shape, key: u32) -> String {
    // By default, etcd reads from the member's own state, and Quorate reads linearizably.
    let query = match (kind, product) {
        (Kind::Get, Product::Etcd) => "?quorum=true",
        (Kind::GetLocal, Product::Quorate) => "?quorum=false",
        _ => "",
    };
    match shape {
        Shape::Flat => format!("/v2/keys/bench/{key:08}{query}"),
        Shape::Deep => {
            let (top, middle, low) = (key / 1_000_000, key / 10_000 % 100, key / 100 % 100);
            format!("/v2/keys/deep/{top:02}/{middle:02}/{low:02}/{key:08}{query}")
        }
    }
}

/// Writes all keys once.
pub(crate) async fn fill(product: Product, members: &[Member], work: Workload) -> Result<(), Failure> {
    let paths = (0..work.keys).map(|key| path(product, Kind::Put, work.shape, key));
    let paths = Arc::new(paths.collect::<Vec<_>>());
    let form = Arc::new(work.form());
    let mut tasks = JoinSet::new();
    for index in 0..FILL_CONNECTIONS {
        let address = members[index as usize % members.len()].client.clone();
        let (paths, form) = (Arc::clone(&paths), Arc::clone(&form));
        tasks.spawn(async move {
            let mut connection = Connection::open(&address).await?;
            for path in paths.iter().skip(index as usize).step_by(FILL_CONNECTIONS as usize) {
                let request = http::put(path, &form);
                let status = tokio::time::timeout(REQUEST_TIMEOUT, connection.exchange(&request)).await??;
                if status >= 300 {
                    return Err(Failure::from(format!("{address}: a write failed with status {status}")));
                }
            }
            Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

/// Measures one row for `length`, after a warm-up.
pub(crate) async fn run(
    row: Row,
    product: Product,
    members: &[Member],
    work: Workload,
    length: Duration,
) -> Result<Outcome, Failure> {
    run_after(WARM_UP, row, product, members, work, length).await
}

/// Like [`run`], with another time for the warm-up.
pub(crate) async fn run_after(
    warm_up: Duration,
    row: Row,
    product: Product,
    members: &[Member],
    work: Workload,
    length: Duration,
) -> Result<Outcome, Failure> {
    let form = Arc::new(work.form());
    let from = Instant::now() + warm_up;
    let window = Window { from, until: from + length };
    let mut tasks = JoinSet::new();
    for index in 0..row.connections {
        let connection = Connection::open(&members[index % members.len()].client).await?;
        tasks.spawn(drive(connection, row.kind, product, work, Arc::clone(&form), window, index as u64));
    }
    tokio::time::sleep_until(window.from.into()).await;
    let cpu_before = machine::own_cpu_time();
    let all = async {
        let mut sum = Outcome { measured: length, ..Outcome::default() };
        while let Some(done) = tasks.join_next().await {
            let (latencies, failed) = done??;
            sum.latencies.merge(&latencies);
            sum.failed += failed;
        }
        Ok::<Outcome, Failure>(sum)
    };
    let mut outcome = tokio::time::timeout_at((window.until + REQUEST_TIMEOUT).into(), all)
        .await
        .map_err(|_| format!("{}: no response within {REQUEST_TIMEOUT:?}", row.name))??;
    outcome.generator_share = (machine::own_cpu_time() - cpu_before) / length.as_secs_f64();
    if outcome.latencies.total() == 0 {
        return Err(format!("{}: all requests failed", row.name).into());
    }
    Ok(outcome)
}

#[derive(Clone, Copy)]
struct Window {
    from: Instant,
    until: Instant,
}

/// Sends requests on one connection. Counts the responses within the window, or the first one after
/// it if there was none, because a busy machine may stop the processes for the whole window.
async fn drive(
    mut connection: Connection,
    kind: Kind,
    product: Product,
    work: Workload,
    form: Arc<String>,
    window: Window,
    seed: u64,
) -> Result<(Histogram, u64), Failure> {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut latencies = Histogram::default();
    let mut failed = 0;
    loop {
        let request = request(kind, product, work, &form, &mut random);
        let started = Instant::now();
        let status = connection.exchange(&request).await?;
        let now = Instant::now();
        let is_over = now >= window.until;
        if now >= window.from && (!is_over || latencies.total() == 0) {
            if status < 300 {
                latencies.record((now - started).as_nanos() as u64);
            } else {
                failed += 1;
            }
        }
        if is_over {
            return Ok((latencies, failed));
        }
    }
}

/// Creates a request for a random key.
pub(crate) fn request(
    kind: Kind,
    product: Product,
    work: Workload,
    form: &str,
    random: &mut SmallRng,
) -> Vec<u8> {
    let write = match kind {
        Kind::Put => true,
        Kind::Get | Kind::GetLocal | Kind::Version => false,
        Kind::Mixed | Kind::MixedDefault => random.random_range(0..10) == 0,
    };
    let key = random.random_range(0..work.keys);
    match (write, kind) {
        (_, Kind::Version) => http::get("/version"),
        (true, _) => http::put(&path(product, Kind::Put, work.shape, key), form),
        (false, Kind::GetLocal | Kind::MixedDefault) => http::get(&path(product, kind, work.shape, key)),
        (false, _) => http::get(&path(product, Kind::Get, work.shape, key)),
    }
}
