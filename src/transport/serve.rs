//! The peer port: HTTP/2 for members and HTTP/1.1 for tools such as curl.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, timeout};
use tower::ServiceExt as _;

use super::config::TransportConfig;
use super::connections::{Connection, ConnectionState, Connections, PacedSocket};
use super::logging::{LINES_PER_MINUTE, error_text};
use crate::limits::LogLimit;
use crate::limits::browser::is_browser;
use crate::net::unix_socket::Acceptor;
use crate::tls::{HANDSHAKE_BYTE, Listener, Socket, TlsPort};

/// The first bytes of every HTTP/2 connection. No HTTP/1 method starts with them.
const HTTP2_PREFIX: &[u8] = b"PRI";
/// Interval of the checks for the rest of the prefix after a part of it has arrived.
const PREFIX_POLL: Duration = Duration::from_millis(10);
/// Pause after a failed accept. The usual cause is a lack of file descriptors, so an immediate
/// retry would fail too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Upper bound of concurrent requests on one connection. A peer needs only a few.
const STREAMS_MAX: u32 = 8;
/// Header limits, in bytes.
const HEADER_BYTES_MAX: u32 = 16 * 1024;
const HTTP1_BUFFER_BYTES_MAX: usize = 64 * 1024;
/// The largest HTTP/2 frame, in bytes. The default of 16 KiB needs more CPU time per MiB.
const HTTP2_FRAME_BYTES: u32 = 64 * 1024;
/// The flow control window of a connection, as a multiple of the window of a stream.
const CONNECTION_WINDOW_STREAMS: u32 = 2;

/// An extension of each request: whether its caller has a certificate from the authority of the members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Certified(pub(crate) bool);

/// State that all listeners of the peer port share.
#[derive(Clone)]
pub(super) struct Port {
    router: Router,
    config: TransportConfig,
    connections: Arc<Connections>,
    /// For log lines that any host can cause.
    log_limit: Arc<LogLimit>,
    stop: watch::Receiver<bool>,
}

impl Port {
    pub(super) fn new(router: Router, config: TransportConfig, stop: watch::Receiver<bool>) -> Self {
        let connections = Connections::new(config.connections);
        Self { router, config, connections, log_limit: Arc::new(LogLimit::new(LINES_PER_MINUTE)), stop }
    }

    /// Accepts connections until `stop` is set, then waits until they have ended. Dropping the
    /// future closes all connections.
    pub(super) async fn serve(mut self, Listener { socket, tls, host }: Listener) {
        let listener = match Acceptor::new(socket, host) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!(%error, "cannot accept connections on the peer port"),
        };
        let mut tasks = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                Some(_) = tasks.join_next() => continue,
                () = stopped(&mut self.stop) => break,
            };
            match accepted {
                Ok((stream, address)) => match self.connections.add(address.ip()) {
                    Some(connection) => {
                        let stream = (stream, tls.clone());
                        tasks.spawn(self.clone().serve_connection(stream, address, connection));
                        yield_now().await; // many new connections must not delay other tasks
                    }
                    None if self.log_limit.allows() => {
                        tracing::warn!(%address, "too many connections to the peer port; closed the new one");
                    }
                    None => {}
                },
                Err(error) => {
                    tracing::warn!(%error, "cannot accept connections on the peer port");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        // Frees the port before the connections have ended.
        drop(listener);
        while tasks.join_next().await.is_some() {}
    }

    async fn serve_connection(
        self,
        (stream, tls): (TcpStream, Option<Arc<TlsPort>>),
        address: SocketAddr,
        mut connection: Connection,
    ) {
        let state = connection.state.clone();
        let log_limit = self.log_limit.clone();
        tokio::select! {
            () = self.serve_stream(stream, tls, address, state) => {}
            () = connection.closed() => if log_limit.allows() {
                tracing::warn!(%address, "too many connections to the peer port; closed one that no member uses");
            }
        }
    }

    async fn serve_stream(
        self,
        stream: TcpStream,
        mut tls: Option<Arc<TlsPort>>,
        address: SocketAddr,
        mut state: ConnectionState,
    ) {
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%address, %error, "cannot set TCP_NODELAY");
        }
        if tls.as_ref().is_some_and(|tls| tls.accepts_plain()) {
            let mut first = [0];
            let Ok(Ok(1)) = timeout(self.config.head_timeout, stream.peek(&mut first)).await else { return };
            tls = tls.filter(|_| first == [HANDSHAKE_BYTE]);
        }
        if let Some(tls) = tls {
            let Ok(stream) = tls.accept(stream).await else { return };
            if stream.is_tunnel() {
                if let Some(tunnels) = &self.config.tunnels {
                    // This fails if the member has closed its ports for clients.
                    _ = tunnels.send((Box::new(stream), address)).await;
                }
                return;
            }
            state.certificate = stream.certificate().cloned().map(Arc::new);
            let (is_http2, stream) = (stream.is_http2(), Socket::Right(Box::new(stream)));
            self.serve_requests(is_http2, stream, address, state).await;
            return;
        }
        match timeout(self.config.head_timeout, is_http2(&stream)).await {
            Ok(Ok(is_http2)) => self.serve_requests(is_http2, Socket::Left(stream), address, state).await,
            Ok(Err(error)) => tracing::debug!(%address, %error, "a connection ended before a request"),
            Err(_) => tracing::debug!(%address, "closed a connection without a request"),
        }
    }

    async fn serve_requests(
        self,
        is_http2: bool,
        stream: Socket,
        address: SocketAddr,
        state: ConnectionState,
    ) {
        let stream = PacedSocket::new(stream, state.clone());
        if is_http2 {
            self.http2(stream, address, state).await;
        } else {
            self.http1(stream, address, state).await;
        }
    }

    async fn http2(self, stream: PacedSocket, address: SocketAddr, state: ConnectionState) {
        let Self { router, config, log_limit, mut stop, .. } = self;
        let mut server = http2::Builder::new(TokioExecutor::new());
        server
            .timer(TokioTimer::new())
            .keep_alive_interval(config.ping_interval)
            .keep_alive_timeout(config.ping_timeout)
            .initial_stream_window_size(config.stream_window)
            .initial_connection_window_size(config.stream_window.saturating_mul(CONNECTION_WINDOW_STREAMS))
            .max_frame_size(HTTP2_FRAME_BYTES)
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(HEADER_BYTES_MAX);
        let service = service_fn(|request| respond(router.clone(), address, state.clone(), request));
        let mut connection = std::pin::pin!(server.serve_connection(TokioIo::new(stream), service));
        let result = tokio::select! {
            result = connection.as_mut() => result,
            () = stopped(&mut stop) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        log_end(address, result, &log_limit);
    }

    async fn http1(self, stream: PacedSocket, address: SocketAddr, state: ConnectionState) {
        let Self { router, config, log_limit, mut stop, .. } = self;
        let mut server = http1::Builder::new();
        server
            .timer(TokioTimer::new())
            .header_read_timeout(config.head_timeout)
            .max_buf_size(HTTP1_BUFFER_BYTES_MAX);
        let service = service_fn(|request| respond(router.clone(), address, state.clone(), request));
        let mut connection = std::pin::pin!(server.serve_connection(TokioIo::new(stream), service));
        let result = tokio::select! {
            result = connection.as_mut() => result,
            () = stopped(&mut stop) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        log_end(address, result, &log_limit);
    }
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    // An error means that the transport was dropped, which also stops the port.
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Returns whether a connection starts with the HTTP/2 prefix. Does not consume the bytes.
async fn is_http2(stream: &TcpStream) -> io::Result<bool> {
    let mut start = [0; HTTP2_PREFIX.len()];
    loop {
        let count = stream.peek(&mut start).await?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if start[..count] != HTTP2_PREFIX[..count] {
            return Ok(false);
        }
        if count == HTTP2_PREFIX.len() {
            return Ok(true);
        }
        sleep(PREFIX_POLL).await;
    }
}

async fn respond(
    router: Router,
    address: SocketAddr,
    state: ConnectionState,
    mut request: hyper::Request<Incoming>,
) -> Result<Response, Infallible> {
    if is_browser(request.headers()) {
        let text = "this port is only for members of the cluster, not for web browsers\n";
        return Ok((StatusCode::FORBIDDEN, text).into_response());
    }
    request.extensions_mut().insert(ConnectInfo(address));
    request.extensions_mut().insert(Certified(state.certificate.is_some()));
    request.extensions_mut().insert(state);
    router.oneshot(request).await
}

fn log_end(address: SocketAddr, result: hyper::Result<()>, log_limit: &LogLimit) {
    let Err(error) = result else { return };
    let reason = error_text(&error);
    if error.is_parse() && log_limit.allows() {
        tracing::info!(%address, %reason, "closed a connection to the peer port that does not use HTTP");
    } else {
        tracing::debug!(%address, %reason, "a connection to the peer port broke");
    }
}
