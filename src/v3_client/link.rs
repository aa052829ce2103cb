//! The gRPC connection to one member, and further ones if it allows too few streams for all watches.
//!
//! It uses hyper, because a channel of tonic reconnects by itself, and so hides whether a write was sent.

use super::call::{Call, Kind, Responses};
use crate::history::HistoryId;
use crate::net::bootstrap::{self, Expected};
use crate::net::http::TOO_MANY_CONNECTIONS;
use crate::net::resolver;
use crate::net::target_member;
use crate::net::tcp;
use crate::tls::ClientTls;
use crate::v2_client::Endpoints;
use bytes::{Buf as _, Bytes};
use futures_util::future::{Either, select};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::header::{CONTENT_TYPE, HeaderValue, TE, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use percent_encoding::percent_decode_str;
use reqwest::Url;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::sync::{Mutex, oneshot};
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use tonic::codec::{DecodeBuf, Decoder};
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::{Code, Status, Streaming};

/// A machine that is down does not refuse a connection. Enough for a second attempt if a packet is lost.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// Pings let a watch notice a frozen member. etcd disconnects clients that ping every 5 s or faster.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// How much a member may send before the program has read it, in bytes. The connection allows much more
/// than a stream, so that watches that nobody reads do not block other calls.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

/// The largest response that a member sends, in bytes. A lower limit would lose the result of a write.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// What a client of HTTP/2 sends first.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A connection. Each lasting call has a reference to it, so their number is the number of references.
type Sender = Arc<SendRequest<Body>>;

/// Sends the requests of a [`Sender`] while it is polled.
type Connection = http2::Connection<TokioIo<Box<dyn Socket>>, Body, TokioExecutor>;

pub(super) struct Link {
    pub(crate) endpoint: Url,
    /// Counts the connections that the client has used. It is 0 before this one is chosen.
    pub(super) number: u64,
    endpoints: Arc<Endpoints>,
    sender: Sender,
    /// How many watches and other lasting calls a connection takes.
    lasting_max: usize,
    /// The connections for the lasting calls that do not fit into `sender`. Each ends with its last call.
    further: Mutex<Vec<Weak<SendRequest<Body>>>>,
    tls: Option<TlsConnector>,
    connect_timeout: Duration,
    is_left: AtomicBool,
    /// What the member has shown first.
    history_id: OnceLock<HistoryId>,
}

/// Why a request has not reached a member.
#[derive(Debug, thiserror::Error)]
#[error("not available: {text}")]
pub(crate) struct Unreachable {
    pub(crate) text: String,
    pub(crate) cause: Cause,
}

/// The causes on which a caller acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A certificate or a TLS setting is wrong, so another attempt would fail in the same way.
    Tls,
    /// The call was meant for a connection that is no longer in use.
    ConnectionEnded,
    Other,
}

impl Unreachable {
    pub(super) fn new(text: String) -> Self {
        Self { text, cause: Cause::Other }
    }
}

/// The source of a [`Status`] that stands for a response that no member would send.
#[derive(Debug, thiserror::Error)]
#[error("the response is not gRPC")]
struct Foreign;

fn is_foreign(status: &Status) -> bool {
    std::error::Error::source(status).is_some_and(<dyn std::error::Error>::is::<Foreign>)
}

/// Why a call has no response.
pub(crate) enum Failure {
    /// The TLS settings of the client are invalid.
    Settings(String),
    /// The member has not received the request.
    NotSent(Unreachable),
    /// The login before the request has failed.
    Login(Status),
    Sent(Status),
}

impl Link {
    /// Connects, and waits until the member has responded to a health check. So no write is sent to a
    /// member that is frozen or refuses the client's certificate, where its fate would be unknown.
    ///
    /// `timeout` limits the handshake of TCP.
    pub(crate) async fn open(
        endpoint: &Url,
        endpoints: &Arc<Endpoints>,
        tls: Option<TlsConnector>,
        timeout: Duration,
    ) -> Result<Self, Unreachable> {
        let socket =
            connect(endpoint, tls.as_ref(), timeout).await.map_err(|error| unavailable(endpoint, &error))?;
        let (sender, connection) = match handshake(socket).await {
            Ok(parts) => parts,
            Err(error) => {
                let text = describe(endpoint, &error);
                return Err(Box::pin(rejected(endpoint, tls.as_ref(), timeout, &text)).await);
            }
        };
        let link = Self {
            endpoint: endpoint.clone(),
            number: 0,
            endpoints: Arc::clone(endpoints),
            sender,
            lasting_max: usize::MAX,
            further: Mutex::default(),
            tls,
            connect_timeout: timeout,
            is_left: AtomicBool::new(false),
            history_id: OnceLock::new(),
        };

        // The limit of streams arrives before the first response, and only `connection` shows it.
        let (checked, streams_max) = match select(Box::pin(link.check()), Box::pin(connection)).await {
            Either::Left((checked, connection)) => {
                let streams_max = connection.current_max_send_streams();
                tokio::spawn(connection);
                (checked, streams_max)
            }
            Either::Right((_, check)) => (check.await, usize::MAX),
        };
        let text = match checked {
            // The member has responded, but belongs to another cluster.
            Err(Failure::NotSent(refusal)) if link.is_left.load(Ordering::Relaxed) => return Err(refusal),
            Err(Failure::NotSent(unreachable)) => unreachable.text,
            Err(Failure::Sent(status)) if is_foreign(&status) => {
                return Err(Unreachable::new(status.message().to_owned()));
            }
            Err(Failure::Sent(status)) if status.code() == Code::Unavailable => status.message().to_owned(),
            // A quarter of the streams stays free for renewals and other short calls.
            _ => return Ok(Self { lasting_max: streams_max - streams_max / 4, ..link }),
        };
        Err(Box::pin(rejected(endpoint, link.tls.as_ref(), timeout, &text)).await)
    }

    async fn check(&self) -> Result<(), Failure> {
        let health = Call::new("/grpc.health.v1.Health/Check", Kind::Repeatable, &());
        match self.send(&health, None).await {
            Err(Failure::Sent(status)) if is_foreign(&status) => {}
            checked => return checked.map(drop),
        }
        // A proxy may pass on only etcd's own services. A member refuses this read at once, because it has no key.
        self.send(&Call::new("/etcdserverpb.KV/Range", Kind::Repeatable, &()), None).await.map(drop)
    }

    /// What the member has shown. `None` for an etcd.
    pub(super) fn history_id(&self) -> Option<HistoryId> {
        self.history_id.get().copied()
    }

    /// Whether the other side or the network has ended the connection.
    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    pub(crate) fn is_usable(&self) -> bool {
        !self.is_left.load(Ordering::Relaxed) && !self.is_closed()
    }

    /// Lets later calls use another member. Running calls continue.
    pub(crate) fn leave(&self) {
        self.is_left.store(true, Ordering::Relaxed);
    }

    /// Takes the bootstrap from the head of a response. Leaves a member that has refused the call because of it.
    fn observe(&self, expected: Expected, headers: &hyper::HeaderMap) -> Result<(), Failure> {
        if let Err(refusal) = self.endpoints.observe(&self.endpoint, expected, headers) {
            self.leave();
            return Err(Failure::NotSent(Unreachable::new(refusal.text)));
        }
        if let Some(shown) = bootstrap::shown_in(headers) {
            _ = self.history_id.set(shown);
        }
        Ok(())
    }

    /// Returns a connection with room for a lasting call. At a proxy's limit of streams, a call would wait for ever.
    async fn lasting_sender(&self) -> Result<Sender, Failure> {
        let mut further = self.further.lock().await;
        further.retain(|sender| sender.strong_count() > 0);
        if Arc::strong_count(&self.sender) <= self.lasting_max {
            return Ok(Arc::clone(&self.sender));
        }
        let with_room = further.iter().filter(|sender| sender.strong_count() < self.lasting_max);
        if let Some(sender) = with_room.filter_map(Weak::upgrade).find(|sender| !sender.is_closed()) {
            return Ok(sender);
        }

        let failed =
            |error: &(dyn std::error::Error + 'static)| Failure::NotSent(unavailable(&self.endpoint, error));
        // A frozen member would never finish the TLS handshake.
        let socket = connect(&self.endpoint, self.tls.as_ref(), self.connect_timeout);
        let socket = tokio::time::timeout(self.connect_timeout.saturating_add(PING_TIMEOUT), socket).await;
        let socket = socket.unwrap_or_else(|late| Err(late.into()));
        let (sender, connection) =
            handshake(socket.map_err(|error| failed(&error))?).await.map_err(|error| failed(&error))?;
        tokio::spawn(connection);
        further.push(Arc::downgrade(&sender));
        Ok(sender)
    }

    /// Returns the error for a response that is not one of gRPC.
    fn http_error(&self, status: StatusCode, headers: &hyper::HeaderMap) -> Option<Status> {
        let is_grpc =
            headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        if status == StatusCode::OK && is_grpc {
            return None;
        }
        let text = format!("{} responds with status {status}", origin(&self.endpoint));
        // A proxy may deny a method on purpose. That is final if there is nobody else to ask.
        let is_denied = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        if bootstrap::is_shown(headers) || (is_denied && self.endpoints.urls().len() == 1) {
            return Some(Status::new(code_of(status), text));
        }
        let mut error = Status::unavailable(format!("{text}, but not as a member"));
        error.set_source(Arc::new(Foreign));
        Some(error)
    }

    /// Returns the first response, and the later ones.
    pub(crate) async fn send(&self, call: &Call, token: Option<&HeaderValue>) -> Result<Responses, Failure> {
        // hyper keeps a stream open until its requests end, also if nobody reads the responses.
        let (wanted, unwanted) = oneshot::channel::<()>();
        let frames = call.requests().take_until(unwanted).map_ok(|message| frame(&message));
        let origin_of_uri = match self.endpoint.scheme() {
            "unix" => "http://localhost".to_owned(),
            "unixs" => "https://localhost".to_owned(),
            _ => origin(&self.endpoint),
        };
        let mut request = Request::post(origin_of_uri + call.path)
            .header(CONTENT_TYPE, GRPC_CONTENT_TYPE)
            .header(USER_AGENT, concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .header(TE, "trailers");
        if let Some(token) = token {
            request = request.header("token", token);
        }
        if let Some(addressee) = call.addressee {
            request = request.header(target_member::MEMBER, target_member::header_value(addressee.id));
        }
        // A proxy can pass the calls of one connection to different clusters.
        let examined = call.connection.as_ref().and_then(|connection| connection.history_id);
        let expected = examined
            .map_or_else(|| self.endpoints.expected_at(&self.endpoint), |it| Expected(Some(it.bootstrap)));
        let (name, value) = expected.header();
        request = request.header(name, value);
        if call.kind == Kind::Watch {
            // A member that is cut off from the others ends the watch, instead of staying silent.
            request = request.header("hasleader", "true");
        }
        let request = request.body(Body::new(StreamBody::new(frames)));
        let request = request.map_err(|error| Failure::NotSent(unavailable(&self.endpoint, &error)))?;
        let sender = match call.kind {
            Kind::Watch | Kind::Stream => Some(Box::pin(self.lasting_sender()).await?),
            Kind::Repeatable | Kind::Write | Kind::Login => None,
        };
        let response = SendRequest::clone(sender.as_ref().unwrap_or(&self.sender))
            .try_send_request(request)
            .await
            .map_err(|mut failed| match failed.take_message() {
                Some(_) => Failure::NotSent(unavailable(&self.endpoint, &failed.into_error())),
                None => Failure::Sent(Status::unavailable(describe(&self.endpoint, &failed.into_error()))),
            })?;
        self.observe(expected, response.headers())?;
        if call.addressee.is_some_and(|addressee| !addressee.has_answered(response.headers())) {
            return Err(Failure::Sent(Status::unimplemented(target_member::NOT_ASKED)));
        }
        let refusal = Status::from_header_map(response.headers());
        if let Some(status) = refusal.filter(|status| status.code() != Code::Ok) {
            return Err(Failure::Sent(status));
        }
        if let Some(status) = self.http_error(response.status(), response.headers()) {
            return Err(Failure::Sent(status));
        }
        let endpoint = self.endpoint.clone();
        let has_data = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&has_data);
        let body = response.into_body().map_frame(move |frame| {
            seen.fetch_or(frame.is_data(), Ordering::Relaxed);
            frame
        });
        let body = body.map_err(move |error| Status::unavailable(describe(&endpoint, &error)));
        let responses =
            Streaming::new_response(Undecoded, body, StatusCode::OK, None, Some(RESPONSE_BYTES_MAX));
        let responses = responses.map(move |response| {
            let _ = (&wanted, &sender); // they are dropped with the responses
            response
        });
        call.receive(responses.boxed()).await.map_err(|status| {
            // A member that begins a response has served the write. But tonic reports a response that is too
            // large with the code of a refusal.
            let is_served = call.kind == Kind::Write && has_data.load(Ordering::Relaxed);
            Failure::Sent(if is_served { Status::unknown(status.message()) } else { status })
        })
    }
}

/// The meaning of an HTTP status, by gRPC's "HTTP to gRPC Status Code Mapping".
fn code_of(status: StatusCode) -> Code {
    match status.as_u16() {
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    }
}

/// Prepares TLS for gRPC.
pub(super) fn connector(tls: &ClientTls) -> Result<TlsConnector, String> {
    let mut config = tls.config()?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config).into())
}

pub(crate) fn uses_tls(endpoint: &Url) -> bool {
    matches!(endpoint.scheme(), "https" | "unixs")
}

async fn connect(
    endpoint: &Url,
    tls: Option<&TlsConnector>,
    timeout: Duration,
) -> io::Result<Box<dyn Socket>> {
    if !endpoint.has_host() {
        let path = percent_decode_str(endpoint.path()).decode_utf8_lossy();
        // As in etcd's client, the certificate must be for the name of the file, without a port.
        let host = path.rsplit('/').next().and_then(|name| name.split(':').next()).unwrap_or_default();
        return secure(Box::new(UnixStream::connect(&*path).await?), host, tls).await;
    }
    let host = endpoint.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let addresses =
        resolver::resolve(host, endpoint.port_or_known_default().unwrap_or_default(), timeout).await?;
    let socket = tokio::time::timeout(timeout, tcp::connect(&addresses)).await??;
    socket.set_nodelay(true)?;
    secure(Box::new(socket), host, tls).await
}

/// One type for all sockets, so that the client of HTTP/2 is compiled once.
trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

async fn secure(
    socket: Box<dyn Socket>,
    host: &str,
    tls: Option<&TlsConnector>,
) -> io::Result<Box<dyn Socket>> {
    let Some(tls) = tls else { return Ok(socket) };
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    Ok(Box::new(Box::pin(tls.connect(name, socket)).await?))
}

async fn handshake(socket: Box<dyn Socket>) -> hyper::Result<(Sender, Connection)> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let (sender, connection) = Box::pin(builder.handshake(TokioIo::new(socket))).await?;
    Ok((Arc::new(sender), connection))
}

/// Puts the prefix of gRPC before a message: no compression, and the length.
fn frame(message: &[u8]) -> Frame<Bytes> {
    // Members refuse a message of this length.
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    Frame::data([&[0][..], &length.to_be_bytes(), message].concat().into())
}

/// The scheme, host and port. A Unix socket has the scheme `unix` or `unixs` and a path instead.
pub(crate) fn origin(endpoint: &Url) -> String {
    if endpoint.has_host() { endpoint.origin().ascii_serialization() } else { endpoint.to_string() }
}

/// Finds out why a new connection has ended, from the first bytes that a second one gets.
///
/// With TLS 1.3, a client learns only after the handshake that its certificate was refused. The
/// reason is lost if it has written meanwhile, so that connection only reads.
async fn rejected(endpoint: &Url, tls: Option<&TlsConnector>, timeout: Duration, text: &str) -> Unreachable {
    let read = async {
        let (mut socket, mut bytes) = (connect(endpoint, tls, timeout).await?, Vec::with_capacity(1024));
        if tls.is_none() {
            socket.write_all(PREFACE).await?;
        }
        socket.read_buf(&mut bytes).await?;
        io::Result::Ok(bytes)
    };
    match tokio::time::timeout(timeout, read).await {
        Ok(Ok(bytes)) if String::from_utf8_lossy(&bytes).contains(TOO_MANY_CONNECTIONS) => {
            Unreachable::new(format!("{}: {TOO_MANY_CONNECTIONS}", origin(endpoint)))
        }
        Ok(Err(error)) if crate::tls::explain(&error).is_some() => unavailable(endpoint, &error),
        _ if tls.is_some() => Unreachable::new(format!("{text}; it may require another client certificate")),
        // A peer port with a cluster secret ends the connection in the same way.
        _ => Unreachable::new(format!(
            "{text}; if it uses TLS, its URL begins with https://. If it is a peer port, use the client port"
        )),
    }
}

fn unavailable(endpoint: &Url, error: &(dyn std::error::Error + 'static)) -> Unreachable {
    let cause = if crate::tls::explain(error).is_some() { Cause::Tls } else { Cause::Other };
    Unreachable { text: describe(endpoint, error), cause }
}

fn describe(endpoint: &Url, error: &(dyn std::error::Error + 'static)) -> String {
    let root = std::iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error);
    format!("{}: {}", origin(endpoint), crate::tls::explain(error).unwrap_or_else(|| root.to_string()))
}

/// Leaves the decoding to the caller, which knows the type.
struct Undecoded;

impl Decoder for Undecoded {
    type Item = Bytes;
    type Error = Status;

    /// Copies the message. Otherwise, each key that the program keeps would keep a whole buffer.
    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        let mut copy = vec![0; message.remaining()];
        message.copy_to_slice(&mut copy);
        Ok(Some(copy.into()))
    }
}
