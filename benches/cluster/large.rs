//! Scenarios with up to a million keys.

use crate::failure::Failure;
use crate::figures::{Figures, Unit};
use crate::http::{self, Connection};
use crate::load::{self, Kind, PUT64, Row, Shape, Workload};
use crate::machine;
use crate::open_loop::{self, Load};
use crate::process::{Cluster, Member, Product, wait_until_idle};
use crate::sizes::Sizes;

const GET64: Row = Row { name: "get64", title: "", kind: Kind::Get, connections: 64 };

/// Throughput with an increasing number of keys, in one directory and in a deep tree.
pub(crate) async fn growth(
    product: Product,
    members: &[Member],
    sizes: Sizes,
    figures: &mut Figures,
) -> Result<(), Failure> {
    for (shape, name) in [(Shape::Flat, "one directory"), (Shape::Deep, "a deep tree")] {
        for &keys in sizes.growth {
            let work = Workload { keys, value_size: sizes.value_size, shape };
            load::fill(product, members, work).await?;
            for (row, verb) in [(PUT64, "PUT"), (GET64, "GET linearizable")] {
                let outcome = load::run(row, product, members, work, sizes.length).await?;
                let title = format!("{verb}, 64 connections, {keys} keys in {name}");
                figures.add(product, title, Unit::PerSecond, outcome.per_second());
            }
        }
    }
    Ok(())
}

/// Reads a value from a member's `/metrics`.
async fn metric(member: &Member, name: &str) -> Result<Option<f64>, Failure> {
    let mut connection = Connection::open(&member.client).await?;
    let (_, text) = connection.read(&http::get("/metrics")).await?;
    Ok(text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()))
}

pub(crate) async fn million(
    product: Product,
    cluster: &mut Cluster,
    sizes: Sizes,
    figures: &mut Figures,
) -> Result<(), Failure> {
    let keys = sizes.many_keys;
    let work = Workload { keys, value_size: sizes.value_size, shape: Shape::Deep };
    load::fill(product, cluster.members(), work).await?;
    wait_until_idle(cluster.members()).await?;
    let bytes = f64::from(keys)
        * (load::path(product, Kind::Put, work.shape, 0).len() - "/v2/keys".len() + work.value_size) as f64;
    let resident = cluster.members().iter().map(|member| machine::memory(member.pid(), "VmRSS")).max();
    let title = format!("{keys} keys: resident memory / size of keys and values");
    figures.add(product, title, Unit::Ratio, resident.unwrap_or(0) as f64 / bytes);
    checkpoints(product, cluster.members(), work, sizes, figures).await?;
    listing(product, cluster.members(), keys, figures).await?;
    let took = cluster.restart_last().await?;
    figures.add(product, format!("{keys} keys: restart of a member"), Unit::Time, took.as_nanos() as f64);
    Ok(())
}

/// Measures writes with and without a checkpoint at the same time.
///
/// The load runs in turns. A checkpoint that ended in one turn may have begun in the previous one,
/// so both turns count as turns with a checkpoint.
async fn checkpoints(
    product: Product,
    members: &[Member],
    work: Workload,
    sizes: Sizes,
    figures: &mut Figures,
) -> Result<(), Failure> {
    /// Number of turns of each kind.
    const TURNS: usize = 3;
    let load = Load { kind: Kind::Put, per_second: 1_000.0, connections: 32, length: sizes.length };
    let mut turns: Vec<(load::Outcome, bool)> = Vec::new();
    let with = |turns: &[(load::Outcome, bool)], at: usize| {
        turns[at].1 || turns.get(at + 1).is_some_and(|(_, ended)| *ended)
    };
    let most = if product == Product::Quorate { sizes.turns as usize } else { 1 };
    while turns.len() < most {
        let before = count_checkpoints(members).await?;
        let outcome = open_loop::run(load, product, members, work).await?;
        turns.push((outcome, count_checkpoints(members).await? != before));
        // The kind of the last turn is known only after the next one.
        let busy = (0..turns.len() - 1).filter(|at| with(&turns, *at)).count();
        if busy >= TURNS && turns.len() - 1 - busy >= TURNS {
            break;
        }
    }
    let (mut quiet, mut busy) = (load::Outcome::default(), load::Outcome::default());
    for at in 0..turns.len() {
        let side = if with(&turns, at) { &mut busy } else { &mut quiet };
        side.merge(&turns[at].0);
    }
    for (outcome, when) in [(quiet, "without a checkpoint"), (busy, "with a checkpoint")] {
        if outcome.latencies.total() > 0 {
            let title = format!("{} keys, 1000 PUT/s {when}: p99.9", work.keys);
            figures.add(product, title, Unit::Time, outcome.latencies.quantile(0.999) as f64);
        } else if most > 1 {
            return Err(format!("none of {most} turns ran {when}").into());
        }
    }
    Ok(())
}

/// Number of checkpoints that each member has written.
async fn count_checkpoints(members: &[Member]) -> Result<Vec<Option<f64>>, Failure> {
    let mut counts = Vec::new();
    for member in members {
        counts.push(metric(member, "quorate_checkpoint_duration_seconds_count").await?);
    }
    Ok(counts)
}

/// Lists all keys with one request. Measures the time and the additional memory of the member.
async fn listing(
    product: Product,
    members: &[Member],
    keys: u32,
    figures: &mut Figures,
) -> Result<(), Failure> {
    let member = &members[0];
    machine::reset_memory_peak(member.pid());
    let before = machine::memory(member.pid(), "VmRSS");
    let mut connection = Connection::open(&member.client).await?;
    let started = std::time::Instant::now();
    let (status, length) = connection.measure(&http::get("/v2/keys/deep?recursive=true")).await?;
    if status != 200 {
        return Err(format!("a listing failed with status {status}").into());
    }
    figures.add(
        product,
        format!("listing of {keys} keys: duration"),
        Unit::Time,
        started.elapsed().as_nanos() as f64,
    );
    figures.add(product, format!("listing of {keys} keys: size"), Unit::Bytes, length as f64);
    let more = machine::memory(member.pid(), "VmHWM").saturating_sub(before);
    figures.add(product, format!("listing of {keys} keys: additional memory"), Unit::Bytes, more as f64);
    Ok(())
}
