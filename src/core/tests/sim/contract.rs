//! Checks that the simulated disk gives the same guarantees as the real one. The same random test
//! runs with both, and with a minimal reference implementation. The crate `quorate` has the real
//! disk, so its tests include this file.
//!
//! The guarantees:
//! - After a crash, the disk has all acknowledged writes, and the first few of the writes in
//!   progress.
//! - An append replaces all entries from its first index on. A snapshot replaces the whole log.
//! - A hard state is written together with its entries. The recovered commit index is never lower
//!   than the position of the checkpoint.
//! - The recovered state is that of one of the two newest checkpoints, and the log reaches back to
//!   it.
#![allow(clippy::unwrap_used)] // helpers of tests

use quorate_core::replica::{LogPosition, LogWrite, MemberInfo, Recovered, State};
use quorate_core::store::{ClusterTime, Command, HistoryLimits, Key};
use raft::eraftpb::{Entry, HardState};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

pub(crate) const LIMITS: HistoryLimits = HistoryLimits { events: 5, bytes: 1 << 16, v3_bytes: 1 << 16 };

pub(crate) trait MemberDisk {
    /// Creates the disk of a founding member.
    fn founding(state: &State) -> Self;
    /// Executes a write and waits until it is synced.
    fn write(&mut self, write: &Write);
    /// Writes a checkpoint of the member's own state. Returns the position up to which the log can
    /// be compacted.
    fn checkpoint(&mut self, state: &State) -> LogPosition;
    fn compact(&mut self, upto: LogPosition);
    /// Crashes while `in_progress` are being written, and returns what the member recovers.
    fn crash(&mut self, in_progress: &[Write], rng: &mut ChaCha8Rng) -> Recovered;
}

/// A [`LogWrite`] that can be cloned. `install` is the position of the snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    install: Option<LogPosition>,
    entries: Vec<Entry>,
    hard_state: HardState,
}

impl Write {
    pub(crate) fn log_write(&self) -> LogWrite {
        LogWrite {
            number: 1,
            install: self.install.map(|at| Box::new(state_at(at))),
            entries: self.entries.clone(),
            hard_state: Some(self.hard_state.clone()),
            sync: true,
        }
    }
}

/// Creates a state that contains its position as a value.
fn state_at(at: LogPosition) -> State {
    let mut state = State::founding(7, BTreeMap::from([(1, MemberInfo::default())]), LIMITS);
    let value = at.to_string().into();
    let command = Command::Set { key: Key::parse(b"/at"), value, dir: false, ttl: None, refresh: false };
    state.store.apply(ClusterTime(1), &command).unwrap();
    state.applied = at;
    state
}

/// The reference implementation.
#[derive(Clone)]
pub(crate) struct Reference {
    checkpoints: Vec<LogPosition>,
    base: LogPosition,
    entries: Vec<Entry>,
    hard_state: HardState,
}

impl Reference {
    fn last(&self) -> LogPosition {
        self.entries.last().map_or(self.base, LogPosition::of)
    }

    fn position(&self, index: u64) -> LogPosition {
        match index - self.base.index {
            0 => self.base,
            offset => LogPosition::of(&self.entries[offset as usize - 1]),
        }
    }

    fn newest(&self) -> LogPosition {
        self.checkpoints[self.checkpoints.len() - 1]
    }

    /// The result of a crash after a snapshot was saved as a checkpoint, and before it replaced the
    /// log.
    fn with_snapshot_before_log(mut self, at: LogPosition) -> Reference {
        if at.index > self.last().index || self.position(at.index) != at {
            self.base = at;
            self.entries.clear();
        }
        if self.hard_state.term < at.term {
            (self.hard_state.term, self.hard_state.vote) = (at.term, 0);
        }
        self.checkpoints = vec![at];
        self
    }

    fn recovered(&self) -> Recovered {
        let mut hard_state = self.hard_state.clone();
        hard_state.commit = hard_state.commit.max(self.newest().index);
        let state = state_at(self.newest());
        Recovered {
            state,
            base: self.base,
            entries: self.entries.clone(),
            hard_state,
            clock: None,
            lost_entries: false,
        }
    }
}

impl MemberDisk for Reference {
    fn founding(state: &State) -> Self {
        let base = state.applied;
        let hard_state = HardState { term: base.term, commit: base.index, ..HardState::default() };
        Reference { checkpoints: vec![base], base, entries: Vec::new(), hard_state }
    }

    fn write(&mut self, write: &Write) {
        if let Some(at) = write.install {
            (self.checkpoints, self.base) = (vec![at], at);
            self.entries.clear();
        }
        if let Some(first) = write.entries.first() {
            self.entries.truncate((first.index - self.base.index - 1) as usize);
            self.entries.extend(write.entries.iter().cloned());
        }
        self.hard_state = write.hard_state.clone();
    }

    fn checkpoint(&mut self, state: &State) -> LogPosition {
        let older = self.newest();
        self.checkpoints = vec![older, state.applied];
        older
    }

    fn compact(&mut self, upto: LogPosition) {
        self.entries.retain(|entry| entry.index > upto.index);
        self.base = upto;
    }

    fn crash(&mut self, in_progress: &[Write], rng: &mut ChaCha8Rng) -> Recovered {
        let reached = rng.random_range(0..=in_progress.len());
        in_progress[..reached].iter().for_each(|write| self.write(write));
        self.recovered()
    }
}

/// Draws a write that `raft` could issue next.
fn draw_write(model: &Reference, rng: &mut ChaCha8Rng) -> Write {
    let HardState { term, vote, commit, .. } = model.hard_state;
    let commit = commit.max(model.newest().index);
    let term = term + rng.random_range(0..4) / 3;
    let vote = if term > model.hard_state.term { rng.random_range(0..4) } else { vote };
    let (install, base) = match rng.random_range(0..4) {
        0 => {
            let at = LogPosition { index: commit + rng.random_range(1..20), term };
            (Some(at), at.index)
        }
        _ => (None, rng.random_range(commit..=model.last().index)),
    };
    // Entries of a new term may replace the end of the log. Entries of the same term are appended.
    let first = if install.is_none() && term == model.last().term { model.last().index } else { base };
    let data = |index: u64| format!("{index} of {term}").repeat(repetitions(index)).into_bytes().into();
    let entry = |index| Entry { index, term, data: data(index), ..Entry::default() };
    let entries: Vec<Entry> = (first + 1..=first + rng.random_range(0..6)).map(entry).collect();
    let last = match entries.last() {
        Some(entry) => entry.index,
        None => install.map_or(model.last().index, |at| at.index),
    };
    let commit = rng.random_range(install.map_or(commit, |at| at.index)..=last);
    Write { install, entries, hard_state: HardState { term, vote, commit, ..HardState::default() } }
}

fn repetitions(index: u64) -> usize {
    (index % 7 * 40) as usize + 1
}

/// Returns the state of the reference after the crash that matches the recovered one, if there is
/// one.
fn explain(model: &Reference, in_progress: &[Write], found: &Recovered) -> Option<Reference> {
    (0..=in_progress.len()).find_map(|reached| {
        let mut reference = model.clone();
        in_progress[..reached].iter().for_each(|write| reference.write(write));
        // The crash may have interrupted the installation of a snapshot.
        let torn = in_progress.get(reached).and_then(|write| Some((write, write.install?)));
        let installed = torn.map(|(_, at)| reference.clone().with_snapshot_before_log(at));
        let reset = torn.map(|(write, at)| {
            let hard_state = HardState { commit: at.index, ..write.hard_state.clone() };
            let mut reset = reference.clone();
            reset.write(&Write { entries: Vec::new(), hard_state, ..write.clone() });
            reset
        });
        let older = (reference.checkpoints.len() > 1).then(|| {
            let mut older = reference.clone();
            older.checkpoints.pop();
            older
        });
        [Some(reference), older, installed, reset]
            .into_iter()
            .flatten()
            .find(|reference| matches(reference, found))
    })
}

fn matches(reference: &Reference, found: &Recovered) -> bool {
    let at = reference.newest();
    let reaches_checkpoint = |base: LogPosition, entries: &[Entry]| {
        base.index <= at.index && entries.first().is_none_or(|entry| entry.index == base.index + 1)
    };
    let tail = |entries: &[Entry]| -> Vec<Entry> {
        entries.iter().filter(|entry| entry.index > at.index).cloned().collect()
    };
    let commit_matches = found.hard_state.commit == reference.hard_state.commit.max(at.index);
    let text = found
        .state
        .store
        .get(&Key::parse(b"/at"))
        .ok()
        .and_then(|node| node.value().map(bytes::Bytes::copy_from_slice));
    found.state.applied == at
        && text.is_some_and(|text| *text == *at.to_string().as_bytes())
        && reaches_checkpoint(found.base, &found.entries)
        && tail(&found.entries) == tail(&reference.entries)
        && (found.hard_state.term, found.hard_state.vote)
            == (reference.hard_state.term, reference.hard_state.vote)
        && commit_matches
}

pub(crate) fn check_contract<D: MemberDisk>(seeds: std::ops::Range<u64>, steps: usize) {
    for seed in seeds {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let founding = state_at(LogPosition::FOUNDING);
        let mut disk = D::founding(&founding);
        let mut model = Reference::founding(&founding);
        for step in 0..steps {
            match rng.random_range(0..10) {
                0..6 => {
                    let write = draw_write(&model, &mut rng);
                    disk.write(&write);
                    model.write(&write);
                }
                6..8 if model.hard_state.commit > model.newest().index => {
                    let range = model.newest().index + 1..=model.hard_state.commit;
                    let state = state_at(model.position(rng.random_range(range)));
                    let upto = disk.checkpoint(&state);
                    assert_eq!(upto, model.checkpoint(&state), "seed {seed}, step {step}");
                    disk.compact(upto);
                    model.compact(upto);
                }
                _ => {
                    let mut ahead = model.clone();
                    let in_progress: Vec<Write> = (0..rng.random_range(0..4))
                        .map(|_| {
                            let write = draw_write(&ahead, &mut rng);
                            ahead.write(&write);
                            write
                        })
                        .collect();
                    let found = disk.crash(&in_progress, &mut rng);
                    model = explain(&model, &in_progress, &found).unwrap_or_else(|| {
                        panic!(
                            "seed {seed}, step {step}: recovered the state at {} and the log from {} to {:?} with {:?}; expected {:?} and some of {in_progress:?}",
                            found.state.applied, found.base, found.entries.last(), found.hard_state, model.recovered()
                        )
                    });
                }
            }
        }
    }
}
