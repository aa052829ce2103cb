//! Chooses the thread that serves a connection.
//!
//! The core thread runs Raft, and the worker threads serve clients. Normally, a request goes from a
//! worker to the core thread and back. This wakes two threads, which takes longer than all other
//! work for the request. Therefore, the core thread itself serves connections with short responses
//! while at most [`CORE_CONNECTIONS_MAX`] connections are active. With more active connections, the
//! workers serve all of them.
//!
//! - A connection starts on the workers, and moves to the core thread with its second request for a
//!   key. A connection with a single request is not worth moving.
//! - Some requests pin their connection to the workers: long ones (a watch, a listing, a large
//!   value), requests that do not need Raft (a read of the member's own state, a health check), and
//!   invalid ones. So the core thread is never busy for longer than a short response takes.
//!   Handlers describe their [`Work`], and do not choose the thread.
//! - `port::http2::placement` has the rules for gRPC.
//! - Pinned connections do not count as active, so thousands of watchers do not affect the other
//!   connections.
//!
//! After a task has moved to the other runtime,
//! `port::stream` registers its socket and timers there.

use crate::member;
use crate::member::long_work::Work;
use crate::tls::{self, Socket};
use futures_util::future::BoxFuture;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use tokio::runtime::Handle;
use tokio_util::either::Either;
use tracing::Instrument as _;

/// Maximum number of active connections that the core thread serves. One request from each of them
/// takes less than a millisecond in total.
const CORE_CONNECTIONS_MAX: usize = 32;

/// The thread that serves a connection. Shared by its task and the handlers of its requests.
#[derive(Debug, Default)]
pub(crate) struct Affinity {
    /// Whether the core thread serves the connection, not the workers.
    on_core: AtomicBool,
    /// Whether the task must move to the other runtime.
    must_move: AtomicBool,
    /// Whether the task has moved, but its socket is not registered with the new runtime yet.
    has_moved: AtomicBool,
    /// Whether the client has requested a key on this connection before.
    has_requested: AtomicBool,
    /// `None` if the workers serve all connections.
    active: Option<ActiveConnection>,
}

/// Counts a connection as active until it is pinned to the workers.
#[derive(Debug)]
struct ActiveConnection {
    count: Arc<AtomicUsize>,
    pinned: AtomicBool,
}

impl ActiveConnection {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self { count: Arc::clone(count), pinned: AtomicBool::new(false) }
    }

    fn is_pinned(&self) -> bool {
        self.pinned.load(Ordering::Relaxed)
    }

    fn pin(&self) {
        if !self.is_pinned() && !self.pinned.swap(true, Ordering::Relaxed) {
            self.count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for ActiveConnection {
    fn drop(&mut self) {
        self.pin();
    }
}

impl Affinity {
    /// Moves the task to the core thread for repeated requests, or to the workers if too many
    /// connections are active. Await this at the beginning of a request for a key.
    pub(crate) async fn prefer_core(&self) {
        self.prefer_core_later();
        self.moved().await;
    }

    /// Like [`Self::prefer_core`], but the task moves when it waits the next time.
    pub(crate) fn prefer_core_later(&self) {
        let Some(active) = self.active.as_ref().filter(|active| !active.is_pinned()) else { return };
        let is_repeated =
            self.has_requested.load(Ordering::Relaxed) || self.has_requested.swap(true, Ordering::Relaxed);
        self.choose(is_repeated && active.count.load(Ordering::Relaxed) <= CORE_CONNECTIONS_MAX);
    }

    /// Moves the task to the workers permanently, unless the core thread can do this work.
    pub(crate) async fn prepare(&self, work: Work) {
        if !work.fits_core() {
            self.pin_to_workers_later();
            self.moved().await;
        }
    }

    /// Like [`Self::prepare`], but the task moves when it waits the next time.
    pub(crate) fn note(&self, work: Work) {
        if !work.fits_core() {
            self.pin_to_workers_later();
        }
    }

    /// Moves the task to the workers permanently, when it waits the next time.
    pub(crate) fn pin_to_workers_later(&self) {
        // Other tasks call this only for a pinned connection. They must not interfere with its move.
        if let Some(active) = self.active.as_ref().filter(|active| !active.is_pinned()) {
            active.pin();
            self.choose(false);
        }
    }

    fn choose(&self, core: bool) {
        self.must_move.store(core != self.on_core.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Whether the task should wait now, so that it can move. It needs no waker: `ConnectionTask`
    /// continues on the other runtime, which polls it again.
    pub(crate) fn must_move(&self) -> bool {
        self.must_move.load(Ordering::Relaxed)
    }

    fn moved(&self) -> impl Future<Output = ()> {
        std::future::poll_fn(|_| if self.must_move() { Poll::Pending } else { Poll::Ready(()) })
    }

    /// Returns whether the task has moved since the last call.
    pub(crate) fn take_has_moved(&self) -> bool {
        self.has_moved.load(Ordering::Relaxed) && self.has_moved.swap(false, Ordering::Relaxed)
    }
}

/// A socket that can move from one runtime to another.
pub(crate) trait Migrate {
    /// Registers the socket with the current runtime.
    ///
    /// # Errors
    /// Fails if the process has no file descriptors left.
    fn reregister(&mut self) -> io::Result<()>;
}

impl Migrate for Socket {
    fn reregister(&mut self) -> io::Result<()> {
        match self {
            Either::Left(plain) => tls::reregister(plain),
            Either::Right(encrypted) => encrypted.reregister(),
        }
    }
}

/// Spawns connections that the core thread may serve.
pub(crate) struct CoreRuntime {
    runtime: Handle,
    member: member::Handle,
    active: Arc<AtomicUsize>,
}

impl CoreRuntime {
    pub(crate) fn new(runtime: Handle, member: member::Handle) -> Self {
        Self { runtime, member, active: Arc::default() }
    }

    /// Spawns the task of a connection on the current runtime. The task moves between this runtime
    /// and that of the core thread according to its [`Affinity`].
    pub(crate) fn spawn<F>(&self, connection: impl FnOnce(Arc<Affinity>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let active = Some(ActiveConnection::new(&self.active));
        let affinity = Arc::new(Affinity { active, ..Affinity::default() });
        let connection = Box::pin(connection(Arc::clone(&affinity)).in_current_span());
        let task = Arc::new(ConnectionTask { connection: Mutex::new(Some(connection)), affinity });
        let (core, member) = (self.runtime.clone(), self.member.clone());
        tokio::spawn(async move {
            // Boxed, because most connections never move.
            while task.run().await && Box::pin(task.run_on_core(&core, &member)).await {}
        });
    }
}

/// A connection that one of two runtimes polls.
struct ConnectionTask {
    /// `None` after it was closed because the core thread has stalled.
    connection: Mutex<Option<BoxFuture<'static, ()>>>,
    affinity: Arc<Affinity>,
}

impl ConnectionTask {
    /// Serves the connection on this runtime. Returns `true` when it must move, and `false` at its end.
    fn run(&self) -> impl Future<Output = bool> {
        std::future::poll_fn(|context| {
            let mut connection = self.connection.lock().unwrap_or_else(PoisonError::into_inner);
            if connection.as_mut().is_none_or(|connection| connection.as_mut().poll(context).is_ready()) {
                return Poll::Ready(false);
            }
            if !self.affinity.must_move() {
                return Poll::Pending;
            }
            self.affinity.on_core.fetch_not(Ordering::Relaxed);
            self.affinity.has_moved.store(true, Ordering::Relaxed);
            self.affinity.must_move.store(false, Ordering::Relaxed);
            Poll::Ready(true)
        })
    }

    /// [`Self::run`] on the core thread. Closes the connection if that thread stalls, so that the client moves on.
    async fn run_on_core(self: &Arc<Self>, core: &Handle, member: &member::Handle) -> bool {
        let task = Arc::clone(self);
        let mut visit = core.spawn(async move { task.run().await });
        tokio::select! {
            biased;
            moves = &mut visit => return moves.unwrap_or(false),
            () = member.stalled() => visit.abort(),
        }
        // The core thread holds the lock if it hangs inside this very connection.
        if let Ok(mut connection) = self.connection.try_lock() {
            *connection = None;
        }
        false
    }
}

#[cfg(test)]
impl Migrate for tokio::io::DuplexStream {
    fn reregister(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::port::stream::{Limits, TimedStream};
    use crate::frontend::shared::client_memory::ClientMemory;
    use crate::frontend::shared::state::{Client, ConnectionState};
    use crate::wait::{HANG, eventually};
    use std::thread::{self, ThreadId};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::{mpsc, oneshot};

    /// Starts a runtime on a new thread. It runs until the sender is dropped.
    fn core_thread() -> (ThreadId, CoreRuntime, oneshot::Sender<()>, thread::JoinHandle<()>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let member = member::Handle::starting(tokio::sync::watch::channel(String::new()).1, false);
        let core = CoreRuntime::new(runtime.handle().clone(), member);
        let (running, stopped) = oneshot::channel();
        let thread = thread::spawn(move || drop(runtime.block_on(stopped)));
        (thread.thread().id(), core, running, thread)
    }

    /// Responds to each byte, and reports the current thread. Byte 2 pins the connection, and byte
    /// 0 closes it.
    async fn echo(
        mut stream: TimedStream<Socket>,
        state: ConnectionState,
        seen: mpsc::UnboundedSender<ThreadId>,
    ) {
        loop {
            match stream.read_u8().await.unwrap() {
                0 => return,
                2 => state.affinity().prepare(Work::Long).await,
                _ => state.affinity().prefer_core().await,
            }
            let _ = seen.send(thread::current().id());
            stream.write_u8(7).await.unwrap();
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_pinned_connection_is_independent_of_the_core_runtime() {
        let (core_id, core, running, thread) = core_thread();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let (seen, mut threads) = mpsc::unbounded_channel();
        let limits = Limits { header: HANG, idle: HANG, write_stall: HANG };
        let serve = |affinity| {
            let client = Client::plain([127, 0, 0, 1].into());
            let state = ConnectionState::new(affinity, ClientMemory::new(1 << 20), client);
            echo(TimedStream::new(Either::Left(stream), state.clone(), limits), state, seen)
        };
        core.spawn(serve);
        for (byte, on_core) in [(1, false), (1, true), (1, true), (2, false), (1, false), (2, false)] {
            client.write_u8(byte).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), 7);
            assert_eq!(threads.recv().await.unwrap() == core_id, on_core, "{byte}");
        }
        // The connection still works after the core thread has ended.
        drop(running);
        thread.join().unwrap();
        client.write_u8(1).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 7);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_core_serves_a_limited_number_of_active_connections() {
        let (core_id, core, _running, _thread) = core_thread();
        let active = Arc::clone(&core.active);
        let serve = |pinned: bool| {
            let (requests, mut received) = mpsc::unbounded_channel::<oneshot::Sender<ThreadId>>();
            core.spawn(move |affinity| async move {
                if pinned {
                    affinity.prepare(Work::Long).await;
                }
                while let Some(response) = received.recv().await {
                    affinity.prefer_core().await;
                    let _ = response.send(thread::current().id());
                }
            });
            requests
        };
        let on_core = async |connection: &mpsc::UnboundedSender<_>| {
            let (response, thread) = oneshot::channel();
            connection.send(response).unwrap();
            thread.await.unwrap() == core_id
        };
        let watchers: Vec<_> = (0..CORE_CONNECTIONS_MAX).map(|_| serve(true)).collect();
        for watcher in &watchers {
            assert!(!on_core(watcher).await && !on_core(watcher).await);
        }
        let few: Vec<_> = (0..CORE_CONNECTIONS_MAX).map(|_| serve(false)).collect();
        for connection in &few {
            assert!(!on_core(connection).await, "the first request does not move a connection");
            assert!(on_core(connection).await);
        }
        let another = serve(false);
        assert!(!on_core(&another).await && !on_core(&another).await && !on_core(&few[0]).await);
        drop(another);
        eventually("the end of one connection", async || {
            active.load(Ordering::Relaxed) <= CORE_CONNECTIONS_MAX
        })
        .await;
        assert!(on_core(&few[0]).await && on_core(&few[1]).await);
        drop((watchers, few));
        eventually("the end of all connections", async || active.load(Ordering::Relaxed) == 0).await;
    }
}
