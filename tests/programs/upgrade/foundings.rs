//! This version opens what command version 8 has brought: foundings, and the note of a recovery.

use super::cluster::{Cluster, KEYS, QUORATE, random_network};
use super::secret::{expect_healing, with_secret};
use super::{extract, recorded, samples, tar};
use crate::support::process::LONG_ELECTION_TIMEOUT;
use crate::support::wait::wait_for;
use quorate::{Config, Server};
use std::fs;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// Leaves a member that was recovered, and the two voters that were lost before.
#[test]
#[ignore = "only for a release"]
fn record() {
    let mut cluster = with_secret(Cluster::new(QUORATE, &random_network(), TempDir::new().unwrap()));
    cluster.restart(&[0, 1, 2]);
    expect_healing(&mut cluster);
    cluster.put("before", "value=1");
    cluster.restart(&[1, 2]);
    cluster.members[1].kill();
    cluster.members[2].kill();
    cluster.wait("the recovery", |cluster| {
        let mut recover = Command::new(QUORATE);
        recover.args(["recover", "--yes"]).arg(cluster.path("m0")).output().unwrap().status.success()
    });
    cluster.put("later", "value=2");

    fs::write(cluster.path("responses.json"), cluster.get(0, KEYS).to_string()).unwrap();
    fs::write(cluster.path("network"), &cluster.network).unwrap();
    cluster.members[0].kill();
    let archive = recorded().join(concat!("foundings/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    fs::create_dir_all(archive.parent().unwrap()).unwrap();
    tar(&["--create", "--gzip", "--sparse", "--owner=0", "--group=0"], &archive, cluster.dir.path());
}

#[test]
fn lost_voters_follow_a_recorded_recovery() {
    for sample in samples("foundings") {
        let (cluster, keys) = Cluster::extract(&sample);
        let mut cluster = with_secret(cluster);
        assert_eq!(keys["node"]["nodes"].as_array().map(Vec::len), Some(2));
        cluster.restart(&[0]);
        cluster.restart(&[1, 2]);
        for at in 0..3 {
            assert_eq!(cluster.get(at, KEYS), keys, "member {at}");
            assert_eq!(cluster.path(&format!("m{at}/before-recovery-1")).exists(), at > 0);
        }
    }
}

/// Starts the only voter of a cluster, and lets it apply its whole log.
async fn start(data_dir: &Path) -> Server {
    let mut config = Config::new("single", data_dir).peer_url(("127.0.0.1", 0)).without_client_port();
    config.election_timeout = LONG_ELECTION_TIMEOUT;
    let server = Server::start(config).await.unwrap();
    wait_for("the start", server.ready()).await.unwrap();
    server.client().set("/written", "now").await.unwrap();
    server
}

/// For each founding of a member: whether it is a recovery.
fn foundings(server: &Server) -> Vec<bool> {
    let lineage = serde_json::to_value(server.handle().lineage()).unwrap();
    let foundings = lineage["foundings"].as_array().unwrap();
    foundings.iter().map(|founding| founding["is_recovery"].as_bool().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_member_keeps_both_foundings() {
    for sample in samples("foundings") {
        let dir = TempDir::new().unwrap();
        extract(&sample, dir.path());
        assert_eq!(foundings(&start(&dir.path().join("data/m0")).await), [false, true]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_without_a_founding_gets_one_before_its_next_write() {
    let dir = TempDir::new().unwrap();
    extract(&recorded().join("0.6.0.tar.gz"), dir.path());
    assert_eq!(foundings(&start(&dir.path().join("data")).await), [false]);
}
