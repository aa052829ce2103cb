//! Measures the free disk space in the background, and raises alarms.
//!
//! The free space has a level, relative to the reserve ([`LEVELS`]). Between two measurements, written
//! log bytes are subtracted from the free space, so that a burst of writes cannot use up the reserve.
//! This costs each write one atomic operation, and no system call.
//!
//! The leader decides whether the cluster refuses writes (`replica::LowSpace`).

use super::presence::Presence;
use crate::member::alarms::Alarms;
use crate::member::driver::input::DriverInput;
use crate::replica::{Input, SpaceLevel};
use crate::storage::{DiskSpace, StorageError, disk_space};
use crossbeam_channel::{Receiver, RecvTimeoutError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

const INTERVAL: Duration = Duration::from_secs(1);

/// The default reserve: 64 MiB, but at most a tenth of the file system.
const RESERVE_BYTES: u64 = 64 << 20;
const RESERVE_SHARE: u64 = 10;

/// The same for inodes. A checkpoint needs about ten.
const RESERVE_INODES: u64 = 100;

/// Each level, the free space below which it begins, and the free space at which it ends. Both are in
/// eighths of the reserve. A checkpoint leaves half of the reserve free, unless it is smaller than the log that it replaces.
const LEVELS: [(SpaceLevel, u64, u64); 3] =
    [(SpaceLevel::Exhausted, 1, 2), (SpaceLevel::Low, 8, 10), (SpaceLevel::Filling, 24, 32)];

/// An estimate of the free disk space.
#[derive(Debug, Default)]
pub(crate) struct FreeSpace {
    /// Bytes. Negative if more was written than was free.
    free: AtomicI64,
    reserve: AtomicU64,
    /// A [`SpaceLevel`].
    level: AtomicI32,
    /// The file system reports its size.
    has_size: AtomicBool,
    /// It has reported a free inode. Some never do, although they create files.
    counts_inodes: AtomicBool,
}

fn level_of(free: u64, reserve: u64, before: SpaceLevel) -> SpaceLevel {
    let is_reached = |(level, begin, end): &(SpaceLevel, u64, u64)| {
        free < reserve.saturating_mul(if before >= *level { *end } else { *begin }) / 8
    };
    LEVELS.into_iter().find(is_reached).map_or(SpaceLevel::Ample, |(level, ..)| level)
}

/// Space is low on this disk if less is free, in bytes.
pub(crate) fn reserve_of(disk: DiskSpace, configured: Option<u64>) -> u64 {
    configured.unwrap_or_else(|| RESERVE_BYTES.min(disk.total / RESERVE_SHARE))
}

impl FreeSpace {
    /// Subtracts bytes that are written to the log. Returns the level if it has become worse.
    pub(crate) fn on_write(&self, bytes: u64) -> Option<SpaceLevel> {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let free = self.free.fetch_sub(bytes, Ordering::Relaxed).saturating_sub(bytes);
        let level = level_of(u64::try_from(free).unwrap_or(0), self.reserve_bytes(), SpaceLevel::Ample);
        let is_worse =
            level >= SpaceLevel::Low && self.level.fetch_max(level.into(), Ordering::Relaxed) < level.into();
        is_worse.then_some(level)
    }

    /// `None` if the file system reports no size.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let free = u64::try_from(self.free.load(Ordering::Relaxed)).unwrap_or(0);
        self.has_size.load(Ordering::Relaxed).then_some(free)
    }

    /// Space is low if less than this is free.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.reserve.load(Ordering::Relaxed)
    }

    /// Stores a measurement. Returns the level.
    fn update(&self, measured: DiskSpace, configured_reserve: Option<u64>) -> SpaceLevel {
        let reserve = reserve_of(measured, configured_reserve);
        self.reserve.store(reserve, Ordering::Relaxed);
        self.free.store(i64::try_from(measured.free).unwrap_or(i64::MAX), Ordering::Relaxed);
        self.has_size.store(measured.total > 0, Ordering::Relaxed);
        let before = SpaceLevel::try_from(self.level.load(Ordering::Relaxed)).unwrap_or_default();
        let has_inodes = measured.free_inodes > 0;
        let counts_inodes = self.counts_inodes.fetch_or(has_inodes, Ordering::Relaxed) || has_inodes;
        let total_inodes = if counts_inodes { measured.total_inodes } else { 0 };
        let inodes = RESERVE_INODES.min(total_inodes / RESERVE_SHARE).min(reserve);
        let level =
            level_of(measured.free, reserve, before).max(level_of(measured.free_inodes, inodes, before));
        self.level.store(level.into(), Ordering::Relaxed);
        level
    }
}

/// The thread that measures the free space.
pub(crate) struct DiskMonitor {
    /// The directories of the log and the checkpoints, which may be on different disks.
    pub dirs: [PathBuf; 2],
    pub presence: Presence,
    pub space: Arc<FreeSpace>,
    /// The configured reserve in bytes.
    pub reserve: Option<u64>,
    pub alarms: Arc<Alarms>,
    pub driver: mpsc::Sender<DriverInput>,
    /// Closed when the member stops.
    pub stopped: Receiver<()>,
    /// The level at the last check.
    pub level: SpaceLevel,
}

impl DiskMonitor {
    pub(crate) fn run(mut self) {
        while self.stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if self.presence.is_lost() {
                // The member passes on its leadership and its vote, as with a full disk.
                let level = SpaceLevel::Exhausted;
                _ = self.driver.try_send(DriverInput::Replica(Input::DiskSpace { level }));
            } else {
                self.check();
            }
        }
    }

    /// Measures once. Also called before the member starts, so that it knows its free space from
    /// the beginning.
    pub(crate) fn check(&mut self) {
        let (dir, measured) = match fullest_disk(&self.dirs) {
            Ok(found) => found,
            Err(error) => return tracing::warn!(%error, "could not measure the free disk space"),
        };
        let level = self.space.update(measured, self.reserve);
        self.alarms.space.store(level >= SpaceLevel::Low, Ordering::Relaxed);
        let before = std::mem::replace(&mut self.level, level);
        if before != level {
            log_level(dir, measured, self.space.reserve_bytes(), level, before >= SpaceLevel::Low);
        }
        // Each check reports, because the driver's queue may be full, or a report of the log thread may be late.
        let _ = self.driver.try_send(DriverInput::Replica(Input::DiskSpace { level }));
    }
}

fn fullest_disk([log, state]: &[PathBuf; 2]) -> Result<(&Path, DiskSpace), StorageError> {
    let (log, state) = ((log.as_path(), disk_space(log)?), (state.as_path(), disk_space(state)?));
    let (_, DiskSpace { free_inodes, total_inodes, .. }) =
        std::cmp::min_by_key(log, state, |(_, space)| space.free_inodes);
    let (dir, space) = std::cmp::min_by_key(log, state, |(_, space)| space.free);
    Ok((dir, DiskSpace { free_inodes, total_inodes, ..space }))
}

fn log_level(dir: &Path, space: DiskSpace, reserve: u64, level: SpaceLevel, was_low: bool) {
    let (path, free_mib, reserve_mib) = (dir.display(), space.free >> 20, reserve >> 20);
    let free_inodes = (space.free_inodes < 10 * RESERVE_INODES).then_some(space.free_inodes);
    match level {
        SpaceLevel::Exhausted => tracing::error!(
            %path,
            free_mib,
            free_inodes,
            reserve_mib,
            "the disk is nearly full: unless enough other members have space, the cluster refuses even \
             renewals, and no key expires. Free some space on this disk"
        ),
        SpaceLevel::Low => tracing::error!(
            %path,
            free_mib,
            free_inodes,
            reserve_mib,
            "the disk is nearly full: the cluster refuses writes unless enough other members have space. \
             Free some space on this disk"
        ),
        _ if was_low => tracing::info!(%path, free_mib, reserve_mib, "the disk has enough free space again"),
        SpaceLevel::Filling => tracing::warn!(
            %path,
            free_mib,
            free_inodes,
            refuses_writes_at_mib = reserve_mib,
            "the disk fills up: free some space before the cluster refuses writes"
        ),
        SpaceLevel::Ample => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SpaceLevel::{Ample, Exhausted, Filling, Low};

    const MIB: u64 = 1 << 20;

    fn measured(free_mib: u64) -> DiskSpace {
        DiskSpace { free: free_mib * MIB, total: 160 * MIB, free_inodes: u64::MAX, total_inodes: 0 }
    }

    #[test]
    fn each_level_has_hysteresis() {
        let space = FreeSpace::default();
        let falling = [(48, Ample), (47, Filling), (16, Filling), (15, Low), (2, Low), (1, Exhausted)];
        let rising = [(3, Exhausted), (4, Low), (19, Low), (20, Filling), (63, Filling), (64, Ample)];
        for (free, level) in falling.into_iter().chain(rising) {
            assert_eq!(space.update(measured(free), None), level, "with {free} MiB");
        }
        assert_eq!(
            (space.free_bytes(), space.reserve_bytes()),
            (Some(64 * MIB), 16 * MIB),
            "a tenth of the disk"
        );
        assert_eq!(space.update(measured(30), Some(40 * MIB)), Low, "as configured");
        assert_eq!(space.update(measured(0), Some(0)), Ample, "no reserve");
    }

    #[test]
    fn inodes_count_as_space() {
        let space = FreeSpace::default();
        let never_counted = [(0, Ample); 2];
        let counted =
            [(300, Ample), (299, Filling), (99, Low), (11, Exhausted), (0, Exhausted), (400, Ample)];
        for (free_inodes, level) in never_counted.into_iter().chain(counted) {
            assert_eq!(
                space.update(DiskSpace { free_inodes, total_inodes: 5_000, ..measured(100) }, None),
                level
            );
        }
    }

    #[test]
    fn writes_between_two_measurements_reduce_the_free_space() {
        let space = FreeSpace::default();
        space.update(measured(26), None);
        let levels = [10 * MIB, 1, MIB, 13 * MIB, 9 * MIB].map(|bytes| space.on_write(bytes));
        assert_eq!(levels, [None, Some(Low), None, Some(Exhausted), None], "each is reported once");
        assert_eq!(
            space.update(measured(26), None),
            Filling,
            "compressed entries need less space than was subtracted"
        );
    }
}
