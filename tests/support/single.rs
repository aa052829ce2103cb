//! A cluster with a single member, which runs Quorate or etcd.

use super::http::Connection;
use super::process::{ETCD_FLAGS, LONG_ELECTION_FLAG, Process, flags, free_port};
use super::wait::wait_until;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    Etcd,
    Quorate,
}

/// A running member. Its data directory is deleted when it is dropped.
#[derive(Debug)]
pub struct Single {
    pub address: SocketAddr,
    pub client_url: String,
    pub peer_url: String,
    pub data_dir: PathBuf,
    pub process: Process,
    _dir: TempDir,
}

impl Single {
    /// Starts a member and waits until it is ready.
    pub fn start(product: Product, extra: &[&str]) -> Self {
        Self::start_with(product, extra, |_| {})
    }

    /// Like [`Self::start`]. First, `prepare` can create the data directory, as `data` in this directory.
    pub fn start_with(product: Product, extra: &[&str], prepare: impl FnOnce(&Path)) -> Self {
        let dir = TempDir::new().expect("a directory is created");
        prepare(dir.path());
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let (client_url, peer_url) =
            (format!("http://{address}"), format!("http://127.0.0.1:{}", free_port()));
        let program = match product {
            Product::Etcd => {
                check_etcd();
                "etcd".to_owned()
            }
            // tests/run selects the optimized program for the long comparisons with etcd.
            Product::Quorate => {
                std::env::var("QUORATE").unwrap_or_else(|_| env!("CARGO_BIN_EXE_quorate").to_owned())
            }
        };
        let mut command = vec![program];
        let data_dir = dir.path().join("data");
        command.extend(flags("m1", &data_dir, &client_url, &peer_url, &format!("m1={peer_url}")));
        match product {
            Product::Etcd => command.extend(ETCD_FLAGS.map(str::to_owned)),
            Product::Quorate => command.push(LONG_ELECTION_FLAG.to_owned()),
        }
        command.extend(extra.iter().map(ToString::to_string));
        let process = Process::new(command, dir.path().join("log"));
        let mut single = Self { address, client_url, peer_url, data_dir, process, _dir: dir };
        single.restart();
        single
    }

    /// Starts the member again and waits until it is ready.
    pub fn restart(&mut self) {
        self.process.kill();
        self.process.start().expect("the program starts");
        wait_until("the start of the member", || {
            assert!(self.process.is_running(), "the member has ended: {}", self.process.log_tail());
            self.is_ready().then_some(()).ok_or_else(|| self.process.log_tail())
        });
    }

    /// Whether the member has finished its own writes, which would change the index.
    fn is_ready(&self) -> bool {
        let mut connection = self.connect();
        let mut body = |path| connection.get(path).map_or_default(|response| response.text());
        let version = body("/version");
        body("/health").contains("true")
            && version.contains("cluster\":\"")
            && !version.contains("not_decided")
            && body("/v2/machines").contains("http")
    }

    pub fn connect(&self) -> Connection {
        Connection::new(self.address)
    }
}

/// Fails if another version than 3.4 is installed, because its responses differ.
fn check_etcd() {
    let output = Command::new("etcd").arg("--version").stdin(Stdio::null()).output();
    let output = output.expect("etcd is installed: apt-get install etcd-server etcd-client");
    let version = String::from_utf8_lossy(&output.stdout);
    assert!(version.contains("ersion: 3.4"), "this test needs etcd 3.4, not {version}");
}
