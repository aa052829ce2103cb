//! The peers that have another history than this member, see `split`.

use crate::replica::participation::verdict::{Split, SplitSign};
use std::collections::BTreeMap;
use std::time::Duration;

/// What shows a conflict. It determines when the conflict ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    /// A message of the peer. Reports may not show the conflict, so it lasts as long as the connection.
    Message,
    /// The last report of the peer.
    Report,
    /// The peer has found the conflict, according to its last report.
    Peer,
}

/// What this member knows about other histories.
#[derive(Debug, Default)]
pub(crate) struct Conflicts {
    peers: BTreeMap<u64, Evidence>,
    /// A sign without a proof, and until when it counts.
    suspicion: Option<(Split, Duration)>,
    /// The reason for the alarm.
    alarm: Option<Split>,
}

impl Conflicts {
    pub(crate) fn contains(&self, peer: u64) -> bool {
        self.peers.contains_key(&peer)
    }

    pub(crate) fn has_proof(&self) -> bool {
        !self.peers.is_empty()
    }

    pub(crate) fn alarm(&self) -> Option<Split> {
        self.alarm
    }

    /// The conflicts that this member has found itself. If it also reported the others, two members
    /// would confirm a conflict to each other forever.
    pub(crate) fn found(&self) -> Vec<u64> {
        self.peers.iter().filter(|(_, evidence)| **evidence != Evidence::Peer).map(|(id, _)| *id).collect()
    }

    pub(crate) fn on_message(&mut self, peer: u64) {
        self.peers.insert(peer, Evidence::Message);
    }

    pub(crate) fn on_report(&mut self, peer: u64, differs: bool, found_by_peer: bool) {
        match self.peers.get(&peer) {
            Some(Evidence::Message) => None,
            _ if differs => self.peers.insert(peer, Evidence::Report),
            _ if found_by_peer => self.peers.insert(peer, Evidence::Peer),
            _ => self.peers.remove(&peer),
        };
    }

    /// The peer may have restarted with other data, so its next report decides.
    pub(crate) fn on_connected(&mut self, peer: u64) {
        if let Some(evidence @ Evidence::Message) = self.peers.get_mut(&peer) {
            *evidence = Evidence::Report;
        }
    }

    /// Raises the alarm until this time. The first sign stays, so that callers cannot flood the log.
    pub(crate) fn suspect(&mut self, until: Duration, split: Split) {
        let first = self.suspicion.map_or(split, |(first, _)| first);
        self.suspicion = Some((first, until));
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(u64) -> bool) {
        self.peers.retain(|id, _| keeps(*id));
    }

    /// Forgets former peers and old suspicions. Returns whether the alarm has changed.
    pub(crate) fn update_alarm(&mut self, now: Duration, is_peer: impl Fn(u64) -> bool) -> bool {
        self.retain(is_peer);
        self.suspicion.take_if(|(_, until)| *until <= now);
        let proven =
            self.peers.keys().next().map(|member| Split { member: *member, sign: SplitSign::Entries });
        let alarm = proven.or(self.suspicion.map(|(split, _)| split));
        std::mem::replace(&mut self.alarm, alarm) != alarm
    }
}
