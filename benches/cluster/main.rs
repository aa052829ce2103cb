//! Compares a cluster of Quorate with a cluster of etcd on this machine.
//!
//! `cargo bench --bench cluster -- --help` lists the options; `benches/README.md` explains the
//! results.
//!
//! Only one cluster runs at a time, with new data. The order changes every round. The load
//! generator and all members share this machine's cores, so the results do not show how a cluster
//! on several machines performs. The report contains the processor time of the load generator.

mod backup;
mod faults;
mod figures;
mod floor;
mod histogram;
mod http;
mod large;
mod load;
mod machine;
#[allow(dead_code, unreachable_pub, reason = "shared with the tests")]
#[path = "../../tests/support/process.rs"]
mod members;
mod open_loop;
mod plot;
mod process;
mod report;
mod scenarios;
mod steps;
mod turns;
mod v3;
mod watchers;

use clap::{Parser, ValueEnum as _};
use load::{Outcome, ROWS, Row};
use process::{Cluster, Product};
use report::Report;
use scenarios::{Found, Scenario, Sizes};
use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use steps::Step;

/// An error message for the user of the benchmark.
pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// Compare Quorate with a real etcd on this machine.
#[derive(Parser, Debug)]
#[command(name = "cluster")]
struct Options {
    /// Number of measurements of each cluster; the table shows the median
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Duration of each row in each round, in seconds, after a warm-up
    #[arg(long, default_value_t = 8.0, value_parser = parse_seconds)]
    seconds: f64,
    /// Rows to measure, separated by commas; only the steps of --steps follow [default: all rows,
    /// all steps]
    #[arg(long, value_delimiter = ',', value_parser = load::row_by_name)]
    rows: Vec<Row>,
    /// Steps after the rows of --rows, separated by commas
    #[arg(long, value_delimiter = ',', value_enum, requires = "rows")]
    steps: Vec<Step>,
    /// Measure only scenarios, no rows and no steps
    #[arg(long, conflicts_with = "rows", requires = "scenarios")]
    no_rows: bool,
    /// Scenarios to measure after the rounds, once for each cluster, separated by commas
    #[arg(long, value_delimiter = ',', value_enum)]
    scenarios: Vec<Scenario>,
    /// Measure the v3 API instead of v2: these kinds of work, separated by commas, or all
    #[arg(long, value_delimiter = ',', value_enum, num_args = 0..=1)]
    #[arg(conflicts_with_all = ["rows", "scenarios", "keys", "value_size"])]
    v3: Option<Vec<v3::Work>>,
    /// Measure what v3 clients notice of these faults of one member, separated by commas, or of all
    #[arg(long, value_delimiter = ',', value_enum, num_args = 0..=1)]
    #[arg(conflicts_with_all = ["rows", "scenarios", "v3", "builds", "members", "rounds", "seconds", "keys", "value_size"])]
    faults: Option<Vec<faults::Fault>>,
    /// Compare with these other builds of Quorate instead of etcd, in short turns; for --rows, or for
    /// the requests and watchers of --v3
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["steps", "scenarios", "quorate_only", "etcd_only"])]
    builds: Vec<PathBuf>,
    /// Members of each cluster: 1, 3 or 5
    #[arg(long, default_value_t = 3, value_parser = parse_members)]
    members: usize,
    /// Number of keys; each request selects one at random
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    keys: u32,
    /// Size of each value, in bytes
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    value_size: u32,
    /// Measure only Quorate
    #[arg(long, conflicts_with = "etcd_only")]
    quorate_only: bool,
    /// Measure only etcd
    #[arg(long)]
    etcd_only: bool,
    /// Test the benchmark: one short round, and small steps and scenarios
    #[arg(long, conflicts_with_all = ["rounds", "seconds"])]
    quick: bool,
    /// The quorate to measure [default: the one that cargo built with this benchmark]
    #[arg(long, value_name = "PATH", default_value = env!("CARGO_BIN_EXE_quorate"), hide_default_value = true)]
    quorate: PathBuf,
    /// The etcd to measure
    #[arg(long, value_name = "PATH", default_value = "etcd")]
    etcd: PathBuf,
    /// Directory for the members' data, on a real disk [default: below target/]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Directory for the report [default: benches/results]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Passed by `cargo bench`
    #[arg(long, hide = true)]
    bench: bool,
}

fn parse_seconds(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if (0.1..=3600.0).contains(&seconds) => Ok(seconds),
        _ => Err("a number of seconds from 0.1 to 3600".into()),
    }
}

fn parse_members(text: &str) -> Result<usize, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("1, 3 or 5".into()),
    }
}

impl Options {
    fn products(&self) -> Vec<Product> {
        let mut products = Vec::new();
        if !self.quorate_only {
            products.push(Product::Etcd);
        }
        if !self.etcd_only {
            products.push(Product::Quorate);
        }
        products
    }

    fn rows(&self) -> &[Row] {
        if self.rows.is_empty() { ROWS } else { &self.rows }
    }

    fn workload(&self) -> load::Workload {
        load::Workload { keys: self.keys, value_size: self.value_size as usize, shape: load::Shape::Flat }
    }

    fn steps(&self) -> &[Step] {
        if self.rows.is_empty() { Step::value_variants() } else { &self.steps }
    }

    fn scale(&self) -> steps::Scale {
        let (watchers, listed_keys) = if self.quick { (200, 1_000) } else { (10_000, 20_000) };
        let length = Duration::from_secs_f64(self.seconds);
        steps::Scale { watchers, listed_keys, value_size: self.value_size as usize, length }
    }

    fn sizes(&self) -> Sizes {
        if self.quick { scenarios::QUICK } else { scenarios::FULL }
    }

    fn program(&self, product: Product) -> &Path {
        match product {
            Product::Etcd => &self.etcd,
            Product::Quorate => &self.quorate,
        }
    }

    /// Starts a new cluster with additional flags.
    async fn start(&self, product: Product, flags: &[&str], data_root: &Path) -> Result<Cluster, Failure> {
        let own: &[&str] = match (product, self.v3.is_some() || self.faults.is_some()) {
            (Product::Quorate, _) => &[],
            (Product::Etcd, false) => &members::ETCD_FLAGS,
            (Product::Etcd, true) => &["--log-level=error"],
        };
        Cluster::start(product, self.program(product), self.members, &[own, flags].concat(), data_root).await
    }

    fn setting(&self) -> report::Setting {
        report::Setting {
            rounds: self.rounds,
            seconds: self.seconds,
            members: self.members,
            keys: self.keys,
            value_size: self.value_size,
            machine: machine::describe(),
        }
    }

    /// Writes a file into the directory for reports.
    fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("benches").join("results");
        let out = self.out.clone().unwrap_or_else(default);
        std::fs::create_dir_all(&out)?;
        std::fs::write(out.join(name), text)?;
        eprintln!("written to {}", out.join(name).display());
        Ok(())
    }

    /// The directory of the build, which contains this program.
    fn data_root(&self) -> Result<PathBuf, Failure> {
        if let Some(dir) = &self.data {
            return Ok(dir.clone());
        }
        let own = std::env::current_exe()?;
        let deps = own.parent().ok_or("this program has no directory")?;
        Ok(deps.parent().unwrap_or(deps).to_owned())
    }
}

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
    let mut report =
        Report::new(if options.no_rows { Vec::new() } else { options.rows().to_vec() }, versions);
    for round in 1..=if options.no_rows { 0 } else { options.rounds } {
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
    if options.no_rows {
        report.fsync.merge(&machine::measure_fsync(&data_root)?);
    }
    let found = measure_scenarios(options, &products, &data_root).await?;
    let mut text = report.render(&options.setting());
    if !found.figures.is_empty() {
        text.push_str("\nScenarios, measured once on a new cluster each:\n\n");
        text.push_str(&found.figures.render());
    }
    for what in &found.incomplete {
        // Writing to a String cannot fail.
        let _ = write!(text, "\nNot completed: {what}.\n");
    }
    println!("\n{text}");
    for (points, name, title) in [
        (&found.puts, "put", "PUT: latency against load"),
        (&found.gets, "get", "GET linearizable: latency against load"),
    ] {
        if !points.is_empty() {
            options.write(&format!("{name}.svg"), &plot::render(title, points))?;
        }
    }
    let names: Vec<String> = options.scenarios.iter().map(|scenario| format!("{scenario:?}")).collect();
    let kind = if options.no_rows { names.join("-").to_lowercase() } else { "cluster".to_owned() };
    options.write(&format!("{kind}.md"), &text)?;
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
                cluster.kill();
            }
        }
        products.reverse();
    }
    let text = report.render(&options.setting());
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
                report::format_duration(outcome.latencies.quantile(0.5)),
                report::format_duration(outcome.latencies.quantile(0.99)),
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

async fn measure_scenarios(
    options: &Options,
    products: &[Product],
    data_root: &Path,
) -> Result<Found, Failure> {
    let mut found = Found::default();
    // Each scenario needs a new cluster, except if the results do not matter.
    let together = if options.quick { options.scenarios.len().max(1) } else { 1 };
    for scenarios in options.scenarios.chunks(together) {
        let flags: Vec<&str> = scenarios.iter().flat_map(|scenario| scenario.flags()).copied().collect();
        for &product in products {
            let mut cluster = options.start(product, &flags, data_root).await?;
            for &scenario in scenarios {
                eprintln!("{scenario:?}, {}", product.name());
                let done = scenarios::run(scenario, product, &mut cluster, options.sizes(), &mut found).await;
                let Err(error) = done else { continue };
                let what = format!("{scenario:?}, {}: {error}", product.name());
                if product == Product::Quorate {
                    return Err(format!("{what}\n{}", cluster.logs()).into());
                }
                // A failure of etcd is a result.
                eprintln!("  {what}");
                found.incomplete.push(what);
                break;
            }
        }
    }
    Ok(found)
}
