//! A member that runs has enough memory to start again. `benches/memory.py` measures more cases.

use crate::support::single::{Product, Single};

fn peak_kib(member: &Single) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", member.process.pid().unwrap())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    peak.trim_end_matches("kB").trim().parse().unwrap()
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build")]
fn a_start_needs_no_more_memory_than_the_running_member() {
    const KEYS: usize = 200;
    let mut member = Single::start(Product::Quorate, &[]);
    let mut connection = member.connect();
    let form = format!("value={}", "x".repeat(500_000));
    for key in (0..KEYS).chain(0..KEYS) {
        assert!(
            connection.put(&format!("/v2/keys/{key}?noValueOnSuccess=true"), &form).unwrap().is_written()
        );
    }
    let running = peak_kib(&member);
    member.restart();
    assert_eq!(member.connect().get("/v2/keys/0?quorum=true").unwrap().index(), Some(2 * KEYS as u64));
    let started = peak_kib(&member);
    assert!(started <= running * 12 / 10, "{started} KiB for the start, {running} KiB before");
}
