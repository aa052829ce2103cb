//! Measures what clients notice when one of three members fails. Each fault gets a new cluster.

mod catch_up;
pub(crate) mod fault;
mod measurement;
mod puts;
mod removal;

use crate::failure::Failure;
use crate::machine;
use crate::options::Options;
use crate::process::Product;
use crate::report::Report;
use clap::ValueEnum as _;
use fault::Fault;
use measurement::Measured;
use std::path::Path;
use std::time::Duration;

/// Measures each fault with both products, and writes the report.
pub(crate) async fn compare(
    options: &Options,
    faults: &[Fault],
    mut report: Report,
    data_root: &Path,
) -> Result<(), Failure> {
    report.fsync.merge(&machine::measure_fsync(data_root)?);
    let mut missed = Vec::new();
    for &fault in if faults.is_empty() { Fault::value_variants() } else { faults } {
        // Election timeouts are random.
        let rounds = if matches!(fault, Fault::Kill | Fault::Freeze) && !options.quick { 3 } else { 1 };
        for product in options.products().repeat(rounds) {
            for Measured { title, unit, value } in measure(options, fault, product, data_root).await? {
                match value {
                    Some(value) => report.figures.add(product, title, unit, value),
                    None => {
                        missed.push(format!("\nNot within the measurement, {}: {title}.\n", product.name()));
                    }
                }
            }
        }
    }
    let text = report.render("One member fails", &options.setting()) + &missed.concat();
    println!("\n{text}");
    options.write("faults.md", &text)
}

async fn measure(
    options: &Options,
    fault: Fault,
    product: Product,
    data_root: &Path,
) -> Result<Vec<Measured>, Failure> {
    let mut cluster = options.start(product, &["--quota-backend-bytes=4294967296"], data_root).await?;
    let measured = match fault {
        Fault::StalledDisk => puts::slow_leader(&cluster, Duration::from_secs(3)).await,
        Fault::SlowDisk => puts::slow_leader(&cluster, Duration::from_millis(300)).await,
        Fault::Kill => puts::lost_leader(&cluster, "kill -9", rustix::process::Signal::KILL).await,
        Fault::Freeze => puts::lost_leader(&cluster, "SIGSTOP", rustix::process::Signal::STOP).await,
        Fault::CatchUp => catch_up::measure(&mut cluster, if options.quick { 32 } else { 1024 }).await,
        Fault::Removal => removal::measure(&cluster, &options.etcd).await,
    };
    measured.map_err(|error| format!("{fault:?}, {}: {error}\n{}", product.name(), cluster.logs()).into())
}
