//! The queue of each member's disk.

use super::World;
use crate::bugs::Bug;
use crate::disk::Job;
use crate::invariants::stored;
use quorate_core::replica::{Input, LogRead, LogWrite, SpaceLevel};
use rand::RngExt as _;

/// Factor for the latency of a slow disk.
const SLOWER: u64 = 20;

/// How often a full disk is reported to the core, and retried.
const STALLED_EVERY_MS: u64 = 500;

/// Upper bound of the entries in one read of the log.
const READ_ENTRIES_MAX: u64 = 40;

impl World {
    pub(super) fn queue_write(&mut self, at: usize, write: LogWrite) {
        self.votes.note_write(self.now, &write);
        if let Some(snapshot) = write.install.as_ref().filter(|_| !self.options.black_box) {
            stored::check_snapshot(&self.members[at].disk, snapshot);
            if let Some(history) = self.history_of(at) {
                self.invariants.raft[history].same_state.installed(snapshot);
            }
        }
        let latency = if write.install.is_some() { self.options.install_ms } else { self.options.sync_ms };
        let slow = self.members[at].disk.slow_until > self.now;
        let latency = if slow { latency.max(10) * SLOWER } else { latency };
        let too_early = match self.options.bug {
            Some(Bug::AckBeforeSync) => true,
            Some(Bug::OwnEntriesBeforeSync) => self.members[at].leads(),
            _ => false,
        };
        if too_early {
            self.input(at, Input::Persisted { number: write.number });
        }
        self.maybe_crash_soon(at, &write, latency);
        let took = if latency == 0 { 0 } else { self.rng.random_range(0..latency) };
        let disk = &self.members[at].disk;
        let due = match (disk.sync_takes_ms, disk.queue.back()) {
            (0, _) => self.now + took,
            (ms, Some((last, _))) if *last > self.now + ms => *last,
            (ms, last) => last.map_or(self.now, |(last, _)| self.now.max(*last)) + ms,
        };
        if slow {
            self.note_delay(due);
        }
        self.queue(at, due, Job::Write(write));
    }

    pub(super) fn queue(&mut self, at: usize, due: u64, job: Job) {
        let queue = &mut self.members[at].disk.queue;
        let due = queue.back().map_or(due, |(last, _)| due.max(*last));
        queue.push_back((due, job));
    }

    pub(super) fn sync_disk(&mut self, at: usize) {
        while let Some((due, _)) = self.members[at].disk.queue.front() {
            if *due > self.now {
                return;
            }
            let disk = &mut self.members[at].disk;
            if disk.hangs_until > self.now {
                disk.queue[0].0 = disk.hangs_until;
                return;
            }
            if disk.full_until > self.now {
                // The log thread of the server also waits for space, and reports it repeatedly.
                let again = disk.full_until.min(self.now + STALLED_EVERY_MS);
                if let Some((due, _)) = disk.queue.front_mut() {
                    *due = again;
                }
                self.coverage.note("writes wait for space");
                self.input(at, Input::DiskFull);
                return;
            }
            if !disk.sync() {
                self.stop_for_disk(at);
                return;
            }
            let Some((_, job)) = disk.queue.pop_front() else { return };
            self.copy_overwritten_tail(at, &job);
            self.members[at].disk.apply(&job);
            if let Job::Write(write) = job
                && self.synced(at, &write).is_none()
            {
                return;
            }
        }
    }

    /// Reports a write as persisted. Returns `None` if the member crashed before.
    fn synced(&mut self, at: usize, write: &LogWrite) -> Option<()> {
        self.finish_arrival(at);
        if let Some(history) = self.history_of(at) {
            let (disk, raft) = (&self.members[at].disk, &mut self.invariants.raft[history]);
            stored::check_commit(disk, raft.durability.committed(), &raft.same_state, &mut self.coverage);
            let before = write.entries.first().and_then(|first| disk.term_at(first.index.checked_sub(1)?));
            raft.log_matching.logged(&write.entries, before);
            self.coverage.note_many("requests twice in the log", raft.log_matching.copies(&write.entries));
        }
        self.coverage.note_many("installs", u64::from(write.install.is_some()));
        self.maybe_crash_between(at, true)?;
        // Like the server, report only the last of the writes that share an fsync.
        let mut merged = self.members[at].disk.queue.iter().take_while(|(due, _)| *due <= self.now);
        if !merged.any(|(_, job)| matches!(job, Job::Write(_))) {
            self.input(at, Input::Persisted { number: write.number });
        }
        Some(())
    }

    pub(super) fn queue_read(&mut self, at: usize, mut read: LogRead) {
        read.last = read.last.min(read.after + self.rng.random_range(1..READ_ENTRIES_MAX));
        let due = self.now + self.rng.random_range(1..self.options.sync_ms + 2);
        self.members[at].log_reads.push((due, read));
    }

    pub(super) fn finish_reads(&mut self, at: usize) {
        let due: Vec<_> = self.members[at].log_reads.extract_if(.., |(due, _)| *due <= self.now).collect();
        for (_, LogRead { peer, after, last }) in due {
            let works = self.healing || self.rng.random_range(0..100) >= self.options.read_failure_percent;
            let read = self.members[at].disk.entries_after(after, last).filter(|_| works);
            self.coverage.note(if read.is_some() { "log reads" } else { "log reads failed" });
            self.input(at, Input::LogRead { peer, read });
        }
    }

    /// Informs the core when the free space reaches another level.
    pub(super) fn look_at_space(&mut self, at: usize) {
        let stops_clock = !self.has_bug(Bug::TimeRunsWithoutRenewals);
        let member = &mut self.members[at];
        let level = if member.disk.low_space_until <= self.now {
            SpaceLevel::Ample
        } else if member.disk.exhausted_until.max(member.disk.full_until) > self.now && stops_clock {
            SpaceLevel::Exhausted
        } else {
            SpaceLevel::Low
        };
        if std::mem::replace(&mut member.space_level, level) != level {
            self.input(at, Input::DiskSpace { level });
        }
    }
}
