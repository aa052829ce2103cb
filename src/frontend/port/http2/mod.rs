//! Connections that begin with the preface of HTTP/2. They serve only gRPC.
//!
//! Short calls run in the task of their connection (`tasks`), and `placement` chooses its thread.
//! The limits are those of HTTP/1.1, by stream:
//! - Streams reserve memory, and unread responses count as those of a slow client (`unsent`).
//! - A socket that takes no bytes is closed (`stream`).
//! - A connection without streams gets GOAWAY after the idle timeout. Clients may ping at any rate.

mod authority;
mod corked;
mod frame;
mod placement;
mod rewritten;
mod small_frames;
mod tasks;
mod unsent;

use super::dispatch;
use super::stream::TimedStream;
use crate::api::{Backend, BackendError};
use crate::frontend::http::request_body::head_bytes;
use crate::frontend::shared::app::App;
use crate::frontend::shared::client_memory::Reserved;
use crate::frontend::shared::state::{ConnectionState, Phase, ServerState};
use crate::tls::Socket;
use bytes::Bytes;
use corked::Corked;
use hyper::body::{Body, Frame, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use placement::Placement;
use rewritten::Rewritten;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tasks::Tasks;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::Status;
use unsent::{Message, Unsent};

/// The beginning of the preface (RFC 9113, section 3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n";

/// How much a client may send before the server has read it, in bytes. A stream gets only a part,
/// so that a stalled one does not block the others.
const CONNECTION_WINDOW: u32 = 1 << 20;
const STREAM_WINDOW: u32 = CONNECTION_WINDOW / 4;

/// A stream produces no further message while this much of it is unsent, in bytes.
const SEND_BUFFER_BYTES: usize = 64 << 10;

/// Messages are joined up to this size, in bytes. For the library, each costs more than its encoding.
const JOINED_BYTES: usize = 16 << 10;

/// Maximum size of the metadata of a call, in bytes.
const HEAD_BYTES_MAX: u32 = 16 << 10;

/// What an open stream needs besides its metadata, in bytes: its task and buffers.
const STREAM_BYTES: usize = 16 << 10;

/// This many streams of a connection need no reservation. So a client can still read, write and
/// renew its leases when others have reserved all memory.
const FREE_STREAMS: usize = 4;

/// What the streams of a connection share.
struct Streams {
    open: AtomicUsize,
    /// Whether a stream has ended since [`Self::idle`] last looked.
    has_ended: AtomicBool,
    unsent: Unsent,
}

impl Streams {
    /// Waits until there was no stream for at least this time.
    async fn idle(&self, timeout: Duration) {
        loop {
            tokio::time::sleep(timeout).await;
            if !self.has_ended.swap(false, Ordering::Relaxed) && self.open.load(Ordering::Relaxed) == 0 {
                return;
            }
        }
    }
}

/// Serves a connection until the client disconnects, exceeds a limit, or the server shuts down.
pub(super) async fn serve<B: Backend>(
    socket: &mut TimedStream<Socket>,
    app: &Arc<App<B>>,
    state: &ConnectionState,
    server: &mut watch::Receiver<ServerState>,
) {
    state.set_phase(Phase::Multiplexed);
    let placement = Placement::new(state.affinity());
    let socket = Corked::new(placement.count(socket));
    let mut serving = pin!(serve_streams(&socket, &placement, app, state, server));
    let workers = Handle::current();
    std::future::poll_fn(|context| {
        if socket.with(|socket| socket.get_mut().follow_task()).is_err() {
            return Poll::Ready(());
        }
        // Only the socket follows the task. Timers must outlast the runtime of the core thread.
        let _entered = workers.enter();
        serving.as_mut().poll(context)
    })
    .await;
}

async fn serve_streams<B: Backend>(
    socket: &Corked<impl AsyncRead + AsyncWrite + Unpin>,
    placement: &Placement<'_>,
    app: &Arc<App<B>>,
    state: &ConnectionState,
    server: &mut watch::Receiver<ServerState>,
) {
    let unsent = Unsent::new(Arc::clone(&app.client_memory));
    let streams = Arc::new(Streams { open: AtomicUsize::new(0), has_ended: AtomicBool::new(false), unsent });
    let mut tasks = Tasks::default();
    let spawner = tasks.spawner();
    let service = service_fn(|request: Request<Incoming>| {
        let others = streams.open.fetch_add(1, Ordering::Relaxed);
        let is_short = placement::is_short(request.uri().path());
        placement.on_call(is_short, others);
        spawner.announce(is_short);
        let stream = OpenStream { streams: Arc::clone(&streams), reserved: None };
        // Boxed, because hyper keeps the memory of this future as long as the stream exists.
        Box::pin(respond(Arc::clone(app), request, state.clone(), stream, others < FREE_STREAMS))
    });
    let connection = http2::Builder::new(tasks.spawner())
        .max_concurrent_streams(app.config.max_streams)
        // A client may cancel all its calls at once, before the server has seen them.
        .max_pending_accept_reset_streams(1024)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_stream_window_size(STREAM_WINDOW)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .max_header_list_size(HEAD_BYTES_MAX)
        .auto_date_header(false)
        .serve_connection(TokioIo::new(Rewritten::new(socket)), service);
    let (mut connection, must_move) = (pin!(connection), || state.affinity().must_move());
    let mut lost = pin!(streams.unsent.lost(CONNECTION_WINDOW as usize));
    // The server comes first: if it is gone, so may be the runtime of the timers. The
    // connection comes last, because it may use up the budget of the task.
    tokio::select! {
        biased;
        _ = server.wait_for(|state| *state != ServerState::Running) => {}
        () = lost.as_mut() => return,
        () = streams.idle(app.config.idle_timeout) => {}
        result = async { tasks.run(pin!(socket.drive(connection.as_mut())), must_move).await } => {
            return tracing::debug!(?result, "an HTTP/2 connection ended");
        }
    }
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        biased;
        _ = server.wait_for(|state| *state == ServerState::Aborting) => {}
        () = lost => {}
        () = streams.idle(app.config.header_timeout) => {} // the client ignores GOAWAY
        _ = async { tasks.run(pin!(socket.drive(connection)), must_move).await } => {}
    }
}

async fn respond<B: Backend>(
    app: Arc<App<B>>,
    request: Request<Incoming>,
    state: ConnectionState,
    mut stream: OpenStream,
    is_free: bool,
) -> Result<Response<StreamBody>, Infallible> {
    stream.reserved =
        if is_free { None } else { app.client_memory.reserve(STREAM_BYTES + head_bytes(&request)) };
    let response = if is_free || stream.reserved.is_some() {
        dispatch::respond_to_call(&app, request, &state).await
    } else {
        Status::from(BackendError::Overloaded).into_http()
    };
    Ok(response.map(|body| StreamBody { body, stream, postponed: None }))
}

/// Counts a stream until it is dropped.
struct OpenStream {
    streams: Arc<Streams>,
    reserved: Option<Reserved>,
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.streams.has_ended.store(true, Ordering::Relaxed);
        self.streams.open.fetch_sub(1, Ordering::Relaxed);
    }
}

type NextFrame = Option<Result<Frame<Message>, Status>>;

/// Counts the messages of a response as unsent, and joins the small ones that are ready.
struct StreamBody {
    body: tonic::body::Body,
    stream: OpenStream,
    /// What the body returned after the last joined message.
    postponed: Option<NextFrame>,
}

impl StreamBody {
    fn count(&self, next: Option<Result<Frame<Bytes>, Status>>) -> NextFrame {
        next.map(|frame| Ok(frame?.map_data(|bytes| self.stream.streams.unsent.add(bytes))))
    }

    fn join(&mut self, first: Bytes, context: &mut Context<'_>) -> Bytes {
        let mut joined = Vec::new();
        while first.len() + joined.len() < JOINED_BYTES
            && let Poll::Ready(next) = Pin::new(&mut self.body).poll_frame(context)
        {
            let data = next.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            let Some(data) = data.filter(|data| data.len() < JOINED_BYTES) else {
                self.postponed = Some(self.count(next));
                break;
            };
            joined.extend_from_slice(data);
        }
        if joined.is_empty() { first } else { [&first[..], &joined].concat().into() }
    }
}

impl Body for StreamBody {
    type Data = Message;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        let this = self.get_mut();
        if let Some(next) = this.postponed.take() {
            return Poll::Ready(next);
        }
        let next = ready!(Pin::new(&mut this.body).poll_frame(context));
        let next = next.map(|frame| Ok(frame?.map_data(|first| this.join(first, context))));
        Poll::Ready(this.count(next))
    }

    fn is_end_stream(&self) -> bool {
        self.postponed.is_none() && self.body.is_end_stream()
    }
}
