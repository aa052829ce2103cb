//! Mounts a [`Disk`]. Needs only root and `/dev/fuse`.

use crate::power::disk::Disk;
use crate::power::fuse::Server;
use fuser::{BackgroundSession, Config, MountOption};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};

/// Number of threads that serve one file system.
const THREADS: usize = 4;

/// Faults of the mounted file system.
#[derive(Debug)]
pub struct Behaviour {
    /// The power is off: every request fails.
    pub off: bool,
    /// The power fails at the operation with this number.
    pub off_at: Option<u64>,
    /// Longest duration of a sync, in microseconds.
    pub sync_us: u64,
    /// Size of the disk in bytes.
    pub capacity: u64,
}

pub struct Shared {
    pub disk: Mutex<Disk>,
    pub behaviour: Mutex<Behaviour>,
}

/// A mounted disk; unmounted when dropped.
pub struct Mount {
    shared: Arc<Shared>,
    path: PathBuf,
    session: Option<BackgroundSession>,
}

impl Mount {
    /// Creates the directory `path` and mounts `disk` there.
    pub fn new(path: &Path, disk: Disk) -> Mount {
        std::fs::create_dir_all(path).unwrap();
        let behaviour = Behaviour { off: false, off_at: None, sync_us: 0, capacity: 4 << 30 };
        let shared = Arc::new(Shared { disk: Mutex::new(disk), behaviour: Mutex::new(behaviour) });
        let server = Server { shared: Arc::clone(&shared), rng: Mutex::new(ChaCha8Rng::seed_from_u64(0)) };
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName(source()), MountOption::DefaultPermissions];
        config.n_threads = Some(THREADS);
        let session = fuser::spawn_mount(server, path, &config).expect("this test needs root and /dev/fuse");
        Mount { shared, path: path.to_path_buf(), session: Some(session) }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn disk(&self) -> MutexGuard<'_, Disk> {
        self.shared.disk.lock().unwrap()
    }

    /// The file system accepts requests again.
    pub fn restore_power(&self) {
        let mut behaviour = self.behaviour();
        (behaviour.off, behaviour.off_at) = (false, None);
    }

    pub fn behaviour(&self) -> MutexGuard<'_, Behaviour> {
        self.shared.behaviour.lock().unwrap()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.path).status();
        if let Some(session) = self.session.take() {
            let _ = session.join();
        }
    }
}

/// Contains the process ID, so that the mounts of killed runs can be found.
fn source() -> String {
    format!("quorate-power-{}", std::process::id())
}

/// Unmounts the disks of earlier runs that were killed.
pub fn unmount_abandoned() {
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap();
    for line in mounts.lines() {
        let mut words = line.split(' ');
        let (Some(source), Some(path)) = (words.next(), words.next()) else { continue };
        let Some(pid) = source.strip_prefix("quorate-power-") else { continue };
        if !Path::new("/proc").join(pid).exists() {
            let _ = Command::new("umount").args(["-l", path]).status();
        }
    }
}
