//! What a follower reports when its disk is nearly full or slow.
//!
//! `raft` sends more entries when earlier ones are acknowledged, and an acknowledgement waits for the disk.
//! So a follower with a hanging disk would soon receive nothing, and could not answer its clients. It
//! therefore reports what it has received. The leader uses that for flow control, never for a commit.

use crate::proto::peer::LeaderStatus;
use crate::replica::effects::{Effects, RaftStatus};
use crate::replica::log::latency::DiskLatency;
use crate::replica::log::position::LogPosition;
use crate::replica::node::RaftNode;
use std::collections::BTreeMap;
use std::time::Duration;

/// The disk of this member at one moment.
#[derive(Clone, Copy)]
pub(crate) struct OwnDisk<'a> {
    pub(crate) latency: &'a DiskLatency,
    pub(crate) is_low: bool,
    pub(crate) now: Duration,
}

/// The reports that this member has sent and received.
#[derive(Debug, Default)]
pub(crate) struct DiskReports {
    /// Members that reported an unreliable disk, and for how many more ticks the report is valid.
    slow: BTreeMap<u64, usize>,
    /// The end of the log in the last report of this follower.
    reported_end: LogPosition,
}

impl DiskReports {
    /// A report is valid for an election timeout.
    pub(crate) fn on_report(&mut self, node: &RaftNode, from: u64, report: &LeaderStatus) {
        if report.slow_disk {
            self.slow.insert(from, node.config().election_ticks);
        }
    }

    pub(crate) fn is_slow(&self, peer: u64) -> bool {
        self.slow.contains_key(&peer)
    }

    /// Lets old reports expire, and repeats that of this member.
    pub(crate) fn tick(&mut self, node: &RaftNode, effects: &mut Effects, disk: OwnDisk) {
        self.slow.retain(|_, ticks| {
            *ticks -= 1;
            *ticks > 0
        });
        self.report_to_leader(node, effects, disk);
        if disk.is_low {
            report_low_space_to_followers(node, effects);
        }
    }

    /// Reports new entries at once if their acknowledgement will be late.
    pub(crate) fn report_received(&mut self, node: &RaftNode, effects: &mut Effects, disk: OwnDisk) {
        if unsynced_end(node, disk).is_some_and(|end| end != self.reported_end) {
            self.report_to_leader(node, effects, disk);
        }
    }

    /// Sends nothing if the disk is in good order.
    fn report_to_leader(&mut self, node: &RaftNode, effects: &mut Effects, disk: OwnDisk) {
        let RaftStatus { term, leader, leads, .. } = *node.status();
        let slow_disk = disk.latency.is_unreliable(disk.now);
        if leads || leader == 0 || !(disk.is_low || slow_disk) {
            return;
        }
        self.reported_end = unsynced_end(node, disk).unwrap_or_default();
        effects.outgoing(leader).leader_status = Some(LeaderStatus {
            term,
            low_space: disk.is_low,
            slow_disk,
            received_index: self.reported_end.index,
            received_term: self.reported_end.term,
            ..LeaderStatus::default()
        });
    }
}

fn unsynced_end(node: &RaftNode, disk: OwnDisk) -> Option<LogPosition> {
    disk.latency.is_lagging(disk.now).then(|| node.log().last_position())
}

/// The next leader must know from its start whether a quorum has space.
fn report_low_space_to_followers(node: &RaftNode, effects: &mut Effects) {
    let RaftStatus { term, leader, leads, .. } = *node.status();
    if leads || leader == 0 {
        return;
    }
    for voter in node.voters().iter().filter(|id| ![leader, node.id()].contains(id)) {
        let report = LeaderStatus { term, low_space: true, ..LeaderStatus::default() };
        effects.outgoing(*voter).leader_status = Some(report);
    }
}
