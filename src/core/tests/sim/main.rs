//! Deterministic simulation: runs the production core of several members on one thread.
//!
//! `world` runs the members; `disk`, `network` and `clock` simulate their environment. `clients`
//! sends requests and checks the answers. Each file of `invariants` checks one invariant. `options`
//! derives the options of a run from its seed. `bugs` lists known bugs that the simulation must
//! find, and `excuses` the cases in which a check is relaxed. See `README.md`.
//!
//! The test prints failing seeds. To replay one:
//!
//! ```text
//! SIM_SEED=n cargo test --test sim one_seed -- --nocapture
//! ```
//!
//! Only `tests/run optimized` runs all seeds, with `SIM_ALL_SEEDS=1`, and so checks that each rare event occurs.
//! `SIM_SEEDS=n` sets the number of seeds, and `SIM_FROM=n` the first one. `SIM_BUG=Name` adds a
//! known bug to `one_seed`, and `SIM_RESTORE=1` uses the options of the test with restored machines.
//! `SIM_SICK=1` uses those of the test with sick members, and `SIM_MEMORY=1` those of the test with short memory.
//! `SIM_NETWORK=1` uses those of the test with a slow network, and `SIM_FLEET=1` those of the test with a fleet.
//! `SIM_GROUP=1` uses those of the test with a scaling group, and `SIM_ERRORS=1` those of the test with an operator
//! who errs. `SIM_OVERLOAD=1` uses those of the test with an overload. With `SIM_ACCIDENTS=1`, every seed has accidents.
//! `SIM_HASHES=1` prints the hash of each trace.
#![allow(unreachable_pub, clippy::struct_field_names)] // modules of one test

mod bugs;
mod clients;
mod clients_v3;
mod clock;
mod contract;
mod coverage;
mod disk;
mod disk_tests;
mod excuses;
mod invariants;
mod member;
mod network;
mod options;
mod trace;
mod world;

use bugs::{KNOWN_BUGS, WITHIN};
use coverage::Coverage;
use excuses::{Excuses, Tally};
use options::{Options, Scenario};
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use world::World;

/// Length of the fault phase.
const RUN_MS: u64 = 30_000;

/// Number of seeds with `SIM_ALL_SEEDS`.
const SEEDS: u64 = 1_000;

/// The same with short memory.
const MEMORY_SEEDS: u64 = SEEDS / 10;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|n| n.parse().ok())
}

fn options_of(seed: u64) -> Options {
    let options = Options::from_seed(seed);
    if number("SIM_ACCIDENTS").is_some() { options.with_accidents() } else { options }
}

fn run(seed: u64, options: Options) -> (u64, Coverage, Excuses) {
    let Options { sicknesses, network, group, errors, overload, .. } = options;
    let mut world = World::new(seed, options);
    if let Some(errors) = errors {
        world.run_errors(errors);
    } else if let Some(scenario) = network {
        world.run_slow_network(scenario);
    } else if let Some(group) = group {
        world.run_scaling_group(group);
    } else if overload {
        world.run_overload(seed);
    } else if sicknesses {
        world.run_sicknesses();
    } else {
        world.start_services();
        world.run_faults(RUN_MS);
        world.heal_majority();
    }
    if errors.is_none() {
        world.heal_and_converge();
        world.reduce_to_majority();
    }
    world.save_restored_state();
    let excuses = world.excuses();
    (world.trace_hash(), world.coverage(), excuses)
}

/// Calls `work` for each number, on all processors.
fn for_each(numbers: std::ops::Range<u64>, work: impl Fn(u64) + Sync) {
    let next = AtomicU64::new(numbers.start);
    let threads = number("SIM_THREADS").map_or_else(
        || std::thread::available_parallelism().map_or(1, usize::from),
        |threads| threads as usize,
    );
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= numbers.end {
                        break;
                    }
                    work(number);
                }
            });
        }
    });
}

/// Runs `SIM_SEEDS` seeds, and fails if one of them fails, too many need an excuse, or a required event
/// is missing. The default is `count` with `SIM_ALL_SEEDS`, and otherwise a quarter of it.
#[allow(clippy::unwrap_used)] // helper of tests
fn run_seeds(count: u64, scenario: Scenario, options: impl Fn(u64) -> Options + Sync) {
    let failed = Mutex::new(Vec::new());
    let coverage = Mutex::new(Coverage::default());
    let (tally, replay) = (Mutex::new(Tally::new(scenario)), scenario.variable());
    let from = number("SIM_FROM").unwrap_or(0);
    assert_eq!(
        Tally::unreachable_limits(scenario, count as u32),
        [],
        "no result of all seeds exceeds these limits"
    );
    let default = if number("SIM_ALL_SEEDS").is_some() { count } else { count / 4 };
    let seeds = number("SIM_SEEDS").unwrap_or(default);
    let began = std::time::Instant::now();
    for_each(from..from + seeds, |seed| {
        if let Ok((trace, covered, excuses)) = catch_unwind(AssertUnwindSafe(|| run(seed, options(seed)))) {
            if number("SIM_HASHES").is_some() {
                println!("hash {trace:016x} of {replay}SIM_SEED={seed}");
            }
            coverage.lock().unwrap().add(&covered);
            tally.lock().unwrap().add(seed, excuses);
        } else {
            println!("seed {seed} failed");
            failed.lock().unwrap().push(seed);
        }
    });
    let (failed, coverage) = (failed.into_inner().unwrap(), coverage.into_inner().unwrap());
    let tally = tally.into_inner().unwrap();
    println!("{seeds} seeds in {:?}:\n{coverage}{tally}", began.elapsed());
    assert!(
        failed.is_empty(),
        "failing seeds: {failed:?}; replay one with {replay}SIM_SEED=n cargo test --test sim one_seed -- --nocapture"
    );
    // The limits and the required events assume the usual share of accidents.
    if number("SIM_ACCIDENTS").is_none() {
        assert_eq!(tally.overused(), [], "too many seeds needed these excuses:\n{tally}");
        if seeds >= count / 4 {
            assert_eq!(coverage.missing(scenario, seeds >= count), [""; 0], "these events never occurred");
        }
    }
}

#[test]
fn faults_lose_nothing_and_a_healed_cluster_converges() {
    run_seeds(SEEDS, Scenario::Faults, options_of);
}

#[test]
fn restored_machines_lose_nothing_and_the_cluster_converges() {
    run_seeds(SEEDS - 2 * MEMORY_SEEDS, Scenario::Restored, |seed| {
        Options::from_seed(seed).with_restored_machines(seed)
    });
}

#[test]
fn members_with_short_memory_lose_nothing_and_the_cluster_converges() {
    let options = |seed| options_of(seed).with_short_memory(seed);
    run_seeds(MEMORY_SEEDS, Scenario::ShortMemory, options);
}

#[test]
fn a_fleet_loses_nothing_and_heals_while_its_machines_are_replaced() {
    run_seeds(SEEDS / 10, Scenario::Fleet, |seed| Options::from_seed(seed).with_fleet(seed));
}

#[test]
fn a_scaling_group_that_waits_for_health_never_loses_the_quorum() {
    run_seeds(SEEDS / 25, Scenario::Group, |seed| Options::from_seed(seed).with_scaling_group(seed));
}

#[test]
fn an_operator_who_errs_loses_no_write_and_hears_of_each_second_cluster() {
    run_seeds(SEEDS / 5, Scenario::Errors, |seed| Options::from_seed(seed).with_errors(seed));
}

#[test]
fn a_sick_member_harms_no_client() {
    run_seeds(SEEDS / 25, Scenario::Sick, |seed| Options::from_seed(seed).with_sicknesses());
}

#[test]
fn a_slow_or_partly_broken_network_stops_no_client() {
    run_seeds((SEEDS / 10).max(20), Scenario::Network, |seed| {
        Options::from_seed(seed).with_slow_network(seed)
    });
}

#[test]
fn an_overload_ends_with_its_cause() {
    run_seeds(4, Scenario::Overload, |seed| Options::from_seed(seed).with_overload());
}

#[test]
fn each_known_bug_is_found() {
    let rows = Mutex::new(vec![String::new(); KNOWN_BUGS.len()]);
    let missed = Mutex::new(Vec::new());
    // With `SIM_TABLE=n`, count the seeds below n that find each bug.
    let table = number("SIM_TABLE");
    let black_box = number("SIM_BLACK_BOX").is_some();
    for_each(0..KNOWN_BUGS.len() as u64, |row| {
        let bug = KNOWN_BUGS[row as usize];
        let (mut first, mut found) = (None, 0);
        for seed in 0..table.unwrap_or(WITHIN) {
            let options = Options { black_box, ..Options::from_seed(seed).with_bug(seed, bug) };
            let shows_bug = |panic: Box<dyn Any + Send>| {
                let message = panic.downcast_ref::<String>();
                bug.symptom().is_none_or(|symptom| message.is_some_and(|message| message.contains(symptom)))
            };
            if catch_unwind(|| run(seed, options)).is_err_and(shows_bug) {
                found += 1;
                first.get_or_insert(seed);
                if table.is_none() {
                    break;
                }
            }
        }
        rows.lock().unwrap()[row as usize] = match first {
            Some(first) => format!("| {bug:?} | {first} | {found} |"),
            None => format!("| {bug:?} | - | 0 |"),
        };
        if found == 0 {
            missed.lock().unwrap().push(bug);
        }
    });
    println!("| bug | first seed | seeds |\n{}", rows.into_inner().unwrap().join("\n"));
    let missed = missed.into_inner().unwrap();
    assert!(missed.is_empty(), "the simulation did not find {missed:?}");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 1_000..1_004 {
        let trace = || run(seed, Options::from_seed(seed)).0;
        assert_eq!(trace(), trace(), "seed {seed}");
    }
}

/// A run must not depend on addresses, hash seeds or the environment of the process.
#[test]
fn the_same_seed_gives_the_same_trace_in_another_process() {
    let seed = 1_004;
    let ours = format!("trace {:016x}", run(seed, Options::from_seed(seed)).0);
    let theirs = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "one_seed", "--nocapture"])
        .env_clear()
        .env("SIM_SEED", seed.to_string())
        .output()
        .unwrap();
    let theirs = String::from_utf8_lossy(&theirs.stdout);
    assert!(theirs.contains(&ours), "expected {ours}, got: {theirs}");
}

/// Runs the seed in `SIM_SEED`, by default 0.
#[test]
fn one_seed() {
    let seed = number("SIM_SEED").unwrap_or(0);
    let options = options_of(seed);
    let options = match number("SIM_RESTORE") {
        Some(_) => options.with_restored_machines(seed),
        None => options,
    };
    let options = if number("SIM_SICK").is_some() { options.with_sicknesses() } else { options };
    let options = if number("SIM_MEMORY").is_some() { options.with_short_memory(seed) } else { options };
    let options = if number("SIM_NETWORK").is_some() { options.with_slow_network(seed) } else { options };
    let options = if number("SIM_FLEET").is_some() { options.with_fleet(seed) } else { options };
    let options = if number("SIM_GROUP").is_some() { options.with_scaling_group(seed) } else { options };
    let options = if number("SIM_ERRORS").is_some() { options.with_errors(seed) } else { options };
    let options = if number("SIM_OVERLOAD").is_some() { options.with_overload() } else { options };
    let bug = std::env::var("SIM_BUG").ok().map(|name| {
        let known = KNOWN_BUGS.iter().find(|bug| format!("{bug:?}") == name);
        *known.unwrap_or_else(|| panic!("unknown bug {name}"))
    });
    let options = match bug {
        Some(bug) => options.with_bug(seed, bug),
        None => options,
    };
    println!("{options:?}");
    let (trace, coverage, excuses) = run(seed, options);
    println!("{coverage}excuses {excuses:?}\ntrace {trace:016x}");
}
