//! The connection to one peer, and the queue of messages for it.
//!
//! One task for each peer (`run`) tries the peer's URLs in turn, opens the `Exchange`, and sends
//! the queue as a stream of frames after the peer has accepted the stream. A frame is built only
//! when HTTP/2 can send it. So an idle connection sends messages immediately, and a slow one sends
//! several messages in one frame.
//!
//! The task then opens a second connection, for urgent messages. If one of the two breaks, both end.

use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures_util::future::select;
use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use prost::Message as _;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::{Status, Streaming};

use super::config::TransportConfig;
use super::demand::Demand;
use super::dial::MemberConnection;
use super::handshake::{self, status_text};
use super::inbox::Outgoing;
use super::logging::{HAS_SHUT_DOWN, SHUTTING_DOWN, shows_absence};
use super::outbox::{Lane, Outbox, URGENT_HEADER};
use super::shared::{Shared, lock};
use super::snapshot::sender::SnapshotTask;
use super::stats::{Counters, PeerStats};
use super::status::Questions;
use super::verify::{Addresses, Verifier};
use crate::proto::peer::peer_client::PeerClient;
use crate::proto::peer::{Frame, Receipt};

/// Interval of the frames that request a receipt, to measure the round trip.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The largest message that a peer may send on an exchange, in bytes.
const RECEIPT_BYTES_MAX: usize = 1024;
/// Minimum duration of a connection that resets the backoff.
const STABLE_CONNECTION: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifecycle {
    /// Keep a connection open.
    Running,
    /// Send the queue if there is a connection, then stop.
    Draining,
    Stopped,
}

pub(super) struct Peer {
    pub(super) id: u64,
    shared: Arc<Shared>,
    outbox: Mutex<Outbox>,
    lifecycle: watch::Sender<Lifecycle>,
    /// Notified when a message is queued while there is no connection.
    message_queued: Notify,
    /// Notified when the peer opens a stream to this member while there is no connection.
    incoming_stream: Notify,
    pub(super) demand: Demand,
    pub(super) counters: Counters,
    pub(super) snapshot: SnapshotTask,
    pub(super) questions: Questions,
    pub(super) verifier: Arc<Verifier>,
}

/// The result of a connection or of a failed attempt to open one.
struct ConnectionEnd {
    reason: String,
    /// When the peer accepted the stream, if it did.
    accepted: Option<Instant>,
    /// Whether the peer refused this member.
    refused: bool,
    /// Whether the connection ended because a new one must replace it. No message was lost.
    replaced: bool,
}

impl ConnectionEnd {
    fn failed(reason: String) -> Self {
        Self { reason, accepted: None, refused: false, replaced: false }
    }
}

impl Peer {
    pub(super) fn new(shared: Arc<Shared>, id: u64, addresses: Addresses, demand: Demand) -> Arc<Self> {
        let verifier = Verifier::new(shared.clone(), id, addresses);
        Arc::new(Self {
            id,
            shared,
            outbox: Mutex::default(),
            lifecycle: watch::Sender::new(Lifecycle::Running),
            message_queued: Notify::new(),
            incoming_stream: Notify::new(),
            demand,
            counters: Counters::default(),
            snapshot: SnapshotTask::default(),
            questions: Questions::default(),
            verifier,
        })
    }

    /// Queues messages without waiting for the network.
    pub(super) fn send(&self, lane: Lane, outgoing: Outgoing) {
        // Pings are not kept without a connection, so they are no reason to hurry.
        let hurries = !outgoing.raft.is_empty() || !outgoing.forwarded.is_empty();
        let (lost, connected) = {
            let mut outbox = lock(&self.outbox);
            (outbox.push(lane, outgoing, &self.shared.config), outbox.is_connected())
        };
        self.demand.on_message();
        if hurries && !connected {
            self.message_queued.notify_one();
        }
        if lost {
            tracing::debug!(
                peer = format_args!("{:x}", self.id),
                "the queue for a peer is full; dropped messages"
            );
            self.shared.inbox.messages_lost(self.id);
        }
    }

    /// Called when the peer opens a stream to this member, because it is probably reachable now.
    pub(super) fn on_incoming_stream(&self) {
        if !self.is_connected() {
            self.incoming_stream.notify_one();
        }
    }

    /// Ends the connection as `lifecycle` defines, and aborts a running snapshot.
    pub(super) fn end(&self, lifecycle: Lifecycle) {
        lock(&self.outbox).end();
        self.lifecycle.send_replace(lifecycle);
        self.snapshot.abort();
    }

    pub(super) fn stats(&self) -> PeerStats {
        let queued = lock(&self.outbox).bytes();
        self.counters.snapshot(queued)
    }

    /// Keeps a connection open while one is wanted, until the peer is stopped.
    pub(super) async fn run(self: Arc<Self>) {
        let mut lifecycle = self.lifecycle.subscribe();
        loop {
            tokio::select! {
                () = self.demand.wanted() => {}
                _ = lifecycle.wait_for(|lifecycle| *lifecycle != Lifecycle::Running) => return,
            }
            tokio::select! {
                () = self.stay_connected() => return,
                () = self.demand.unwanted() => self.hang_up(),
            }
        }
    }

    /// Ends a connection that is no longer wanted.
    fn hang_up(&self) {
        self.counters.closed();
        lock(&self.outbox).replace_streams();
        if lock(&self.outbox).disconnect() {
            self.shared.inbox.unreachable(self.id);
        }
    }

    /// Connects again and again, until the peer is stopped.
    async fn stay_connected(self: &Arc<Self>) {
        let mut lifecycle = self.lifecycle.subscribe();
        let mut attempt = 0_usize;
        let mut backoff = self.shared.config.backoff_min;
        while *lifecycle.borrow_and_update() == Lifecycle::Running {
            let urls = self.verifier.urls();
            let url = urls.get(attempt % urls.len().max(1)).cloned().unwrap_or_default();
            let end = tokio::select! {
                end = self.run_connection(&url) => end,
                // An accepted connection sends its queue and then ends.
                _ = lifecycle.wait_for(|lifecycle| {
                    *lifecycle == Lifecycle::Stopped || (*lifecycle == Lifecycle::Draining && !self.is_connected())
                }) => break,
            };
            if end.replaced {
                continue;
            }
            self.report_end(&url, &end);
            if end.accepted.is_some_and(|accepted| accepted.elapsed() >= STABLE_CONNECTION) {
                backoff = self.shared.config.backoff_min;
            }
            if end.accepted.is_some() {
                // The listed URLs come first. After another one, the peer may be back at those.
                let listed = &self.verifier.addresses.borrow().listed;
                attempt = listed.iter().position(|listed| *listed == url).unwrap_or(0);
            } else {
                attempt = attempt.wrapping_add(1);
                // Pause only after all URLs have failed.
                if urls.len() > 1 && !attempt.is_multiple_of(urls.len()) {
                    continue;
                }
            }
            tokio::select! {
                () = self.pause(backoff, end.refused) => {}
                _ = lifecycle.wait_for(|lifecycle| *lifecycle != Lifecycle::Running) => break,
            }
            backoff = (backoff * 2).min(self.shared.config.backoff_max);
        }
        lock(&self.outbox).disconnect();
    }

    /// Waits before the next attempt, at least `backoff_min` (with jitter). After that, a stream from
    /// the peer ends the pause. A queued message also does, unless the peer refused this member.
    async fn pause(&self, backoff: Duration, refused: bool) {
        let min = self.shared.config.backoff_min.min(backoff).mul_f64(rand::random_range(0.5..1.0));
        sleep(min).await;
        let rest = backoff.saturating_sub(min).mul_f64(rand::random_range(0.5..1.0));
        tokio::select! {
            () = sleep(rest) => {}
            () = self.incoming_stream.notified() => {}
            () = self.message_queued.notified(), if !refused => {}
        }
    }

    /// Opens a connection and uses it until it ends.
    async fn run_connection(self: &Arc<Self>, url: &str) -> ConnectionEnd {
        let member = match self.verifier.connect(url, false).await {
            Ok(member) => member,
            Err(reason) => return ConnectionEnd::failed(reason),
        };
        let connection = lock(&self.outbox).replace_streams();
        let receipts = match self.open_stream(&member, connection, Lane::Data).await {
            Ok(receipts) => receipts,
            Err(end) => return end,
        };
        let accepted = Instant::now();
        self.connect(url);
        let mut replaced = false;
        let mut end_of_stream = pin!(self.run_streams(&member, connection, receipts));
        let reason = tokio::select! {
            reason = end_of_stream.as_mut() => reason,
            () = self.verifier.follow(url) => "the peer answers at its listed address again".to_owned(),
            () = self.certificates_outdated(url) => {
                lock(&self.outbox).replace_streams();
                // The peer ends the stream when it has received all frames.
                replaced = timeout(self.shared.config.handshake_timeout, end_of_stream).await.is_ok();
                "the peer does not end the stream".to_owned()
            }
        };
        ConnectionEnd { reason, accepted: Some(accepted), refused: false, replaced }
    }

    /// Waits until the peer has accepted a stream.
    async fn open_stream(
        self: &Arc<Self>,
        member: &MemberConnection,
        connection: u64,
        lane: Lane,
    ) -> Result<Streaming<Receipt>, ConnectionEnd> {
        let mut client = PeerClient::new(member.channel.clone()).max_decoding_message_size(RECEIPT_BYTES_MAX);
        let (accept, accepted) = oneshot::channel();
        let frames = FrameStream { peer: self.clone(), connection, lane };
        // The stream of a failed attempt must not take the frames of the next one.
        let frames = accepted.map(|accepted| stream::iter(accepted.ok().map(|()| frames)).flatten());
        let mut request = member.request(frames.flatten_stream());
        if lane == Lane::Urgent {
            request.metadata_mut().insert(URGENT_HEADER, MetadataValue::from_static("true"));
        }
        match timeout(self.shared.config.handshake_timeout, client.exchange(request)).await {
            Ok(Ok(response)) => {
                _ = accept.send(());
                Ok(response.into_inner())
            }
            Ok(Err(status)) => {
                let refused = handshake::is_refusal(&status);
                self.report_refusal(&status);
                Err(ConnectionEnd { refused, ..ConnectionEnd::failed(status_text(&status)) })
            }
            Err(_) => Err(ConnectionEnd::failed("the peer does not answer the handshake".to_owned())),
        }
    }

    /// Adds the urgent stream to the one for data. Returns the reason why they have ended.
    async fn run_streams(
        self: &Arc<Self>,
        member: &MemberConnection,
        connection: u64,
        receipts: Streaming<Receipt>,
    ) -> String {
        let mut data = pin!(self.read_receipts(receipts, &member.url));
        let (_second, receipts) = tokio::select! {
            reason = data.as_mut() => return reason,
            opened = Box::pin(self.open_urgent(member, connection)) => opened,
        };
        lock(&self.outbox).connect_urgent(connection);
        let urgent = pin!(self.read_receipts(receipts, &member.url));
        let (reason, other) = select(data, urgent).await.factor_first();
        if lock(&self.outbox).is_closing(connection) {
            other.await;
        }
        reason
    }

    /// Tries until the same process has accepted another connection. A flood of the port can prevent that.
    async fn open_urgent(
        self: &Arc<Self>,
        first: &MemberConnection,
        connection: u64,
    ) -> (MemberConnection, Streaming<Receipt>) {
        loop {
            if let Ok(second) = self.verifier.connect(&first.url, false).await
                && second.identity.process == first.identity.process
                && let Ok(receipts) = self.open_stream(&second, connection, Lane::Urgent).await
            {
                return (second, receipts);
            }
            sleep(self.shared.config.backoff_max).await;
        }
    }

    /// Returns when a new connection must replace the one to `url`, so that both sides check the current
    /// certificates. The time is random, because not all connections should be replaced at once.
    async fn certificates_outdated(&self, url: &str) {
        let TransportConfig { tls, renewal_interval, reload_delay, .. } = &self.shared.config;
        let Some(tls) = tls.as_ref().filter(|_| url.starts_with("https:")) else { return pending().await };
        let random = |max: &Duration| max.mul_f64(rand::random_range(0.5..1.0));
        tokio::select! {
            () = sleep(random(renewal_interval)) => {}
            () = tls.reloaded() => sleep(random(reload_delay)).await,
        }
    }

    /// Reads receipts until the stream ends. Returns the reason why it ended.
    async fn read_receipts(&self, mut receipts: Streaming<Receipt>, url: &str) -> String {
        loop {
            let receipt = tokio::select! {
                receipt = receipts.message() => receipt,
                () = self.verifier.abandoned(url) => return "the peer's address changed".to_owned(),
            };
            match receipt {
                Ok(Some(Receipt { probe })) => {
                    let now = self.shared.nanos();
                    self.counters.round_trip(Duration::from_nanos(now.saturating_sub(probe)));
                }
                Ok(None) => return "the peer closed the stream".to_owned(),
                Err(status) => {
                    self.report_refusal(&status);
                    return status_text(&status);
                }
            }
        }
    }

    /// Tells the inbox if the peer refused this member. This member may have been removed without
    /// knowing it.
    fn report_refusal(&self, status: &Status) {
        if status.message().ends_with(handshake::REMOVED) {
            self.shared.inbox.refused_as_removed();
        } else if handshake::is_refusal(status) {
            self.shared.inbox.unverified_claim();
        }
    }

    fn is_connected(&self) -> bool {
        lock(&self.outbox).is_connected()
    }

    /// Starts to send the queue, because the peer accepted the stream.
    fn connect(&self, url: &str) {
        // The words of etcd, for which Bitnami's scripts wait.
        let state = self
            .shared
            .config
            .logs_like_etcd
            .then_some("established TCP streaming connection with remote peer");
        tracing::info!(state, peer = format_args!("{:x}", self.id), url, "connected to peer");
        self.counters.connected(url);
        if lock(&self.outbox).connect(&self.shared.config) {
            self.shared.inbox.unreachable(self.id);
        }
        self.shared.inbox.connected(self.id);
    }

    /// Logs the end of a connection, and calls `Inbox::unreachable` if the peer was connected. Each
    /// reason is logged once per outage. The absence of a peer that has said that it stops is no warning.
    fn report_end(&self, url: &str, end: &ConnectionEnd) {
        let was_connected = lock(&self.outbox).disconnect();
        if *self.lifecycle.borrow() != Lifecycle::Running {
            return;
        }
        let reason = if end.reason == SHUTTING_DOWN { HAS_SHUT_DOWN } else { &end.reason };
        if self.counters.failed(reason) {
            let peer = format_args!("{:x}", self.id);
            match (end.accepted, end.refused) {
                _ if reason == HAS_SHUT_DOWN => tracing::info!(peer, url, "a peer has shut down"),
                (None, false) if self.counters.has_failed_with(HAS_SHUT_DOWN) && shows_absence(reason) => {
                    tracing::debug!(peer, url, %reason, "a peer has not returned yet");
                }
                (Some(_), _) => tracing::warn!(peer, url, %reason, "lost the connection to a peer"),
                (None, true) => tracing::warn!(peer, url, %reason, "a peer refuses this member"),
                (None, false) => tracing::warn!(peer, url, %reason, "cannot connect to a peer"),
            }
        }
        if was_connected {
            self.shared.inbox.unreachable(self.id);
        }
    }

    /// Returns the next frame for a stream, or `None` to end it.
    fn poll_frame(&self, connection: u64, lane: Lane, context: &Context<'_>) -> Poll<Option<Frame>> {
        let mut outbox = lock(&self.outbox);
        let Some(mut frame) = ready!(outbox.poll_frame(connection, lane, &self.shared.config, context))
        else {
            return Poll::Ready(None);
        };
        let now = Instant::now();
        if outbox.last_probe.is_none_or(|last| now.duration_since(last) >= PROBE_INTERVAL) {
            outbox.last_probe = Some(now);
            frame.probe = self.shared.nanos();
        }
        drop(outbox);
        self.counters.frames_out.fetch_add(1, Ordering::Relaxed);
        self.counters.bytes_out.fetch_add(frame.encoded_len() as u64, Ordering::Relaxed);
        Poll::Ready(Some(frame))
    }
}

/// The body of one `Exchange` request: the queue as a stream of frames.
struct FrameStream {
    peer: Arc<Peer>,
    connection: u64,
    lane: Lane,
}

impl Stream for FrameStream {
    type Item = Frame;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Frame>> {
        self.peer.poll_frame(self.connection, self.lane, context)
    }
}

#[cfg(test)]
#[path = "tests/peer.rs"]
mod tests;
