//! Simulated hosts: network namespaces that are connected by a bridge.
//!
//! nftables rules on the receiving host drop packets, so that each direction of each link can fail
//! independently. Rules on the bridge side of the sender's link redirect packets to `detour`, which
//! delays them. The clients run outside of the namespaces, at the bridge.

use crate::cluster::detour::{Delays, Detour};
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// With longer delays, `progress` expects no successful writes.
const DELAY_MAX: Duration = Duration::from_millis(150);

/// With more loss, in percent, `progress` expects no successful writes.
const LOSS_MAX: u32 = 10;

/// With more loss, in percent, `progress` uses a longer timeout.
const LOSS_QUIET: u32 = 3;

pub struct Hosts {
    count: usize,
    /// `cut[from][to]`: whether all packets are dropped.
    cut: Vec<Vec<bool>>,
    /// Loss of incoming packets on each host, in percent.
    loss: Vec<u32>,
    /// Redirected packets of each host, in percent.
    delayed: Vec<u32>,
    detour: Detour,
}

/// Prefix of the names of all namespaces and links of a process.
fn tag(pid: u32) -> String {
    format!("qcl{pid}x")
}

/// A subnet that depends on the process ID, between 10.100 and 10.199.
fn subnet() -> String {
    let pid = std::process::id();
    format!("10.{}.{}", 100 + pid % 100, pid / 100 % 250)
}

fn address(host: usize) -> String {
    format!("{}.{}", subnet(), host + 1)
}

pub fn client_url(host: usize) -> String {
    format!("http://{}:4001", address(host))
}

pub fn peer_url(host: usize) -> String {
    format!("http://{}:7001", address(host))
}

/// The name of the host's network namespace.
pub fn name(host: usize) -> String {
    format!("{}h{}", tag(std::process::id()), host + 1)
}

pub fn run(program: &str, arguments: &str) {
    let output = Command::new(program).args(arguments.split(' ')).output().unwrap_or_else(|error| {
        panic!("{program}: {error} (needs iproute2, nftables and libfaketime, see tests/README.md)")
    });
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments}: {} (needs root)", error.trim());
}

/// Runs a command that may fail. Returns its output.
pub fn try_run(program: &str, arguments: &str) -> String {
    let output = Command::new(program).args(arguments.split(' ')).output();
    output.map_or_default(|output| String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Hosts {
    pub fn new(count: usize) -> Self {
        remove_abandoned();
        let (tag, subnet) = (tag(std::process::id()), subnet());
        run("ip", &format!("link add {tag}br type bridge"));
        run("ip", &format!("addr add {subnet}.254/24 dev {tag}br"));
        run("ip", &format!("link set {tag}br up"));
        for host in 0..count {
            let (name, link) = (name(host), format!("{tag}v{host}"));
            run("ip", &format!("netns add {name}"));
            run("ip", &format!("link add {link} type veth peer name eth0 netns {name}"));
            run("ip", &format!("link set {link} master {tag}br"));
            run("ip", &format!("link set {link} up"));
            run("ip", &format!("-n {name} addr add {}/24 dev eth0", address(host)));
            run("ip", &format!("-n {name} link set eth0 up"));
            run("ip", &format!("-n {name} link set lo up"));
        }
        let detour = Detour::new(&tag);
        let mut this = Self { count, cut: Vec::new(), loss: Vec::new(), delayed: Vec::new(), detour };
        this.clear_faults();
        this
    }

    fn clear_faults(&mut self) {
        self.cut = vec![vec![false; self.count]; self.count];
        self.loss = vec![0; self.count];
        self.delayed = vec![0; self.count];
    }

    /// Drops all packets from one host to another. Takes effect with [`Hosts::apply`], like all
    /// faults.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cut[from][to] = true;
    }

    /// Drops all packets between two groups of hosts.
    pub fn cut_between(&mut self, left: &[usize], right: &[usize]) {
        for one in left {
            for other in right {
                self.cut(*one, *other);
                self.cut(*other, *one);
            }
        }
    }

    pub fn set_loss(&mut self, host: usize, percent: u32) {
        self.loss[host] = percent;
    }

    /// Delays this percentage of the packets that the host sends.
    pub fn delay(&mut self, host: usize, percent: u32, delays: Delays) {
        self.delayed[host] = percent;
        self.detour.set(delays);
    }

    /// Number of delayed packets.
    pub fn delayed_packets(&self) -> Arc<AtomicU64> {
        self.detour.packets()
    }

    /// Whether packets arrive reliably enough for `progress` to expect successful writes.
    pub fn is_reachable(&self, from: usize, to: usize) -> bool {
        let Delays { delay, jitter, .. } = self.detour.delays();
        let slow = self.delayed[from] > 0 && delay + jitter > DELAY_MAX;
        !self.cut[from][to] && self.loss[to] <= LOSS_MAX && !slow
    }

    /// Whether packets are delayed, or often need a retransmission.
    pub fn is_noisy(&self) -> bool {
        (0..self.count).any(|host| self.loss[host] > LOSS_QUIET || self.delayed[host] > 0)
    }

    pub fn heal(&mut self) {
        self.clear_faults();
        self.apply();
    }

    /// Installs the nftables rules for the current faults.
    pub fn apply(&self) {
        for host in 0..self.count {
            let mut rules = "flush ruleset\n".to_owned();
            if self.loss[host] > 0 || (0..self.count).any(|from| self.cut[from][host]) {
                rules += "table ip faults { chain arriving { type filter hook input priority 0;\n";
                for from in (0..self.count).filter(|from| self.cut[*from][host]) {
                    let _ = writeln!(rules, "ip saddr {} drop", address(from));
                }
                if self.loss[host] > 0 {
                    let _ = writeln!(rules, "iifname eth0 numgen random mod 100 < {} drop", self.loss[host]);
                }
                rules += "}\n}\n";
            }
            nft(Some(host), &rules);
        }
        self.apply_delays();
    }

    fn apply_delays(&self) {
        let (tag, port) = (tag(std::process::id()), self.detour.port());
        let mut rules = format!("table netdev {tag} {{ }}\ndelete table netdev {tag}\n");
        if self.delayed.iter().any(|percent| *percent > 0) {
            let _ = writeln!(rules, "table netdev {tag} {{");
            for (host, percent) in self.delayed.iter().enumerate().filter(|(_, percent)| **percent > 0) {
                // nftables rejects a comparison that is always true.
                let condition = match percent {
                    100 => String::new(),
                    _ => format!("numgen random mod 100 < {percent} "),
                };
                let _ = writeln!(
                    rules,
                    "chain v{host} {{\ntype filter hook ingress device {tag}v{host} priority 0;\n\
                     {condition}fwd to {port}\n}}"
                );
            }
            rules += "}\n";
        }
        nft(None, &rules);
    }
}

/// Installs rules on a host, or on the real machine.
fn nft(host: Option<usize>, rules: &str) {
    let mut command = Command::new(if host.is_some() { "ip" } else { "nft" });
    if let Some(host) = host {
        command.args(["netns", "exec", &name(host), "nft"]);
    }
    let command = command.args(["-f", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("nft starts");
    child.stdin.take().expect("a pipe").write_all(rules.as_bytes()).expect("nft reads its rules");
    let output = child.wait_with_output().expect("nft ends");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "nft: {}\n{rules}", error.trim());
}

impl Drop for Hosts {
    fn drop(&mut self) {
        remove(&tag(std::process::id()));
    }
}

/// Kills all processes in the namespaces with this prefix, and removes the namespaces and links.
fn remove(tag: &str) {
    try_run("nft", &format!("delete table netdev {tag}"));
    let names = try_run("ip", "netns list");
    for name in names.lines().filter_map(|line| line.split(' ').next()).filter(|name| name.starts_with(tag)) {
        for pid in try_run("ip", &format!("netns pids {name}")).lines() {
            let _ = try_run("kill", &format!("-9 {pid}"));
        }
        try_run("ip", &format!("netns del {name}"));
    }
    for link in links().iter().filter(|link| link.starts_with(tag)) {
        try_run("ip", &format!("link del {link}"));
    }
}

/// Removes the hosts of earlier runs that were killed.
fn remove_abandoned() {
    for name in links() {
        let pid = name.strip_prefix("qcl").and_then(|rest| rest.split('x').next());
        if let Some(pid) = pid.and_then(|pid| pid.parse::<u32>().ok())
            && !Path::new(&format!("/proc/{pid}")).exists()
        {
            remove(&tag(pid));
        }
    }
}

/// The names of all network links of this machine.
fn links() -> Vec<String> {
    let listed = try_run("ip", "-brief link");
    listed.lines().filter_map(|line| line.split([' ', '@']).next()).map(str::to_owned).collect()
}
