//! Sends arbitrary bodies to the JSON gateway of a real member. The first byte selects the path. Each
//! response must be JSON, and none may report a fault of the member.

#![no_main]

use quorate::{Config, Server};
use std::net::TcpListener;
use std::sync::LazyLock;
use std::time::Duration;
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// Without the paths that change members or users: they would lock out later inputs.
const PATHS: [&str; 18] = [
    "kv/range",
    "kv/put",
    "kv/deleterange",
    "kv/txn",
    "kv/compaction",
    "watch",
    "lease/grant",
    "lease/revoke",
    "lease/keepalive",
    "lease/timetolive",
    "lease/leases",
    "lock/lock",
    "lock/unlock",
    "election/campaign",
    "election/proclaim",
    "election/leader",
    "election/observe",
    "election/resign",
];

/// The gRPC codes INTERNAL, UNAVAILABLE and DATA_LOSS.
const FAULTS: [i64; 3] = [13, 14, 15];

struct Member {
    runtime: Runtime,
    client: reqwest::Client,
    port: u16,
    _server: Server,
    _dir: TempDir,
}

static MEMBER: LazyLock<Member> = LazyLock::new(|| {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let [port, peer_port] = listeners.map(|listener| listener.local_addr().expect("an address").port());
    let dir = TempDir::new().expect("a directory");
    let config = Config::new("m1", dir.path().join("data"))
        .client_url(("127.0.0.1", port))
        .peer_url(("127.0.0.1", peer_port));
    let runtime = Runtime::new().expect("a runtime");
    let server = runtime.block_on(Server::start(config)).expect("the member starts");
    _ = quorate::internals::tls::provider().install_default();
    let client = reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(20));
    Member { runtime, client: client.build().expect("a client"), port, _server: server, _dir: dir }
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Some((path, body)) = data.split_first() else { return };
    let url = format!("http://127.0.0.1:{}/v3/{}", MEMBER.port, PATHS[usize::from(*path) % PATHS.len()]);
    // The deadline ends watches and waits for locks.
    let request = MEMBER.client.post(url).header("grpc-timeout", "2m").body(body.to_vec());
    let text = MEMBER.runtime.block_on(async { request.send().await?.text().await }).expect("a response");
    for line in text.lines() {
        let response: serde_json::Value = line.parse().expect("JSON");
        let code = response["code"].as_i64().or(response["error"]["code"].as_i64());
        assert!(code.is_none_or(|code| !FAULTS.contains(&code)), "{line}");
    }
});
