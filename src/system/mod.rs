//! Threads, clocks, files, and the calls that only Linux has. On macOS, which is for development, these calls do less or fail.
//!
//! Code that reads `/proc` and `/sys` needs nothing here, because it expects missing files.

pub(crate) mod boot_time;
pub(crate) mod file_lock;
pub(crate) mod named_file;
pub(crate) mod supervisor;
pub(crate) mod thread_state;

pub(crate) use calls::*;

#[cfg(target_os = "linux")]
mod calls {
    use rustix::fs::{Advice, AtFlags, CWD, StatxAttributes, StatxFlags};
    use rustix::process::{self, Signal};
    use rustix::time::ClockId;
    use std::fs::File;
    use std::io;
    use std::os::fd::AsFd;
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::SocketAddr;
    use std::path::Path;
    use std::time::Duration;

    /// A monotonic clock that keeps running during a suspend.
    pub(crate) const BOOT_CLOCK: ClockId = ClockId::Boottime;

    /// The memory of the machine.
    pub(crate) fn memory_bytes() -> u64 {
        let system = rustix::system::sysinfo();
        (system.totalram as u64).saturating_mul(u64::from(system.mem_unit))
    }

    /// Returns `false` on Linux before 5.8, which does not report it.
    pub(crate) fn is_volume(path: &Path) -> bool {
        let found = rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
        found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
    }

    /// Removes a file from the page cache.
    pub(crate) fn evict(file: &File) -> io::Result<()> {
        Ok(rustix::fs::fadvise(file, 0, None, Advice::DontNeed)?)
    }

    pub(crate) fn sync_file_system(file: &File) -> io::Result<()> {
        Ok(rustix::fs::syncfs(file)?)
    }

    /// Fails for a descriptor that this process has opened for itself. An inherited one never closes on `exec`.
    #[cfg(feature = "server")]
    pub(crate) fn copy_inherited_descriptor(number: i32) -> io::Result<File> {
        if uapi::fcntl_getfd(number)? & uapi::c::FD_CLOEXEC != 0 {
            return Err(rustix::io::Errno::BADF.into());
        }
        Ok(std::os::fd::OwnedFd::from(uapi::fcntl_dupfd_cloexec(number, 0)?).into())
    }

    /// The library for other descriptors would add to the build of each program that embeds a member.
    #[cfg(not(feature = "server"))]
    pub(crate) fn copy_inherited_descriptor(number: i32) -> io::Result<File> {
        let copy = match number {
            1 => io::stdout().as_fd().try_clone_to_owned(),
            2 => io::stderr().as_fd().try_clone_to_owned(),
            _ => {
                Err(io::Error::new(io::ErrorKind::Unsupported, "this descriptor needs the feature `server`"))
            }
        };
        copy.map(File::from)
    }

    /// Creates a file without a name that needs no writable disk.
    #[cfg(all(feature = "server", feature = "v3"))]
    pub(crate) fn memory_file() -> io::Result<File> {
        match rustix::fs::memfd_create("quorate", rustix::fs::MemfdFlags::CLOEXEC) {
            Ok(file) => Ok(file.into()),
            // A sandbox may forbid the call.
            Err(refusal) => tempfile::tempfile().map_err(|_| refusal.into()),
        }
    }

    /// Closes the connection if sent data is not acknowledged in this time.
    pub(crate) fn set_send_timeout(socket: impl AsFd, time: Duration) -> io::Result<()> {
        Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, time.as_millis() as u32)?)
    }

    /// Lets a socket bind to an address that the machine does not have.
    pub(crate) fn allow_missing_address(socket: impl AsFd, is_ipv6: bool) -> io::Result<()> {
        use rustix::net::sockopt::{set_ip_freebind, set_ipv6_freebind};
        Ok(if is_ipv6 { set_ipv6_freebind(socket, true) } else { set_ip_freebind(socket, true) }?)
    }

    pub(crate) fn abstract_socket(name: &str) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(name)
    }

    /// Lets other threads run before this one and those that it starts. A failure does no harm.
    pub(crate) fn lower_thread_priority() {
        const NICENESS: i32 = 10;
        _ = process::setpriority_process(None, NICENESS);
    }

    /// Gives this thread the policy `SCHED_BATCH`, unless the operator has chosen another one.
    #[cfg(feature = "server")]
    pub(crate) fn use_batch_scheduling() -> io::Result<()> {
        use uapi::c::{SCHED_BATCH, SCHED_OTHER};
        const CALLING_THREAD: i32 = 0;
        if uapi::sched_getscheduler(CALLING_THREAD) != Ok(SCHED_OTHER) {
            return Ok(());
        }
        // All parameters are 0. With musl there are more than the priority.
        uapi::sched_setscheduler(CALLING_THREAD, SCHED_BATCH, &uapi::pod_zeroed())?;
        Ok(())
    }

    /// Turns transparent huge pages off for the whole process.
    #[cfg(feature = "server")]
    pub(crate) fn disable_huge_pages() -> io::Result<()> {
        Ok(rustix::thread::disable_transparent_huge_pages(true)?)
    }

    /// From now on, a descendant whose parent ends becomes a child of this process.
    pub(crate) fn adopt_orphans() -> io::Result<()> {
        Ok(process::set_child_subreaper(Some(process::getpid()))?)
    }

    pub(crate) fn signal_at_end_of_parent(signal: Signal) -> io::Result<()> {
        Ok(process::set_parent_process_death_signal(Some(signal))?)
    }
}

#[cfg(target_os = "macos")]
#[allow(clippy::unnecessary_wraps, reason = "the signatures are those for Linux")]
mod calls {
    use rustix::process::Signal;
    use rustix::time::ClockId;
    use std::fs::File;
    use std::io;
    use std::os::fd::AsFd;
    use std::os::unix::net::SocketAddr;
    use std::path::Path;
    use std::time::Duration;

    /// On macOS, this clock counts sleep.
    pub(crate) const BOOT_CLOCK: ClockId = ClockId::Monotonic;

    fn needs_linux<T>() -> io::Result<T> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "this needs Linux"))
    }

    /// A share of a developer's machine.
    pub(crate) fn memory_bytes() -> u64 {
        4 << 30
    }

    pub(crate) fn is_volume(_: &Path) -> bool {
        false
    }

    pub(crate) fn evict(_: &File) -> io::Result<()> {
        Ok(())
    }

    pub(crate) fn sync_file_system(_: &File) -> io::Result<()> {
        needs_linux()
    }

    /// On macOS, this name opens a copy.
    pub(crate) fn copy_inherited_descriptor(number: i32) -> io::Result<File> {
        File::options().write(true).open(format!("/dev/fd/{number}"))
    }

    pub(crate) fn memory_file() -> io::Result<File> {
        tempfile::tempfile()
    }

    pub(crate) fn set_send_timeout(_: impl AsFd, _: Duration) -> io::Result<()> {
        Ok(())
    }

    pub(crate) fn allow_missing_address(_: impl AsFd, _: bool) -> io::Result<()> {
        Ok(())
    }

    pub(crate) fn abstract_socket(_: &str) -> io::Result<SocketAddr> {
        needs_linux()
    }

    /// Does nothing, because `setpriority` would slow down the whole process.
    pub(crate) fn lower_thread_priority() {}

    pub(crate) fn disable_huge_pages() -> io::Result<()> {
        Ok(())
    }

    pub(crate) fn use_batch_scheduling() -> io::Result<()> {
        needs_linux()
    }

    pub(crate) fn adopt_orphans() -> io::Result<()> {
        needs_linux()
    }

    pub(crate) fn signal_at_end_of_parent(_: Signal) -> io::Result<()> {
        needs_linux()
    }
}
