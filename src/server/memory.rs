//! The memory that this member may use.

use std::fs;
use std::path::Path;

/// Converts `-quota-backend-bytes` to the quota of the replica, in bytes, where 0 means no limit.
pub(super) fn quota_bytes(configured: i64) -> u64 {
    match configured {
        // The other half is for the log, the event history, responses, and the old versions of keys
        // that a checkpoint or a slow reader needs.
        0 => available() / 2,
        _ => u64::try_from(configured).unwrap_or(0),
    }
}

/// Returns [`client_memory_bytes`](crate::frontend::ServeConfig::client_memory_bytes). The HTTP server
/// uses this limit twice, so slow clients need at most a quarter of the memory.
pub(super) fn client_memory_bytes() -> usize {
    usize::try_from(available() / 8).unwrap_or(usize::MAX)
}

/// Returns the memory of the machine, or the limit of the control group if that is less, in bytes.
fn available() -> u64 {
    let system = rustix::system::sysinfo();
    let machine = (system.totalram as u64).saturating_mul(u64::from(system.mem_unit));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let limits = Path::new(group).ancestors().filter_map(|group| {
        let file = Path::new("/sys/fs/cgroup").join(group).join("memory.max");
        fs::read_to_string(file).ok()?.trim().parse().ok() // "max" means no limit
    });
    limits.fold(machine, u64::min)
}

#[cfg(test)]
#[test]
fn the_default_quota_is_a_part_of_the_memory() {
    let mib = 1 << 20;
    assert!((8 * mib..1 << 50).contains(&quota_bytes(0)));
    assert_eq!((quota_bytes(7), quota_bytes(-1)), (7, 0));
}
