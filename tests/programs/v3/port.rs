//! The client port: the limits of HTTP/2, and the flags that open and close routes.

use super::client::{Client, frame, list, prefix, start};
use crate::support::cluster::Cluster;
use crate::support::http::{Connection, Request};
use crate::support::process::free_port;
use crate::support::wait::{HANG, eventually, wait_for};
use quorate::internals::frontend::{Limits, Timeouts};
use quorate::internals::frontend::{ServeConfig, serve};
use serde_json::json;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

// Types and flags of frames (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
pub const PING: u8 = 6;
pub const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED_WITH_PRIORITY: u8 = 0x28;

/// With these settings, no timeout closes a connection while a test waits.
pub fn long_timeouts() -> ServeConfig {
    let never = 2 * HANG;
    ServeConfig {
        timeouts: Timeouts {
            header_timeout: never,
            body_timeout: never,
            idle_timeout: never,
            write_stall_timeout: never,
            ..Timeouts::default()
        },
        ..ServeConfig::default()
    }
}

/// Starts a member with a further port that has these limits.
pub async fn start_port(config: ServeConfig) -> (Cluster, SocketAddr) {
    let cluster = Cluster::start(1).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(vec![listener.into()], cluster.handle(0), config, std::future::pending()));
    (cluster, address)
}

fn encode(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A client that sends any frames, and never grants more of its window.
pub struct Frames(TcpStream);

impl Frames {
    pub async fn connect(address: SocketAddr) -> Self {
        let mut client = Self(TcpStream::connect(address).await.unwrap());
        client.0.set_nodelay(true).unwrap();
        for piece in ["P", "RI * HT", "TP/2.0\r\n\r\nSM\r\n\r\n"] {
            client.0.write_all(piece.as_bytes()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        client.send(SETTINGS, 0, 0, b"").await;
        client
    }

    /// Waits until the client may use the windows of the server, which are larger than the default.
    async fn connect_with_windows(address: SocketAddr) -> Self {
        let mut client = Self::connect(address).await;
        client.next(WINDOW_UPDATE).await.unwrap();
        client.send(SETTINGS, ACK, 0, b"").await;
        client
    }

    pub async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        // The server may have closed the connection already.
        _ = self.0.write_all(&encode(kind, flags, stream, payload)).await;
    }

    pub async fn open(&mut self, stream: u32, path: &str) {
        let mut block = Vec::new();
        for (name, value) in
            [(":method", "POST"), (":scheme", "http"), (":path", path), ("content-type", "application/grpc")]
        {
            block.extend(
                [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat(),
            );
        }
        self.send(HEADERS, END_HEADERS, stream, &block).await;
    }

    /// Returns whether a call got a response and its trailers.
    async fn call(&mut self, stream: u32, path: &str, request: &[u8]) -> bool {
        self.open(stream, path).await;
        for part in frame(request).chunks(16 << 10) {
            self.send(DATA, 0, stream, part).await;
        }
        self.send(DATA, END_STREAM, stream, b"").await;
        self.next(DATA).await.is_some() && self.next(HEADERS).await.is_some()
    }

    /// Returns the payload of the next frame of this type, or `None` if the connection ends first.
    pub async fn next(&mut self, kind: u8) -> Option<Vec<u8>> {
        Some(self.next_with_stream(kind).await?.1)
    }

    async fn next_with_stream(&mut self, kind: u8) -> Option<(u32, Vec<u8>)> {
        loop {
            let mut head = [0; 9];
            wait_for("a frame", self.0.read_exact(&mut head)).await.ok()?;
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.0.read_exact(&mut payload).await.ok()?;
            if head[3] == kind {
                return Some((u32::from_be_bytes([head[5], head[6], head[7], head[8]]), payload));
            }
        }
    }

    pub async fn closed(mut self) {
        assert_eq!(self.next(u8::MAX).await, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_frames_close_only_their_connection() {
    let (_cluster, address) = start_port(long_timeouts()).await;
    let client = Client::connect(address).await;
    for (kind, flags, stream, payload) in [
        (DATA, 0, 0, &b"x"[..]),
        (DATA, 0, 1, &vec![0; 1 << 20]),
        (HEADERS, END_HEADERS, 1, &[0xff; 20]),
        (HEADERS, END_HEADERS, 1, b"\x41\x7f\xff\x7f"),
        (HEADERS, END_HEADERS | PADDED_WITH_PRIORITY, 1, b"\xff\x41"),
        (SETTINGS, 0, 0, b"odd"),
        (PING, 0, 0, b"short"),
        (WINDOW_UPDATE, 0, 0, &[0x7f, 0xff, 0xff, 0xff]),
        (CONTINUATION, 0, 1, b""),
    ] {
        let mut frames = Frames::connect(address).await;
        frames.send(kind, flags, stream, payload).await;
        frames.closed().await;
    }
    let mut endless_head = Frames::connect(address).await;
    endless_head.send(HEADERS, 0, 1, b"").await;
    for _ in 0..1000 {
        endless_head.send(CONTINUATION, 0, 1, b"\0\x01a\x01b").await;
    }
    endless_head.closed().await;
    client.put("/k", "v").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_authority_is_accepted() {
    // In HPACK: the method, the scheme and the path come before the authority, the content type after it.
    const BEFORE: &[u8] = b"\x83\x86\x04\x1c/grpc.health.v1.Health/Check";
    const AFTER: &[u8] = b"\x0f\x10\x10application/grpc";
    let (_cluster, address) = start_port(long_timeouts()).await;
    let mut frames = Frames::connect(address).await;
    let long = [&b"\x41\x7f\x49"[..], &[b'/'; 200]].concat();
    let authorities: [&[u8]; 8] = [
        b"\x41\x14#initially=[a:1;b:2]",
        b"\xbe", // the same, from the dynamic table
        b"\x81", // empty, from the static table
        b"\x01\x00",
        b"\x11\x82\xff\xaf", // `#` in Huffman code
        b"\x40\x0a:authority\x07a:1,b:2",
        b"\x00\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x01/",
        &long,
    ];
    for (stream, authority) in (1..).step_by(4).zip(authorities) {
        let block = [BEFORE, authority, AFTER].concat();
        let padded = [&[2, 0, 0, 0, 0, 15], &block[..], &[0, 0]].concat();
        for (stream, flags, payload) in [(stream, 0, block), (stream + 2, PADDED_WITH_PRIORITY, padded)] {
            let head = [0, 0, 0, HEADERS, END_HEADERS | flags, 0, 0, 0, stream];
            let mut bytes = [&head[..], &payload].concat();
            bytes[1..3].copy_from_slice(&(payload.len() as u16).to_be_bytes());
            for piece in bytes.chunks(usize::from(stream)) {
                frames.0.write_all(piece).await.unwrap();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            frames.send(DATA, END_STREAM, stream.into(), &frame(b"")).await;
            assert!(frames.next(DATA).await.is_some(), "{}", authority.escape_ascii());
        }
    }
}

/// The client reads nothing until it has sent everything, so most requests wait in the member.
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_small_messages_is_answered() {
    const MESSAGES: usize = 10_000;
    let renew = (1, "/etcdserverpb.Lease/LeaseKeepAlive", frame(b"\x08\x07"));
    let watch = (3, "/etcdserverpb.Watch/Watch", frame(b"\x0a\x03\x0a\x01k"));
    let (_cluster, address) = start_port(long_timeouts()).await;
    for (calls, is_one_write) in [
        (&[&renew][..], true),
        (&[&watch], true),
        (&[&renew, &watch], true),
        (&[&renew], false),
        (&[&watch], false),
    ] {
        let mut client = Frames::connect_with_windows(address).await;
        let mut each = Vec::new();
        for (stream, path, request) in calls {
            client.open(*stream, path).await;
            each.extend(encode(DATA, 0, *stream, request));
        }
        let burst = each.repeat(MESSAGES);
        for piece in burst.chunks(if is_one_write { burst.len() } else { each.len() }) {
            client.0.write_all(piece).await.unwrap();
        }
        client.send(WINDOW_UPDATE, 0, 0, &(1u32 << 30).to_be_bytes()).await;
        for (stream, ..) in calls {
            client.send(WINDOW_UPDATE, 0, *stream, &(1u32 << 30).to_be_bytes()).await;
        }
        let mut streams = HashMap::<u32, Vec<u8>>::new();
        let mut responses = 0;
        while responses < calls.len() * MESSAGES {
            let next = client.next_with_stream(DATA).await;
            let (stream, payload) =
                next.unwrap_or_else(|| panic!("{calls:?}, {is_one_write}: only {responses}"));
            let received = streams.entry(stream).or_default();
            received.extend(payload);
            while received.len() >= 5 && received.len() >= 5 + usize::from(received[4]) {
                received.drain(..5 + usize::from(received[4]));
                responses += 1;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn small_messages_for_a_call_that_has_ended_do_not_close_the_connection() {
    let (_cluster, address) = start_port(long_timeouts()).await;
    let mut client = Frames::connect_with_windows(address).await;
    client.open(1, "/no.Such/Method").await;
    client.next(HEADERS).await.unwrap();
    client.0.write_all(&encode(DATA, 0, 1, &frame(b"\x08\x07")).repeat(10_000)).await.unwrap();
    assert!(client.call(3, "/etcdserverpb.KV/Range", b"\x0a\x01k").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_frames_are_ignored() {
    let (_cluster, address) = start_port(long_timeouts()).await;
    let mut client = Frames::connect(address).await;
    client.open(1, "/etcdserverpb.KV/Range").await;
    client.0.write_all(&encode(DATA, 0, 1, b"").repeat(1000)).await.unwrap();
    client.send(DATA, END_STREAM, 1, &frame(b"\x0a\x01k")).await;
    assert!(client.next(DATA).await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_wait_use_up_the_window_of_their_stream() {
    const FLOW_CONTROL_ERROR: [u8; 4] = [0, 0, 0, 3];
    let (_cluster, address) = start_port(long_timeouts()).await;
    let mut client = Frames::connect_with_windows(address).await;
    client.send(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]).await; // streams have no window for responses
    client.open(1, "/etcdserverpb.Watch/Watch").await;
    // Sends 500 KB slowly, so the member could read all of it.
    for _ in 0..50 {
        client.send(DATA, 0, 1, &frame(b"\x0a\x03\x0a\x01k").repeat(1000)).await;
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(client.next(RST_STREAM).await.unwrap(), FLOW_CONTROL_ERROR);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_ends_early_returns_the_window_of_its_connection() {
    let (_cluster, address) = start_port(long_timeouts()).await;
    let mut client = Frames::connect_with_windows(address).await;
    // Three times the window.
    for stream in (1..400).step_by(2) {
        client
            .open(stream, if stream % 4 == 1 { "/no.Such/Method" } else { "/etcdserverpb.Watch/Watch" })
            .await;
        client.send(DATA, 0, stream, &[0xff; 16 << 10]).await;
        assert!(client.next(RST_STREAM).await.is_some(), "stream {stream}");
    }
    assert!(client.call(401, "/etcdserverpb.KV/Range", b"\x0a\x01k").await);
}

/// A member that was paused finds all these frames in its socket.
#[tokio::test(flavor = "multi_thread")]
async fn calls_that_were_cancelled_before_the_member_saw_them_do_not_close_the_connection() {
    const CANCEL: [u8; 4] = [0, 0, 0, 8];
    // In HPACK: the method, the scheme, and the path and the content type for the dynamic table.
    const FIRST: &[u8] = b"\x83\x86\x44\x14/etcdserverpb.KV/Put\x5f\x10application/grpc";
    const LATER: &[u8] = b"\x83\x86\xbf\xbe";
    let (_cluster, address) = start_port(long_timeouts()).await;
    let mut client = Frames::connect_with_windows(address).await;
    let mut burst = Vec::new();
    for stream in (1..24_000).step_by(2) {
        burst.extend(encode(HEADERS, END_HEADERS, stream, if stream == 1 { FIRST } else { LATER }));
        burst.extend(encode(RST_STREAM, 0, stream, &CANCEL));
    }
    client.0.write_all(&burst).await.unwrap();
    assert!(client.call(24_001, "/etcdserverpb.KV/Range", b"\x0a\x01k").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_that_read_nothing_do_not_block_their_connection() {
    let (_cluster, address) = start_port(long_timeouts()).await;
    let mut client = Frames::connect_with_windows(address).await;
    client.send(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]).await; // streams have no window for responses
    let requests = frame(b"\x0a\x03\x0a\x01k").repeat(1600);
    let mut window = 1 << 20;
    // Each stream gets nearly all of its own window, and together twice that of the connection.
    for stream in (1..16).step_by(2) {
        client.open(stream, "/etcdserverpb.Watch/Watch").await;
        for _ in 0..16 {
            while window < requests.len() {
                let (id, increment) = client.next_with_stream(WINDOW_UPDATE).await.unwrap();
                window +=
                    if id == 0 { u32::from_be_bytes(increment.try_into().unwrap()) as usize } else { 0 };
            }
            window -= requests.len();
            client.send(DATA, 0, stream, &requests).await;
        }
    }
    client.open(17, "/etcdserverpb.KV/Range").await;
    client.send(WINDOW_UPDATE, 0, 17, &1000u32.to_be_bytes()).await;
    client.send(DATA, END_STREAM, 17, &frame(b"\x0a\x01k")).await;
    assert_eq!(client.next_with_stream(DATA).await.unwrap().0, 17);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_response_does_not_wait_for_large_ones() {
    let (_cluster, address) = start_port(long_timeouts()).await;
    Client::connect(address).await.put("l", &"x".repeat(1_000_000)).await;
    let mut client = Frames::connect(address).await;
    client.send(SETTINGS, 0, 0, &[0, 4, 1, 0, 0, 0]).await; // only the connection's window is small
    for (stream, key) in [(1, b'l'), (3, b'l'), (5, b'l'), (7, b's')] {
        client.open(stream, "/etcdserverpb.KV/Range").await;
        client.send(DATA, END_STREAM, stream, &frame(&[0x0a, 1, key])).await;
        assert_eq!(client.next_with_stream(HEADERS).await.unwrap().0, stream);
    }
    // This is not enough for any of the large responses.
    client.send(WINDOW_UPDATE, 0, 0, &200_000u32.to_be_bytes()).await;
    assert_eq!(client.next_with_stream(HEADERS).await.unwrap().0, 7, "the first trailers");
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_heads_count_as_slow_clients() {
    let (_cluster, address) = start_port(ServeConfig {
        limits: Limits { client_memory_bytes: 50 << 10, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let mut client = Frames::connect(address).await;
    client.send(HEADERS, 0, 1, b"\x83").await;
    client.closed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_response_of_another_route_loses_only_its_stream() {
    let write_stall_timeout = Duration::from_millis(100);
    let (_cluster, address) = start_port(ServeConfig {
        timeouts: Timeouts { write_stall_timeout, ..long_timeouts().timeouts },
        ..long_timeouts()
    })
    .await;
    let mut client = Frames::connect(address).await;
    client.send(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]).await;
    client.send(HEADERS, END_HEADERS | END_STREAM, 1, b"\x82\x86\x04\x09/v2/keys/").await;
    assert_eq!(client.next_with_stream(RST_STREAM).await.unwrap().0, 1);
    client.send(SETTINGS, 0, 0, &[0, 4, 0, 1, 0, 0]).await;
    assert!(client.call(3, "/etcdserverpb.KV/Range", b"\x0a\x01k").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_beyond_the_limits_are_refused() {
    const REFUSED_STREAM: [u8; 4] = [0, 0, 0, 7];
    let (_cluster, address) = start_port(ServeConfig {
        limits: Limits { max_streams: 100, client_memory_bytes: 1 << 20, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let greedy = Client::connect(address).await;
    let mut watches = Vec::new();
    let refusal = loop {
        let mut watch = greedy.begin("Watch", json!({"create_request": prefix("/w")}));
        let response = watch.next().await;
        if response["created"] != true || response["canceled"] == true {
            break response.to_string();
        }
        watches.push(watch);
    };
    assert!(refusal.contains("too many requests"), "{refusal}");
    Client::connect(address).await.put("/w", "others continue").await;
    for mut watch in watches {
        assert_eq!(list(&watch.next().await["events"]).len(), 1);
    }

    let (_cluster, address) =
        start_port(ServeConfig { limits: Limits { max_streams: 2, ..Limits::default() }, ..long_timeouts() })
            .await;
    let mut frames = Frames::connect(address).await;
    for stream in [1, 3, 5] {
        frames.open(stream, "/etcdserverpb.Watch/Watch").await;
    }
    assert_eq!(frames.next(RST_STREAM).await.unwrap(), REFUSED_STREAM);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_streams_follows_the_memory() {
    const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];
    for (client_memory_bytes, expected) in [(32 << 20, 10_000_u32), (2 << 30, 65_536)] {
        let (_cluster, address) = start_port(ServeConfig {
            limits: Limits { client_memory_bytes, ..Limits::default() },
            ..long_timeouts()
        })
        .await;
        let settings = Frames::connect(address).await.next(SETTINGS).await.unwrap();
        let limit = settings.chunks(6).find_map(|setting| setting.strip_prefix(&MAX_CONCURRENT_STREAMS));
        assert_eq!(limit, Some(&expected.to_be_bytes()[..]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_takes_no_responses_loses_its_connection() {
    let (_cluster, address) = start_port(ServeConfig {
        limits: Limits { client_memory_bytes: 4 << 20, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let client = Client::connect(address).await;
    client.put("k", &"x".repeat(500_000)).await;
    let mut frames = Frames::connect(address).await;
    for stream in (1..40).step_by(2) {
        frames.open(stream, "/etcdserverpb.KV/Range").await;
        frames.send(DATA, END_STREAM, stream, &frame(b"\x0a\x01k")).await;
    }
    frames.closed().await;
    for _ in 0..10 {
        assert_eq!(client.keys("k").await, ["k"], "responses that were read do not count");
    }
}

/// The end of the core thread shows which connections it served.
#[tokio::test(flavor = "multi_thread")]
async fn the_core_thread_serves_only_small_calls_for_keys_one_at_a_time() {
    const RANGE: &str = "/etcdserverpb.KV/Range";
    const SMALL: &[u8] = b"\x0a\x01k";
    let core = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let config = ServeConfig { core_runtime: Some(core.handle().clone()), ..long_timeouts() };
    let (running, stopped) = tokio::sync::oneshot::channel::<()>();
    let core = std::thread::spawn(move || drop(core.block_on(stopped)));
    let (_cluster, address) = start_port(config).await;
    Client::connect(address).await.put("L", &"x".repeat(20_000)).await;

    let mut clients = Vec::new();
    for case in [
        "small",
        "large response",
        "large request",
        "own state",
        "status",
        "two calls",
        "frames",
        "error",
        "unread",
    ] {
        let mut frames = Frames::connect(address).await;
        for stream in [1, 3, 5] {
            assert!(frames.call(stream, RANGE, SMALL).await);
        }
        clients.push((case, frames));
    }
    // Timers that start in this time must outlast the core thread.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    for (case, frames) in &mut clients {
        let (path, request) = match *case {
            "large response" => (RANGE, b"\x0a\x01L".to_vec()),
            "large request" => (RANGE, SMALL.repeat(6000)),
            "own state" => (RANGE, [SMALL, b"\x38\x01"].concat()),
            "status" => ("/etcdserverpb.Maintenance/Status", Vec::new()),
            _ => (RANGE, SMALL.to_vec()),
        };
        match *case {
            "two calls" => frames.open(7, RANGE).await,
            "error" => {
                frames.open(7, RANGE).await;
                frames.send(DATA, END_STREAM, 7, &frame(b"")).await;
                frames.next(HEADERS).await.unwrap();
            }
            "unread" => {
                frames.send(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]).await; // streams have no window
                frames.open(7, RANGE).await;
                frames.send(DATA, END_STREAM, 7, &frame(b"\x0a\x01L")).await;
                frames.next(HEADERS).await.unwrap();
                frames.send(RST_STREAM, 0, 7, &[0, 0, 0, 8]).await;
                frames.send(SETTINGS, 0, 0, &[0, 4, 0, 1, 0, 0]).await;
            }
            "frames" => {
                for _ in 0..2000 {
                    frames.send(WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1]).await;
                }
            }
            _ => {}
        }
        assert!(frames.call(9, path, &request).await && frames.call(11, RANGE, SMALL).await, "{case}");
    }
    drop(running);
    core.join().unwrap();
    for (case, frames) in &mut clients {
        assert_eq!(frames.call(13, RANGE, SMALL).await, *case != "small", "{case}");
    }
}

#[tokio::test]
async fn flags_choose_the_version_and_close_v2() {
    for (flag, version, v2_status) in [
        ("-etcd-version=2", "2.3.8", 200),
        ("-etcd-version=3", "3.5.24", 200),
        ("--enable-v2=false", "3.5.24", 404),
    ] {
        let (member, client) = start(&[flag]).await;
        client.put("/k", "v").await;
        for (agent, expected) in
            [("Go-http-client/1.1", version), ("Patroni/4.1.0", "3.5.24"), ("LuaSocket 3.1.0", "3.5.24")]
        {
            let response =
                member.connect().request(&Request::get("/version").header("User-Agent", agent)).unwrap();
            assert_eq!(response.json()["etcdserver"], expected, "{flag} {agent}");
        }
        for (path, status) in [("/v2/keys/k", v2_status), ("/new", v2_status), ("/v2/members", 200)] {
            assert_eq!(member.connect().get(path).unwrap().status, status, "{flag} {path}");
        }
    }
}

#[tokio::test]
async fn a_port_for_metrics_serves_nothing_else() {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let (member, client) = start(&[&format!("--listen-metrics-urls=http://{address}")]).await;
    for path in
        ["/v2/keys/", "/v2/backup", "/v2/members", "/v3/kv/range", "/new", "/debug/requests", "/web/main.js"]
    {
        assert_eq!(Connection::new(address).get(path).unwrap().status, 404, "{path}");
    }
    assert_eq!(Client::connect(address).await.call("Range", prefix("")).await["message"], "404 Not Found");
    client.ok("UserAdd", json!({"name": "root", "password": "pw"})).await;
    client.ok("AuthEnable", json!({})).await;
    assert_eq!(member.connect().get("/metrics").unwrap().status, 401);
    for path in ["/metrics", "/health?serializable=true", "/livez", "/readyz"] {
        assert_eq!(Connection::new(address).get(path).unwrap().status, 200, "{path}");
    }
}

#[tokio::test]
async fn calls_appear_in_the_log_the_metrics_and_top() {
    let (member, client) = start(&["-log-level", "info,access=debug"]).await;
    client.get("/_etcd/registry/secret").await;
    client.put("/busy", "1").await;
    eventually("the call in the log", async || member.process.log_text().contains("/etcdserverpb.KV/Put"))
        .await;
    for text in [member.process.log_text(), member.connect().get("/debug/requests").unwrap().text()] {
        assert!(text.contains("/busy") && !text.contains("registry/secret"), "{text}");
    }
    let line = r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#;
    assert!(member.connect().get("/metrics").unwrap().text().lines().any(|found| found == line));
}
