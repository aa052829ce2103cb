//! A minimal HTTP client for the load generator.
//!
//! It parses only the status and the length of a response. The client of the tests
//! (`tests/support/http.rs`) or a library would use more processor time than the servers.

use crate::failure::Failure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A keep-alive connection.
pub(crate) struct Connection {
    stream: TcpStream,
    /// Received bytes that were not consumed yet.
    buffer: Vec<u8>,
    /// Length of the body of the current response.
    length: Length,
}

#[derive(Clone, Copy)]
enum Length {
    Bytes(usize),
    Chunked,
}

impl Connection {
    pub(crate) async fn open(address: &str) -> Result<Self, Failure> {
        let stream = TcpStream::connect(address).await.map_err(|error| format!("{address}: {error}"))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, buffer: Vec::with_capacity(1024), length: Length::Bytes(0) })
    }

    /// Sends a request and discards the body of the response. Returns the status.
    pub(crate) async fn exchange(&mut self, request: &[u8]) -> Result<u16, Failure> {
        let status = self.begin(request).await?;
        self.finish().await?;
        Ok(status)
    }

    /// Sends a request. Returns the status and the body.
    pub(crate) async fn read(&mut self, request: &[u8]) -> Result<(u16, String), Failure> {
        let status = self.begin(request).await?;
        let mut body = Vec::new();
        self.consume_body(|part| body.extend_from_slice(part)).await?;
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }

    /// Sends a request with a large response, and discards the body. Returns the status and the
    /// length of the body.
    pub(crate) async fn measure(&mut self, request: &[u8]) -> Result<(u16, u64), Failure> {
        // Larger reads need less processor time.
        self.buffer.reserve(64 * 1024);
        let status = self.begin(request).await?;
        let mut length = 0;
        self.consume_body(|part| length += part.len() as u64).await?;
        Ok((status, length))
    }

    /// Sends a request and waits for the head of the response. Returns the status.
    pub(crate) async fn begin(&mut self, request: &[u8]) -> Result<u16, Failure> {
        self.stream.write_all(request).await?;
        let head = loop {
            if let Some(at) = find(&self.buffer, b"\r\n\r\n") {
                break at + 4;
            }
            self.fill().await?;
        };
        let (status, length) = parse_head(&self.buffer[..head])?;
        self.length = length;
        self.buffer.drain(..head);
        Ok(status)
    }

    /// Waits for the rest of the response, and discards it.
    pub(crate) async fn finish(&mut self) -> Result<(), Failure> {
        self.consume_body(|_| {}).await
    }

    /// Waits for the rest of the response, and passes each part of its body to `on_part`.
    pub(crate) async fn consume_body(&mut self, mut on_part: impl FnMut(&[u8])) -> Result<(), Failure> {
        if let Length::Bytes(length) = self.length {
            return self.consume(length, &mut on_part).await;
        }
        loop {
            let Some(line) = find(&self.buffer, b"\r\n") else {
                self.fill().await?;
                continue;
            };
            let size = usize::from_str_radix(std::str::from_utf8(&self.buffer[..line])?.trim(), 16)?;
            self.buffer.drain(..line + 2);
            self.consume(size, &mut on_part).await?;
            self.consume(2, &mut |_| {}).await?;
            if size == 0 {
                return Ok(());
            }
        }
    }

    async fn consume(&mut self, mut length: usize, on_part: &mut impl FnMut(&[u8])) -> Result<(), Failure> {
        while self.buffer.len() < length {
            on_part(&self.buffer);
            length -= self.buffer.len();
            self.buffer.clear();
            self.fill().await?;
        }
        on_part(&self.buffer[..length]);
        self.buffer.drain(..length);
        Ok(())
    }

    async fn fill(&mut self) -> Result<(), Failure> {
        match self.stream.read_buf(&mut self.buffer).await? {
            0 => Err("the server closed the connection".into()),
            _ => Ok(()),
        }
    }
}

fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    haystack.windows(needle.len()).position(|window| window == needle)
}

fn parse_head(head: &[u8]) -> Result<(u16, Length), Failure> {
    let status = head
        .get(9..12)
        .filter(|_| head.starts_with(b"HTTP/1."))
        .and_then(|digits| std::str::from_utf8(digits).ok())
        .and_then(|digits| digits.parse().ok())
        .ok_or_else(|| format!("not an HTTP response: {}", String::from_utf8_lossy(head)))?;
    for line in head.split(|&byte| byte == b'\n').skip(1) {
        if let Some(value) = header(line, b"content-length:") {
            return Ok((status, Length::Bytes(value.parse()?)));
        }
        if header(line, b"transfer-encoding:").is_some_and(|value| value.eq_ignore_ascii_case("chunked")) {
            return Ok((status, Length::Chunked));
        }
    }
    Err(format!("a response without a length: {}", String::from_utf8_lossy(head)).into())
}

fn header<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a str> {
    let (start, rest) = line.split_at_checked(name.len())?;
    start.eq_ignore_ascii_case(name).then(|| std::str::from_utf8(rest).ok().map(str::trim)).flatten()
}

pub(crate) fn get(path: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nHost: bench\r\n\r\n").into_bytes()
}

pub(crate) fn put(path: &str, form: &str) -> Vec<u8> {
    format!(
        "PUT {path} HTTP/1.1\r\nHost: bench\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
        form.len()
    )
    .into_bytes()
}
