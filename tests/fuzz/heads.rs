//! Sends arbitrary bytes to the HTTP server. It must answer or close the connection.

#![no_main]

use quorate::internals::frontend::Logins;
use quorate::internals::frontend::{ServeConfig, serve};
use quorate::{Config, Server};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// Starts a member and its HTTP server. They run until the process ends.
fn start() -> (Runtime, SocketAddr) {
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime.block_on(TcpListener::bind("0.0.0.0:0")).expect("a free port");
    let address = listener.local_addr().expect("an address");
    let dir = std::env::temp_dir().join(format!("quorate-fuzz-{}", std::process::id()));
    let config = Config::new("m", dir).client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
    let member = Box::leak(Box::new(runtime.block_on(Server::start(config)).expect("a member")));
    runtime.block_on(member.ready()).expect("a leader");
    let config =
        ServeConfig { logins: Logins { auth_guest: true, ..Logins::default() }, ..ServeConfig::default() };
    runtime.spawn(serve(vec![listener.into()], member.handle(), config, std::future::pending()));
    // With users, the fuzzer has the rights of a guest. Otherwise, it could add members or start a
    // migration, and the member would connect to any address that the fuzzer invents.
    let root = r#"{"user":"root","password":"no corpus has this text"}"#;
    for (path, body) in [("users/root", root), ("enable", "")] {
        let head =
            format!("Host: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        let mut stream = TcpStream::connect(("127.0.0.1", address.port())).expect("a connection");
        write!(stream, "PUT /v2/auth/{path} HTTP/1.1\r\n{head}\r\n\r\n{body}").expect("a request");
        let mut status = [0; 10];
        stream.read_exact(&mut status).expect("a response");
        assert_eq!(&status, b"HTTP/1.1 2");
    }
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
    let valid = if data.starts_with(b"PRI * HTTP/2.0\r\n") {
        // After its length, the first frame has the type SETTINGS, no flags and the stream 0 (RFC 9113, 3.4).
        response.get(3..9) == Some(&[4, 0, 0, 0, 0, 0])
    } else {
        response.starts_with(b"HTTP/1.")
    };
    assert!(valid || response.is_empty(), "an invalid response: {}", response.escape_ascii());
});
