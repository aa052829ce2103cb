//! A minimal gRPC client for the load generator. A library would use more processor time than the servers.
//!
//! It does not decode the headers of responses: a call has succeeded if it got a message. It also does
//! not wait for the server's windows, so callers must keep less than 48 KiB unanswered on a connection.

use crate::failure::Failure;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message;
use std::collections::HashMap;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

// Types of frames, and their flags (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

const FRAME_HEAD_BYTES: usize = 9;
const FRAME_BYTES_MAX: usize = 16 << 10;
/// gRPC puts a compression flag and a length before each message.
const PREFIX_BYTES: usize = 5;
/// How much the server may send without waiting, in bytes.
const WINDOW: u32 = 1 << 30;

/// An HTTP/2 connection. What is sent waits in a buffer until [`Self::flush`] or [`Self::receive`].
pub(super) struct Connection {
    socket: TcpStream,
    input: BytesMut,
    output: BytesMut,
    next_stream: u32,
    /// The dynamic table of header fields, oldest first (RFC 7541).
    fields: Vec<(&'static str, &'static str)>,
    /// The streams that wait for a message, and the part of it that has arrived.
    waiting: HashMap<u32, Waiting>,
    /// The stream that may have further complete messages.
    current: u32,
    /// Received bytes since the last window update.
    received: u32,
}

struct Waiting {
    bytes: BytesMut,
    is_unary: bool,
}

impl Connection {
    pub(super) async fn open(address: &str) -> Result<Self, Failure> {
        let socket = TcpStream::connect(address).await.map_err(|error| format!("{address}: {error}"))?;
        socket.set_nodelay(true)?;
        let mut connection = Self {
            socket,
            input: BytesMut::new(),
            output: BytesMut::from(&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..]),
            next_stream: 1,
            fields: Vec::new(),
            waiting: HashMap::new(),
            current: 0,
            received: 0,
        };
        let initial_window = [&4u16.to_be_bytes()[..], &WINDOW.to_be_bytes()].concat();
        connection.frame(SETTINGS, 0, 0, &initial_window);
        connection.frame(WINDOW_UPDATE, 0, 0, &WINDOW.to_be_bytes());
        Ok(connection)
    }

    /// Makes one call. No other may be running on this connection.
    pub(super) async fn call<T: Message + Default>(
        &mut self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T, Failure> {
        self.begin_call(path, request);
        Ok(T::decode(self.receive().await?.1)?)
    }

    /// Begins a call with one request and one response. Returns its stream.
    pub(super) fn begin_call(&mut self, path: &'static str, request: &impl Message) -> u32 {
        let stream = self.begin(path, true);
        self.data(stream, request, END_STREAM);
        stream
    }

    /// Begins a call with any number of messages in both directions.
    pub(super) fn begin_stream(&mut self, path: &'static str) -> u32 {
        self.begin(path, false)
    }

    pub(super) fn send(&mut self, stream: u32, request: &impl Message) {
        self.data(stream, request, 0);
    }

    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        Ok(self.socket.write_all_buf(&mut self.output).await?)
    }

    /// Returns the next message of any stream. Nothing is lost if the future is dropped.
    pub(super) async fn receive(&mut self) -> Result<(u32, Bytes), Failure> {
        loop {
            if let Some(message) = self.take_message() {
                return Ok((self.current, message));
            }
            if !self.take_frame()? {
                self.flush().await?;
                // Large responses need fewer system calls with a large buffer.
                self.input.reserve(if self.input.is_empty() { 4 << 10 } else { 256 << 10 });
                if self.socket.read_buf(&mut self.input).await? == 0 {
                    return Err("the server closed the connection".into());
                }
            }
        }
    }

    fn begin(&mut self, path: &'static str, is_unary: bool) -> u32 {
        // `:method: POST` and `:scheme: http` are in the static table.
        let mut block = vec![0x83, 0x86];
        let fields = [
            (":path", path),
            (":authority", "bench"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        // The frames of a stream depend on the library, and this client stands for that of etcd.
        let agent = (!is_unary).then_some(("user-agent", "grpc-go/1.75.0"));
        for field in fields.into_iter().chain(agent) {
            if let Some(age) = self.fields.iter().rev().position(|known| *known == field) {
                block.push(0x80 + 62 + age as u8);
                continue;
            }
            block.push(0x40);
            for text in [field.0, field.1] {
                block.push(text.len() as u8);
                block.extend(text.bytes());
            }
            self.fields.push(field);
        }
        let stream = self.next_stream;
        self.next_stream += 2;
        self.frame(HEADERS, END_HEADERS, stream, &block);
        self.waiting.insert(stream, Waiting { bytes: BytesMut::new(), is_unary });
        stream
    }

    fn data(&mut self, stream: u32, request: &impl Message, last_flags: u8) {
        let length = request.encoded_len();
        let mut message = Vec::with_capacity(PREFIX_BYTES + length);
        message.put_u8(0);
        message.put_u32(length as u32);
        request.encode(&mut message).expect("a vector grows");
        let mut parts = message.chunks(FRAME_BYTES_MAX).peekable();
        while let Some(part) = parts.next() {
            self.frame(DATA, if parts.peek().is_some() { 0 } else { last_flags }, stream, part);
        }
    }

    fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.output.put_uint(payload.len() as u64, 3);
        self.output.put_slice(&[kind, flags]);
        self.output.put_u32(stream);
        self.output.put_slice(payload);
    }

    fn take_message(&mut self) -> Option<Bytes> {
        let Waiting { bytes, is_unary } = self.waiting.get_mut(&self.current)?;
        let end = PREFIX_BYTES + bytes.get(1..PREFIX_BYTES)?.get_u32() as usize;
        if bytes.len() < end {
            bytes.reserve(end - bytes.len());
            return None;
        }
        let message = bytes.split_to(end).split_off(PREFIX_BYTES).freeze();
        if *is_unary {
            self.waiting.remove(&self.current);
        }
        Some(message)
    }

    /// Handles the next frame. Returns `false` if it has not arrived completely.
    fn take_frame(&mut self) -> Result<bool, Failure> {
        let Some(mut head) = self.input.get(..FRAME_HEAD_BYTES) else { return Ok(false) };
        let (length, kind, flags, stream) = (head.get_uint(3), head.get_u8(), head.get_u8(), head.get_u32());
        if self.input.len() < FRAME_HEAD_BYTES + length as usize {
            return Ok(false);
        }
        self.input.advance(FRAME_HEAD_BYTES);
        let payload = self.input.split_to(length as usize);
        let is_end = kind == RST_STREAM || (kind == HEADERS && flags & END_STREAM != 0);
        match kind {
            DATA => {
                self.waiting.entry(stream).and_modify(|waiting| waiting.bytes.extend_from_slice(&payload));
                self.current = stream;
                self.received += length as u32;
                if self.received > WINDOW / 2 {
                    let received = std::mem::take(&mut self.received);
                    self.frame(WINDOW_UPDATE, 0, 0, &received.to_be_bytes());
                }
            }
            SETTINGS if flags & ACK == 0 => self.frame(SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => self.frame(PING, ACK, 0, &payload),
            GOAWAY => return Err(format!("the server sent GOAWAY: {payload:?}").into()),
            _ if is_end && self.waiting.contains_key(&stream) => return Err("a call failed".into()),
            _ => {}
        }
        Ok(true)
    }
}
