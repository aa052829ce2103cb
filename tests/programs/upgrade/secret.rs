//! This version continues a cluster that a release has founded with a list and a cluster secret.

use super::cluster::{Cluster, KEYS, QUORATE, random_network};
use super::{recorded, samples, tar};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use tempfile::TempDir;

const SECRET: &str = "the-secret-of-the-recorded-clusters";

pub(super) fn with_secret(mut cluster: Cluster) -> Cluster {
    let file = cluster.dir.path().join("secret");
    fs::write(&file, SECRET).unwrap();
    for member in &mut cluster.members {
        member.command.push(format!("--cluster-secret-file={}", file.display()).into());
    }
    cluster
}

/// The id of the cluster, whether it heals itself, and the names of its voters.
fn summary(cluster: &Cluster, at: usize) -> (Value, Value, Vec<String>) {
    let status = cluster.get(at, "/v2/status");
    let voters = status["members"].as_array().unwrap().iter().filter(|member| member["isLearner"] == false);
    let mut names: Vec<_> = voters.map(|member| member["name"].as_str().unwrap().to_owned()).collect();
    names.sort();
    (status["clusterId"].clone(), status["selfHealing"].clone(), names)
}

pub(super) fn expect_healing(cluster: &mut Cluster) {
    cluster.wait("self-healing", |cluster| summary(cluster, 0).1 == true);
}

/// Leaves two members that were killed, and one that was stopped. The last write is only in the log.
#[test]
#[ignore = "only for a release"]
fn record() {
    let mut cluster = with_secret(Cluster::new(QUORATE, &random_network(), TempDir::new().unwrap()));
    cluster.restart(&[0, 1, 2]);
    expect_healing(&mut cluster);
    cluster.wait("a checkpoint", |cluster| {
        cluster.put("checkpoint", "value=1");
        cluster.members.iter().all(|member| member.log_text().contains("wrote a checkpoint"))
    });
    cluster.put("log", "value=2");

    let responses = serde_json::json!({"keys": cluster.get(1, KEYS), "cluster": summary(&cluster, 1).0});
    fs::write(cluster.path("responses.json"), responses.to_string()).unwrap();
    fs::write(cluster.path("network"), &cluster.network).unwrap();
    cluster.members[2].signal(Signal::TERM);
    cluster.wait("the stop", |cluster| !cluster.members[2].is_running());
    cluster.members[0].kill();
    cluster.members[1].kill();

    let archive = recorded().join(concat!("secret/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    fs::create_dir_all(archive.parent().unwrap()).unwrap();
    tar(&["--create", "--gzip", "--sparse", "--owner=0", "--group=0"], &archive, cluster.dir.path());
}

#[test]
fn the_cluster_continues_and_admits_a_founder_that_has_lost_its_disk() {
    for sample in samples("secret") {
        let (cluster, responses) = Cluster::extract(&sample);
        let mut cluster = with_secret(cluster);
        let expected =
            (responses["cluster"].clone(), true.into(), ["m0", "m1", "m2"].map(String::from).into());
        let check = |cluster: &mut Cluster| {
            for at in 0..3 {
                assert_eq!(cluster.get(at, KEYS), responses["keys"], "member {at}");
                cluster.wait("three voters", |cluster| summary(cluster, at) == expected);
            }
        };
        assert!(responses["cluster"].is_string() && responses["keys"]["node"]["nodes"][1]["key"] == "/log");
        cluster.restart(&[0, 1, 2]);
        check(&mut cluster);

        cluster.members[2].kill();
        fs::remove_dir_all(cluster.path("m2")).unwrap();
        cluster.restart(&[2]);
        check(&mut cluster);
    }
}
