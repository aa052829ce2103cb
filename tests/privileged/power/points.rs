//! A member loses power at every disk operation while its cluster forms, while it writes
//! checkpoints and compacts its log, and while it installs a snapshot.
//!
//! Every step that persists something ends in a disk operation, so this covers new steps too. Steps
//! that involve other members, such as sending a snapshot or joining, have named crash points in
//! the source code (see `src/crash`).

use crate::power::cluster::{Cluster, LOAD_TIMEOUT, Member};
use crate::power::disk::Fate;
use crate::support::load::Load;
use crate::support::wait::wait_until;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::time::{Duration, Instant};

/// Number of disk operations until a new single member has written three checkpoints and compacted
/// its log twice.
const SINGLE_OPERATIONS: u64 = 400;

const EXTRA: [&str; 2] = ["--snapshot-count", "15"];

/// Cuts the power of a single member at every `stride`-th operation. Returns the number of cuts.
pub fn single(seed: u64, stride: u64) -> u64 {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let (mut points, mut at) = (0, rng.random_range(1..=stride));
    while at < SINGLE_OPERATIONS {
        let mut cluster = Cluster::new(1, &EXTRA);
        cluster.members[0].mount.behaviour().off_at = Some(at);
        cluster.members[0].start();
        let load = Load::start_with_timeout(&[cluster.members[0].address], 1, LOAD_TIMEOUT);
        let deadline = Instant::now() + Duration::from_secs(20);
        while !is_off(&cluster, 0) && cluster.members[0].is_running() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(2));
        }
        maybe_kill_first(&mut cluster, 0, &mut rng);
        let fate = cluster.cut(&[0], &mut rng);
        cluster.members[0].start();
        cluster.wait_healthy();
        let checked = load.check(cluster.members[0].address);
        assert!(checked.is_ok(), "seed {seed}, operation {at}, {fate:?}: {checked:?}");
        load.stop();
        cluster.discard();
        points += 1;
        at += stride;
    }
    points
}

/// Kills a new member at an operation, starts it again, and then cuts the power, so that all
/// unsynced writes are lost. The second start must therefore sync the files that it found.
/// Continues until the cluster has formed before the kill. Returns the number of cuts.
pub fn form(seed: u64, stride: u64) -> u64 {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let (mut points, mut at, mut formed) = (0, 1, false);
    while !formed {
        let mut cluster = Cluster::new(1, &[]);
        cluster.members[0].mount.behaviour().off_at = Some(at);
        cluster.members[0].start();
        let mut connection = cluster.members[0].connect(Duration::from_secs(1));
        let deadline = Instant::now() + Duration::from_secs(20);
        while !is_off(&cluster, 0) && !formed && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(2));
            formed = connection.get("/v2/keys/").is_ok_and(|response| response.status == 200);
        }
        cluster.members[0].kill();
        cluster.members[0].mount.restore_power();
        cluster.members[0].start();
        cluster.wait_healthy();
        let load = Load::start_with_timeout(&[cluster.members[0].address], 1, LOAD_TIMEOUT);
        std::thread::sleep(Duration::from_millis(50));
        cluster.members[0].lose_power_with(Fate::Lost, &mut rng);
        cluster.members[0].start();
        cluster.wait_healthy();
        let checked = load.check(cluster.members[0].address);
        assert!(checked.is_ok(), "killed at operation {at}, power cut later: {checked:?}");
        load.stop();
        cluster.discard();
        points += 1;
        at += (stride / 8).max(1);
    }
    points
}

/// Cuts the power at every `stride`-th operation of a member that starts and receives a snapshot.
/// Returns the number of cuts.
pub fn install(seed: u64, stride: u64) -> u64 {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut cluster = Cluster::new(3, &EXTRA);
    cluster.start_all();
    let (mut points, mut at) = (0, rng.random_range(1..=stride));
    let (mut keys, mut completed) = (0, 0);
    // Until the member has installed the snapshot before the power cut, twice.
    while completed < 2 {
        cluster.members[2].kill();
        keys = write_until_compaction(&cluster, keys);
        let next = cluster.members[2].mount.disk().operations();
        cluster.members[2].mount.behaviour().off_at = Some(next + at);
        cluster.members[2].start();
        let deadline = Instant::now() + Duration::from_secs(3);
        while !is_off(&cluster, 2) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(2));
        }
        completed += u64::from(!is_off(&cluster, 2));
        maybe_kill_first(&mut cluster, 2, &mut rng);
        let fate = cluster.cut(&[2], &mut rng);
        cluster.members[2].start();
        cluster.wait_healthy();
        let mut connection = cluster.members[2].connect(Duration::from_secs(10));
        let listed = connection.get("/v2/keys/install?recursive=true").unwrap().json();
        let found = listed["node"]["nodes"].as_array().map_or(0, Vec::len);
        assert_eq!(found as u64, keys, "seed {seed}, operation {at} of the start, {fate:?}");
        points += 1;
        at += stride;
    }
    let sent: u64 = cluster.members[..2].iter().map(Member::snapshots_sent).sum();
    assert!(sent >= points, "only {sent} snapshots for {points} power cuts");
    assert_eq!(cluster.members[2].panic(), None);
    cluster.discard();
    points
}

/// In half of the cases, kills the member first and starts it again. The later power cut then loses
/// the files that the member found at its start, unless it synced them.
fn maybe_kill_first(cluster: &mut Cluster, at: usize, rng: &mut ChaCha8Rng) {
    if rng.random_range(0..2) == 0 {
        cluster.members[at].kill();
        cluster.members[at].mount.restore_power();
        cluster.members[at].start();
        cluster.wait_healthy();
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn is_off(cluster: &Cluster, at: usize) -> bool {
    cluster.members[at].mount.behaviour().off
}

/// Writes keys until the other members have compacted the log entries that the third member needs.
///
/// The log is kept back to the older of two checkpoints, and the first checkpoint may have begun
/// before this function: three new checkpoints are needed.
fn write_until_compaction(cluster: &Cluster, first: u64) -> u64 {
    let mut connection = cluster.members[0].connect(Duration::from_secs(5));
    let checkpoints = |at: usize| cluster.members[at].log().matches("wrote a checkpoint").count();
    let mut number = first;
    for _ in 0..3 {
        let before = [checkpoints(0), checkpoints(1)];
        for _ in 0..20 {
            let path = format!("/v2/keys/install/{number}");
            wait_until("a write", || {
                connection.put(&path, "value=v").is_ok_and(|response| response.is_written())
            });
            number += 1;
        }
        wait_until("new checkpoints", || (0..2).all(|at| checkpoints(at) > before[at]));
    }
    number
}
