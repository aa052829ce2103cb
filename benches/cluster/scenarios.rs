//! Scenarios: measurements that need a new cluster each, and run once for each product.

use crate::failure::Failure;
use crate::figures::{Figures, Unit};
use crate::http::{self, Connection};
use crate::load::{self, Kind, Row, Shape, Workload};
use crate::open_loop::{self, Load};
use crate::plot::Point;
use crate::process::{Cluster, Member, Product};
use crate::sizes::Sizes;
use crate::{backup, large, machine, watchers};
use clap::ValueEnum;
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// Latency against load, with plots
    Load,
    /// Many keys with a TTL: idle, refreshed, and expiring at the same time
    Heartbeats,
    /// Writes, with many idle watchers of other keys
    Fanout,
    /// The first request after the start, and requests on an idle cluster
    Cold,
    /// Throughput with an increasing number of keys
    Growth,
    /// A million keys: checkpoints, memory, restart, listing
    Million,
    /// A million keys: backup, restoration, and writes during backups
    Backup,
}

impl Scenario {
    /// The name of the scenario in the title of a report.
    pub(crate) fn subject(self) -> &'static str {
        match self {
            Scenario::Load => "latency against load",
            Scenario::Heartbeats => "many keys with a TTL",
            Scenario::Fanout => "idle watchers",
            Scenario::Cold => "first requests",
            Scenario::Growth => "throughput as the number of keys grows",
            Scenario::Million => "a million keys",
            Scenario::Backup => "backups",
        }
    }

    /// Additional flags of the members.
    pub(crate) fn flags(self, product: Product) -> &'static [&'static str] {
        match (self, product) {
            // Both limits are about 90,000 writes, so that checkpoints occur during the measurement.
            (Scenario::Million, Product::Etcd) => &["--snapshot-count", "90000"],
            (Scenario::Million, Product::Quorate) => &["-log-bytes-min=30000000", "-log-bytes-max=30000000"],
            _ => &[],
        }
    }
}

/// The results of the scenarios.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) figures: Figures,
    pub(crate) puts: Vec<Point>,
    pub(crate) gets: Vec<Point>,
    /// Scenarios that failed with etcd, and the errors.
    pub(crate) incomplete: Vec<String>,
}

pub(crate) async fn run(
    scenario: Scenario,
    product: Product,
    cluster: &mut Cluster,
    sizes: Sizes,
    found: &mut Found,
) -> Result<(), Failure> {
    match scenario {
        Scenario::Load => latency_against_load(product, cluster.members(), sizes, found).await,
        Scenario::Heartbeats => heartbeats(product, cluster.members(), sizes, &mut found.figures).await,
        Scenario::Fanout => fanout(product, cluster.members(), sizes, &mut found.figures).await,
        Scenario::Cold => cold(product, cluster.members(), sizes, &mut found.figures).await,
        Scenario::Growth => large::growth(product, cluster.members(), sizes, &mut found.figures).await,
        Scenario::Million => large::million(product, cluster, sizes, &mut found.figures).await,
        Scenario::Backup => backup::measure(product, cluster, sizes, &mut found.figures).await,
    }
}

/// Increases the load until the cluster cannot keep up.
async fn latency_against_load(
    product: Product,
    members: &[Member],
    sizes: Sizes,
    found: &mut Found,
) -> Result<(), Failure> {
    const CONNECTIONS: u32 = 128;
    /// If fewer requests than this fraction complete, the load is too high.
    const COMPLETED_MIN: f64 = 0.9;
    let work = Workload { keys: 1_000, value_size: sizes.value_size, shape: Shape::Flat };
    load::fill(product, members, work).await?;
    for (kind, name) in [(Kind::Put, "PUT"), (Kind::Get, "GET linearizable")] {
        for &per_second in sizes.rates {
            let load = Load { kind, per_second, connections: CONNECTIONS, length: sizes.length / 2 };
            let outcome = open_loop::run(load, product, members, work).await?;
            let quantile = |q| outcome.latencies.quantile(q) as f64;
            let point = Point { product, per_second, p50: quantile(0.5), p99: quantile(0.99) };
            let title = format!("{name}, {per_second:.0}/s");
            found.figures.add(product, format!("{title}: p50"), Unit::Time, point.p50);
            found.figures.add(product, format!("{title}: p99"), Unit::Time, point.p99);
            if kind == Kind::Put {
                found.puts.push(point);
            } else {
                found.gets.push(point);
            }
            if outcome.per_second() < per_second * COMPLETED_MIN {
                break;
            }
        }
    }
    Ok(())
}

/// Runs `work` for `length`. Returns the processor time (in cores) and the written bytes of the
/// busiest member.
async fn measure_cost<T>(
    members: &[Member],
    length: Duration,
    work: impl Future<Output = T>,
) -> (f64, f64, T) {
    let usage = || members.iter().map(|m| (machine::cpu_time_of(m.pid()), machine::written_bytes(m.pid())));
    let before: Vec<_> = usage().collect();
    let done = work.await;
    let used = usage().zip(before).map(|(after, before)| (after.0 - before.0, after.1 - before.1));
    let (mut cores, mut bytes) = (0.0f64, 0u64);
    for (seconds, written) in used {
        cores = cores.max(seconds / length.as_secs_f64());
        bytes = bytes.max(written);
    }
    (cores, bytes as f64, done)
}

async fn heartbeats(
    product: Product,
    members: &[Member],
    sizes: Sizes,
    figures: &mut Figures,
) -> Result<(), Failure> {
    const REFRESH_EVERY: f64 = 45.0;
    /// In seconds; longer than the scenario.
    const TTL: u32 = 3_600;
    let keys = sizes.ttl_keys;
    let paths = (0..keys).map(|key| format!("/v2/keys/bench/{key:08}")).collect();
    load::write_all(members, paths, &format!("value=alive&ttl={TTL}")).await?;
    // Excludes the checkpoints after the writes.
    tokio::time::sleep(sizes.length / 2).await;

    let (cores, bytes, ()) = measure_cost(members, sizes.length, tokio::time::sleep(sizes.length)).await;
    figures.add(product, format!("{keys} idle keys with a TTL: busiest member"), Unit::Cores, cores);
    let each_second = bytes / sizes.length.as_secs_f64();
    figures.add(
        product,
        format!("{keys} idle keys with a TTL: written per second"),
        Unit::Bytes,
        each_second,
    );

    let work = Workload { keys, value_size: 0, shape: Shape::Flat };
    let per_second = f64::from(keys) / REFRESH_EVERY;
    let load = Load { kind: Kind::Refresh, per_second, connections: 64, length: sizes.length };
    let (cores, _, outcome) =
        measure_cost(members, sizes.length, open_loop::run(load, product, members, work)).await;
    let title = format!("{keys} keys with a TTL, refreshed every 45 s");
    figures.add(product, format!("{title}: busiest member"), Unit::Cores, cores);
    figures.add(product, format!("{title}: p99"), Unit::Time, outcome?.latencies.quantile(0.99) as f64);
    expiries(product, members, sizes, figures).await
}

/// Measures writes while many keys expire within a second.
async fn expiries(
    product: Product,
    members: &[Member],
    sizes: Sizes,
    figures: &mut Figures,
) -> Result<(), Failure> {
    const PORTIONS: u32 = 20;
    // Long enough to write all keys before the first one expires.
    let ahead = Duration::from_secs(2) + Duration::from_micros(500) * sizes.burst_keys;
    let begun = Instant::now();
    for portion in 0..PORTIONS {
        let of = sizes.burst_keys / PORTIONS;
        let keys = portion * of..(portion + 1) * of;
        let paths = keys.map(|key| format!("/v2/keys/burst/{key:08}")).collect();
        let left = ahead.saturating_sub(begun.elapsed()).as_secs().max(1);
        load::write_all(members, paths, &format!("value=short&ttl={left}")).await?;
    }
    let until = ahead.saturating_sub(begun.elapsed()).saturating_sub(sizes.length / 4);
    tokio::time::sleep(until).await;
    let work = Workload { keys: 1_000, value_size: sizes.value_size, shape: Shape::Deep };
    let load = Load { kind: Kind::Put, per_second: 500.0, connections: 16, length: sizes.length / 2 };
    let outcome = open_loop::run(load, product, members, work).await?;
    let title = format!("500 PUT/s while {} keys expire within about a second: p99", sizes.burst_keys);
    figures.add(product, title, Unit::Time, outcome.latencies.quantile(0.99) as f64);
    Ok(())
}

/// Compares writes with and without watchers of other keys.
async fn fanout(
    product: Product,
    members: &[Member],
    sizes: Sizes,
    figures: &mut Figures,
) -> Result<(), Failure> {
    const ROW: Row = Row { name: "fanout", title: "", kind: Kind::Put, connections: 64 };
    const TURNS: u32 = 3;
    let turn = sizes.length / 4;
    let Some(member) = members.last() else { return Ok(()) };
    let work = Workload { keys: 10_000, value_size: sizes.value_size, shape: Shape::Flat };
    load::fill(product, members, work).await?;
    let (mut without, mut with) = (0.0, 0.0);
    // Each turn begins after a pause, to exclude the checkpoints of the previous one.
    let measured = async || {
        tokio::time::sleep(turn / 2).await;
        load::run(ROW, product, members, work, turn).await.map(|outcome| outcome.per_second())
    };
    for _ in 0..TURNS {
        // The order without, with, with, without distributes the checkpoints evenly.
        without += measured().await?;
        let watching = watchers::open(&member.client, "/v2/keys/elsewhere", sizes.watchers).await?;
        for _ in 0..2 {
            with += measured().await?;
        }
        drop(watching);
        without += measured().await?;
    }
    let title = format!("PUT, 64 connections, with / without {} idle watchers of other keys", sizes.watchers);
    figures.add(product, title, Unit::Ratio, with / without);
    Ok(())
}

/// Latency after the start, and on an idle cluster.
async fn cold(
    product: Product,
    members: &[Member],
    sizes: Sizes,
    figures: &mut Figures,
) -> Result<(), Failure> {
    const WARM: usize = 200;
    let request = http::put("/v2/keys/cold", "value=1");
    let put = async || {
        let mut connection = Connection::open(&members[0].client).await?;
        let started = Instant::now();
        connection.exchange(&request).await?;
        Ok::<f64, Failure>(started.elapsed().as_nanos() as f64)
    };
    figures.add(product, "first PUT after the start", Unit::Time, put().await?);
    let mut warm = Vec::new();
    for _ in 0..WARM {
        warm.push(put().await?);
    }
    warm.sort_by(f64::total_cmp);
    figures.add(product, "the next 200: p50", Unit::Time, warm[WARM / 2]);
    figures.add(product, "the next 200: p99", Unit::Time, warm[WARM * 99 / 100]);
    let mut idle = Vec::new();
    for _ in 0..5 {
        tokio::time::sleep(sizes.length / 4).await;
        idle.push(put().await?);
    }
    idle.sort_by(f64::total_cmp);
    figures.add(product, "PUT on an idle cluster (median of 5)", Unit::Time, idle[2]);
    Ok(())
}
