//! A real data directory keeps the same contract as the disk of the simulation.
#![allow(clippy::unwrap_used)] // helpers of tests

#[path = "../../src/core/tests/sim/contract.rs"]
mod contract;

use contract::{LIMITS, MemberDisk, Write, check_contract};
use quorate::internals::replica::{LogPosition, LogWrite, Recovered, State};
use quorate::internals::storage::{DataDir, Storage};
use raft::eraftpb::HardState;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

/// A real data directory.
struct RealDisk {
    scratch: TempDir,
    data: Option<(DataDir, Storage)>,
    restarts: u32,
}

impl RealDisk {
    fn path(&self) -> std::path::PathBuf {
        self.scratch.path().join(self.restarts.to_string())
    }

    fn open(&mut self) -> Option<(State, HardState)> {
        let dir = DataDir::open(&self.path()).unwrap();
        let (storage, found) =
            dir.open_storage(|records| State::from_stream(records.map(Ok), LIMITS, None)).unwrap();
        self.data = Some((dir, storage));
        found.map(|found| (found.checkpoint.content.unwrap(), found.hard_state))
    }

    fn storage(&self) -> &Storage {
        &self.data.as_ref().unwrap().1
    }

    /// Executes the first steps of a write, which has at most three.
    fn write_steps(&self, write: &Write, steps: u32, sync: bool) {
        let Storage { log, checkpoints, .. } = self.storage();
        let LogWrite { install, entries, hard_state, .. } = write.log_write();
        if let Some(state) = install {
            let at = state.applied;
            if steps > 0 {
                checkpoints.save(at, state.into_records()).unwrap();
            }
            if steps > 1 {
                log.reset(at, hard_state.as_ref().unwrap()).unwrap();
            }
        }
        if steps > 2 {
            log.append(&entries, hard_state.as_ref(), sync).unwrap();
        }
    }
}

impl MemberDisk for RealDisk {
    fn founding(state: &State) -> Self {
        let mut real = RealDisk { scratch: TempDir::new().unwrap(), data: None, restarts: 0 };
        real.open();
        let at = state.applied;
        let hard_state = HardState { term: at.term, commit: at.index, ..HardState::default() };
        real.storage().checkpoints.save(at, state.clone().into_records()).unwrap();
        real.storage().log.reset(at, &hard_state).unwrap();
        real
    }

    fn write(&mut self, write: &Write) {
        self.write_steps(write, 3, true);
    }

    fn checkpoint(&mut self, state: &State) -> LogPosition {
        let checkpoints = &self.storage().checkpoints;
        checkpoints.save(state.applied, state.clone().into_records()).unwrap();
        checkpoints.oldest_kept().unwrap()
    }

    fn compact(&mut self, upto: LogPosition) {
        self.storage().log.compact(upto).unwrap();
        self.storage().log.remove_unused_files().unwrap();
    }

    /// Simulates a killed process by copying the files while they are open.
    fn crash(&mut self, in_progress: &[Write], rng: &mut ChaCha8Rng) -> Recovered {
        if let [complete @ .., torn] = in_progress {
            for write in complete {
                self.write_steps(write, 3, false);
            }
            self.write_steps(torn, rng.random_range(0..=3), false);
        }
        let before = self.path();
        self.restarts += 1;
        copy_dir(&before, &self.path());
        self.data = None;
        fs::remove_dir_all(before).unwrap();
        let (state, hard_state) = self.open().unwrap();
        let log = &self.storage().log;
        let (base, entries) = (log.summary().base, log.entries().map(Result::unwrap).collect());
        Recovered { state, base, entries, hard_state, clock: None, lost_entries: false }
    }
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, target) = {
            let entry = entry.unwrap();
            (entry.path(), to.join(entry.file_name()))
        };
        if path.is_dir() {
            copy_dir(&path, &target);
        } else {
            fs::copy(path, target).unwrap();
        }
    }
}

#[test]
fn the_real_disk_keeps_the_contract() {
    check_contract::<RealDisk>(0..4, 60);
}
