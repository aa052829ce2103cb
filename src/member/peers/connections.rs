//! Sends to the other members through the transport.

use super::clocks::{ClockComparison, with_wall_clock};
use super::codec::encode;
use super::traffic::AppendCounter;
use crate::member::driver::input::DriverInput;
use crate::member::progress::Progress;
use crate::member::{DurationCounts, Latency, PeerTraffic, Traffic};
use crate::proto::peer::Report;
use crate::replica::{Input, Outgoing, State};
use crate::transport::{self, PeerStats, RoundTrips, StatusAnswer, Survey, Transport};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use hyper::{Request, Response};
use parking_lot::Mutex;
use raft::eraftpb::{Message, MessageType};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The other members.
#[derive(Clone, Default)]
pub(crate) struct PeerList {
    pub urls: BTreeMap<u64, Vec<String>>,
    /// Those that get a connection only while there are messages for them.
    pub optional: BTreeSet<u64>,
}

/// The connections to the other members. Clones share them. Before the transport has started,
/// messages are dropped.
#[derive(Clone, Default)]
pub(crate) struct Peers {
    transport: Arc<ArcSwapOption<Transport>>,
    /// The peers and their URLs. Kept here because they may be set before the transport has
    /// started. The lock is held while they are passed to the transport, so that the transport gets
    /// concurrent updates in order.
    list: Arc<Mutex<PeerList>>,
    sent: Arc<AppendCounter>,
    received: Arc<AppendCounter>,
    clocks: Arc<ClockComparison>,
}

impl Peers {
    pub(crate) fn start(&self, transport: Transport) {
        let list = self.list.lock();
        transport.set_peers_with_optional(list.urls.clone(), &list.optional);
        self.transport.store(Some(Arc::new(transport)));
    }

    /// Removes the transport, so that the caller can shut it down.
    pub(crate) fn take_transport(&self) -> Option<Arc<Transport>> {
        self.transport.swap(None)
    }

    pub(crate) fn set_peers(&self, peers: PeerList) {
        let mut list = self.list.lock();
        *list = peers;
        if let Some(transport) = &*self.transport.load() {
            transport.set_peers_with_optional(list.urls.clone(), &list.optional);
        }
    }

    /// Sets further URLs at which the other members may be. Ignored before the transport has started.
    pub(crate) fn set_hints(&self, urls: BTreeMap<u64, Vec<String>>) {
        if let Some(transport) = &*self.transport.load() {
            transport.set_hints(urls);
        }
    }

    /// Sets the URLs that another member lists. Ignored before the transport has started.
    pub(crate) fn set_introduced(&self, urls: &BTreeMap<u64, Vec<String>>) {
        if let Some(transport) = &*self.transport.load() {
            transport.set_introduced(urls);
        }
    }

    /// Looks for another process with a copy of this data directory.
    pub(crate) async fn find_copy(&self, urls: &[String]) -> Option<crate::transport::FoundCopy> {
        let transport = self.transport.load_full()?;
        transport.find_copy(urls).await
    }

    pub(crate) async fn status_of(&self, id: u64) -> StatusAnswer {
        self.transport.load_full().ok_or("this member has no connections")?.status_of(id).await
    }

    pub(crate) async fn pass(&self, id: u64, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        self.transport.load_full().ok_or("this member has no connections")?.pass(id, request).await
    }

    pub(crate) fn send(&self, to: u64, mut outgoing: Outgoing) {
        let Some(transport) = &*self.transport.load() else { return };
        let urgent = outgoing.take_urgent();
        if !outgoing.is_empty() {
            transport.send(to, self.encode(outgoing));
        }
        if !urgent.is_empty() {
            transport.send_urgent(to, self.encode(urgent));
        }
    }

    fn encode(&self, outgoing: Outgoing) -> transport::Outgoing {
        let encoded = |message| {
            let bytes = encode(message)?;
            if message.msg_type == MessageType::MsgAppend {
                self.sent.add(bytes.len());
            }
            Some(bytes)
        };
        let raft: Vec<Bytes> = outgoing.messages.iter().filter_map(encoded).collect();
        transport::Outgoing {
            raft,
            forwarded: outgoing.forwarded,
            leader_status: outgoing.leader_status.map(with_wall_clock),
            signals: outgoing.signals,
        }
    }

    pub(crate) fn send_snapshot(&self, to: u64, message: &Message, state: State) {
        let Some(transport) = &*self.transport.load() else { return };
        let Some(message) = encode(message) else { return };
        // The clone is cheap: the keys are copy-on-write.
        transport.send_snapshot(
            to,
            message,
            Box::new(move || {
                let progress = Progress::start("sending a snapshot", "keys");
                Box::new(state.clone().into_records().inspect(move |record| progress.count(record)))
            }),
        );
    }

    /// Cancels the snapshot that is being sent to a peer.
    pub(crate) fn stop_snapshot(&self, to: u64) {
        if let Some(transport) = &*self.transport.load() {
            transport.stop_snapshot(to);
        }
    }

    /// Cancels all snapshots that are being sent, because this member is no longer the leader.
    pub(crate) fn stop_snapshots(&self) {
        if let Some(transport) = &*self.transport.load() {
            transport.stop_snapshots();
        }
    }

    /// Asks these peers for a report of their view of the cluster. The reports become an input of the
    /// driver.
    pub(crate) fn request_reports(&self, asked: &Survey, driver: mpsc::Sender<DriverInput>) {
        if let Some(transport) = &*self.transport.load() {
            transport.request_reports(asked, move |reports, complete| {
                drop(driver.try_send(DriverInput::Replica(Input::Reports { reports, complete })));
            });
        }
    }

    /// Returns the reports of these peers when all have answered or failed. `None` if the transport has ended.
    pub(crate) async fn reports(&self, asked: &Survey) -> Option<Vec<(u64, Report)>> {
        let (sender, mut receiver) = mpsc::channel(1);
        self.transport.load_full()?.request_reports(asked, move |reports, complete| {
            if complete {
                _ = sender.try_send(reports);
            }
        });
        receiver.recv().await
    }

    /// Number of peers that this member has a connection to.
    pub(crate) fn connected(&self) -> usize {
        let transport = self.transport.load();
        transport
            .as_ref()
            .map_or(0, |t| t.peer_stats().values().filter(|s| s.connected_since.is_some()).count())
    }

    pub(crate) fn traffic(&self) -> Traffic {
        let transport = self.transport.load();
        let stats = transport.as_ref().map_or_default(|transport| transport.peer_stats());
        Traffic {
            peers: stats.into_iter().map(|(id, stats)| (id, traffic_of(&stats))).collect(),
            received: self.received.appends(),
            sent: self.sent.appends(),
        }
    }

    /// The counter of received messages with log entries.
    pub(crate) fn received(&self) -> Arc<AppendCounter> {
        Arc::clone(&self.received)
    }

    pub(crate) fn clocks(&self) -> Arc<ClockComparison> {
        Arc::clone(&self.clocks)
    }
}

fn traffic_of(stats: &PeerStats) -> PeerTraffic {
    let RoundTrips { count, last, mean, deviation, min, max, sum, buckets } = stats.round_trips;
    PeerTraffic {
        connected: stats.connected_since.is_some(),
        last_error: stats.last_error.clone(),
        is_calling: stats.inbound,
        connected_for: stats.active_since.map_or_default(|since| since.elapsed()),
        failing_for: stats.failing_since.map(|since| since.elapsed()),
        receipts: count,
        latency: Latency { last, mean, deviation, min, max },
        round_trips: DurationCounts { buckets: buckets.to_vec(), sum },
        failures: stats.failures,
        bytes_sent: stats.bytes_out,
        bytes_received: stats.bytes_in,
    }
}
