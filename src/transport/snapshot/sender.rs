//! Sends a snapshot to a peer, and continues on a new connection if one breaks.
//!
//! The connections are separate from the `Exchange`, so that a snapshot does not delay heartbeats.
//! A blocking thread encodes the records. To limit the memory, it waits while [`BUFFERED_CHUNKS`]
//! chunks are not sent yet. When a connection breaks, the sender asks the peer how many records it
//! has, and sends the rest. For this, it encodes all records again: it keeps none in memory.
//!
//! The sender gives up if a connection fails before any chunk was sent, or if the peer makes no
//! progress for `snapshot_stall`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::poll_fn;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::chunks::{SnapshotHeader, split};
use crate::proto::peer::peer_client::PeerClient;
use crate::proto::peer::{SnapshotOffer, SnapshotProgress};
use crate::transport::dial::{MemberConnection, connect};
use crate::transport::handshake::status_text;
use crate::transport::inbox::SnapshotSource;
use crate::transport::shared::{Shared, lock};
use crate::transport::verify::Verifier;

/// Upper bound of encoded chunks that wait for the connection.
const BUFFERED_CHUNKS: usize = 4;

/// The task that sends a snapshot to a peer, if there is one.
#[derive(Default)]
pub(in crate::transport) struct SnapshotTask(Mutex<Option<AbortHandle>>);

impl SnapshotTask {
    /// Aborts the current task and starts another one.
    pub(in crate::transport) fn replace(&self, start: impl FnOnce() -> AbortHandle) {
        let mut current = lock(&self.0);
        if let Some(older) = current.take() {
            older.abort();
        }
        *current = Some(start());
    }

    pub(in crate::transport) fn abort(&self) {
        if let Some(task) = lock(&self.0).take() {
            task.abort();
        }
    }
}

pub(in crate::transport) struct SnapshotSender {
    shared: Arc<Shared>,
    peer: u64,
    verifier: Arc<Verifier>,
    header: SnapshotHeader,
    source: SnapshotSource,
    /// How many records the peer had when it was last asked.
    progress: AtomicU64,
    /// How many chunks were written to all connections.
    chunks_sent: Arc<AtomicU64>,
    /// Whether the last chunk was written to the current connection.
    all_sent: Arc<AtomicBool>,
}

/// Why a connection did not deliver the whole snapshot.
enum Failure {
    /// Another connection would fail too, for example because the peer rejects the snapshot.
    Permanent(String),
    ConnectionLost(String),
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let text = status_text(&status);
        match status.code() {
            // A request is not authenticated if the HTTP library has opened a new connection for it.
            Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Internal | Code::Unauthenticated => {
                Self::ConnectionLost(text)
            }
            _ => Self::Permanent(text),
        }
    }
}

impl SnapshotSender {
    pub(in crate::transport) fn new(
        shared: Arc<Shared>,
        peer: u64,
        verifier: Arc<Verifier>,
        raft: Bytes,
        source: SnapshotSource,
    ) -> Self {
        let header = SnapshotHeader { id: rand::random(), raft };
        let (progress, chunks_sent, all_sent) = Default::default();
        Self { shared, peer, verifier, header, source, progress, chunks_sent, all_sent }
    }

    /// Sends the snapshot.
    ///
    /// If chunks were sent before an error, this method pauses before it returns the error, because
    /// raft starts the next snapshot immediately afterwards.
    ///
    /// # Errors
    /// The reason why the snapshot was not installed.
    pub(in crate::transport) async fn run(self) -> Result<(), String> {
        let sent = self.send().await;
        if sent.is_err() && self.chunks_sent.load(Ordering::Relaxed) > 0 {
            sleep(self.shared.config.backoff_max).await;
        }
        sent
    }

    async fn send(&self) -> Result<(), String> {
        let config = &self.shared.config;
        let mut backoff = config.backoff_min;
        let mut best_progress = 0;
        let mut failing_since = None;
        loop {
            let reason = match self.attempt().await {
                Ok(()) => return Ok(()),
                Err(Failure::Permanent(reason)) => return Err(reason),
                Err(Failure::ConnectionLost(reason)) => reason,
            };
            // Only records that the peer has count as progress. Chunks that were written to the
            // connection may be lost.
            let progress = self.progress.load(Ordering::Relaxed);
            if progress > best_progress {
                (best_progress, failing_since) = (progress, None);
                backoff = config.backoff_min;
            }
            let since = *failing_since.get_or_insert_with(Instant::now);
            if self.chunks_sent.load(Ordering::Relaxed) == 0 || since.elapsed() >= config.snapshot_stall {
                return Err(reason);
            }
            self.log_retry(&reason);
            sleep(backoff.mul_f64(rand::random_range(0.5..1.0))).await;
            backoff = (backoff * 2).min(config.backoff_max);
        }
    }

    fn log_retry(&self, reason: &str) {
        let peer = format_args!("{:x}", self.peer);
        tracing::info!(peer, reason, "lost the connection while sending a snapshot; sending the rest");
    }

    async fn attempt(&self) -> Result<(), Failure> {
        let config = &self.shared.config;
        let member = self.connect().await.map_err(Failure::ConnectionLost)?;
        let mut client = PeerClient::new(member.channel.clone());
        let offer = member.request(SnapshotOffer { snapshot: self.header.id });
        let answer = timeout(config.handshake_timeout, client.offer(offer)).await;
        let answer =
            answer.map_err(|_| Failure::ConnectionLost("the peer does not answer the offer".to_owned()))?;
        let SnapshotProgress { records: skip, complete } = answer?.into_inner();
        self.progress.store(skip, Ordering::Relaxed);
        if complete {
            return Ok(());
        }
        let (chunks, buffered) = mpsc::channel(BUFFERED_CHUNKS);
        let (header, records, chunk_bytes) = (self.header.clone(), (self.source)(), config.chunk_bytes);
        tokio::task::spawn_blocking(move || {
            split(header, records, skip, chunk_bytes, |chunk| chunks.blocking_send(chunk).is_ok());
        });
        self.all_sent.store(false, Ordering::Relaxed);
        let (chunks_sent, all_sent) = (self.chunks_sent.clone(), self.all_sent.clone());
        let counted = ReceiverStream::new(buffered).inspect(move |_| {
            chunks_sent.fetch_add(1, Ordering::Relaxed);
        });
        let body = counted.chain(poll_fn(move |_| {
            all_sent.store(true, Ordering::Relaxed);
            Poll::Ready(None)
        }));
        let request = member.request(body);
        tokio::select! {
            answer = client.install(request) => Ok(answer.map(|_| ())?),
            () = self.stalled() => Err(Failure::Permanent("the peer makes no progress".to_owned())),
        }
    }

    async fn connect(&self) -> Result<MemberConnection, String> {
        let mut failure = "the peer has no address".to_owned();
        for url in self.verifier.urls() {
            match connect(&self.shared, self.peer, &url, false).await {
                Ok(member) => return Ok(member),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Returns when no chunk was sent for `snapshot_stall`, or when the peer has not installed the
    /// complete snapshot in time; see `snapshot_install_timeout`.
    async fn stalled(&self) {
        let mut last_sent = None;
        loop {
            if self.all_sent.load(Ordering::Relaxed) {
                let config = &self.shared.config;
                let mib = self.chunks_sent.load(Ordering::Relaxed) * config.chunk_bytes as u64 / (1 << 20);
                return sleep(config.snapshot_install_timeout + Duration::from_secs(mib)).await;
            }
            let sent = self.chunks_sent.load(Ordering::Relaxed);
            if last_sent == Some(sent) {
                return;
            }
            last_sent = Some(sent);
            sleep(self.shared.config.snapshot_stall).await;
        }
    }
}
