//! Finds links that carry heartbeats, but no data.
//!
//! Heartbeats and pings have a connection of their own. If a link loses large packets, for example because
//! of a wrong MTU, only the connection for entries and forwarded writes stalls, and Raft notices nothing.
//!
//! Time alone cannot tell such a link from a thin one that carries a large write. But the transport closes a
//! connection on which nothing arrives, and keeps a slow one. So a link *stalls* if all of this is true:
//! - Data has waited for the peer for [`STALL_TIMEOUTS`] election timeouts, without any progress.
//! - The connection has broken in that time.
//! - The peer has answered pings all the time.
//!
//! The leader watches its entries, and a follower its forwarded writes. Each tells the other in its pings.

use crate::replica::node::RaftNode;
use crate::replica::peers::links::Links;
use std::collections::BTreeMap;

/// Long enough that a connection which broke for another reason has been replaced, and has made progress.
const STALL_TIMEOUTS: u64 = 3;

/// For how many election timeouts a follower remembers a stall. Its stalled writes time out, and small ones
/// then succeed, which does not show that the link works.
const REMEMBERED_TIMEOUTS: u64 = 15;

/// Data that waits for one peer.
#[derive(Debug)]
struct Wait {
    /// A number that changes when some of the data has arrived.
    progress: u64,
    /// The tick since which it has not changed.
    since: u64,
    has_broken: bool,
}

/// The stalls that this member has found itself.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    waits: BTreeMap<u64, Wait>,
    /// The leader that the writes of this follower did not reach, and until which tick that counts.
    remembered: Option<(u64, u64)>,
}

impl Stalls {
    /// `waiting` has each peer for which data waits, and a number that changes when some has arrived.
    pub(crate) fn tick(&mut self, node: &RaftNode, links: &Links, waiting: Vec<(u64, u64)>) {
        let mut before = std::mem::take(&mut self.waits);
        for (peer, progress) in waiting {
            if links.has_pinged(peer) && !links.is_unanswered(peer) {
                let same = before.remove(&peer).filter(|wait| wait.progress == progress);
                self.waits
                    .insert(peer, same.unwrap_or(Wait { progress, since: node.ticks(), has_broken: false }));
            }
        }

        let leader = node.status().leader;
        if self.stalls_now(node, leader) {
            self.remembered = Some((leader, node.ticks() + REMEMBERED_TIMEOUTS * node.election_ticks()));
        }
    }

    pub(crate) fn on_connection_broken(&mut self, peer: u64) {
        if let Some(wait) = self.waits.get_mut(&peer) {
            wait.has_broken = true;
        }
    }

    /// Whether the data of this member does not reach a peer.
    pub(crate) fn contains(&self, node: &RaftNode, peer: u64) -> bool {
        self.stalls_now(node, peer)
            || self.remembered.is_some_and(|(id, until)| id == peer && node.ticks() < until)
    }

    fn stalls_now(&self, node: &RaftNode, peer: u64) -> bool {
        let has_waited = |wait: &Wait| node.ticks() - wait.since >= STALL_TIMEOUTS * node.election_ticks();
        self.waits.get(&peer).is_some_and(|wait| wait.has_broken && has_waited(wait))
    }
}
