//! Backups: how long they take, and how much they slow down writers.

use crate::failure::Failure;
use crate::figures::{Figures, Unit, median};
use crate::load::{self, Kind, Outcome, Shape, Workload};
use crate::open_loop::{self, Load};
use crate::process::{Cluster, Product};
use crate::sizes::Sizes;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Measures only Quorate, because etcd cannot back up the keys of the v2 API while it runs.
pub(crate) async fn measure(
    product: Product,
    cluster: &Cluster,
    sizes: Sizes,
    figures: &mut Figures,
) -> Result<(), Failure> {
    if product == Product::Etcd {
        return Ok(());
    }
    let (keys, members) = (sizes.many_keys, cluster.members());
    let work = Workload { keys, value_size: sizes.value_size, shape: Shape::Deep };
    load::fill(product, members, work).await?;
    let program = cluster.program().to_owned();
    let (file, restored) = (cluster.dir().join("keys.gz"), cluster.dir().join("restored"));
    let argument = |path: &Path| path.display().to_string();
    let endpoint = format!("http://{}", members[0].client);
    let backup = ["backup", "--endpoints", &endpoint, "--out", &argument(&file)].map(str::to_owned);
    let restore = ["restore", &argument(&file), "-name", "new", "-data-dir", &argument(&restored)];
    let took = run(&program, &backup)?;
    figures.add(product, format!("{keys} keys: backup"), Unit::Time, took.as_nanos() as f64);
    let took = run(&program, &restore.map(str::to_owned))?;
    figures.add(product, format!("{keys} keys: restoration"), Unit::Time, took.as_nanos() as f64);

    let load =
        Load { kind: Kind::Put, per_second: sizes.backup_rate, connections: 64, length: sizes.length / 4 };
    let mut turns = [Vec::new(), Vec::new()];
    // Many short turns, because the disk is sometimes slow for a while.
    for with_backups in [false, true, true, false].into_iter().cycle().take(2 * sizes.turns as usize) {
        let ended = Arc::new(AtomicBool::new(!with_backups));
        let backups = {
            let (program, backup, ended) = (program.clone(), backup.clone(), Arc::clone(&ended));
            tokio::task::spawn_blocking(move || {
                while !ended.load(Ordering::Relaxed) {
                    run(&program, &backup)?;
                }
                Ok::<(), Failure>(())
            })
        };
        let outcome = open_loop::run(load, product, members, work).await;
        ended.store(true, Ordering::Relaxed);
        backups.await??;
        turns[usize::from(with_backups)].push(outcome?);
    }
    for (turns, when) in turns.iter().zip(["without a backup", "during backups"]) {
        let title = format!("{keys} keys, {} PUT/s {when}", load.per_second);
        let median_of = |value: &dyn Fn(&Outcome) -> f64| {
            let mut values: Vec<f64> = turns.iter().map(value).collect();
            values.sort_by(f64::total_cmp);
            median(&values).unwrap_or_default()
        };
        figures.add(product, format!("{title}: completed"), Unit::PerSecond, median_of(&Outcome::per_second));
        for (name, quantile) in [("p50", 0.5), ("p90", 0.9), ("p99", 0.99)] {
            let latency = median_of(&|turn| turn.latencies.quantile(quantile) as f64);
            figures.add(product, format!("{title}: {name}"), Unit::Time, latency);
        }
    }
    Ok(())
}

/// Runs a command of `quorate`. Returns its duration.
fn run(program: &Path, arguments: &[String]) -> Result<Duration, Failure> {
    let started = Instant::now();
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(started.elapsed());
    }
    Err(format!("quorate {}: {}", arguments[0], String::from_utf8_lossy(&output.stderr)).into())
}
