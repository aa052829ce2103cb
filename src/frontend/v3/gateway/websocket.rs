//! A call of the gateway through a WebSocket (RFC 6455): one message for each request and each response.
//!
//! Unlike with a POST, the client of a stream can send more requests after the first response.

use super::{body_bytes_max, error_body, error_line, failure, find, parse};
use crate::frontend::http::response::{Content, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::{ConnectionState, Phase};
use crate::frontend::v3::error;
use crate::frontend::v3::invoke::invoke;
use crate::frontend::v3::messages::{Format, Messages};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::header::{
    AUTHORIZATION, CONNECTION, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, StatusCode, Version};
use prost_reflect::MethodDescriptor;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::pin::pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufWriter};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Data, OpCode};
use tungstenite::protocol::{Role, WebSocketConfig, WebSocketContext};
use tungstenite::{Error, Message};

/// The constant of the handshake, from the RFC.
const GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The frame that closes a connection with the code 1000, which is not an error.
const NORMAL_CLOSE: &[u8] = &[0x88, 2, 0x03, 0xe8];

/// Size of the buffers of a connection, in bytes. The memory for a larger request is counted.
const BUFFER_BYTES: usize = 4096;

/// The head of a ping from a client, with its mask.
const CONTROL_HEAD_BYTES: usize = 6;

pub(super) fn is_requested<T>(request: &Request<T>) -> bool {
    request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && request
            .headers()
            .get(UPGRADE)
            .is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Responds to the handshake.
pub(super) fn accept(request: &HeaderMap) -> Response {
    let is_known = request.get(SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13");
    let Some(key) = request.get(SEC_WEBSOCKET_KEY).filter(|_| is_known) else {
        return failure(&Status::invalid_argument("a WebSocket needs a key and the version 13"));
    };
    let proof = BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), GUID].concat()));
    let mut response = Response::new(Content::Full(Bytes::new()));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, proof.try_into().expect("base64 is valid in a header"));
    if token(request).is_some() {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    response
}

/// A browser cannot set a header for its token, so it offers the protocols `Bearer, TOKEN`.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let token = headers.get(SEC_WEBSOCKET_PROTOCOL)?.as_bytes().strip_prefix(b"Bearer,")?;
    HeaderValue::from_bytes(token.trim_ascii()).ok()
}

/// Serves the call after the handshake. Returns when the call or the connection has ended.
pub(crate) async fn serve(
    app: &Arc<App>,
    request: &Parts,
    socket: impl AsyncRead + AsyncWrite,
    connection: &ConnectionState,
) {
    let Some((method, descriptor)) = find(request.uri.path()) else { return };
    // The head and its copy stay in memory until the end.
    let head_bytes = request.uri.path().len()
        + request.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>();
    let head_bytes = head_bytes + request.uri.query().map_or(0, str::len);
    let Some(_memory) = app.client_memory.reserve(connection.id(), 2 * head_bytes) else { return };
    connection.set_phase(Phase::Multiplexed);
    let connection = &connection.for_stream(); // it stays away from the core thread
    let mut headers = request.headers.clone();
    headers.extend(token(&request.headers).map(|token| (AUTHORIZATION, token)));
    let (requests, received) = mpsc::channel(1);
    let count = if descriptor.is_client_streaming() { usize::MAX } else { 1 };
    let received: Messages<Bytes> = ReceiverStream::new(received).take(count).map(Ok).boxed();
    let is_stream = descriptor.is_server_streaming();
    let format = if is_stream { Format::JsonLines } else { Format::Json }(descriptor.output());
    let responses = stream::once(invoke(app, &method, &headers, connection, format, received)).try_flatten();
    let describe = if is_stream { error_line } else { error_body };
    let responses = responses.map(|response| response.unwrap_or_else(|status| describe(&status)));

    let (input, output) = tokio::io::split(socket);
    let (replies, control) = mpsc::channel(1);
    let reader = Reader { app, connection, descriptor, requests, replies };
    let read = async {
        if let Some(status) = reader.run(input).await {
            let line = describe(&status);
            let line = line.trim_ascii_end();
            _ = reader.replies.send([&text_head(line)[..], line, NORMAL_CLOSE].concat()).await;
        }
        drop(reader);
        std::future::pending().await // the writer ends after the last reply
    };
    let result = tokio::select! {
        result = write(output, responses, control) => result,
        result = read => result,
    };
    tracing::debug!(?result, "a WebSocket has ended");
}

/// Sends each line of the responses as a message, and the frames of `control` between them.
async fn write(
    output: impl AsyncWrite + Unpin,
    responses: impl stream::Stream<Item = Bytes>,
    mut control: mpsc::Receiver<Vec<u8>>,
) -> io::Result<()> {
    let (mut output, mut responses) = (BufWriter::with_capacity(BUFFER_BYTES, output), pin!(responses));
    loop {
        tokio::select! {
            biased;
            frames = control.recv() => match frames {
                Some(frames) => output.write_all(&frames).await?,
                None => return Ok(()),
            },
            lines = responses.next() => {
                let Some(lines) = lines else { break };
                for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                    output.write_all(&text_head(line)).await?;
                    output.write_all(line).await?;
                }
            }
        }
        output.flush().await?;
    }
    output.write_all(NORMAL_CLOSE).await?;
    output.flush().await
}

/// The head of a message. tungstenite would copy the whole message, and keep a buffer for the largest.
fn text_head(text: &[u8]) -> Vec<u8> {
    let (header, mut head) =
        (FrameHeader { opcode: OpCode::Data(Data::Text), ..FrameHeader::default() }, Vec::new());
    header.format(text.len() as u64, &mut head).expect("writing to memory cannot fail");
    head
}

/// Passes the messages of the client on to the call.
struct Reader<'a> {
    app: &'a App,
    connection: &'a ConnectionState,
    descriptor: MethodDescriptor,
    requests: mpsc::Sender<Bytes>,
    /// The frames that answer pings and the closing.
    replies: mpsc::Sender<Vec<u8>>,
}

impl Reader<'_> {
    /// Returns the error of an invalid request, or `None` when the connection is closed or broken.
    async fn run(&self, mut input: impl AsyncRead + Unpin) -> Option<Status> {
        let limit = Some(body_bytes_max(self.app));
        let config = WebSocketConfig::default().read_buffer_size(BUFFER_BYTES);
        let config = config.max_message_size(limit).max_frame_size(limit);
        let (mut protocol, mut pipe) = (WebSocketContext::new(Role::Server, Some(config)), Pipe::default());
        // tungstenite keeps a buffer of the size of the largest message.
        let (mut unfinished, mut largest, mut buffer) = (0, 0, vec![0; BUFFER_BYTES]);
        // As with a POST, a request that has begun or that the method needs must arrive in time.
        let from_now = || Instant::now() + self.app.config.timeouts.body_timeout;
        let mut is_needed = !self.descriptor.is_client_streaming();
        let mut deadline = from_now();
        loop {
            let message = protocol.read(&mut pipe);
            if !pipe.output.is_empty() {
                self.replies.send(std::mem::take(&mut pipe.output)).await.ok()?;
            }
            match message {
                Ok(message @ (Message::Text(_) | Message::Binary(_))) => {
                    (unfinished, is_needed) = (0, false);
                    let parsed =
                        parse(self.app, self.connection, self.descriptor.clone(), message.into_data()).await;
                    match parsed {
                        Ok(requests) => {
                            for request in requests {
                                _ = self.while_counted(largest, self.requests.send(request)).await?;
                            }
                        }
                        Err(status) => return Some(status),
                    }
                }
                Ok(control) => {
                    unfinished = usize::saturating_sub(unfinished, CONTROL_HEAD_BYTES + control.len());
                }
                Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                    let may_idle = unfinished == 0 && !is_needed;
                    let read = tokio::select! {
                        read = self.while_counted(largest, input.read(&mut buffer)) => read?,
                        () = sleep_until(deadline), if !may_idle => return Some(Status::deadline_exceeded("the request came too slowly")),
                    };
                    let count = read.ok().filter(|count| *count > 0)?;
                    if may_idle {
                        deadline = from_now();
                    }
                    pipe.input.extend(&buffer[..count]);
                    unfinished = (unfinished + count).min(2 * body_bytes_max(self.app));
                    largest = unfinished.max(largest);
                }
                Err(Error::Capacity(_)) => return Some(error::invalid("request is too large")),
                Err(_) => return None,
            }
        }
    }

    /// Waits with this much memory. Returns `None` if slow clients need too much.
    async fn while_counted<T>(&self, bytes: usize, work: impl Future<Output = T>) -> Option<T> {
        if bytes <= BUFFER_BYTES {
            return Some(work.await);
        }
        let mut waits = self.connection.wait_for_client(bytes);
        tokio::select! {
            result = work => Some(result),
            () = waits.lost() => None,
        }
    }
}

/// Takes the place of the socket for tungstenite, which is not asynchronous.
#[derive(Default)]
struct Pipe {
    input: VecDeque<u8>,
    output: Vec<u8>,
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.input.is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { self.input.read(buffer) }
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
