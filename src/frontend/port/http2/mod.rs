//! Connections that begin with the preface of HTTP/2.
//!
//! The content type tells whether a stream is a call of gRPC. `routes` serves all others.
//! Short calls run in the task of their connection (`tasks`), and `placement` chooses its thread.
//! The limits are those of HTTP/1.1, by stream:
//! - Streams reserve memory, and unread responses count as those of a slow client (`unsent`, `window`).
//! - A socket that takes no bytes is closed (`stream`), and so is one that answers no `pings`.
//! - A connection without streams gets GOAWAY after the idle timeout. Clients may ping at any rate.

mod authority;
mod corked;
mod frame;
mod framing;
mod hpack;
mod path;
mod pings;
mod placement;
mod request;
mod response;
mod rewritten;
mod routes;
mod shed;
mod tasks;
mod unsent;
mod upload;
mod window;

use super::dispatch;
use super::large_head::HEAD_BYTES_MAX;
use super::stream::TimedStream;
use crate::frontend::http::request_body::head_bytes;
use crate::frontend::shared::app::App;
use crate::frontend::shared::client_memory::Reserved;
use crate::frontend::shared::config::ServeConfig;
use crate::frontend::shared::grpc_status;
use crate::frontend::shared::state::{ConnectionState, Phase, ServerState};
use crate::member::BackendError;
use crate::tls::Socket;
use corked::Corked;
use framing::Framing;
use h2::RecvStream;
use h2::server::{Builder, SendResponse};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::{Request, Response};
use placement::Placement;
use rewritten::{Rewritten, Turn};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;
use tasks::{Spawner, Tasks};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::body::Body;
use unsent::{Message, Unsent};
use window::Window;

/// The beginning of the preface (RFC 9113, section 3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n";

/// A stream waits while the library has this much of it, in bytes. That fills one write of `corked`.
const SEND_BUFFER_BYTES: usize = 4 * framing::PIECE_BYTES;

/// What an open stream needs besides its metadata, in bytes: its task and buffers.
const STREAM_BYTES: usize = 16 << 10;

/// This many streams of a connection need no reservation, unless their heads are large. So a client can
/// still read, write and renew its leases when others have reserved all memory. A connection to a port
/// for metrics has no more, so it takes no memory from clients.
const FREE_STREAMS: usize = 4;

/// What the streams of a connection share.
struct Streams {
    open: AtomicUsize,
    /// Whether a stream has ended since [`Self::idle`] last looked.
    has_ended: AtomicBool,
    unsent: Unsent,
    window: Arc<Window>,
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
pub(super) async fn serve(
    socket: &mut TimedStream<Socket>,
    app: &Arc<App>,
    state: &ConnectionState,
    server: &mut watch::Receiver<ServerState>,
) {
    state.set_phase(Phase::Multiplexed);
    let is_useless = || app.member.refusal().is_some() || app.waits_for_swap();
    if is_useless() && !shed::sends_request_at_once(socket).await && is_useless() {
        return;
    }
    let placement = Placement::new(state.affinity());
    let socket = Corked::new(placement.count(socket));
    let mut serving = pin!(serve_streams(&socket, &placement, app, state, server));
    let workers = Handle::current();
    poll_fn(|context| {
        if socket.with(|socket| socket.get_mut().follow_task()).is_err() {
            return Poll::Ready(());
        }
        // Only the socket follows the task. Timers must outlast the runtime of the core thread.
        let _entered = workers.enter();
        serving.as_mut().poll(context)
    })
    .await;
}

async fn serve_streams(
    socket: &Corked<impl AsyncRead + AsyncWrite + Unpin>,
    placement: &Placement<'_>,
    app: &Arc<App>,
    state: &ConnectionState,
    server: &mut watch::Receiver<ServerState>,
) {
    let unsent = Unsent::new(Arc::clone(&app.client_memory), state.id());
    let streams = Arc::new(Streams {
        open: AtomicUsize::new(0),
        has_ended: AtomicBool::new(false),
        unsent,
        window: Arc::new(Window::new(app.config.limits.client_memory_bytes)),
    });
    let mut tasks = Tasks::default();
    let spawner = tasks.spawner();
    let must_close = AtomicBool::new(false);
    let on_call = |request: Request<RecvStream>, mut reply: SendResponse<Message>| {
        let is_grpc = !state.is_monitor() && is_grpc(&request);
        if is_grpc && app.member.refusal().is_some() {
            // After this error, clients also repeat a write. GOAWAY makes them use another member.
            must_close.store(true, Ordering::Relaxed);
            return reply.send_reset(h2::Reason::REFUSED_STREAM);
        }
        let stream = OpenStream::new(&streams, (app, state), &request, is_grpc, placement);
        start_call(app, state, &spawner, stream, request, reply);
    };
    let streams_max = if state.is_monitor() { FREE_STREAMS as u32 } else { streams_max(&app.config) };
    let connection = accept_calls(socket, &app.config, streams_max, &streams, &must_close, on_call);
    let (mut connection, must_move) = (pin!(connection), || state.affinity().must_move());
    // `Window::extend` counts what stalled streams have received beyond this.
    let mut lost = pin!(streams.unsent.lost(window::CONNECTION_BYTES_MIN as usize));
    // The server comes first: if it is gone, so may be the runtime of the timers. The
    // connection comes last, because it may use up the budget of the task.
    tokio::select! {
        biased;
        _ = server.wait_for(|state| *state != ServerState::Running) => {}
        () = lost.as_mut() => return,
        () = streams.idle(app.config.timeouts.idle_timeout) => {}
        result = async { tasks.run(pin!(socket.drive(connection.as_mut())), must_move).await } => {
            return tracing::debug!(?result, "an HTTP/2 connection ended");
        }
    }
    must_close.store(true, Ordering::Relaxed);
    tokio::select! {
        biased;
        _ = server.wait_for(|state| *state == ServerState::Aborting) => {}
        () = lost => {}
        () = streams.idle(app.config.timeouts.header_timeout) => {} // the client ignores GOAWAY
        _ = async { tasks.run(pin!(socket.drive(connection)), must_move).await } => {}
    }
}

/// Maximum number of streams on a connection. A client whose streams all wait for a lock cannot release
/// that lock, so the default is about as high as the share of the memory for one connection allows.
fn streams_max(config: &ServeConfig) -> u32 {
    const DEFAULT_MIN: u32 = 10_000;
    let by_memory = u32::try_from(config.limits.client_memory_bytes / 2 / STREAM_BYTES).unwrap_or(u32::MAX);
    if config.limits.max_streams > 0 { config.limits.max_streams } else { by_memory.max(DEFAULT_MIN) }
}

/// Runs the protocol until the connection ends or the client is dead. Sends GOAWAY when it finds `must_close` set.
async fn accept_calls(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    config: &ServeConfig,
    streams_max: u32,
    streams: &Streams,
    must_close: &AtomicBool,
    on_call: impl Fn(Request<RecvStream>, SendResponse<Message>),
) -> Result<(), h2::Error> {
    let turn = Turn::default();
    let handshake = Builder::new()
        .max_concurrent_streams(streams_max)
        // A client may cancel any number of calls before the server has seen them. `Turn` limits them.
        .max_pending_accept_reset_streams(usize::MAX)
        .initial_connection_window_size(streams.window.connection_bytes())
        .initial_window_size(streams.window.stream_bytes)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        // `Turn` limits the small frames that wait. This budget would also count discarded ones.
        .data_frame_budget(usize::MAX)
        .handshake(Rewritten::new(socket, &turn));
    // Boxed, because this future would keep the memory of the handshake.
    let mut connection = Box::pin(handshake).await?;
    let dead = pings::until_dead(connection.ping_pong(), &turn, config);
    let (mut window_bytes, mut unfinished_head) = (streams.window.connection_bytes(), None);
    let accepting = poll_fn(|context| {
        turn.begin();
        if must_close.swap(false, Ordering::Relaxed) {
            connection.graceful_shutdown();
        }
        let size = streams.window.size(context);
        if std::mem::replace(&mut window_bytes, size) != size {
            connection.set_target_window_size(size);
        }
        while let Poll::Ready(next) = connection.poll_accept(context) {
            let Some((request, reply)) = next.transpose()? else { return Poll::Ready(Ok(())) };
            on_call(request, reply);
            if must_close.swap(false, Ordering::Relaxed) {
                connection.graceful_shutdown();
            }
        }
        if turn.has_unfinished_head() {
            unfinished_head.get_or_insert_with(|| streams.unsent.charge(HEAD_BYTES_MAX));
        } else {
            unfinished_head = None;
        }
        Poll::Pending
    });
    tokio::select! {
        biased;
        result = accepting => result,
        () = dead => {
            tracing::debug!("closed a connection, because its client did not answer a ping");
            Ok(())
        }
    }
}

fn is_grpc<T>(request: &Request<T>) -> bool {
    request.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

fn start_call(
    app: &Arc<App>,
    state: &ConnectionState,
    spawner: &Spawner,
    stream: OpenStream,
    request: Request<RecvStream>,
    reply: SendResponse<Message>,
) {
    let (head, frames) = request.into_parts();
    let length = head.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let (body, receiver) = request::receive(frames, length);
    let is_upload = receiver.is_some() && upload::may_be_large(head.uri.path());
    if let Some(receiver) = receiver {
        spawner.spawn(true, receiver);
    }
    if !stream.is_grpc {
        let (app, state, request) = (Arc::clone(app), state.clone(), Request::from_parts(head, body));
        return spawner.spawn(false, async move {
            let (unsent, window) = (&stream.streams.unsent, Arc::clone(&stream.streams.window));
            let result =
                routes::serve(&app, &state, request, reply, stream.is_admitted, unsent, window).await;
            stream.end(result);
        });
    }
    // A short call has only one message.
    let framing = if stream.is_short { Framing::Bytes } else { Framing::of_call(&head.headers) };
    let unread = body.unread();
    let (body, memory) = if is_upload {
        let (body, memory) = upload::wait_for_memory(
            body,
            Arc::clone(&app.client_memory),
            state.id(),
            Arc::clone(&stream.streams.window),
        );
        (body, Some(memory))
    } else {
        (Body::new(body), None)
    };
    let request = Request::from_parts(head, body);
    // Boxed, so that a long stream does not keep the memory of this future.
    let response = respond(Arc::clone(app), request, state.clone(), stream.is_admitted);
    // A client that does not read its response must not keep the memory for uploads.
    let response = Box::pin(futures_util::FutureExt::inspect(response, move |_| drop(memory)));
    spawner.spawn(stream.is_short, async move {
        let Streams { unsent, window, .. } = &*stream.streams;
        let while_blocked = || window.extend(&unread, unsent);
        let result = response::send(response, reply, framing, unsent, while_blocked).await;
        stream.end(result);
    });
}

async fn respond(
    app: Arc<App>,
    request: Request<Body>,
    state: ConnectionState,
    is_admitted: bool,
) -> Response<Body> {
    if is_admitted {
        dispatch::respond_to_call(&app, request, &state).await
    } else {
        grpc_status::response(&BackendError::Overloaded.into())
    }
}

/// Counts a stream until it is dropped.
struct OpenStream {
    streams: Arc<Streams>,
    is_grpc: bool,
    is_short: bool,
    /// Whether there is memory for it.
    is_admitted: bool,
    _reserved: Option<Reserved>,
}

impl OpenStream {
    fn new(
        streams: &Arc<Streams>,
        (app, state): (&App, &ConnectionState),
        request: &Request<RecvStream>,
        is_grpc: bool,
        placement: &Placement<'_>,
    ) -> Self {
        let others = streams.open.fetch_add(1, Ordering::Relaxed);
        let is_short = is_grpc && placement::is_short(request.uri().path());
        placement.on_call(is_short, others);
        let head_bytes = head_bytes(request);
        let is_free = others < FREE_STREAMS && head_bytes <= STREAM_BYTES;
        let reserved = if is_free {
            None
        } else {
            app.client_memory.reserve(state.user_id(), STREAM_BYTES + head_bytes)
        };
        let is_admitted = is_free || reserved.is_some();
        Self { streams: Arc::clone(streams), is_grpc, is_short, is_admitted, _reserved: reserved }
    }

    fn end(self, result: Result<(), h2::Error>) {
        if let Err(error) = result {
            tracing::debug!(%error, is_grpc = self.is_grpc, "an HTTP/2 stream ended early");
        }
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.streams.has_ended.store(true, Ordering::Relaxed);
        self.streams.open.fetch_sub(1, Ordering::Relaxed);
    }
}
