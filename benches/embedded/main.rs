//! Compares three embedded members in one process with three embedded etcds.
//!
//!     cargo bench --bench embedded -- --help
//!
//! Each product runs in a child process (`members.rs` and `etcd.go`), which takes three peer ports, a
//! directory and a number of keys as its arguments. It prints the seconds of its start. Then it reads lines of the form
//! `WORK TASKS SECONDS`, does that work, and prints the number of calls.

#![allow(unreachable_pub, dead_code, reason = "other programs use more of these modules")]

mod calls;
#[path = "../cluster/failure.rs"]
mod failure;
#[path = "../cluster/histogram.rs"]
mod histogram;
#[path = "../cluster/machine.rs"]
mod machine;
mod members;
#[path = "../../tests/support/process.rs"]
mod process;
#[path = "../support/mod.rs"]
mod support;

use clap::Parser;
use failure::Failure;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// With this first argument, the program is the child process for Quorate.
const CHILD: &str = "--members";

/// Time from the start to the measurement of the idle memory.
const IDLE: Duration = Duration::from_secs(2);

const WORKS: [&str; 6] = ["put", "get", "local-get", "v2-put", "v2-get", "v2-local-get"];

/// Compares three embedded members in one process with three embedded etcds.
#[derive(Parser)]
struct Options {
    /// The kinds of work. etcd 3.7 has no v2
    #[arg(long, value_delimiter = ',', value_parser = WORKS, default_values = WORKS)]
    works: Vec<String>,
    /// Measures the crate's other calls instead, such as ranges, leases, locks and watches
    #[arg(long, conflicts_with = "works")]
    calls: bool,
    /// The number of keys in the cluster
    #[arg(long, default_value_t = 10_000)]
    keys: usize,
    /// The numbers of tasks. Each task makes one call after the other, at one of the members
    #[arg(long, value_delimiter = ',', default_values_t = [3, 63, 999])]
    tasks: Vec<usize>,
    /// How often each product is started and measured
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The duration of one row in one round
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Does not build or measure etcd
    #[arg(long)]
    quorate_only: bool,
    /// The directory for the members' data, on a real disk
    #[arg(long, value_name = "PATH", default_value = env!("CARGO_TARGET_TMPDIR"))]
    data: PathBuf,
    /// Cargo passes this flag
    #[arg(long, hide = true)]
    bench: bool,
}

/// The name and the value of each figure of one round.
type Figures = Vec<(String, f64)>;

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|first| first == CHILD) {
        return members::serve(&arguments[1..]);
    }
    support::refuse_unoptimized_build();
    let options = Options::parse();
    if !options.bench {
        return Ok(()); // `cargo test --benches`
    }
    machine::require_real_disk(&options.data)?;
    let etcd = (!options.quorate_only).then(|| build_etcd(&options.data)).transpose()?;

    let works: Vec<&str> =
        if options.calls { calls::NAMES.into() } else { options.works.iter().map(String::as_str).collect() };
    let v3_works: Vec<&str> = works.iter().copied().filter(|work| !work.starts_with("v2-")).collect();
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        ours.push(measure(Command::new(std::env::current_exe()?).arg(CHILD), &works, &options)?);
        if let Some(etcd) = &etcd {
            theirs.push(measure(&mut Command::new(etcd), &v3_works, &options)?);
        }
    }
    report(&ours, &theirs);
    Ok(())
}

/// Builds `etcd.go` with the versions of etcd's modules that the tests use.
fn build_etcd(dir: &Path) -> Result<PathBuf, Failure> {
    let (root, program) = (Path::new(env!("CARGO_MANIFEST_DIR")), dir.canonicalize()?.join("embedded-etcd"));
    let mut go = Command::new("go");
    go.current_dir(root.join("tests/etcd")).args(["build", "-o"]).arg(&program);
    let status =
        go.arg(root.join("benches/embedded/etcd.go")).status().map_err(|error| format!("go: {error}"))?;
    if status.success() { Ok(program) } else { Err("cannot build etcd.go".into()) }
}

/// Starts a new cluster of one product, and lets it do all work.
fn measure(program: &mut Command, works: &[&str], options: &Options) -> Result<Figures, Failure> {
    let dir = tempfile::tempdir_in(&options.data)?;
    program.args([(); 3].map(|()| process::free_port().to_string())).arg(dir.path());
    program.arg(options.keys.to_string());
    let mut child = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (mut input, output) = child.stdin.take().zip(child.stdout.take()).ok_or("the child has no pipes")?;
    let mut lines = BufReader::new(output).lines();
    let mut next_number =
        || -> Result<f64, Failure> { Ok(lines.next().ok_or("the child has failed")??.parse()?) };

    let mut figures = vec![("start, ms".to_owned(), next_number()? * 1e3)];
    std::thread::sleep(IDLE);
    let memory = machine::memory(child.id(), "VmRSS");
    figures.push(("idle memory, MiB".to_owned(), memory as f64 / f64::from(1 << 20)));

    // After the linearizable reads, each member has all keys for its local reads.
    for preparation in ["fill 100 0", "get 3 0.2"] {
        writeln!(input, "{preparation}")?;
        next_number()?;
    }
    for work in works {
        for tasks in &options.tasks {
            let (started, cpu) = (Instant::now(), machine::cpu_time_of(child.id()));
            writeln!(input, "{work} {tasks} {}", options.seconds)?;
            let calls = next_number()?;
            let (took, cpu) = (started.elapsed(), machine::cpu_time_of(child.id()) - cpu);
            figures.push((format!("{work}, {tasks} tasks: calls per second"), calls / took.as_secs_f64()));
            figures.push((format!("{work}, {tasks} tasks: µs of CPU time"), cpu * 1e6 / calls));
        }
    }

    drop(input);
    if child.wait()?.success() { Ok(figures) } else { Err("the child has failed at its end".into()) }
}

/// Prints the medians of the rounds. A ratio is the median of the ratios within each round.
fn report(ours: &[Figures], theirs: &[Figures]) {
    println!(
        "{}\n\n| | Quorate | etcd | Quorate / etcd |\n| --- | ---: | ---: | ---: |",
        machine::describe()
    );
    for (name, _) in &ours[0] {
        let values = |rounds: &[Figures]| -> Vec<f64> {
            rounds.iter().flatten().filter(|(other, _)| other == name).map(|(_, value)| *value).collect()
        };
        let (ours, theirs) = (values(ours), values(theirs));
        let ratios = ours.iter().zip(&theirs).map(|(ours, theirs)| ours / theirs).collect();
        println!("| {name} | {} | {} | {} |", median(ours), median(theirs), median(ratios));
    }
}

fn median(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    match values.get(values.len() / 2) {
        Some(value) if *value < 100.0 => format!("{value:.2}"),
        Some(value) => format!("{value:.0}"),
        None => String::new(),
    }
}
