//! Power cuts under load: no acknowledged write is lost, and every member starts again without
//! help.

use crate::power::cluster::{Cluster, LOAD_TIMEOUT};
use crate::support::load::Load;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::time::{Duration, Instant};

/// Checkpoints, compaction and snapshots happen every second.
const EXTRA: [&str; 4] = ["--snapshot-count", "40", "--history-bytes", "1000000"];

#[derive(Debug, Default)]
pub struct Figures {
    pub cuts: u64,
    /// Cuts while a member was starting.
    pub during_start: u64,
    /// Cuts of all members at the same time.
    pub of_all: u64,
    pub acknowledged: u64,
    pub snapshots: u64,
}

/// Cuts the power `cuts` times. Panics if anything is lost.
///
/// The same seed makes the same choices, but the timing of the processes differs.
pub fn run(members: usize, cuts: u64, seed: u64) -> Figures {
    let started = Instant::now();
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut cluster = Cluster::new(members, &EXTRA);
    for member in &cluster.members {
        // Slow syncs leave more unsynced writes.
        member.mount.behaviour().sync_us = 1500;
    }
    let mut figures = Figures::default();
    let all: Vec<usize> = (0..members).collect();
    start_through_cuts(&mut cluster, &all, &mut figures, &mut rng);
    let addresses: Vec<_> = cluster.members.iter().map(|member| member.address).collect();
    let load = Load::start_with_timeout(&addresses, 4, LOAD_TIMEOUT);
    loop {
        std::thread::sleep(Duration::from_millis(rng.random_range(50..900)));
        let victims = choose_victims(members, &mut rng);
        if rng.random_range(0..2) == 0 {
            // During a write of the log, a checkpoint or a snapshot, or during a deletion.
            cut_at_operation(&cluster, &victims, 80, &mut rng);
            std::thread::sleep(Duration::from_millis(300));
        }
        let fates = cluster.cut(&victims, &mut rng);
        figures.cuts += 1;
        figures.of_all += u64::from(victims.len() == members);
        // The log of the other members grows in the meantime.
        std::thread::sleep(Duration::from_millis(rng.random_range(0..500)));
        start_through_cuts(&mut cluster, &victims, &mut figures, &mut rng);
        for (at, address) in addresses.iter().enumerate() {
            if let Err(wrong) = load.check(*address) {
                let cut = figures.cuts;
                panic!("seed {seed}, cut {cut} ({fates:?}): member {at} lost acknowledged writes: {wrong}");
            }
        }
        if figures.cuts >= cuts {
            break;
        }
    }
    figures.acknowledged = load.stop();
    for member in &cluster.members {
        figures.snapshots += member.snapshots_sent();
        assert_eq!(member.panic(), None);
    }
    cluster.discard();
    println!("{members} members, seed {seed}: {figures:?} in {:.0} s", started.elapsed().as_secs_f64());
    figures
}

fn choose_victims(members: usize, rng: &mut ChaCha8Rng) -> Vec<usize> {
    match rng.random_range(0..10) {
        0..5 => vec![rng.random_range(0..members)],
        5..7 if members > 2 => {
            let spared = rng.random_range(0..members);
            (0..members).filter(|at| *at != spared).collect()
        }
        _ => (0..members).collect(),
    }
}

/// Starts members. Sometimes the power fails again while they start.
fn start_through_cuts(cluster: &mut Cluster, which: &[usize], figures: &mut Figures, rng: &mut ChaCha8Rng) {
    loop {
        for &at in which {
            cluster.members[at].start();
        }
        if rng.random_range(0..3) > 0 {
            break;
        }
        if rng.random_range(0..2) == 0 {
            std::thread::sleep(Duration::from_millis(rng.random_range(0..150)));
        } else {
            cut_at_operation(cluster, which, 60, rng);
            std::thread::sleep(Duration::from_millis(200));
        }
        cluster.cut(which, rng);
        figures.cuts += 1;
        figures.during_start += 1;
        figures.of_all += u64::from(which.len() == cluster.members.len());
    }
    cluster.wait_healthy();
}

/// Lets each of the members lose power at one of its next `count` disk operations.
fn cut_at_operation(cluster: &Cluster, which: &[usize], count: u64, rng: &mut ChaCha8Rng) {
    for &at in which {
        let mount = &cluster.members[at].mount;
        let next = mount.disk().operations();
        mount.behaviour().off_at = Some(next + rng.random_range(0..count));
    }
}
