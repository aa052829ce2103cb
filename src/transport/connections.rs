//! Limits the number of connections to the peer port.
//!
//! When the limit is reached, a new connection replaces one that no verified member has used. The
//! network with the most such connections loses its oldest one. So other hosts cannot lock out
//! members by opening many connections.
//!
//! The thread that runs the consensus also serves this port. So that hosts that are not members cannot
//! delay it, their connections take turns ([`PacedSocket`]).

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::{JoinHandle, yield_now};

use super::keys::Challenge;
use super::shared::lock;
use crate::limits::network;
use crate::tls::{RemoteCertificate, Socket};

/// Only the first of these happens to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    UsedByMember,
    Replaced,
}

/// The state of a connection that the handlers of its requests share.
#[derive(Clone, Debug)]
pub(super) struct ConnectionState {
    outcome: Arc<OnceLock<Outcome>>,
    /// Random bytes. A caller signs them with its requests, so that these are valid on this connection
    /// only.
    pub(super) challenge: Challenge,
    /// The certificate of the caller. `None` if the connection is not encrypted.
    pub(super) certificate: Option<Arc<RemoteCertificate>>,
    /// Has one permit for all connections. See [`PacedSocket`].
    turns: Arc<Semaphore>,
}

impl ConnectionState {
    fn new(turns: Arc<Semaphore>) -> Self {
        Self { outcome: Arc::default(), challenge: rand::random(), certificate: None, turns }
    }

    /// Keeps the connection open for a verified member. Returns false if it is already being closed.
    #[must_use]
    pub(super) fn claim_for_member(&self) -> bool {
        self.settle(Outcome::UsedByMember)
    }

    fn settle(&self, outcome: Outcome) -> bool {
        *self.outcome.get_or_init(|| outcome) == outcome
    }

    fn is_used_by_member(&self) -> bool {
        self.outcome.get() == Some(&Outcome::UsedByMember)
    }
}

/// All open connections.
pub(super) struct Connections {
    max: usize,
    open: Mutex<Open>,
    turns: Arc<Semaphore>,
}

#[derive(Default)]
struct Open {
    /// Ordered by age.
    by_number: BTreeMap<u64, Entry>,
    next_number: u64,
}

struct Entry {
    network: IpAddr,
    state: ConnectionState,
    /// Dropped to close the connection.
    _keep_open: oneshot::Sender<()>,
}

/// One open connection. Dropping it removes it from [`Connections`].
pub(super) struct Connection {
    connections: Arc<Connections>,
    number: u64,
    pub(super) state: ConnectionState,
    closed: oneshot::Receiver<()>,
}

impl Connections {
    pub(super) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, open: Mutex::default(), turns: Arc::new(Semaphore::new(1)) })
    }

    /// Adds a connection from `address`, and closes another one if the limit is reached. Returns
    /// `None` if members use all connections.
    pub(super) fn add(self: &Arc<Self>, address: IpAddr) -> Option<Connection> {
        let network = network(address);
        let mut open = lock(&self.open);
        while open.by_number.len() >= self.max {
            let replaced = open.to_replace(network)?;
            if open.by_number[&replaced].state.settle(Outcome::Replaced) {
                open.by_number.remove(&replaced);
            }
        }
        let number = open.next_number;
        open.next_number += 1;
        let (keep_open, closed) = oneshot::channel();
        let state = ConnectionState::new(Arc::clone(&self.turns));
        let entry = Entry { network, state: state.clone(), _keep_open: keep_open };
        open.by_number.insert(number, entry);
        Some(Connection { connections: self.clone(), number, state, closed })
    }
}

impl Open {
    /// Selects the connection that a new one from the network `newcomer` replaces.
    fn to_replace(&self, newcomer: IpAddr) -> Option<u64> {
        let unused = || self.by_number.iter().filter(|(_, entry)| !entry.state.is_used_by_member());
        let mut counts = HashMap::from([(newcomer, 1)]);
        for (_, entry) in unused() {
            *counts.entry(entry.network).or_insert(0_usize) += 1;
        }
        unused().max_by_key(|(number, entry)| (counts[&entry.network], Reverse(**number))).map(|(n, _)| *n)
    }
}

impl Connection {
    /// Waits until the connection has to be closed.
    pub(super) async fn closed(&mut self) {
        let _ = (&mut self.closed).await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        lock(&self.connections.open).by_number.remove(&self.number);
    }
}

/// How much a connection reads in one turn, in bytes.
const TURN_BYTES: usize = 1024;

/// How much a connection reads before it has to wait for turns, in bytes. A member needs about 1 KB until
/// it is verified, so other connections do not delay it.
const FREE_BYTES: usize = 4096;

/// The socket of a connection. If no member has used it after the first requests, it has to wait for its
/// turn to read: one of all these connections reads whenever the runtime has polled its other tasks.
pub(super) struct PacedSocket {
    socket: Socket,
    state: ConnectionState,
    /// Number of bytes until the connection has to wait for turns.
    free_bytes: usize,
    /// Ends when the connection may read again. A separate task, because another connection must get the
    /// next turn even if this one does not read.
    turn: Option<JoinHandle<()>>,
}

impl PacedSocket {
    pub(super) fn new(socket: Socket, state: ConnectionState) -> Self {
        Self { socket, state, free_bytes: FREE_BYTES, turn: None }
    }
}

impl AsyncRead for PacedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.state.is_used_by_member() {
            return Pin::new(&mut self.socket).poll_read(context, buffer);
        }
        if let Some(turn) = &mut self.turn {
            let _ = ready!(Pin::new(turn).poll(context)); // an error means that the runtime shuts down
            self.turn = None;
        }
        let mut bytes = [0; TURN_BYTES];
        let mut received = ReadBuf::new(&mut bytes[..TURN_BYTES.min(buffer.remaining())]);
        ready!(Pin::new(&mut self.socket).poll_read(context, &mut received))?;
        buffer.put_slice(received.filled());
        self.free_bytes = self.free_bytes.saturating_sub(received.filled().len());
        if self.free_bytes == 0 {
            let turns = Arc::clone(&self.state.turns);
            self.turn = Some(tokio::spawn(async move {
                let _turn = turns.acquire().await;
                yield_now().await;
            }));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PacedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_of_the_busiest_network_are_closed_first() {
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let connections = Connections::new(4);
        let is_open =
            |connection: &Connection| lock(&connections.open).by_number.contains_key(&connection.number);
        let member = connections.add(address("10.0.0.1")).unwrap();
        assert!(member.state.claim_for_member());
        let other = connections.add(address("10.0.0.2")).unwrap();
        let flood: Vec<_> =
            (1..=50).map(|host| connections.add(address(&format!("2001:db8::{host:x}"))).unwrap()).collect();
        let open: Vec<_> = flood.iter().map(is_open).collect();
        assert!(open[48] && open[49] && !open[..48].contains(&true), "{open:?}");
        assert!(is_open(&member) && is_open(&other));

        let next = connections.add(address("10.0.0.3")).unwrap();
        assert!(is_open(&next) && is_open(&other) && !is_open(&flood[48]));
        drop(other);
        assert!(connections.add(address("10.0.0.4")).is_some() && is_open(&flood[49]));
    }

    #[test]
    fn a_member_cannot_claim_a_replaced_connection() {
        let connections = Connections::new(1);
        let [replaced, next] = [1, 2].map(|host| connections.add([10, 0, 0, host].into()).unwrap());
        assert!(!replaced.state.claim_for_member());
        assert!(next.state.claim_for_member());
    }

    #[test]
    fn connections_used_by_members_are_not_closed() {
        let connections = Connections::new(1);
        let member = connections.add([10, 0, 0, 1].into()).unwrap();
        assert!(member.state.claim_for_member());
        assert!(connections.add([10, 0, 0, 2].into()).is_none());
        drop(member);
        assert!(connections.add([10, 0, 0, 2].into()).is_some());
    }
}
