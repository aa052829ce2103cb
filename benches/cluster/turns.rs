//! Compares builds of Quorate with each other.
//!
//! The speed of a virtual machine changes from second to second, by more than two builds differ. So a
//! cluster of each build runs all the time, and the clusters get the load in short turns. The result is
//! the median of the ratios of neighbouring turns. Turns are too short for checkpoints, so the processor
//! time is that of the whole round.
//!
//! For watchers, a turn is one event, and each delivery counts as a request.

use crate::failure::Failure;
use crate::figures::format_duration;
use crate::figures::median;
use crate::histogram::Histogram;
use crate::load::{self, Row, Workload};
use crate::options::Options;
use crate::process::{Cluster, Product, cpu_time, wait_until_idle};
use crate::v3::watchers::{self, Watchers};
use crate::{machine, v3};
use clap::ValueEnum as _;
use rand::seq::SliceRandom as _;
use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

const TURN: Duration = Duration::from_millis(200);
const WARM_UP: Duration = Duration::from_millis(30);

#[derive(Clone, Copy)]
enum Work {
    V2(Row),
    V3(v3::Work),
    Watchers { count: usize, connections: usize },
}

enum Load {
    V2(Row, Workload),
    V3(v3::Clients),
    Watchers(Box<Watchers>),
}

struct Turn {
    latencies: Histogram,
    /// The time in which these requests ended.
    measured: Duration,
    warm_up: Duration,
}

impl Load {
    async fn prepare(work: Work, cluster: &Cluster, workload: Workload) -> Result<Self, Failure> {
        Ok(match work {
            Work::V2(row) => {
                load::fill(Product::Quorate, cluster.members(), workload).await?;
                Self::V2(row, workload)
            }
            Work::V3(work) => Self::V3(v3::Clients::prepare(cluster.members(), work).await?),
            Work::Watchers { count, connections } => {
                Self::Watchers(Box::new(Watchers::prepare(cluster.members(), count, connections).await?))
            }
        })
    }

    async fn turn(&mut self, cluster: &Cluster) -> Result<Turn, Failure> {
        let latencies = match self {
            Self::V2(row, workload) => {
                let members = cluster.members();
                let outcome =
                    load::run_after(WARM_UP, *row, Product::Quorate, members, *workload, TURN).await?;
                if outcome.failed == 0 { outcome.latencies } else { return Err("requests failed".into()) }
            }
            Self::V3(clients) => {
                let start = Instant::now() + WARM_UP;
                clients.run(start..start + TURN).await?
            }
            Self::Watchers(watchers) => {
                let (latencies, measured) = watchers.notify().await?;
                return Ok(Turn { latencies, measured, warm_up: Duration::ZERO });
            }
        };
        Ok(Turn { latencies, measured: TURN, warm_up: WARM_UP })
    }
}

/// What one build has done.
#[derive(Default)]
struct Totals {
    /// Requests per second in each turn.
    turns: Vec<f64>,
    measured: Duration,
    /// The number of all requests. Those of the warm-ups are estimated.
    requests: f64,
    latencies: Histogram,
    cpu_seconds: f64,
    /// Memory per watcher in each round, in bytes.
    memory: Vec<f64>,
}

impl Totals {
    fn add(&mut self, Turn { latencies, measured, warm_up }: &Turn) {
        let rate = latencies.total() as f64 / measured.as_secs_f64();
        self.turns.push(rate);
        self.measured += *measured;
        self.requests += rate * (*measured + *warm_up).as_secs_f64();
        self.latencies.merge(latencies);
    }

    /// Processor time per request, in nanoseconds.
    fn cpu_per_request(&self) -> f64 {
        self.cpu_seconds * 1e9 / self.requests.max(1.0)
    }

    /// The cells of the table, after the name of the build.
    #[expect(clippy::cast_sign_loss, reason = "times are not negative")]
    fn cells(&self, first: &Self) -> String {
        let ratios = self.turns.iter().zip(&first.turns).map(|(own, first)| own / first.max(1.0));
        let mut ratios: Vec<f64> = ratios.collect();
        ratios.sort_by(f64::total_cmp);
        format!(
            "{:.0} | {:.2} ({:.2} to {:.2}) | {} | {} | {:.2} | {}",
            self.latencies.total() as f64 / self.measured.as_secs_f64(),
            median(&ratios).unwrap_or_default(),
            ratios[ratios.len() / 4],
            ratios[ratios.len() * 3 / 4],
            format_duration(self.latencies.quantile(0.99)),
            format_duration(self.cpu_per_request() as u64),
            self.cpu_per_request() / first.cpu_per_request(),
            self.memory.iter().map(|bytes| format!("{bytes:.0}")).collect::<Vec<_>>().join(", "),
        )
    }
}

pub(crate) async fn compare(options: &Options, data_root: &Path) -> Result<(), Failure> {
    let builds: Vec<&Path> = options.builds.iter().chain([&options.quorate]).map(Path::new).collect();
    let turns = Duration::from_secs_f64(options.seconds).as_millis().div_ceil(TURN.as_millis()) as u32;
    let mut text = format!(
        "# Builds of Quorate\n\nMachine: {}. {} members. Rounds: {}, each with new clusters and {turns} turns of \
         {TURN:?} or one event for each build. Ratios are to the first build: the median of the turns, and their quartiles.\n\n\
         | | build | requests/s | ratio | p99 | CPU time per request | ratio | bytes per watcher |\n\
         | --- | --- | ---: | ---: | ---: | ---: | ---: | ---: |\n",
        machine::describe(),
        options.members,
        options.rounds,
    );
    for (title, work) in works(options)? {
        let mut totals: Vec<Totals> = builds.iter().map(|_| Totals::default()).collect();
        for round in 1..=options.rounds {
            eprintln!("round {round}/{} {title}", options.rounds);
            measure_round(options, work, &builds, turns, data_root, &mut totals).await?;
        }
        for (index, (build, own)) in builds.iter().zip(&totals).enumerate() {
            let (title, name) = (if index == 0 { &title } else { "" }, build.file_name().unwrap_or_default());
            writeln!(text, "| {title} | {} | {} |", name.display(), own.cells(&totals[0]))?;
        }
    }
    println!("\n{text}");
    options.write(if options.v3.is_some() { "builds-v3.md" } else { "builds.md" }, &text)
}

fn works(options: &Options) -> Result<Vec<(String, Work)>, Failure> {
    let titled = |work: &v3::Work| match work.watchers(options.builds.len() + 1) {
        Some((count, connections)) => {
            Some((watchers::title(count, connections), Work::Watchers { count, connections }))
        }
        None => Some((work.title()?, Work::V3(*work))),
    };
    match options.v3.as_deref() {
        None => Ok(options.rows().iter().map(|row| (row.title.to_owned(), Work::V2(*row))).collect()),
        Some([]) => Ok(v3::Work::value_variants().iter().filter_map(titled).collect()),
        Some(works) => {
            let works: Option<_> = works.iter().map(titled).collect();
            works.ok_or_else(|| "--builds measures no pages and no leases".into())
        }
    }
}

async fn measure_round(
    options: &Options,
    work: Work,
    builds: &[&Path],
    turns: u32,
    data_root: &Path,
    totals: &mut [Totals],
) -> Result<(), Failure> {
    let mut running = Vec::new();
    for (build, totals) in builds.iter().zip(totals) {
        let cluster = Cluster::start(Product::Quorate, build, options.members, &[], data_root).await?;
        let load = Load::prepare(work, &cluster, options.workload()).await?;
        if let (Load::Watchers(watchers), Work::Watchers { count, .. }) = (&load, work) {
            totals.memory.push(watchers.memory as f64 / count as f64);
        }
        running.push((cluster, load, totals));
    }
    // Otherwise, only the last build would be charged for the checkpoints of its fill.
    for (cluster, ..) in &running {
        wait_until_idle(cluster.members()).await?;
    }
    for (cluster, _, totals) in &mut running {
        totals.cpu_seconds -= cpu_time(cluster.members());
    }
    for _ in 0..turns {
        for (cluster, load, totals) in &mut running {
            totals.add(&load.turn(cluster).await.map_err(|error| format!("{error}\n{}", cluster.logs()))?);
        }
        running.shuffle(&mut rand::rng());
    }
    for (cluster, _, totals) in &mut running {
        totals.cpu_seconds += cpu_time(cluster.members());
    }
    Ok(())
}
