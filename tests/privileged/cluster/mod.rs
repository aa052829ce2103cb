//! Injects faults into clusters of three and five members, and checks everything that the clients
//! see.
//!
//! Each member is a process on a simulated host: a network namespace with its own address, disk and
//! clocks. `faults` lists the kinds of faults. During the faults, clients use keys, queues and
//! TTLs, and watchers receive all events. The test checks:
//!
//! - All keys and queues are linearizable (see `checker`). A call without a response may have been
//!   executed once, or not at all.
//! - `X-Etcd-Index` never goes back, not even on another member. The index of a member's own state
//!   never goes back while the member runs.
//! - All watchers receive the same events, once and in order, with the correct previous nodes. The
//!   events include all acknowledged writes, and lead to the keys that are listed in the end.
//! - No key with a TTL expires too early. It expires at most one second too late, plus the time
//!   without a leader. An outage, or an election directly after the start of a member, may restart it.
//! - v3 clients use the same keys, with transactions and leases. No reader sees half a transaction.
//!   v3 watchers get the events of v2, no revision is missing, and progress overtakes no event.
//! - No member ends by itself. While a majority works, clients can write within seconds (see
//!   `progress`). After the end of all faults, every member accepts writes.
//!
//! The seed determines the faults and the requests, but not the timing of the processes.
//!
//! `CLUSTER_BUG` simulates one of the bugs in [`api::Bug`], and the test must then fail.
//! `CLUSTER_PROGRAM` selects another build of the server. See `tests/README.md` for the other
//! variables. `power` covers power cuts.

mod api;
mod checker;
#[cfg(test)]
mod checker_tests;
mod clients;
mod detour;
mod faults;
mod history;
mod hosts;
mod leases;
mod members;
mod nemesis;
mod partitions;
mod progress;
mod replacement;
mod v3;
mod verdict;
mod watchers;

use api::{Api, Bug};
use clients::Client;
use faults::Fault;
use history::History;
use leases::Leases;
use nemesis::Nemesis;
use reqwest::Method;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use verdict::Tree;

/// Longest time for a cluster to start, and to recover after the end of all faults.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

fn setting<T: FromStr>(name: &str, default: T) -> T {
    std::env::var(name)
        .map_or(default, |text| text.parse().ok().unwrap_or_else(|| panic!("{name}={text} is invalid")))
}

struct Options {
    size: usize,
    seconds: u64,
    seed: u64,
    bug: Option<Bug>,
}

fn bug() -> Option<Bug> {
    match setting("CLUSTER_BUG", String::new()).as_str() {
        "" => None,
        "LocalReads" => Some(Bug::LocalReads),
        "UnsyncedDisk" => Some(Bug::UnsyncedDisk),
        "WatchGap" => Some(Bug::WatchGap),
        "SplitTxn" => Some(Bug::SplitTxn),
        "LostRenewal" => Some(Bug::LostRenewal),
        "EarlyProgress" => Some(Bug::EarlyProgress),
        other => panic!("CLUSTER_BUG={other} is no variant of `Bug`"),
    }
}

/// The violations of a run. If there are any, the directory with logs and data is kept.
struct Outcome {
    violations: Vec<String>,
    dir: PathBuf,
}

#[test]
#[ignore = "needs root"]
fn a_missing_event_is_found() {
    let _guard = crate::run_alone();
    let options = Options {
        size: 3,
        seconds: END_SECONDS + 6,
        seed: setting("CLUSTER_SEED", 1),
        bug: Some(Bug::WatchGap),
    };
    let Outcome { violations, dir } = run(&options);
    let is_expected =
        |violation: &String| violation.contains("acknowledged write") || violation.contains("elsewhere");
    assert!(violations.iter().any(is_expected), "the missing event is not found: {violations:?}");
    assert!(violations.iter().any(|it| it.contains("v3 watcher has skipped")), "{violations:?}");
    let _ = std::fs::remove_dir_all(dir);
}

#[test]
#[ignore = "needs root"]
fn faults() {
    let _guard = crate::run_alone();
    let sizes = setting("CLUSTER_MEMBERS", "3,5".to_owned());
    let sizes: Vec<usize> = sizes.split(',').map(|size| size.parse().expect("CLUSTER_MEMBERS")).collect();
    let seconds = setting("CLUSTER_SECONDS", 60) / sizes.len() as u64;
    let seed = setting("CLUSTER_SEED", 1);
    for size in sizes {
        let outcome = run(&Options { size, seconds, seed, bug: bug() });
        let Outcome { violations, dir } = &outcome;
        assert!(
            violations.is_empty(),
            "{} violations with {size} members, CLUSTER_SEED={seed}; logs and data are in {}:\n{}",
            violations.len(),
            dir.display(),
            violations.join("\n")
        );
    }
}

fn run(options: &Options) -> Outcome {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let dir = tempfile::Builder::new().prefix("cluster-").tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let history = Arc::new(History::new());
    runtime.block_on(run_cluster(options, &history, dir.path()));
    let violations = history.violations();
    let dir = if violations.is_empty() { dir.path().to_owned() } else { dir.keep() };
    Outcome { violations, dir }
}

async fn run_cluster(options: &Options, history: &Arc<History>, dir: &std::path::Path) {
    let Options { size, seconds, seed, bug } = *options;
    let end = seconds.saturating_sub(END_SECONDS) * 1_000_000;
    let api = Api::new(Arc::clone(history), size, bug);
    let starts: Arc<Vec<AtomicU64>> = Arc::new((0..size).map(|_| AtomicU64::new(0)).collect());
    let hosts = hosts::Hosts::new(size);
    let mut nemesis = Nemesis::new(hosts, members::Member::cluster(size, dir), &api, seed, &starts, bug);
    nemesis.heal();
    if !all_accept_writes(&api).await {
        return history.violation("the cluster does not start".to_owned());
    }
    let (stop_leases, stop_clients, stop_watchers) =
        <(Arc<AtomicBool>, Arc<AtomicBool>, Arc<AtomicBool>)>::default();
    let v3_watchers = v3::watchers::Watchers::start(&api).await;
    let mut clients = JoinSet::new();
    clients.spawn(v3::transactions::use_twins(api.clone(), Arc::clone(&stop_clients)));
    for number in 0..size + 2 {
        clients.spawn(Client::new(&api, "register", number, seed, &stop_clients).use_registers());
    }
    for number in size..size + 2 {
        clients.spawn(Client::new(&api, "queue", number, seed, &stop_clients).use_queue());
    }
    clients
        .spawn(Client::new(&api, "local", size, seed, &stop_clients).check_local_index(Arc::clone(&starts)));
    let mut watchers = JoinSet::new();
    for member in 0..size {
        watchers.spawn(watchers::stream(api.clone(), member, Arc::clone(&stop_watchers)));
    }
    watchers.spawn(watchers::roaming(api.clone(), Arc::clone(&stop_watchers)));
    let leases = Arc::new(Leases::default());
    let lease_task =
        tokio::spawn(leases::run(api.clone(), seed, Arc::clone(&leases), Arc::clone(&stop_leases)));

    let mut nemesis = tokio::task::spawn_blocking(move || {
        nemesis.run(end);
        nemesis
    })
    .await
    .expect("the nemesis does not panic");
    if !all_accept_writes(&api).await {
        history.violation("a member accepts no writes after the end of all faults".to_owned());
    }
    stop_leases.store(true, Ordering::Relaxed);
    lease_task.await.expect("the leases do not panic");
    stop_clients.store(true, Ordering::Relaxed);
    while let Some(ended) = clients.join_next().await {
        ended.expect("a client does not panic");
    }
    let trees = finish(&api).await;
    if !trees.is_empty() {
        v3_watchers.check(&api, RECOVERY_TIMEOUT).await;
    }
    stop_watchers.store(true, Ordering::Relaxed);
    watchers.abort_all();
    nemesis.check_processes();
    for member in &nemesis.members {
        let log = member.log();
        let text = std::fs::read_to_string(log).unwrap_or_default();
        if let Some(line) = text.lines().find(|line| line.contains("panicked")) {
            history.violation(format!("{}: {line}", log.display()));
        }
    }
    let leases = std::mem::take(&mut *leases.0.lock().unwrap());
    if !trees.is_empty() {
        verdict::check(history, &leases, &trees);
    }
    report(history, &nemesis, &leases, size, seed);
}

/// Time for the checks after the last fault.
const END_SECONDS: u64 = 7;

/// Waits until every member has accepted a write. Returns `false` after a timeout.
async fn all_accept_writes(api: &Api) -> bool {
    let deadline = tokio::time::Instant::now() + RECOVERY_TIMEOUT;
    for member in 0..api.size {
        loop {
            let path = format!("/v2/keys/check/m{}", member + 1);
            let form = format!("value={}", api.history.new_value());
            let response = api.request(Method::PUT, member, &path, &form, Duration::from_secs(2)).await;
            if response.is_ok_and(|response| response.is_written()) {
                break;
            }
            if tokio::time::Instant::now() > deadline {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    true
}

/// Waits until every watcher has received all events. Returns the keys on each member.
async fn finish(api: &Api) -> Vec<Tree> {
    let history = &api.history;
    let form = format!("value={}", history.new_value());
    let last = api.request(Method::PUT, 0, "/v2/keys/end", &form, Duration::from_secs(5)).await;
    let Some(last) = last.ok().and_then(|response| response.modified_index()) else {
        history.violation("the last write failed".to_owned());
        return Vec::new();
    };
    // With this bug, a watcher may miss the last event.
    let timeout = if api.bug == Some(Bug::WatchGap) { Duration::from_secs(2) } else { RECOVERY_TIMEOUT };
    let deadline = tokio::time::Instant::now() + timeout;
    for watcher in (0..api.size).map(|member| format!("stream@m{}", member + 1)).chain(["roaming".to_owned()])
    {
        while history.last_received(&watcher) < last {
            if tokio::time::Instant::now() > deadline {
                let received = history.last_received(&watcher);
                history.violation(format!(
                    "{watcher} has received event {received}, but not the last event, {last}"
                ));
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    let mut trees = Vec::new();
    for member in 0..api.size {
        let mut tree = Tree::new();
        match api.read(member, "/", "recursive=true", Duration::from_secs(10)).await {
            Ok(response) => verdict::collect_values(response.node(), &mut tree),
            Err(_) => history.violation(format!("m{} does not list its keys", member + 1)),
        }
        trees.push(tree);
    }
    trees
}

fn report(history: &History, nemesis: &Nemesis, leases: &[leases::Lease], size: usize, seed: u64) {
    let calls = history.calls();
    let unknown = calls.iter().filter(|call| call.returned.is_none()).count();
    // A write of v3 has no index.
    let is_write = |call: &&history::Call| {
        let is_put = matches!(call.operation, history::Operation::Register(checker::RegisterOp::Write(_)));
        call.wrote.is_some() || (is_put && call.returned.is_some())
    };
    let writes = calls.iter().filter(is_write).count();
    let events = history.watchers().values().map(Vec::len).max().unwrap_or(0);
    let mut writes_at: Vec<u64> = calls.iter().filter_map(|call| call.wrote.and(call.returned)).collect();
    writes_at.sort_unstable();
    let (gap, gap_start) =
        writes_at.windows(2).map(|pair| (pair[1] - pair[0], pair[0])).max().unwrap_or_default();
    let delayed = nemesis.hosts.delayed_packets().load(Ordering::Relaxed);
    eprintln!(
        "{size} members, seed {seed}, {:.0} s: {} calls ({writes} acknowledged writes, {unknown} without a response), \
         {events} events, {} keys with a TTL, {} faults {:?}, longest time without an acknowledged write {:.1} s \
         (from {:.1} s on), longest recovery {:.1} s, {} successful progress checks, {delayed} delayed packets",
        history.now() as f64 / 1e6,
        calls.len(),
        leases.len(),
        history.faults(),
        nemesis.injected,
        gap as f64 / 1e6,
        gap_start as f64 / 1e6,
        nemesis.longest_recovery.as_secs_f64(),
        nemesis.progress_checks,
    );
    let was_injected = |fault: Fault| nemesis.injected.contains_key(&format!("{fault:?}"));
    assert!(
        delayed > 0 || !(was_injected(Fault::Delay) || was_injected(Fault::Reorder)),
        "no packet was delayed"
    );
    assert!(writes > 100 && events > 100, "too few writes and events");
}
