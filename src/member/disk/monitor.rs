//! Measures the free disk space in the background, and raises alarms.
//!
//! Space is low when less than the reserve is free. It stays low until 1.25 times the reserve is
//! free. Between two measurements, written log bytes are subtracted from the free space, so that a
//! burst of writes cannot use up the reserve. This costs each write one atomic operation, and no
//! system call.
//!
//! The leader decides whether the cluster refuses writes (`replica::LowSpace`).

use crate::member::alarms::Alarms;
use crate::member::core::input::DriverInput;
use crate::replica::Input;
use crate::storage::{DiskSpace, StorageError, disk_space};
use crossbeam_channel::{Receiver, RecvTimeoutError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

const INTERVAL: Duration = Duration::from_secs(1);

/// The default reserve: 64 MiB, but at most a tenth of the file system.
const RESERVE_BYTES: u64 = 64 << 20;
const RESERVE_SHARE: u64 = 10;

/// An estimate of the free disk space.
#[derive(Debug, Default)]
pub(crate) struct FreeSpace {
    /// Bytes. Negative if more was written than was free.
    free: AtomicI64,
    reserve: AtomicU64,
    low: AtomicBool,
    /// Space will soon be low.
    filling: AtomicBool,
}

/// Space is low on this disk if less is free, in bytes.
pub(crate) fn reserve_of(disk: DiskSpace, configured: Option<u64>) -> u64 {
    configured.unwrap_or_else(|| RESERVE_BYTES.min(disk.total / RESERVE_SHARE))
}

impl FreeSpace {
    /// Subtracts bytes that are written to the log. Returns `true` if space has become low.
    pub(crate) fn on_write(&self, bytes: u64) -> bool {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let free = self.free.fetch_sub(bytes, Ordering::Relaxed).saturating_sub(bytes);
        let reserve = i64::try_from(self.reserve_bytes()).unwrap_or(i64::MAX);
        free < reserve && !self.low.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        u64::try_from(self.free.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Space is low if less than this is free.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.reserve.load(Ordering::Relaxed)
    }

    /// Returns whether space will soon be low, if that has changed. Call after [`Self::update`].
    fn update_filling(&self, measured: DiskSpace) -> Option<bool> {
        let (reserve, was_filling) = (self.reserve_bytes(), self.filling.load(Ordering::Relaxed));
        let is_filling = measured.free < if was_filling { 4 * reserve } else { 3 * reserve };
        self.filling.store(is_filling, Ordering::Relaxed);
        (is_filling != was_filling).then_some(is_filling)
    }

    /// Stores a measurement. Returns whether space is low, if that has changed.
    fn update(&self, measured: DiskSpace, configured_reserve: Option<u64>) -> Option<bool> {
        let reserve = reserve_of(measured, configured_reserve);
        self.reserve.store(reserve, Ordering::Relaxed);
        self.free.store(i64::try_from(measured.free).unwrap_or(i64::MAX), Ordering::Relaxed);
        let was_low = self.low.load(Ordering::Relaxed);
        let is_low = measured.free < if was_low { reserve + reserve / 4 } else { reserve };
        self.low.store(is_low, Ordering::Relaxed);
        (is_low != was_low).then_some(is_low)
    }
}

/// The thread that measures the free space.
pub(crate) struct DiskMonitor {
    /// The directories of the log and the checkpoints, which may be on different disks.
    pub dirs: [PathBuf; 2],
    pub space: Arc<FreeSpace>,
    /// The configured reserve in bytes.
    pub reserve: Option<u64>,
    pub alarms: Arc<Alarms>,
    pub driver: mpsc::Sender<DriverInput>,
    /// Closed when the member stops.
    pub stopped: Receiver<()>,
}

impl DiskMonitor {
    pub(crate) fn run(self) {
        while self.stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            self.check();
        }
    }

    /// Measures once. Also called before the member starts, so that it knows its free space from
    /// the beginning.
    pub(crate) fn check(&self) {
        match self.fullest_disk() {
            Ok((dir, measured)) => {
                let reported = self.alarms.space.load(Ordering::Relaxed);
                let changed = self.space.update(measured, self.reserve);
                if self.space.update_filling(measured) == Some(true) {
                    tracing::warn!(
                        path = %dir.display(),
                        free_mib = measured.free >> 20,
                        refuses_writes_at_mib = self.space.reserve_bytes() >> 20,
                        "the disk fills up: free some space before the cluster refuses writes"
                    );
                }
                // The log thread may have noticed it first, in `on_write`.
                let low = changed.unwrap_or_else(|| self.space.low.load(Ordering::Relaxed));
                if low != reported || changed.is_some() {
                    self.report(dir, measured, low);
                }
            }
            Err(error) => tracing::warn!(%error, "could not measure the free disk space"),
        }
    }

    fn fullest_disk(&self) -> Result<(&Path, DiskSpace), StorageError> {
        let [log, state] = &self.dirs;
        let (log, state) = ((log.as_path(), disk_space(log)?), (state.as_path(), disk_space(state)?));
        Ok(std::cmp::min_by_key(log, state, |(_, space)| space.free))
    }

    fn report(&self, dir: &Path, measured: DiskSpace, low: bool) {
        let (free_mib, reserve_mib) = (measured.free >> 20, self.space.reserve_bytes() >> 20);
        let path = dir.display();
        if low {
            tracing::error!(
                %path,
                free_mib,
                reserve_mib,
                "the disk is nearly full: the cluster refuses writes unless enough other members have space. \
                 Free some space on this disk"
            );
        } else {
            tracing::info!(%path, free_mib, reserve_mib, "the disk has enough free space again");
        }
        // If the driver's queue is full, the alarm keeps its value, so that the next check reports
        // again.
        let sent = self.driver.try_send(DriverInput::Replica(Input::DiskSpace { low })).is_ok();
        self.alarms.space.store(low == sent, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn measured(free: u64) -> DiskSpace {
        DiskSpace { free, total: 100 * MIB }
    }

    #[test]
    fn the_alarm_has_hysteresis() {
        let space = FreeSpace::default();
        assert_eq!(space.update(measured(50 * MIB), None), None);
        assert_eq!((space.free_bytes(), space.reserve_bytes()), (50 * MIB, 10 * MIB), "a tenth of the disk");
        assert_eq!(space.update(measured(11 * MIB), None), None);
        assert_eq!(space.update(measured(9 * MIB), None), Some(true));
        assert_eq!(space.update(measured(12 * MIB), None), None);
        assert_eq!(space.update(measured(13 * MIB), None), Some(false));
        assert_eq!(space.update(measured(30 * MIB), Some(40 * MIB)), Some(true), "as configured");
        assert_eq!(space.update(measured(0), Some(0)), Some(false), "no reserve");
    }

    #[test]
    fn a_disk_that_fills_up_is_noticed_early() {
        let space = FreeSpace::default();
        space.update(measured(50 * MIB), None);
        let changes = [31, 29, 35, 41].map(|free| space.update_filling(measured(free * MIB)));
        assert_eq!(changes, [None, Some(true), None, Some(false)]);
    }

    #[test]
    fn writes_between_two_measurements_reduce_the_free_space() {
        let space = FreeSpace::default();
        space.update(measured(20 * MIB), None);
        assert!(!space.on_write(5 * MIB));
        assert!(!space.on_write(5 * MIB));
        assert!(space.on_write(1));
        assert!(!space.on_write(MIB), "reported once");
        assert_eq!(
            space.update(measured(20 * MIB), None),
            Some(false),
            "compressed entries need less space than was subtracted"
        );
    }
}
