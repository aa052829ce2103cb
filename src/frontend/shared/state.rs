//! The states of the server and of a connection.

use super::access::credentials::Credentials;
use super::affinity::Affinity;
use super::back_off::BackOff;
use super::client_memory::{ClientMemory, Waits};
use crate::member::shares::{ClientId, Group};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::time::Instant;
use tokio::sync::SetOnce;

/// The state of the server, which every connection observes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerState {
    Running,
    /// The server shuts down: connections finish the request in flight, and accept no new ones.
    Draining,
    /// The grace period is over: connections are closed immediately.
    Aborting,
}

/// The phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Waiting for the next request.
    Idle,
    /// Receiving the head of a request.
    ReadingHead,
    /// From the end of the head to the end of the response.
    Responding,
    /// Responding to a watch, which may take for ever.
    Watching,
    /// Serving HTTP/2, which has many requests at a time. This phase never ends.
    Multiplexed,
}

/// The other side of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) address: IpAddr,
    /// Whether the connection uses TLS.
    pub(crate) is_encrypted: bool,
    pub(crate) uses_unix_socket: bool,
    /// Whether the client uses a port that only has metrics and health checks.
    pub(crate) is_monitor: bool,
    /// The user to whom the certificate of the client belongs, if such a user exists.
    pub(crate) certified_user: Option<Arc<str>>,
    /// The group of the first user who is known to send requests on this connection.
    pub(crate) user_group: Arc<SetOnce<Group>>,
}

impl Client {
    /// A client without TLS.
    pub(crate) fn plain(address: IpAddr) -> Self {
        Self {
            address,
            is_encrypted: false,
            uses_unix_socket: false,
            is_monitor: false,
            certified_user: None,
            user_group: Arc::default(),
        }
    }
}

/// The state of a connection, shared by its socket and its responses.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionState(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    id: ClientId,
    /// A [`Phase`].
    phase: AtomicU8,
    /// Whether the socket did not accept all bytes of the last write.
    unsent: AtomicBool,
    /// Size of the response in memory that hyper has not taken yet, in bytes. Responses may share a
    /// value, but when the key gets a new one, only the responses keep the old one.
    body_bytes: AtomicUsize,
    /// Whether the connection is idle and hyper has large buffers, or must read a request line again.
    needs_new_buffers: AtomicBool,
    /// Whether hyper waits for a handler, so that the next bytes for the client begin a response.
    is_handling: AtomicBool,
    /// Whether the last request was read whole, and the first line of the next one was not.
    awaits_request_line: AtomicBool,
    affinity: Arc<Affinity>,
    client_memory: Arc<ClientMemory>,
    client: Client,
    /// The last request. It is running if the phase is [`Phase::Responding`].
    request: Mutex<RunningRequest>,
    /// The credentials of the last request that had any.
    credentials: Mutex<Option<Arc<Credentials>>>,
    back_off: BackOff,
}

impl ConnectionState {
    /// Creates the state of a new connection.
    pub(crate) fn new(affinity: Arc<Affinity>, client_memory: Arc<ClientMemory>, client: Client) -> Self {
        static CONNECTIONS: AtomicUsize = AtomicUsize::new(0);
        let id = ClientId::new(client.address, CONNECTIONS.fetch_add(1, Ordering::Relaxed));
        Self::with_id(id, affinity, client_memory, client)
    }

    fn with_id(
        id: ClientId,
        affinity: Arc<Affinity>,
        client_memory: Arc<ClientMemory>,
        client: Client,
    ) -> Self {
        let phase = AtomicU8::new(Phase::Idle as u8);
        let (unsent, body_bytes) = (AtomicBool::new(false), AtomicUsize::new(0));
        let (credentials, request) =
            (Mutex::default(), Mutex::new(RunningRequest::new("", b"", Instant::now())));
        Self(Arc::new(Shared {
            id,
            phase,
            unsent,
            body_bytes,
            needs_new_buffers: AtomicBool::new(false),
            is_handling: AtomicBool::new(false),
            awaits_request_line: AtomicBool::new(false),
            affinity,
            client_memory,
            client,
            request,
            credentials,
            back_off: BackOff::default(),
        }))
    }

    /// Creates the state for one request of a connection with HTTP/2. To its handler, it is the only
    /// request of a connection that stays on the workers.
    pub(crate) fn for_stream(&self) -> Self {
        Self::with_id(self.0.id, Arc::default(), Arc::clone(&self.0.client_memory), self.0.client.clone())
    }

    /// Whether the connection uses TLS.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.0.client.is_encrypted
    }

    pub(crate) fn uses_unix_socket(&self) -> bool {
        self.0.client.uses_unix_socket
    }

    /// See [`Client::is_monitor`].
    pub(crate) fn is_monitor(&self) -> bool {
        self.0.client.is_monitor
    }

    pub(crate) fn affinity(&self) -> &Affinity {
        &self.0.affinity
    }

    pub(super) fn back_off(&self) -> &BackOff {
        &self.0.back_off
    }

    pub(crate) fn client_address(&self) -> IpAddr {
        self.0.client.address
    }

    /// Identifies the connection in budgets.
    pub(crate) fn id(&self) -> ClientId {
        self.0.id
    }

    /// Like [`Self::id`], for what a connection keeps for a long time. It counts for its user, because all
    /// programs of a machine may have one address.
    pub(crate) fn user_id(&self) -> ClientId {
        self.0.client.user_group.get().map_or(self.0.id, |group| self.0.id.in_group(*group))
    }

    /// Lets the connection count for a user, unless it has one.
    pub(crate) fn assign(&self, user: impl FnOnce() -> Option<Arc<str>>) {
        let Client { user_group, address, .. } = &self.0.client;
        if !user_group.initialized()
            && let Some(user) = user()
        {
            _ = user_group.set(Group::new(*address).of_user(&user));
        }
    }

    /// See [`Client::certified_user`].
    pub(crate) fn certified_user(&self) -> Option<&Arc<str>> {
        self.0.client.certified_user.as_ref()
    }

    /// Describes the request in flight. `name` is its key, or empty.
    pub(crate) fn describe_request(&self, kind: &'static str, name: &[u8], started: Instant) {
        let request = RunningRequest::new(kind, name, started);
        *self.0.request.lock() = request;
    }

    /// The request in flight, unless it is a watch.
    pub(crate) fn running(&self) -> Option<RunningRequest> {
        let request = || self.0.request.lock().clone();
        (self.phase() == Phase::Responding).then(request)
    }

    /// Returns the credentials in this header.
    pub(crate) fn credentials(&self, header: &[u8]) -> Arc<Credentials> {
        /// An idle connection keeps no larger header in memory, in bytes.
        const KEPT_BYTES_MAX: usize = 1024;
        if header.len() > KEPT_BYTES_MAX {
            return Arc::new(Credentials::parse(header));
        }
        let mut last = self.0.credentials.lock();
        match &*last {
            Some(credentials) if credentials.are_from(header) => Arc::clone(credentials),
            _ => Arc::clone(last.insert(Arc::new(Credentials::parse(header)))),
        }
    }

    pub(crate) fn phase(&self) -> Phase {
        match self.0.phase.load(Ordering::Relaxed) {
            0 => Phase::Idle,
            1 => Phase::ReadingHead,
            2 => Phase::Responding,
            3 => Phase::Watching,
            _ => Phase::Multiplexed,
        }
    }

    pub(crate) fn set_phase(&self, phase: Phase) {
        self.0.phase.store(phase as u8, Ordering::Relaxed);
    }

    /// Marks a request as in flight until the returned value is dropped.
    pub(crate) fn begin_request(&self) -> InFlight {
        self.set_phase(Phase::Responding);
        InFlight(self.clone())
    }

    /// Marks the request in flight as a watch. It ends if the client closes its side.
    pub(crate) fn begin_watch(&self) {
        if self.phase() != Phase::Multiplexed {
            self.set_phase(Phase::Watching);
        }
    }

    /// Records whether hyper waits for the response of a handler.
    pub(crate) fn set_is_handling(&self, is_handling: bool) {
        self.0.is_handling.store(is_handling, Ordering::Relaxed);
    }

    pub(crate) fn set_awaits_request_line(&self, awaits: bool) {
        self.0.awaits_request_line.store(awaits, Ordering::Relaxed);
    }

    pub(crate) fn awaits_request_line(&self) -> bool {
        self.0.awaits_request_line.load(Ordering::Relaxed)
    }

    pub(crate) fn is_handling(&self) -> bool {
        self.0.is_handling.load(Ordering::Relaxed)
    }

    /// Records whether the socket accepted all bytes of a write.
    pub(crate) fn set_sent(&self, all: bool) {
        self.0.unsent.store(!all, Ordering::Relaxed);
    }

    /// Records how much of the response waits in memory, besides the bytes of the current write.
    pub(crate) fn set_body_bytes(&self, bytes: usize) {
        self.0.body_bytes.store(bytes, Ordering::Relaxed);
    }

    /// How much of the response waits in memory, see [`Self::set_body_bytes`].
    pub(crate) fn body_bytes(&self) -> usize {
        self.0.body_bytes.load(Ordering::Relaxed)
    }

    /// The connection waits for its client, and needs memory for `bytes`.
    pub(crate) fn wait_for_client(&self, bytes: usize) -> Waits {
        self.0.client_memory.wait_for(self.id(), bytes)
    }

    /// Records that the connection is idle and hyper has large buffers.
    pub(crate) fn set_needs_new_buffers(&self) {
        self.0.needs_new_buffers.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Self::set_needs_new_buffers`] was called since the last call.
    pub(crate) fn take_needs_new_buffers(&self) -> bool {
        self.0.needs_new_buffers.load(Ordering::Relaxed)
            && self.0.needs_new_buffers.swap(false, Ordering::Relaxed)
    }

    /// Returns whether the socket accepted all bytes of the last write.
    pub(crate) fn is_sent(&self) -> bool {
        !self.0.unsent.load(Ordering::Relaxed)
    }
}

/// Longer names of running requests are shortened to this length in bytes.
const NAME_BYTES_MAX: usize = 64;

/// What a connection is responding to. It has no allocation, because each request creates one.
#[derive(Clone, Debug)]
pub(crate) struct RunningRequest {
    pub(crate) started: Instant,
    /// The method, or the path of a route that is not for keys.
    pub(crate) kind: &'static str,
    name: [u8; NAME_BYTES_MAX],
    name_len: u8,
}

impl RunningRequest {
    pub(super) fn new(kind: &'static str, name: &[u8], started: Instant) -> Self {
        let len = name.len().min(NAME_BYTES_MAX);
        let mut shortened = [0; NAME_BYTES_MAX];
        shortened[..len].copy_from_slice(&name[..len]);
        Self { started, kind, name: shortened, name_len: len as u8 }
    }

    pub(crate) fn name(&self) -> &[u8] {
        &self.name[..usize::from(self.name_len)]
    }
}

/// A request in flight, from the end of its head to the end of its response.
#[derive(Debug)]
pub(crate) struct InFlight(pub(crate) ConnectionState);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.set_phase(Phase::Idle);
    }
}
