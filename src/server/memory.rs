//! The memory that this member may use, and how it is divided.
//!
//! | use | share |
//! | --- | --- |
//! | keys | half, or what the other rows leave |
//! | old versions of keys, for checkpoints, snapshots and listings | at least an eighth |
//! | slow clients | an eighth |
//! | the v3 history, and that of a checkpoint | a sixteenth each, at most 256 MiB |
//! | the rest | [`FIXED_BYTES`] |

use super::config::Config;
use crate::member::memory::MemoryBudget;
use procfs_core::{FromRead as _, ProcessCGroup, ProcessCGroups};
use std::fs;
use std::path::Path;

/// Size of the log that stays in memory for slow followers, in bytes. A network sends this much
/// in less than a second. Older entries are read from the disk.
pub(super) const LOG_HELD_BYTES: u64 = 32 << 20;

/// Memory for the program, the log, the event history and the cache of a checkpoint, in bytes.
const FIXED_BYTES: u64 = 192 << 20;

/// The default quota for a member with this much memory, in bytes.
pub(super) fn default_quota(memory: u64) -> u64 {
    (memory / 8 * 5).saturating_sub(FIXED_BYTES).min(memory / 2).max(quota_for_two_states(memory))
}

/// The default quota of commit 8871b12, which holds two states when it receives a snapshot.
fn quota_for_two_states(memory: u64) -> u64 {
    (memory.saturating_sub(FIXED_BYTES) / 4).max(memory / 16)
}

/// The memory for keys and their old versions. `history_bytes` is the limit of the v3 history.
pub(super) fn budget(memory: u64, history_bytes: u64) -> MemoryBudget {
    let others = (memory / 8 + FIXED_BYTES).saturating_add(history_bytes.saturating_mul(2));
    // The allocator rounds a size up by at most a quarter.
    MemoryBudget { total_bytes: memory.saturating_sub(others) / 5 * 4, room_bytes_min: memory / 8 }
}

/// Returns [`client_memory_bytes`](crate::frontend::ServeConfig::client_memory_bytes). The HTTP server
/// uses this limit twice, so slow clients need at most a quarter of the memory.
pub(super) fn client_memory_bytes(config: &Config) -> usize {
    usize::try_from(available(config) / 8).unwrap_or(usize::MAX)
}

/// Converts `-v3-history-bytes` to a limit, in bytes.
pub(super) fn v3_history_bytes(config: &Config) -> usize {
    let configured = config.v3_history_bytes;
    if configured == 0 { (available(config) / 16).min(256 << 20) as usize } else { configured }
}

/// Returns the lowest of the setting, the limit of the control group and the memory of the machine.
pub(super) fn available(config: &Config) -> u64 {
    machine(config).min(group_limit(&|path| fs::read_to_string(path).ok()))
}

/// Like [`available`], but only with `memory.max`. The former default quota was half of this.
pub(super) fn available_by_max(config: &Config) -> u64 {
    let read = |path: &Path| fs::read_to_string(path).ok();
    machine(config).min(lowest_limit(&read, &V2_MAX))
}

fn machine(config: &Config) -> u64 {
    crate::system::memory_bytes().min(config.memory_bytes.unwrap_or(u64::MAX))
}

type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// Where a control group has a limit.
struct LimitFile {
    /// Empty for cgroup v2.
    controller: &'static str,
    file: &'static str,
    /// The text before the number.
    label: &'static str,
}

const V2_MAX: LimitFile = LimitFile { controller: "", file: "memory.max", label: "" };
/// Above this limit, the kernel slows the process down until it is useless.
const V2_HIGH: LimitFile = LimitFile { file: "memory.high", ..V2_MAX };
const V1_OWN: LimitFile = LimitFile { controller: "memory", file: "memory.limit_in_bytes", label: "" };
/// Includes the parents that a container does not see.
const V1_INHERITED: LimitFile =
    LimitFile { file: "memory.stat", label: "hierarchical_memory_limit ", ..V1_OWN };

/// Returns the lowest limit of this process in cgroup v2 and v1.
fn group_limit(read: ReadFile) -> u64 {
    [V2_MAX, V2_HIGH, V1_OWN, V1_INHERITED]
        .iter()
        .map(|limit| lowest_limit(read, limit))
        .fold(u64::MAX, u64::min)
}

/// Returns the lowest value of a limit in this process's group and its parents.
///
/// In a container, the group of the process may be mounted as the root, which is the last parent.
fn lowest_limit(read: ReadFile, &LimitFile { controller, file, label }: &LimitFile) -> u64 {
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let groups = ProcessCGroups::from_read(groups.as_bytes()).map_or_else(|_| Vec::new(), |groups| groups.0);
    let has_controller = |group: &&ProcessCGroup| match controller {
        "" => group.controllers.is_empty(),
        _ => group.controllers.iter().any(|name| name == controller),
    };
    let group = groups.iter().find(has_controller).map_or("", |group| group.pathname.trim_start_matches('/'));
    let limits = Path::new(group).ancestors().filter_map(|group| {
        let text = read(&Path::new("/sys/fs/cgroup").join(controller).join(group).join(file))?;
        text.lines().find_map(|line| line.strip_prefix(label)?.parse().ok()) // "max" means no limit
    });
    limits.min().unwrap_or(u64::MAX)
}

#[cfg(test)]
#[test]
fn the_default_quota_is_half_of_the_memory_if_the_other_shares_leave_that() {
    let sizes = [128, 256, 512, 1024, 1536, 8192];
    assert_eq!(sizes.map(|mib| default_quota(mib << 20) >> 20), [8, 16, 128, 448, 768, 4096]);
    assert_eq!(sizes.map(|mib| quota_for_two_states(mib << 20) >> 20), [8, 16, 80, 208, 336, 2000]);
    for memory in (384..30_000).map(|mib: u64| mib << 20) {
        let history = (memory / 16).min(256 << 20);
        let MemoryBudget { total_bytes, room_bytes_min } = budget(memory, history);
        let keys = total_bytes.max(default_quota(memory) + room_bytes_min);
        assert!(keys + memory / 8 + 2 * history + FIXED_BYTES <= memory, "{memory}");
    }
}

#[cfg(test)]
#[test]
fn the_lowest_limit_of_both_cgroup_versions_counts() {
    const V1: &str = "5:cpu,cpuacct:/x\n4:blkio,memory:/a/b\n0::/\n";
    const V2: &str = "0::/a/b\n";
    let limit = |groups: &str, files: &[(&str, &str)]| {
        group_limit(&|path| {
            let Ok(path) = path.strip_prefix("/sys/fs/cgroup") else { return Some(groups.to_owned()) };
            files.iter().find(|(name, _)| path == Path::new(name)).map(|(_, text)| format!("{text}\n"))
        })
    };
    assert_eq!(limit("", &[]), u64::MAX);
    assert_eq!(limit(V2, &[("a/b/memory.max", "max"), ("x/memory.max", "1")]), u64::MAX);
    assert_eq!(limit(V2, &[("a/b/memory.max", "9"), ("a/memory.max", "7")]), 7);
    assert_eq!(limit(V2, &[("a/b/memory.max", "9"), ("a/b/memory.high", "6")]), 6);
    assert_eq!(limit("0::/\n", &[("memory.max", "5"), ("memory.high", "max")]), 5);
    assert_eq!(
        limit(V1, &[("memory/a/b/memory.limit_in_bytes", "4"), ("memory/x/memory.limit_in_bytes", "1")]),
        4
    );
    assert_eq!(limit(V1, &[("memory/memory.limit_in_bytes", "3")]), 3, "in a container");
    assert_eq!(limit(V1, &[("memory/memory.stat", "cache 1\nhierarchical_memory_limit 2")]), 2);
}
