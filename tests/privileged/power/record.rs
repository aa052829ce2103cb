//! Records all disk operations of a member, which runs inside the test's process.

use crate::power::disk::{Disk, Fate, Mark, Op};
use crate::power::mount::Mount;
use crate::support::cluster::configs;
use crate::support::wait::eventually;
use quorate::{Config, Server};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

/// A disk, and the operations after that.
pub struct Recording {
    pub name: &'static str,
    pub base: Disk,
    pub ops: Vec<Op>,
    /// Number of the last write before the recording; it was acknowledged.
    pub known: u64,
}

/// Number of keys. They are written in turn, with the number of the write as the value.
pub const KEYS: u64 = 7;

/// A mounted disk that records, and a directory for files that are not recorded.
struct Recorder {
    scratch: TempDir,
    mount: Mount,
    base: Disk,
}

impl Recorder {
    fn new(mut disk: Disk) -> Recorder {
        let scratch = TempDir::new().unwrap();
        let base = disk.clone();
        disk.trace = Some(Vec::new());
        let mount = Mount::new(&scratch.path().join("disk"), disk);
        Recorder { scratch, mount, base }
    }

    fn mark(&self, mark: Mark) {
        self.mount.disk().apply(Op::Mark(mark));
    }

    /// The configuration of a single member on the recorded disk, with new ports each time.
    fn config(&self) -> Config {
        let mut config = tuned_configs(self.scratch.path(), 1).remove(0);
        // Otherwise, the member would reject its data after a change of the ports.
        config.initial_cluster.clear();
        config.data_dir = Some(self.mount.path().join("data"));
        config
    }

    /// Writes `numbers`, one after the other, with values of `len` bytes.
    async fn write(&self, server: &Server, numbers: std::ops::RangeInclusive<u64>, len: usize) {
        for number in numbers {
            self.mark(Mark::Requested(number));
            write_one(server, number, len).await;
            self.mark(Mark::Acknowledged(number));
        }
    }

    fn finish(self, name: &'static str, known: u64) -> (Recording, Disk) {
        let mut disk = self.mount.disk().clone();
        let ops = disk.trace.take().unwrap();
        (Recording { name, base: self.base, ops, known }, disk)
    }
}

/// Configurations with short timeouts and many checkpoints.
fn tuned_configs(dir: &Path, size: usize) -> Vec<Config> {
    let tune = |mut config: Config| {
        config.heartbeat_interval = Duration::from_millis(20);
        config.election_timeout = Duration::from_millis(200);
        config.snapshot_count = 12;
        config.history_events = 20;
        config
    };
    configs(dir, size).into_iter().map(tune).collect()
}

async fn write_one(server: &Server, number: u64, len: usize) {
    let value = format!("{number}.{}", "x".repeat(len));
    server.handle().set(&format!("/{}", number % KEYS), value, None).await.unwrap();
}

async fn start(config: Config) -> Server {
    let server = Server::start(config).await.unwrap();
    server.ready().await.unwrap();
    server
}

/// Records a single member: it creates its cluster, writes, creates checkpoints, compacts its log,
/// and restarts. Then records its start on the same disk after a power cut, and writes until the
/// first log file is full and deleted.
pub async fn single_member(writes: u64) -> Vec<Recording> {
    let recorder = Recorder::new(Disk::new());
    let server = start(recorder.config()).await;
    recorder.write(&server, 1..=writes, 30).await;
    server.shutdown().await.unwrap();
    let server = start(recorder.config()).await;
    let mut end = writes + 20;
    recorder.write(&server, writes + 1..=end, 5_000).await;
    server.shutdown().await.unwrap();
    let (formed, mut disk) = recorder.finish("a single member", 0);

    disk.cut(Fate::Scattered, &mut ChaCha8Rng::seed_from_u64(1));
    let recorder = Recorder::new(disk);
    let server = start(recorder.config()).await;
    let known = end;
    recorder.write(&server, end + 1..=end + 20, 1 << 20).await;
    end += 20;
    recorder.write(&server, end + 1..=end + 20, 30).await;
    drop(server);
    let (after, _) = recorder.finish("after a power cut, with a new log file", known);
    vec![formed, after]
}

/// Records one of three members, which stops for so long that it needs a snapshot.
pub async fn snapshot_install() -> Recording {
    let recorder = Recorder::new(Disk::new());
    let mut configs = tuned_configs(recorder.scratch.path(), 3);
    configs[2].data_dir = Some(recorder.mount.path().join("data"));
    let mut servers = Vec::new();
    for config in &configs {
        servers.push(Server::start(config.clone()).await.unwrap());
    }
    for server in &servers {
        server.ready().await.unwrap();
    }
    let mut number = 0;
    for _ in 0..3 {
        // A follower with a slow disk applies what the others have stored. Without the second
        // member, an entry is committed only when the recorded one has promised that it has it.
        servers.remove(1).shutdown().await.unwrap();
        for _ in 0..8 {
            number += 1;
            recorder.mark(Mark::Requested(number));
            write_one(&servers[0], number, 100).await;
            let applied = await_applied(&servers[0], &servers[1]).await;
            recorder.mark(Mark::Applied(applied));
        }
        servers.insert(1, start(configs[1].clone()).await);
        await_applied(&servers[0], &servers[1]).await;
        servers.remove(2).shutdown().await.unwrap();
        for _ in 0..60 {
            number += 1;
            recorder.mark(Mark::Requested(number));
            write_one(&servers[0], number, 100).await;
        }
        servers.push(start(configs[2].clone()).await);
        await_applied(&servers[0], &servers[2]).await;
    }
    for server in servers {
        server.shutdown().await.unwrap();
    }
    recorder.finish("a member that receives snapshots", 0).0
}

/// Waits until `behind` has applied as much as `ahead` now. Returns its applied index.
async fn await_applied(ahead: &Server, behind: &Server) -> u64 {
    let wanted = ahead.handle().status().condition.applied;
    eventually(&format!("the applied index {wanted}"), async || {
        let applied = behind.handle().status().condition.applied;
        if applied >= wanted { Ok(applied) } else { Err(applied) }
    })
    .await
}
