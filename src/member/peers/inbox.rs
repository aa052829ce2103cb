//! Passes messages and events from the transport to the driver.

use super::clocks::ClockComparison;
use super::codec::decode;
use super::participation::RECOVERY;
use super::snapshots::SnapshotReceiver;
use super::traffic::AppendCounter;
use crate::limits::LogLimit;
use crate::member::driver::change::Change;
use crate::member::driver::input::DriverInput;
use crate::proto::peer;
use crate::replica::{Input, MemberChange, Refused, Roster};
use crate::system::supervisor;
use crate::transport::{ClaimedIdentity, Inbox, REMOVED, SnapshotSink};
use arc_swap::ArcSwap;
use raft::eraftpb::MessageType;
use std::sync::Arc;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::oneshot;

pub(crate) struct MemberInbox {
    pub driver: mpsc::Sender<DriverInput>,
    pub snapshots: SnapshotReceiver,
    pub roster: Arc<ArcSwap<Roster>>,
    /// Counts messages with log entries.
    pub received: Arc<AppendCounter>,
    pub clocks: Arc<ClockComparison>,
    /// For warnings about members that have lost their data.
    pub replaced_log: LogLimit,
}

impl MemberInbox {
    /// Drops the input if the driver's queue is full. Peers send lost messages again.
    fn push(&self, input: Input) {
        let _ = self.driver.try_send(DriverInput::Replica(input));
    }

    fn log_replaced(&self, member: u64) {
        if self.replaced_log.allows() {
            tracing::warn!(
                member = format_args!("{member:x}"),
                "a process uses the ID of a member, but lacks its data, and is ignored. If the cluster has a \
                 leader, replace that member. {RECOVERY}"
            );
        }
    }
}

impl Inbox for MemberInbox {
    fn frame(&self, from: u64, frame: peer::Frame) {
        let mut messages = Vec::with_capacity(frame.raft.len());
        for bytes in &frame.raft {
            if let Some(message) = decode(bytes) {
                if message.msg_type == MessageType::MsgAppend {
                    self.received.add(bytes.len());
                }
                messages.push(message);
            } else {
                tracing::warn!(peer = format_args!("{from:x}"), "dropped an invalid raft message");
            }
        }
        if let Some(status) = &frame.leader_status {
            self.clocks.compare(from, status.wall_ms);
        }
        self.push(Input::Frame {
            from,
            messages,
            forwarded: frame.forwarded,
            leader_status: frame.leader_status,
        });
        if !frame.signals.is_empty() {
            self.push(Input::Signals { from, signals: frame.signals });
        }
    }

    fn snapshot_sink(&self) -> Result<Box<dyn SnapshotSink>, String> {
        Ok(Box::new(self.snapshots.open()?))
    }

    fn unreachable(&self, peer: u64) {
        self.push(Input::Unreachable { peer });
    }

    fn port_closed(&self, peer: u64) {
        self.push(Input::PortClosed { peer });
    }

    fn messages_lost(&self, peer: u64) {
        self.push(Input::MessagesLost { peer });
    }

    fn connected(&self, peer: u64) {
        self.push(Input::Connected { peer });
    }

    fn snapshot_sent(&self, peer: u64, ok: bool) {
        let input = DriverInput::Replica(Input::SnapshotSent { peer, ok });
        // Raft sends nothing else to the peer until it gets this input, so the input must not be
        // lost.
        if let Err(TrySendError::Full(input)) = self.driver.try_send(input) {
            let driver = self.driver.clone();
            let send = move || drop(driver.blocking_send(input));
            if let Err(error) = supervisor::thread("snapshot-sent", send) {
                tracing::error!(%error, "could not start a thread to report that a snapshot was sent");
            }
        }
    }

    fn admits(&self, caller: ClaimedIdentity) -> Result<(), String> {
        let roster = self.roster.load();
        let reason = match roster.admits(caller.member, caller.incarnation, caller.command_version) {
            Ok(()) => return Ok(()),
            Err(Refused::Removed) => REMOVED,
            Err(Refused::Replaced) => {
                self.log_replaced(caller.member);
                "it was a member with another data directory before"
            }
            Err(Refused::Outdated) => "its version is too old to read the log of this cluster: upgrade it",
            Err(Refused::Unknown) => {
                self.unverified_claim();
                "this member does not list it, and asks the other members about it"
            }
        };
        Err(reason.to_owned())
    }

    fn known_incarnation(&self, peer: u64) -> u64 {
        self.roster.load().get(peer).map_or(0, |info| info.incarnation)
    }

    fn moved(&self, peer: u64, peer_urls: Vec<String>) {
        // No one waits for the result: the transport repeats this call until the URLs are updated.
        let change = Change::Members(MemberChange::Move { id: peer, peer_urls });
        let _ = self.driver.try_send(DriverInput::Change { change, reply: oneshot::channel().0 });
    }

    fn unverified_claim(&self) {
        self.push(Input::UnverifiedClaim);
    }

    fn refused_as_removed(&self) {
        self.push(Input::Refused);
    }

    fn called(&self, from: u64, incarnation: u64, verified: bool) {
        self.push(Input::Called { from, incarnation, verified });
    }

    fn replaced(&self, peer: u64, in_cluster: bool) {
        self.log_replaced(peer);
        // The claim starts a survey, which shows whether the peer is in a cluster.
        self.push(if in_cluster { Input::SecondCluster { peer } } else { Input::UnverifiedClaim });
    }

    fn disputed_recoveries(&self) -> Vec<u64> {
        self.roster.load().disputed.clone()
    }

    fn disputes(&self, from: u64, recoveries: Vec<u64>) {
        self.push(Input::Disputed { from, recoveries });
    }

    fn report(&self) -> oneshot::Receiver<peer::Report> {
        let (reply, answer) = oneshot::channel();
        let _ = self.driver.try_send(DriverInput::Report { reply });
        answer
    }
}
