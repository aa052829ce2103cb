//! A blocking HTTP client that sends any bytes and returns the response as it was received.
//!
//! An HTTP library would refuse to send many of the requests that the tests need, and would
//! normalize the responses.

use super::wait::{HANG, wait_until};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// A request. `Host` and `Content-Length` are added when it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub method: String,
    pub target: Vec<u8>,
    pub version: &'static str,
    pub headers: Vec<(String, Vec<u8>)>,
    pub body: Vec<u8>,
    pub without_host: bool,
}

impl Request {
    pub fn new(method: &str, target: impl Into<Vec<u8>>) -> Self {
        Self {
            method: method.to_owned(),
            target: target.into(),
            version: "HTTP/1.1",
            headers: Vec::new(),
            body: Vec::new(),
            without_host: false,
        }
    }

    pub fn get(target: &str) -> Self {
        Self::new("GET", target)
    }

    pub fn put(target: &str, form: &str) -> Self {
        Self::new("PUT", target).form(form)
    }

    pub fn header(mut self, name: &str, value: impl Into<Vec<u8>>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    pub fn form(self, form: impl Into<Vec<u8>>) -> Self {
        let request = self.header("Content-Type", "application/x-www-form-urlencoded");
        Self { body: form.into(), ..request }
    }

    pub fn json(self, value: &serde_json::Value) -> Self {
        let request = self.header("Content-Type", "application/json");
        Self { body: value.to_string().into(), ..request }
    }

    /// The request as it is sent.
    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = [self.method.as_bytes(), b" ", &self.target, b" "].concat();
        bytes.extend(self.version.as_bytes());
        bytes.extend(b"\r\n");
        if !self.without_host {
            bytes.extend(b"Host: localhost\r\n");
        }
        for (name, value) in &self.headers {
            bytes.extend([name.as_bytes(), b": ", value, b"\r\n"].concat());
        }
        let has_length =
            self.headers.iter().any(|(name, _)| name == "Content-Length" || name == "Transfer-Encoding");
        if !has_length && (!self.body.is_empty() || matches!(&self.method[..], "PUT" | "POST")) {
            bytes.extend(format!("Content-Length: {}\r\n", self.body.len()).as_bytes());
        }
        bytes.extend(b"\r\n");
        bytes.extend(&self.body);
        bytes
    }
}

/// A response, or the part of it that has been received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// Whether the whole body has been received.
    pub complete: bool,
    /// Number of received bytes that belong to this response.
    pub consumed: usize,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// The value of `X-Etcd-Index`.
    pub fn index(&self) -> Option<u64> {
        self.header("X-Etcd-Index")?.parse().ok()
    }

    /// Whether a write succeeded.
    pub fn is_written(&self) -> bool {
        matches!(self.status, 200 | 201)
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON; `null` if it is something else.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Parses the received bytes. Returns `None` until the head is complete.
    fn parse(received: &[u8], ended: bool, to_head: bool) -> io::Result<Option<Self>> {
        let mut rest = received;
        while rest.starts_with(b"HTTP/1.1 100 ") {
            let Some(len) = find(rest, b"\r\n\r\n") else { return Ok(None) };
            rest = &rest[len + 4..];
        }
        let skipped = received.len() - rest.len();
        let mut response = Self::parse_final(rest, ended, to_head)?;
        if let Some(response) = response.as_mut().filter(|_| skipped > 0) {
            response.consumed += skipped;
            response.headers.push(("(before)".to_owned(), "100 Continue".to_owned()));
        }
        Ok(response)
    }

    fn parse_final(received: &[u8], ended: bool, to_head: bool) -> io::Result<Option<Self>> {
        let Some(head_len) = find(received, b"\r\n\r\n") else { return Ok(None) };
        let invalid =
            || io::Error::new(ErrorKind::InvalidData, String::from_utf8_lossy(received).into_owned());
        let head = String::from_utf8_lossy(&received[..head_len]).into_owned();
        let mut lines = head.split("\r\n");
        let status =
            lines.next().and_then(|line| line.split(' ').nth(1)?.parse().ok()).ok_or_else(invalid)?;
        let header = |line: &str| {
            let (name, value) = line.split_once(':')?;
            Some((name.to_owned(), value.trim().to_owned()))
        };
        let headers = lines.map(header).collect::<Option<Vec<_>>>().ok_or_else(invalid)?;
        let mut response = Self { status, headers, ..Self::default() };
        let rest = &received[head_len + 4..];
        let chunked =
            response.header("Transfer-Encoding").is_some_and(|value| value.eq_ignore_ascii_case("chunked"));
        let body_len = if to_head || matches!(status, 204 | 304) {
            response.complete = true;
            0
        } else if chunked {
            response.parse_chunks(rest).ok_or_else(invalid)?
        } else if let Some(len) = response.header("Content-Length") {
            let len = len.parse().map_err(|_| invalid())?;
            response.complete = rest.len() >= len;
            response.body = rest[..len.min(rest.len())].to_vec();
            len
        } else {
            response.complete = ended;
            response.body = rest.to_vec();
            rest.len()
        };
        response.consumed = head_len + 4 + body_len;
        Ok(Some(response))
    }

    /// Appends all complete chunks to the body. Returns their length, including the chunk headers.
    fn parse_chunks(&mut self, mut rest: &[u8]) -> Option<usize> {
        let all = rest.len();
        while let Some(line) = find(rest, b"\r\n") {
            let size = usize::from_str_radix(std::str::from_utf8(&rest[..line]).ok()?, 16).ok()?;
            let Some(data) = rest.get(line + 2..line + 2 + size) else { break };
            let Some(after) = rest.get(line + 4 + size..) else { break };
            rest = after;
            if size == 0 {
                self.complete = true;
                break;
            }
            self.body.extend(data);
        }
        Some(all - rest.len())
    }
}

/// A keep-alive connection. It reconnects after the server has closed it.
#[derive(Debug)]
pub struct Connection {
    server: SocketAddr,
    timeout: Duration,
    stream: Option<TcpStream>,
    received: Vec<u8>,
    ended: bool,
    to_head: bool,
    /// HTTP/1.0: the server closes the connection after the response.
    is_http_1_0: bool,
}

impl Connection {
    pub fn new(server: SocketAddr) -> Self {
        Self::with_timeout(server, HANG)
    }

    /// `timeout` limits connecting, and the time without any received bytes. Large responses may take
    /// longer.
    pub fn with_timeout(server: SocketAddr, timeout: Duration) -> Self {
        Self {
            server,
            timeout,
            stream: None,
            received: Vec::new(),
            ended: false,
            to_head: false,
            is_http_1_0: false,
        }
    }

    pub fn get(&mut self, target: &str) -> io::Result<Response> {
        self.request(&Request::get(target))
    }

    pub fn put(&mut self, target: &str, form: &str) -> io::Result<Response> {
        self.request(&Request::put(target, form))
    }

    /// Sends a request and returns the complete response.
    ///
    /// After an error of the kind `NotConnected` the request has had no effect. After any other
    /// error it may have been executed, or may still be.
    pub fn request(&mut self, request: &Request) -> io::Result<Response> {
        let response = self.send(request).and_then(|()| self.response());
        if response.is_err() {
            self.close();
        }
        response
    }

    /// Removes a member from the cluster.
    ///
    /// Retries while the remaining voters are no quorum: a voter does not count if a busy
    /// machine delayed its messages for an election timeout.
    pub fn remove_member(&mut self, id: &str) {
        wait_until("a quorum of the remaining voters", || {
            let removed = self.request(&Request::new("DELETE", format!("/v2/members/{id}"))).unwrap();
            let (status, text) = (removed.status, removed.text());
            assert!(status == 204 || text.contains("not enough started members"), "status {status}: {text}");
            status == 204
        });
    }

    pub fn send(&mut self, request: &Request) -> io::Result<()> {
        self.to_head = request.method == "HEAD";
        self.is_http_1_0 = request.version == "HTTP/1.0";
        if self.stream.is_none() {
            let connected = TcpStream::connect_timeout(&self.server, self.timeout);
            let stream = connected.map_err(|error| io::Error::new(ErrorKind::NotConnected, error))?;
            stream.set_nodelay(true)?;
            stream.set_write_timeout(Some(self.timeout))?;
            self.stream = Some(stream);
        }
        self.stream.as_mut().expect("it is connected").write_all(&request.bytes())
    }

    /// Closes the sending side. The server can still respond.
    pub fn finish_sending(&mut self) -> io::Result<()> {
        self.stream.as_mut().ok_or(ErrorKind::NotConnected)?.shutdown(Shutdown::Write)
    }

    /// Waits for the complete response.
    pub fn response(&mut self) -> io::Result<Response> {
        loop {
            if let Some(response) = self.parse()?.filter(|response| response.complete) {
                self.received.drain(..response.consumed);
                let closes = match response.header("Connection") {
                    Some(value) => value.eq_ignore_ascii_case("close"),
                    None => self.is_http_1_0,
                };
                if closes || self.ended {
                    self.close();
                }
                return Ok(response);
            }
            self.receive(Instant::now() + self.timeout)?;
        }
    }

    /// Waits for the head of the response, and returns it with the received part of the body.
    pub fn head(&mut self) -> io::Result<Response> {
        loop {
            if let Some(response) = self.parse()? {
                return Ok(response);
            }
            self.receive(Instant::now() + self.timeout)?;
        }
    }

    /// Waits for the complete response. After `timeout`, returns the part that has been received.
    pub fn response_within(&mut self, timeout: Duration) -> io::Result<Response> {
        let deadline = Instant::now() + timeout;
        loop {
            match self.parse()? {
                Some(response) if response.complete || Instant::now() >= deadline => return Ok(response),
                _ => {}
            }
            match self.receive(deadline) {
                Err(error) if error.kind() == ErrorKind::TimedOut => {
                    return self.parse()?.ok_or_else(|| ErrorKind::TimedOut.into());
                }
                result => result?,
            }
        }
    }

    fn close(&mut self) {
        *self = Self::with_timeout(self.server, self.timeout);
    }

    fn parse(&mut self) -> io::Result<Option<Response>> {
        let response = Response::parse(&self.received, self.ended, self.to_head)?;
        if response.is_none() && self.ended {
            self.close();
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(response)
    }

    /// Receives some bytes, or the end of the connection.
    fn receive(&mut self, deadline: Instant) -> io::Result<()> {
        let Some(stream) = self.stream.as_mut().filter(|_| !self.ended) else {
            return Err(ErrorKind::UnexpectedEof.into());
        };
        let left = deadline.saturating_duration_since(Instant::now());
        stream.set_nonblocking(left.is_zero())?;
        if !left.is_zero() {
            stream.set_read_timeout(Some(left))?;
        }
        let mut buffer = [0; 16 * 1024];
        let received = stream.read(&mut buffer);
        stream.set_nonblocking(false)?;
        match received {
            Ok(0) => self.ended = true,
            Ok(len) => self.received.extend(&buffer[..len]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::ConnectionReset => self.ended = true,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(ErrorKind::TimedOut.into()),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    haystack.windows(needle.len()).position(|window| window == needle)
}
