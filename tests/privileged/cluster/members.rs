//! The members of the cluster: one process per host, each with its own disk and wall clock.

use crate::cluster::hosts;
use crate::support::process::{Process, flags};
use rustix::process::Signal;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Size of each member's file system, in MiB. Small, so that it can be filled.
const DISK_MIB: u64 = 128;

/// The library that reads the wall clock from a file. It belongs to Debian's package `libfaketime`.
fn faketime() -> String {
    format!("/usr/lib/{}-linux-gnu/faketime/libfaketime.so.1", std::env::consts::ARCH)
}

pub struct Member {
    pub host: usize,
    dir: PathBuf,
    process: Process,
    paused: bool,
    /// Whether a kill restores the disk as it was at the last start.
    pub unsynced: bool,
    pub disk_full: bool,
}

impl Member {
    pub fn cluster(size: usize, dir: &Path) -> Vec<Self> {
        let initial: Vec<String> =
            (0..size).map(|host| format!("m{}={}", host + 1, hosts::peer_url(host))).collect();
        let member = |host: usize| {
            let name = format!("m{}", host + 1);
            let program = std::env::var("CLUSTER_PROGRAM");
            let mut command = vec![program.unwrap_or_else(|_| env!("CARGO_BIN_EXE_quorate").to_owned())];
            command.extend(flags(
                &name,
                &dir.join(format!("{name}.data")),
                &hosts::client_url(host),
                &hosts::peer_url(host),
                &initial.join(","),
            ));
            // Small, so that members also recover from checkpoints and snapshots.
            command.push("--snapshot-count=300".to_owned());
            command.push("--watch-progress-notify-interval=100ms".to_owned());
            let process = Process::new(command, dir.join(format!("{name}.log")));
            let dir = dir.to_owned();
            let member = Self { host, dir, process, paused: false, unsynced: false, disk_full: false };
            member.set_wall_clock(0);
            member.mount_disk();
            member
        };
        (0..size).map(member).collect()
    }

    pub fn name(&self) -> String {
        format!("m{}", self.host + 1)
    }

    pub fn log(&self) -> &Path {
        &self.process.log
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.dir.join(format!("{}.{extension}", self.name()))
    }

    fn data(&self) -> PathBuf {
        self.path("data")
    }

    /// Sets the wall clock to this difference from the real time. It takes effect within a second.
    pub fn set_wall_clock(&self, seconds: i64) {
        fs::write(self.path("clock"), format!("{seconds:+}\n")).expect("the clock is written");
    }

    /// Starts the member with a monotonic clock that begins at `uptime` seconds, as after a reboot.
    pub fn start(&mut self, uptime: u32) {
        let faketime = faketime();
        assert!(Path::new(&faketime).exists(), "{faketime} is missing: apt-get install libfaketime");
        self.copy_disk();
        // Each program replaces itself by the next one, so that the child process is the member.
        let prefix = format!(
            "ip netns exec {} unshare --time --monotonic {uptime} --boottime {uptime} env LD_PRELOAD={faketime} \
             FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_CACHE_DURATION=1",
            hosts::name(self.host)
        );
        self.process.prefix = prefix.split(' ').map(Into::into).collect();
        self.process.prefix.push(format!("FAKETIME_TIMESTAMP_FILE={}", self.path("clock").display()).into());
        self.process.start().expect("the member starts");
    }

    /// Kills the member with SIGKILL.
    pub fn kill(&mut self) {
        let was_started = self.is_started();
        self.process.kill();
        if was_started && self.unsynced && self.path("copy").exists() {
            copy(&self.path("copy"), &self.data());
        }
        self.paused = false;
    }

    /// Stops the process with SIGSTOP. Its connections stay open.
    pub fn pause(&mut self) {
        self.process.signal(Signal::STOP);
        self.paused = true;
    }

    pub fn resume(&mut self) {
        self.process.signal(Signal::CONT);
        self.paused = false;
    }

    pub fn is_running(&self) -> bool {
        self.is_started() && !self.paused
    }

    /// Whether the member was started and not killed since.
    pub fn is_started(&self) -> bool {
        self.process.pid().is_some()
    }

    /// Describes how the member ended, if the test has not killed it.
    pub fn unexpected_exit(&mut self) -> Option<String> {
        let status = self.process.exit_status()?;
        Some(format!("{} ended by itself: {status}", self.name()))
    }

    /// Mounts an ext4 file system in a file as the data directory.
    fn mount_disk(&self) {
        let (data, image) = (self.data(), self.path("disk"));
        fs::create_dir_all(&data).expect("the data directory is created");
        let file = File::create(&image).expect("the disk image is created");
        file.set_len(DISK_MIB << 20).expect("the disk image is a sparse file");
        let made = Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image).status();
        assert!(made.is_ok_and(|status| status.success()), "mkfs.ext4 fails (package e2fsprogs)");
        let mounted = Command::new("mount").args(["-o", "loop"]).args([&image, &data]).status();
        assert!(mounted.is_ok_and(|status| status.success()), "mount {} fails (needs root)", data.display());
        empty(&data);
    }

    /// The file that fills the disk. It is outside of `member`, where the member deletes unknown
    /// files.
    fn ballast(&self) -> PathBuf {
        self.data().join("ballast")
    }

    /// Fills the disk except for `leave` bytes.
    pub fn fill_disk(&mut self, leave: u64) {
        // A new member refuses a data directory that contains other files.
        if !self.data().join("member").exists() {
            return;
        }
        let Ok(mut file) = File::options().create(true).append(true).open(self.ballast()) else { return };
        self.disk_full = true;
        let chunk = vec![b'x'; 1 << 16];
        while free_bytes(&self.data()) > leave {
            let count = (free_bytes(&self.data()) - leave).min(chunk.len() as u64);
            if file.write_all(&chunk[..usize::try_from(count).unwrap_or(0)]).is_err() {
                return; // the disk is full
            }
        }
    }

    pub fn free_disk(&mut self) {
        let _ = fs::remove_file(self.ballast());
        self.disk_full = false;
    }

    /// How long each thread has waited for a processor.
    pub fn processor_waits(&self) -> HashMap<String, Duration> {
        let Some(pid) = self.process.pid() else { return HashMap::new() };
        let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let waited = |thread: fs::DirEntry| {
            let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            let nanos = text.split(' ').nth(1)?.parse().ok()?;
            Some((thread.file_name().to_string_lossy().into_owned(), Duration::from_nanos(nanos)))
        };
        threads.filter_map(waited).collect()
    }

    /// Copies the disk, to restore it after the next kill. Does nothing unless `unsynced` is set.
    pub fn copy_disk(&self) {
        if self.unsynced {
            copy(&self.data(), &self.path("copy"));
        }
    }

    /// Deletes the data. At the next start, the member joins the existing cluster.
    pub fn reset(&mut self) {
        let _ = fs::remove_dir_all(self.path("copy"));
        empty(&self.data());
        self.process.join_existing_cluster();
    }
}

fn free_bytes(path: &Path) -> u64 {
    rustix::fs::statvfs(path).map_or(0, |stat| stat.f_bavail * stat.f_frsize)
}

/// Deletes everything in a directory, but not the directory, which may be a mount point.
fn empty(dir: &Path) {
    for entry in fs::read_dir(dir).expect("the directory exists").flatten() {
        let path = entry.path();
        let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
        removed.expect("it can be deleted");
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the directory is created");
    empty(to);
    let copied = Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status();
    assert!(copied.is_ok_and(|status| status.success()), "cp -a {} fails", from.display());
}

impl Drop for Member {
    fn drop(&mut self) {
        self.process.kill();
        let _ = Command::new("umount").arg("--lazy").arg(self.data()).status();
    }
}
