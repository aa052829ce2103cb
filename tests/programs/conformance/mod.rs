//! Compares the responses of Quorate with those of etcd 3.4, byte for byte.
//!
//! - `random` sends the same random requests to a new etcd and to a new Quorate.
//! - `script` sends the requests in `scripts/*.txt`, and compares the responses with the recorded
//!   ones in `scripts/*.answers`.
//! - `half_closed` sends requests from clients that then close their sending side.
//!
//! `differences` lists all intended differences and their reasons. `tests/README.md` explains how to
//! replay a seed, and how to record the responses to a changed script.

mod compare;
mod differences;
mod generate;
mod half_closed;
mod random;
mod request;
mod script;
mod servers;
mod words;

use std::fmt::Write as _;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

const REQUESTS: u64 = 20_000;
/// Number of pairs of servers that run at the same time.
const PAIRS: u64 = 4;
/// Number of requests to one pair of servers. It is large enough for the event history to overflow.
const REQUESTS_PER_SEED: u64 = 5_000;

pub fn setting(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, not a number")),
        Err(_) => default,
    }
}

#[test]
#[ignore = "needs etcd 3.4"]
fn random_requests_get_the_same_responses() {
    let requests = setting("QUORATE_CONFORMANCE_REQUESTS", REQUESTS);
    let first_seed = setting("QUORATE_CONFORMANCE_SEED", 1);
    let started = std::time::Instant::now();
    let seeds = requests.div_ceil(REQUESTS_PER_SEED);
    let next = AtomicU64::new(0);
    let report = Mutex::new((String::new(), 0));
    std::thread::scope(|scope| {
        for _ in 0..seeds.min(PAIRS) {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    if at >= seeds {
                        return;
                    }
                    let count = REQUESTS_PER_SEED.min(requests - at * REQUESTS_PER_SEED);
                    let tally = random::Run::new(first_seed + at).play(count as usize);
                    let (report, differences) = &mut *report.lock().expect("no thread panicked");
                    _ = writeln!(report, "seed {}: {tally}", first_seed + at);
                    *differences += tally.differences.len();
                }
            });
        }
    });
    let (report, differences) = report.into_inner().expect("no thread panicked");
    println!(
        "{report}{requests} requests in {:.1?}, {differences} unintended differences",
        started.elapsed()
    );
    assert_eq!(
        differences, 0,
        "to replay one seed: QUORATE_CONFORMANCE_SEED=n QUORATE_CONFORMANCE_REQUESTS={REQUESTS_PER_SEED}"
    );
}

fn assert_no_differences(from: &str, (count, differences): (usize, Vec<String>)) {
    assert!(count > 0, "there are no scripts");
    let all = differences.join("\n");
    assert!(differences.is_empty(), "{} of {count} responses differ from {from}:\n{all}", differences.len());
}

#[test]
fn scripts_get_the_recorded_responses() {
    assert_no_differences("the recorded ones", script::compare_recorded());
}

#[test]
#[ignore = "needs an idle machine: tests/run timed"]
fn timed_keys_expire_at_the_recorded_times() {
    assert_no_differences("the recorded ones", script::compare_timed());
}

#[test]
#[ignore = "needs etcd 3.4"]
fn scripts_get_the_responses_of_a_real_etcd() {
    assert_no_differences("those of a real etcd", script::compare_live());
}

/// Not a test: records the responses to all scripts.
#[test]
#[ignore = "rewrites the recorded responses; needs a real etcd"]
fn record() {
    script::record();
}
