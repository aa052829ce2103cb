//! Sends arbitrary bytes to the HTTP server. It must answer or close the connection.

#![no_main]

use quorate::internals::frontend::testing::SingleMember;
use quorate::internals::frontend::{ServeConfig, serve};
use quorate::internals::store::HistoryLimits;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// Starts the server. It runs until the process ends.
fn start() -> (Runtime, SocketAddr) {
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime.block_on(TcpListener::bind("0.0.0.0:0")).expect("a free port");
    let address = listener.local_addr().expect("an address");
    let guard = runtime.enter();
    let member =
        SingleMember::start(&format!("http://{address}"), HistoryLimits { events: 100, bytes: 1 << 20, v3_bytes: 1 << 20 });
    runtime.spawn(serve(vec![listener.into()], member, ServeConfig::default(), std::future::pending()));
    drop(guard);
    (runtime, address)
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    static SERVER: OnceLock<(Runtime, SocketAddr)> = OnceLock::new();
    static CONNECTIONS: AtomicU8 = AtomicU8::new(0);
    let (_, address) = SERVER.get_or_init(start);
    // A closed connection keeps its pair of addresses for a minute, and one address has too few ports.
    let host = CONNECTIONS.fetch_add(1, Ordering::Relaxed).max(1);
    let mut stream = TcpStream::connect(SocketAddr::from(([127, 0, 0, host], address.port())))
        .expect("the server accepts connections");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a valid timeout");
    // The server may close the connection before it has read everything.
    let _ = stream.write_all(data).and_then(|()| stream.shutdown(Shutdown::Write));
    let mut response = Vec::new();
    if let Err(error) = stream.read_to_end(&mut response) {
        assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "the server neither answers nor closes");
    }
    assert!(response.is_empty() || response.starts_with(b"HTTP/1."), "an invalid response");
});
