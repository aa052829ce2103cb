//! Lets the short TTLs begin again after an outage, in which their owners could not renew them.
//!
//! A restart changes only deadlines. It is no event, and keeps the indexes of a key, because its owner may
//! compare them in its next renewal.

use super::digest;
use super::lease_tree::Lease;
use super::node::{Node, Parts};
use super::short_ttl::{RESTARTED_TTL_MAX, ShortTtl};
use super::state_machine::Store;
use super::time::ClusterTime;

impl Store {
    /// Sets whether the next v2 writes remember their TTL. Logs before command version 6 are applied without that.
    pub fn remember_ttls(&mut self, remembers: bool) {
        self.remembers_ttls = remembers;
    }

    /// Gives each key, directory and lease with a short TTL its whole TTL, from `time` on.
    pub fn restart_ttls(&mut self, time: ClusterTime) {
        let horizon = time.plus(u64::from(RESTARTED_TTL_MAX) * 1000);
        let nodes = self.nodes.expiring().take_while(|node| node.deadline() < Some(horizon));
        let nodes: Vec<Node> = nodes.filter_map(|node| restarted_node(node, time)).collect();
        let leases = self.leases.starting_at(i64::MIN).filter(|lease| lease.deadline < horizon);
        let leases: Vec<Lease> = leases.filter_map(|lease| restarted_lease(lease, time)).collect();

        let numbers = [time.0, nodes.len() as u64, leases.len() as u64];
        self.digest = digest::after_numbers(self.digest, numbers.map(u64::cast_signed));
        for node in nodes {
            self.nodes.insert(node);
        }
        for lease in leases {
            self.leases.insert(lease);
        }
    }
}

fn restarted_node(node: &Node, time: ClusterTime) -> Option<Node> {
    let parts = node.parts();
    let deadline = Some(parts.ttl.restarted(parts.deadline?, time)?);
    let ttl = ShortTtl::new(parts.ttl.seconds().into(), parts.ttl.restarts() + 1);
    Some(node.derive(Parts { deadline, ttl, ..parts }))
}

fn restarted_lease(lease: Lease, time: ClusterTime) -> Option<Lease> {
    let deadline = ShortTtl::new(lease.ttl.unsigned_abs(), lease.restarts).restarted(lease.deadline, time)?;
    Some(Lease { deadline, restarts: lease.restarts + 1, ..lease })
}
