//! Compares a cluster of Quorate with a cluster of etcd on this machine.
//!
//! `cargo bench --bench cluster -- --help` lists the options; `benches/README.md` explains the
//! results.
//!
//! Only one cluster runs at a time, with new data. The order changes every round. The load
//! generator and all members share this machine's cores, so the results do not show how a cluster
//! on several machines performs. The report contains the processor time of the load generator.

mod failure;
mod faults;
mod figures;
mod floor;
mod histogram;
mod http;
mod load;
mod machine;
mod options;
mod process;
mod report;
mod steps;
mod turns;
mod v3;
mod watchers;

use clap::{Parser as _, ValueEnum as _};
use failure::Failure;
use load::Outcome;
use options::Options;
use process::Product;
use report::Report;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use steps::Step;

fn main() -> ExitCode {
    if std::env::args_os().len() == 1 {
        // `cargo test --all-targets` runs benchmarks without arguments. This one would take too
        // long.
        println!("run by: cargo bench --bench cluster");
        return ExitCode::SUCCESS;
    }
    let mut options = Options::parse();
    if options.quick {
        (options.rounds, options.seconds) = (1, 0.5);
    }
    machine::raise_descriptor_limit();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("cluster: {error}");
            return ExitCode::FAILURE;
        }
    };
    // An interrupt drops the `Cluster`, which stops its members.
    let result = runtime.block_on(async {
        tokio::select! {
            result = compare(&options) => result,
            result = process::interrupted() => Err(result.map_or_else(Failure::from, |()| "interrupted".into())),
        }
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cluster: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn compare(options: &Options) -> Result<(), Failure> {
    let data_root = options.data_root()?;
    machine::require_real_disk(&data_root)?;
    if !options.builds.is_empty() {
        for build in options.builds.iter().chain([&options.quorate]) {
            process::version(Product::Quorate, Path::new(build))?;
        }
        return turns::compare(options, &data_root).await;
    }
    let mut products = options.products();
    let mut versions = Vec::new();
    for &product in &products {
        versions.push((product, process::version(product, options.program(product))?));
    }
    if let Some(faults) = &options.faults {
        return faults::compare(options, faults, Report::new(Vec::new(), versions), &data_root).await;
    }
    if let Some(works) = &options.v3 {
        return compare_v3(options, works, Report::new(Vec::new(), versions), &data_root).await;
    }
    let mut report = Report::new(options.rows().to_vec(), versions);
    for round in 1..=options.rounds {
        report.fsync.merge(&machine::measure_fsync(&data_root)?);
        report.floor.merge(&floor::measure(&data_root)?);
        if options.steps().contains(&Step::Watchers) {
            report.watcher_floors.push(watchers::measure_floor(options.scale().watchers).await?);
        }
        for &product in &products {
            measure_round(options, product, &data_root, round, &mut report).await?;
        }
        products.reverse();
    }
    let text = report.render("The v2 API: throughput and latency", &options.setting());
    println!("\n{text}");
    options.write("cluster.md", &text)?;
    match report.failed_requests() {
        0 => Ok(()),
        failed => Err(format!("{failed} requests failed").into()),
    }
}

/// Measures each kind of work with both products, one right after the other.
async fn compare_v3(
    options: &Options,
    works: &[v3::Work],
    mut report: Report,
    data_root: &Path,
) -> Result<(), Failure> {
    let works = if works.is_empty() { v3::Work::value_variants() } else { works };
    let length = Duration::from_secs_f64(options.seconds);
    let sizes = v3::Sizes { length, divisor: if options.quick { 20 } else { 1 } };
    let mut products = options.products();
    for round in 1..=options.rounds {
        report.fsync.merge(&machine::measure_fsync(data_root)?);
        for &work in works.iter().filter(|work| round == 1 || **work != v3::Work::Leases) {
            for &product in &products {
                let mut cluster = options.start(product, &[], data_root).await?;
                let done = v3::run(work, product, cluster.members(), sizes, &mut report.figures).await;
                done.map_err(|error| format!("{work:?}, {}: {error}\n{}", product.name(), cluster.logs()))?;
            }
        }
        products.reverse();
    }
    let text = report.render("The v3 API: requests, lists, watchers and leases", &options.setting());
    println!("\n{text}");
    options.write("v3.md", &text)
}

/// Measures all rows and steps on a new cluster.
async fn measure_round(
    options: &Options,
    product: Product,
    data_root: &Path,
    round: u32,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut cluster = options.start(product, &[], data_root).await?;
    let work = options.workload();
    let result = async {
        load::fill(product, cluster.members(), work).await?;
        for &row in &report.rows() {
            let outcome: Outcome =
                load::run(row, product, cluster.members(), work, Duration::from_secs_f64(options.seconds))
                    .await?;
            eprintln!(
                "round {round}/{} {:8} {:12} {:>9.0}/s  p50 {:>8}  p99 {:>8}{}",
                options.rounds,
                product.name(),
                row.name,
                outcome.per_second(),
                figures::format_duration(outcome.latencies.quantile(0.5)),
                figures::format_duration(outcome.latencies.quantile(0.99)),
                if outcome.failed == 0 { String::new() } else { format!("  {} FAILED", outcome.failed) },
            );
            report.add(row, product, outcome);
        }
        for &step in options.steps() {
            steps::run(step, product, &cluster, options.scale(), &mut report.figures).await?;
        }
        Ok::<(), Failure>(())
    }
    .await;
    result.map_err(|error| format!("{}: {error}\n{}", product.name(), cluster.logs()).into())
}
