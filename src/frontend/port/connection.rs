//! The lifecycle of a connection.
//!
//! hyper serves the requests of a connection one after the other. While a watch waits for events,
//! the connection is detached from hyper (see `detached`), and also after large requests and responses,
//! because hyper would keep its large buffers. When the next request arrives, hyper continues:
//!
//! ```text
//! serve_with_hyper -> finish_response -> poll_readable -> serve_with_hyper -> ...
//! ```

use super::body::ResponseBody;
use super::detached::{self, WatchCell};
use super::dispatch;
use super::handshake;
use super::http2;
use super::large_head::HEAD_BYTES_MAX;
use super::slots::Slot;
use super::stream::{Limits, TimedStream};
use crate::frontend::http::chunks::Events;
use crate::frontend::http::incoming::Incoming;
use crate::frontend::shared::affinity::{Affinity, Migrate};
use crate::frontend::shared::app::App;
use crate::frontend::shared::diverted::Diverted;
use crate::frontend::shared::state::{Client, ConnectionState, ServerState};
use crate::frontend::shared::statistics::counters::ConnectionCount;
use crate::tls::{HANDSHAKE_BYTE, RemoteCertificate, Socket, TlsPort};
use futures_util::future::BoxFuture;
use hyper::StatusCode;
use hyper::body::Body as _;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustix::net::sockopt;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The socket, its client, and TLS if the connection begins with a handshake. Only a tunnel is encrypted already.
type Accepted = (Socket, Client, Option<Arc<TlsPort>>);

/// Serves a connection until the client disconnects, the server shuts down, or another client needs the
/// slot.
pub(super) async fn serve(
    (mut socket, client, mut tls): Accepted,
    is_tls_optional: bool,
    app: Arc<App>,
    mut slot: Slot,
    mut server: watch::Receiver<ServerState>,
    affinity: Arc<Affinity>,
) {
    let address = client.address;
    let _count = ConnectionCount::new(&app.counters);
    let (raw, is_tunnel) = match &socket {
        Socket::Left(socket) => (socket, false),
        Socket::Right(tunnel) => (tunnel.socket(), true),
    };
    if let Err(error) = configure(raw) {
        tracing::debug!(%error, "cannot configure the socket of a client");
        return;
    }
    let mut byte = [0]; // `readable` would also return without any
    let used = async {
        tokio::select! {
            _ = raw.peek(&mut byte) => {}
            // Its first bytes may have arrived with its handshake.
            () = async {}, if is_tunnel => {}
            _ = server.changed() => {}
        }
    };
    if !slot.first_use(used).await || *server.borrow() != ServerState::Running {
        return;
    }
    if is_tls_optional && byte != [HANDSHAKE_BYTE] {
        tls = None;
    }
    socket = match (socket, app.config.diversion.clone()) {
        (Socket::Left(socket), Some(diversion)) if !client.is_monitor => {
            // A forwarder has half as many slots from its start.
            let needs_second = diversion.is_well().is_none();
            match diversion.divert(Diverted::new(socket), tls.is_some()) {
                Ok(work) => {
                    let second = needs_second.then(|| slot.second());
                    if second.as_ref().is_some_and(Option::is_none) {
                        return;
                    }
                    match Box::pin(keep_slot(work, &mut slot, &mut server)).await {
                        Some(diverted) if diverted.has_returned() => Socket::Left(diverted.into_socket()),
                        _ => return,
                    }
                }
                Err(diverted) => Socket::Left(diverted.into_socket()),
            }
        }
        (socket, _) => socket,
    };
    let user_group = Arc::clone(&client.user_group);
    tokio::select! {
        biased;
        () = serve_requests((socket, client, tls), app, server, affinity) => {}
        () = slot.lost_as(&user_group) => tracing::debug!(%address, "closed a connection, because another client needed its slot"),
    }
}

/// Runs a diverted connection. It does not depend on this server, so it continues after a shutdown.
async fn keep_slot(
    work: BoxFuture<'static, Diverted>,
    slot: &mut Slot,
    server: &mut watch::Receiver<ServerState>,
) -> Option<Diverted> {
    let mut task = tokio::spawn(work);
    tokio::select! {
        ended = &mut task => return ended.ok(),
        () = slot.lost() => task.abort(),
        _ = server.changed() => {}
    }
    None
}

/// Serves a connection that the client has begun to use.
async fn serve_requests(
    (socket, mut client, tls): Accepted,
    app: Arc<App>,
    mut server: watch::Receiver<ServerState>,
    affinity: Arc<Affinity>,
) {
    let socket = match (socket, &tls) {
        // Boxed, because the future of each connection would have the size of a handshake.
        (Socket::Left(socket), Some(tls)) => {
            let handshake = Box::pin(handshake::accept(tls, socket, &app.client_memory));
            let Some(Some(encrypted)) = unless_aborted(handshake, &mut server).await else { return };
            client.is_encrypted = true;
            if app.config.logins.certified_users {
                let name = encrypted.certificate().and_then(RemoteCertificate::common_name);
                client.certified_user = name.map(Arc::from);
            }
            Socket::Right(Box::new(encrypted))
        }
        (socket, _) => socket,
    };
    let state = ConnectionState::new(affinity, Arc::clone(&app.client_memory), client);
    let limits = Limits {
        header: app.config.timeouts.header_timeout,
        idle: app.config.timeouts.idle_timeout,
        write_stall: app.config.timeouts.write_stall_timeout,
    };
    let mut stream = TimedStream::new(socket, state.clone(), limits);
    let is_http2 = tokio::select! {
        biased;
        result = std::future::poll_fn(|context| stream.poll_begins_with(http2::PREFACE, context)) => result.ok(),
        _ = server.wait_for(|state| *state != ServerState::Running) => None,
    };
    match is_http2 {
        Some(true) => return Box::pin(http2::serve(&mut stream, &app, &state, &mut server)).await,
        Some(false) => {}
        None => return,
    }
    let _observed = app.activity.observe(state.clone());
    let mut is_last = false;
    loop {
        match serve_with_hyper(&mut stream, &app, &state, &mut server).await {
            Detached::Closed => return,
            Detached::Idle => {
                // With TLS, a part of the response may still be in a buffer.
                let Some(Ok(())) = unless_aborted(stream.flush(), &mut server).await else { return };
            }
            Detached::Upgraded(request) => {
                unless_aborted(
                    Box::pin(dispatch::serve_upgraded(&app, &request, &mut stream, &state)),
                    &mut server,
                )
                .await;
                is_last = true;
            }
            Detached::Watching { watch, closes } => {
                let _in_flight = state.begin_request();
                state.begin_watch();
                match unless_aborted(detached::finish_response(&mut stream, watch), &mut server).await {
                    Some(Ok(())) => is_last = closes,
                    result => {
                        tracing::debug!(?result, "a connection ended during a watch");
                        return;
                    }
                }
            }
        }
        if is_last || *server.borrow() != ServerState::Running {
            _ = unless_aborted(stream.shutdown(), &mut server).await;
            return;
        }
        tokio::select! {
            result = std::future::poll_fn(|context| stream.poll_readable(context)) => {
                if result.is_err() {
                    return;
                }
            }
            _ = server.changed() => {
                _ = unless_aborted(stream.shutdown(), &mut server).await;
                return;
            }
        }
    }
}

/// The state in which hyper leaves a connection.
enum Detached {
    Closed,
    /// Waiting for the next request.
    Idle,
    /// The response to this request has switched the protocol.
    Upgraded(Box<Parts>),
    Watching {
        watch: Box<dyn Events>,
        /// Whether this is the last response of the connection.
        closes: bool,
    },
}

/// Serves requests with hyper. Returns when the connection ends or can be detached.
async fn serve_with_hyper<S: AsyncRead + AsyncWrite + Migrate + Unpin>(
    stream: &mut TimedStream<S>,
    app: &Arc<App>,
    state: &ConnectionState,
    server: &mut watch::Receiver<ServerState>,
) -> Detached {
    stream.attach();
    let cell = WatchCell::default();
    let upgrade = Mutex::new(None);
    let upgrade = || upgrade.lock();
    let service = service_fn(|request| {
        let in_flight = state.begin_request();
        let cell = cell.for_request(&request);
        let mut request = request.map(Incoming::Http1);
        state.set_is_handling(true);
        state.set_awaits_request_line(false);
        state.take_needs_new_buffers(); // too late if the last response was still being sent
        // Boxed, because hyper keeps the memory of this future as long as the connection exists.
        Box::pin(async move {
            if dispatch::is_dropped(app, &request) {
                return Err(crate::member::BackendError::NoLeader);
            }
            let response = dispatch::respond(app, &mut request, state).await;
            state.set_is_handling(false);
            // The rest of a body must never be taken for a request.
            state.set_awaits_request_line(request.body().is_end_stream());
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                *upgrade() = Some(Box::new(request.into_parts().0));
            }
            Ok(response.map(|content| ResponseBody::new(content, in_flight, cell)))
        })
    });
    // Boxed, so that a detached watch does not keep the memory of hyper's connection.
    let mut connection = Box::new(
        http1::Builder::new()
            .header_read_timeout(None) // `TimedStream` limits the time
            .half_close(true) // `TimedStream` detects the end of a connection
            .max_buf_size(HEAD_BYTES_MAX)
            .writev(false) // head and body of a small response are sent in one buffer
            .title_case_headers(true) // scripts search for "X-Etcd-Index"
            .serve_connection(TokioIo::new(stream), service),
    );
    let mut is_draining = false;
    let detached = loop {
        let step = std::future::poll_fn(|context| match Pin::new(&mut *connection).poll(context) {
            Poll::Ready(result) => Poll::Ready(Err(result)),
            Poll::Pending if state.is_sent() && !is_draining => match cell.take_if_pending() {
                Some(watch) => Poll::Ready(Ok(Detached::Watching { watch, closes: cell.closes() })),
                None if state.take_needs_new_buffers() => Poll::Ready(Ok(Detached::Idle)),
                None => Poll::Pending,
            },
            Poll::Pending => Poll::Pending,
        });
        tokio::select! {
            step = step => match step {
                Ok(detached) => break detached,
                Err(Ok(())) if upgrade().is_some() => break Detached::Idle,
                Err(result) => {
                    if let Err(error) = result {
                        tracing::debug!(%error, "a connection failed");
                    }
                    return Detached::Closed;
                }
            },
            changed = server.changed() => match *server.borrow_and_update() {
                ServerState::Draining if changed.is_ok() => {
                    is_draining = true;
                    Pin::new(&mut *connection).graceful_shutdown();
                }
                // An error means that the server no longer waits for this connection.
                ServerState::Running | ServerState::Draining | ServerState::Aborting => {
                    return Detached::Closed;
                }
            }
        }
    };
    let parts = connection.into_parts();
    parts.io.into_inner().detach(&parts.read_buf);
    upgrade().take().map_or(detached, Detached::Upgraded)
}

/// Returns the result of `work`, or `None` if the server aborts its connections first.
async fn unless_aborted<T>(
    work: impl Future<Output = T>,
    server: &mut watch::Receiver<ServerState>,
) -> Option<T> {
    let mut work = pin!(work);
    loop {
        tokio::select! {
            result = work.as_mut() => return Some(result),
            changed = server.changed() => match *server.borrow_and_update() {
                ServerState::Draining if changed.is_ok() => {} // polls `work` again, which ends a watch
                ServerState::Running | ServerState::Draining | ServerState::Aborting => return None,
            }
        }
    }
}

/// Configures a client's socket. Small responses are sent immediately. TCP keep-alive detects an
/// unreachable client within two minutes, even during a watch, unless the client has sent more data
/// than `stream` reads ahead. It does not run while data is unacknowledged, so that has the same limit.
fn configure(socket: &TcpStream) -> io::Result<()> {
    const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
    const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
    const KEEPALIVE_PROBES: u32 = 4;
    if let Err(error) = socket.set_nodelay(true) {
        // A Unix socket needs none of the options.
        return if crate::net::unix_socket::is_unix(socket)? { Ok(()) } else { Err(error) };
    }
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(socket, KEEPALIVE_PROBES)?;
    let unreachable = KEEPALIVE_IDLE + KEEPALIVE_INTERVAL * KEEPALIVE_PROBES;
    crate::system::set_send_timeout(socket, unreachable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::ServeConfig;
    use crate::wait::{HANG, eventually};
    use tokio::io::AsyncReadExt as _;

    #[tokio::test]
    async fn a_watch_is_not_detached_before_its_head_is_sent() {
        let dir = tempfile::tempdir().unwrap();
        let config =
            crate::Config::new("m", dir.path()).client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
        let started = crate::Server::start(config).await.unwrap();
        started.ready().await.unwrap();
        let member = started.handle();
        let app = Arc::new(App::new(member, ServeConfig::default()));
        let counters = Arc::clone(&app.counters);
        let (running, mut server) = watch::channel(ServerState::Running);
        let (mut client, socket) = tokio::io::duplex(64); // less than a head
        let limits = Limits { header: HANG, idle: HANG, write_stall: HANG };
        let client_side = Client::plain([127, 0, 0, 1].into());
        let state = ConnectionState::new(Arc::default(), Arc::clone(&app.client_memory), client_side);
        let mut socket = TimedStream::new(socket, state.clone(), limits);
        let serving = tokio::spawn(async move {
            let Detached::Watching { watch, .. } =
                serve_with_hyper(&mut socket, &app, &state, &mut server).await
            else {
                panic!("the watch is not detached");
            };
            (state.is_sent(), detached::finish_response(&mut socket, watch).await)
        });
        client.write_all(b"GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: m\r\n\r\n").await.unwrap();
        eventually("the watcher", async || counters.watchers() > 0).await;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(client.read_u8().await.unwrap());
        }
        assert!(head.starts_with(b"HTTP/1.1 200 OK\r\n"));
        started.shutdown().await.unwrap();
        let (sent, result) = serving.await.unwrap();
        assert!(sent && result.is_err(), "a watch for one event is aborted");
        drop(running);
    }
}
