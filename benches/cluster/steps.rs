//! Steps: measurements in every round after the rows, on the same cluster.

use crate::failure::Failure;
use crate::figures::{Figures, Unit};
use crate::http::{self, Connection};
use crate::load::{self, Kind, PUT64, Row, Shape, Workload};
use crate::process::{Cluster, Member, Product};
use crate::{machine, watchers};
use std::cell::Cell;
use std::pin::pin;
use std::time::{Duration, Instant};

/// The size of the steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scale {
    pub(crate) watchers: u32,
    pub(crate) listed_keys: u32,
    pub(crate) value_size: usize,
    pub(crate) length: Duration,
}

const PUT16: Row = Row { name: "put16", title: "", kind: Kind::Put, connections: 16 };

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Step {
    /// Many watchers of one key
    Watchers,
    /// Writes while one client lists a large directory in a loop
    Listings,
    /// Writes while one client watches all keys
    Watched,
    /// Resident memory of the largest member
    Memory,
}

pub(crate) async fn run(
    step: Step,
    product: Product,
    cluster: &Cluster,
    scale: Scale,
    figures: &mut Figures,
) -> Result<(), Failure> {
    match step {
        Step::Watchers => watchers::measure(product, cluster.members(), scale.watchers, figures).await,
        Step::Listings => listing(product, cluster.members(), scale, figures).await,
        Step::Watched => watched(product, cluster.members(), scale, figures).await,
        Step::Memory => {
            memory(product, cluster.members(), figures);
            Ok(())
        }
    }
}

fn memory(product: Product, members: &[Member], figures: &mut Figures) {
    let most = members.iter().map(|member| machine::memory(member.pid(), "VmRSS")).max();
    figures.add(
        product,
        "resident memory of the largest member in the end",
        Unit::Bytes,
        most.unwrap_or(0) as f64,
    );
}

async fn fill_tree(product: Product, members: &[Member], scale: Scale) -> Result<Workload, Failure> {
    let work = Workload { keys: scale.listed_keys, value_size: scale.value_size, shape: Shape::Deep };
    load::fill(product, members, work).await?;
    Ok(work)
}

async fn listing(
    product: Product,
    members: &[Member],
    scale: Scale,
    figures: &mut Figures,
) -> Result<(), Failure> {
    let work = fill_tree(product, members, scale).await?;
    let address = members[0].client.clone();
    let done = Cell::new(0u32);
    let listings = async {
        let request = http::get("/v2/keys/deep?recursive=true");
        let mut connection = Connection::open(&address).await?;
        loop {
            let (status, _) = connection.measure(&request).await?;
            if status != 200 {
                return Err::<(), Failure>(format!("a listing failed with status {status}").into());
            }
            done.set(done.get() + 1);
        }
    };
    let outcome = tokio::select! {
        outcome = load::run(PUT16, product, members, work, scale.length) => outcome?,
        ended = listings => return Err(ended.err().unwrap_or_else(|| "the listings ended".into())),
    };
    let title = format!("PUT at 16 connections while one client lists {} keys in a loop", scale.listed_keys);
    figures.add(product, title.clone(), Unit::PerSecond, outcome.per_second());
    figures.add(product, format!("{title}: p99"), Unit::Time, outcome.latencies.quantile(0.99) as f64);
    let listings = f64::from(done.get()) / (load::WARM_UP + scale.length).as_secs_f64();
    figures.add(product, "listings per second at the same time", Unit::Ratio, listings);
    Ok(())
}

/// The rate of events is a result, because etcd stops sending them to a stream that falls behind.
async fn watched(
    product: Product,
    members: &[Member],
    scale: Scale,
    figures: &mut Figures,
) -> Result<(), Failure> {
    let work = fill_tree(product, members, scale).await?;
    let mut connection = Connection::open(&members[members.len() - 1].client).await?;
    let status = connection.begin(&http::get("/v2/keys/deep?wait=true&recursive=true&stream=true")).await?;
    if status != 200 {
        return Err(format!("the watch failed with status {status}").into());
    }
    let (from, mut events) = (Instant::now() + load::WARM_UP, 0);
    let stream = connection.consume_body(|part| {
        if Instant::now() >= from {
            events += part.split(|&byte| byte == b'\n').count() - 1;
        }
    });
    let mut writes = pin!(load::run(PUT64, product, members, work, scale.length));
    let outcome = tokio::select! {
        outcome = &mut writes => outcome?,
        ended = stream => {
            ended?;
            if product == Product::Quorate {
                return Err("the watch has ended".into());
            }
            writes.await?
        }
    };
    if product == Product::Quorate && events == 0 {
        return Err("the watch got no event".into());
    }
    if outcome.failed > 0 {
        return Err(format!("{} writes failed beside a watch", outcome.failed).into());
    }
    let title = "PUT at 64 connections while one client watches all keys";
    figures.add(product, title, Unit::PerSecond, outcome.per_second());
    figures.add(product, format!("{title}: p99"), Unit::Time, outcome.latencies.quantile(0.99) as f64);
    let events = events as f64 / scale.length.as_secs_f64();
    figures.add(product, "events that this client receives", Unit::PerSecond, events);
    Ok(())
}
