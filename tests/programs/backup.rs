//! `quorate backup`, `quorate check` and `quorate restore` with a cluster under load.

use crate::support::cluster::{Cluster, configs};
use crate::support::http::{Connection, Request};
use crate::support::process::flags;
use crate::support::single::{Product, Single};
use crate::support::wait::{HANG_FLAG, eventually};
use quorate::internals::member::Handle;
use quorate::internals::member::{Consistency, WatchRequest};
use quorate::internals::store::{Command as Write, Key};
use quorate::{Config, Server};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Runs `quorate`. Returns its output, or its error message.
async fn quorate(args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(args);
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn etcdctl_command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    command.args(["--timeout", HANG_FLAG, "--total-timeout", HANG_FLAG]);
    command
}

async fn restore(file: &str, config: &Config, members: &[Config]) -> Result<String, String> {
    let member = |config: &Config| format!("{}={}", config.name, config.initial_advertise_peer_urls[0]);
    let initial_cluster = members.iter().map(member).collect::<Vec<_>>().join(",");
    let (client, peer) = (&config.listen_client_urls[0], &config.listen_peer_urls[0]);
    let data_dir = config.data_dir();
    let flags = flags(&config.name, &data_dir, client.as_str(), peer.as_str(), &initial_cluster);
    let mut args = vec!["restore", file];
    args.extend(flags.iter().map(String::as_str));
    quorate(&args).await
}

async fn value(handle: &Handle, key: &str) -> Option<Vec<u8>> {
    let node = handle.get(key).await.ok()?;
    node.value().map(<[u8]>::to_vec)
}

/// Sets `/pair/a` and then `/pair/b` to the same number, again and again.
fn write_pairs(handle: Handle, stop: Arc<AtomicBool>) -> tokio::task::JoinHandle<()> {
    tokio::spawn(async move {
        for number in 0_u64.. {
            for key in ["/pair/a", "/pair/b"] {
                handle.set(key, number.to_string(), None).await.unwrap();
            }
            if stop.load(Ordering::Relaxed) {
                return;
            }
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_continues_from_a_backup_of_a_cluster_under_load() {
    const BINARY: &[u8] = &[0, 159, 146, 150];
    let old = Cluster::start(3).await;
    let handle = old.handle(0);
    handle.set("/_hidden/key", "hidden", None).await.unwrap();
    handle.set("/lasts", "long", Some(Duration::from_mins(150))).await.unwrap();
    let binary = Write::Set {
        key: Key::parse(b"/binary"),
        value: BINARY.into(),
        dir: false,
        ttl: None,
        refresh: false,
    };
    handle.write(binary).await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let writer = write_pairs(handle.clone(), Arc::clone(&stop));
    eventually("the first pair", async || handle.get("/pair/b").await.is_ok()).await;

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.gz");
    let file = file.to_str().unwrap();
    let endpoints = format!("http://127.0.0.1:1,{}", old.members[1].config.advertise_client_urls[0]);
    // On a slow machine this key expires before the backup, and only `/lasts` has a TTL in it.
    handle.set("/expires", "soon", Some(Duration::from_secs(3))).await.unwrap();
    let acknowledged = handle.set("/last", "acknowledged before", None).await.unwrap().index;
    quorate(&["backup", "--endpoints", &endpoints, "--out", file]).await.unwrap();
    stop.store(true, Ordering::Relaxed);
    writer.await.unwrap();
    let last_index = handle.summary().index;

    let summary = quorate(&["check", file]).await.unwrap();
    assert!(summary.contains(&format!("{:x}", old.id)), "{summary}");
    let keys = quorate(&["check", file, "--json"]).await.unwrap();
    let keys: Vec<serde_json::Value> = keys.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let binary = keys.iter().find(|node| node["key"] == "/binary").unwrap();
    assert_eq!(binary["valueBase64"], "AJ+Slg==");

    let by_etcdctl = dir.path().join("daily");
    let mut etcdctl = etcdctl_command();
    etcdctl.args(["--endpoints", &endpoints, "backup", "--data-dir", "/var/lib/etcd", "--backup-dir"]);
    let status = etcdctl.arg(&by_etcdctl).status().unwrap();
    assert!(status.success());
    assert!(quorate(&["check", by_etcdctl.to_str().unwrap()]).await.is_ok());

    let members = configs(dir.path(), 3);
    for config in &members {
        restore(file, config, &members).await.unwrap();
    }
    let refused = restore(file, &members[0], &members).await.unwrap_err();
    assert!(refused.contains("use an empty directory"), "{refused}");
    let started = members.iter().map(|config| Server::start(config.clone()));
    let started: Vec<Server> = futures_util::future::try_join_all(started).await.unwrap();
    let restored = started[2].handle();
    assert_ne!(restored.status().cluster_id, old.id);
    assert_eq!(value(&restored, "/last").await.unwrap(), b"acknowledged before");
    assert_eq!(value(&restored, "/_hidden/key").await.unwrap(), b"hidden");
    assert_eq!(value(&restored, "/binary").await.unwrap(), BINARY);
    let number = |value: Option<Vec<u8>>| String::from_utf8(value.unwrap()).unwrap().parse::<u64>().unwrap();
    let a = number(value(&restored, "/pair/a").await);
    let b = number(value(&restored, "/pair/b").await);
    assert!(a == b || a == b + 1, "the backup is not the state of one moment: {a}, {b}");

    // Indexes never go back, and a watcher of the old cluster learns that it missed events.
    assert!(restored.set("/new", "1", None).await.unwrap().index > last_index);
    let since = acknowledged + 1;
    let watch = WatchRequest { key: Key::root(), recursive: true, stream: true, since };
    assert_eq!(restored.watch(watch).err().map(|error| error.code as u16), Some(401));
    assert!(restored.get("/lasts").await.unwrap().deadline().is_some());
    eventually("the end of the short TTL", async || {
        let view = restored.read(Consistency::Linearizable).await.unwrap();
        view.store.get(&Key::parse(b"/expires")).is_err()
    })
    .await;
    for server in started {
        server.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_backups_are_rejected_and_leave_no_data_directory() {
    let cluster = Cluster::start(1).await;
    for number in 0..200 {
        let value = format!("{number}").repeat(500);
        cluster.handle(0).set(&format!("/{number}"), value, None).await.unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let url = cluster.members[0].config.advertise_client_urls[0].to_string();
    quorate(&["backup", "--endpoints", &url, "--out", &path("good")]).await.unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], cluster.members[0].config.listen_client_urls[0].port()));
    let download = move || Connection::new(address).get("/v2/backup").unwrap().body;
    let raw = tokio::task::spawn_blocking(download).await.unwrap();
    let compressed = std::fs::read(path("good")).unwrap();
    std::fs::write(path("raw"), &raw).unwrap();
    quorate(&["check", &path("raw")]).await.unwrap();

    let config = &configs(dir.path(), 1)[0];
    let cut = |bytes: &[u8], length: usize| bytes[..length].to_vec();
    let flip = |bytes: &[u8], at: usize| {
        let mut bytes = bytes.to_vec();
        bytes[at] ^= 0x10;
        bytes
    };
    let newer = [b"quorate backup 2\n", &raw[17..]].concat();
    let damaged = [
        (vec![], "is not a backup"),
        (b"{\"some\": \"json\", \"of\": \"another program\"}".to_vec(), "is not a backup"),
        (newer, "newer version"),
        (cut(&compressed, compressed.len() - 1), "damaged"),
        (cut(&compressed, compressed.len() / 2), "damaged"),
        (flip(&compressed, compressed.len() / 2), "damaged"),
        (cut(&raw, 17), "damaged"),
        (cut(&raw, raw.len() - 1), "damaged"),
        (cut(&raw, raw.len() / 2), "damaged"),
        (flip(&raw, raw.len() / 2), "damaged"),
        (flip(&raw, 18), "damaged"),
        ([&raw[..], b"more"].concat(), "damaged"),
    ];
    for (at, (bytes, expected)) in damaged.into_iter().enumerate() {
        std::fs::write(path("bad"), bytes).unwrap();
        let error = restore(&path("bad"), config, std::slice::from_ref(config)).await.unwrap_err();
        assert!(error.contains(expected), "{at}: {error}");
        assert!(quorate(&["check", &path("bad")]).await.is_err());
        assert!(!Path::new(&config.data_dir()).exists(), "{at}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_needs_a_quorum_unless_it_is_local() {
    // A member notices a lost quorum after an election timeout.
    let mut cluster = Cluster::start_with(2, |config| config.election_timeout = Duration::from_secs(1)).await;
    eventually("a write", async || cluster.handle(0).set("/k", "v", None).await.map(drop)).await;
    cluster.stop(1).await;
    eventually("the loss of the leader", async || cluster.handle(0).status().condition.leader == 0).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.gz").to_str().unwrap().to_owned();
    let url = cluster.members[0].config.advertise_client_urls[0].to_string();
    let error = quorate(&["backup", "--endpoints", &url, "--out", &file]).await.unwrap_err();
    assert!(["no leader", "--local", "quorate recover"].iter().all(|text| error.contains(text)), "{error}");
    assert!(!Path::new(&file).exists());
    quorate(&["backup", "--endpoints", &url, "--out", &file, "--local"]).await.unwrap();
    assert!(quorate(&["check", &file, "--json"]).await.unwrap().contains("\"/k\""));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_of_a_stopped_member_can_be_saved() {
    let mut cluster = Cluster::start(1).await;
    cluster.handle(0).set("/k", "v", None).await.unwrap();
    let data_dir = cluster.members[0].config.data_dir();
    let data_dir = data_dir.to_str().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.gz").to_str().unwrap().to_owned();
    let error = quorate(&["backup", "--data-dir", data_dir, "--out", &file]).await.unwrap_err();
    assert!(error.contains("in use"), "{error}");
    cluster.stop(0).await;
    quorate(&["backup", "--data-dir", data_dir, "--out", &file]).await.unwrap();
    let expected = quorate(&["check", &file, "--json"]).await.unwrap();
    assert!(expected.contains("\"/k\""), "{expected}");

    // As in jobs that were written for etcd.
    let by_etcdctl = dir.path().join("daily");
    let mut etcdctl = etcdctl_command();
    etcdctl.args(["--endpoints", "http://127.0.0.1:1", "backup", "--data-dir", data_dir, "--backup-dir"]);
    assert!(etcdctl.arg(&by_etcdctl).status().unwrap().success());
    assert_eq!(quorate(&["check", by_etcdctl.to_str().unwrap(), "--json"]).await.unwrap(), expected);
    cluster.start_again(0).await;
    cluster.check("the backups").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_saves_the_cluster_of_the_data_directory() {
    let [mut own, other] = [(); 2].map(|()| Single::start(Product::Quorate, &[]));
    own.connect().put("/v2/keys/own%E2%80%AE", "value=1").unwrap();
    let user = serde_json::json!({"user": "ann", "password": "password-of-ann"});
    own.connect().request(&Request::new("PUT", "/v2/auth/users/ann").json(&user)).unwrap();
    let backup = async |options: &[&str], data_dir: &Path, message: &str| {
        let dir = tempfile::tempdir().unwrap();
        let mut etcdctl = etcdctl_command();
        etcdctl
            .args(options)
            .args(["backup", "--data-dir"])
            .arg(data_dir)
            .arg("--backup-dir")
            .arg(dir.path());
        let output = etcdctl.output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
        let keys = quorate(&["check", "--json", dir.path().to_str().unwrap()]).await;
        assert_eq!(keys.is_ok(), output.status.success());
        keys.ok().map(|keys| keys.contains(r#""/own\u202e""#))
    };
    let elsewhere = ["--endpoints", other.client_url.as_str()];
    // This comes first: it shows that the directory names its member, so no default endpoint is asked.
    assert_eq!(backup(&elsewhere, &own.data_dir, "but the data directory in").await, Some(true));
    assert_eq!(backup(&[], &own.data_dir, "lacks 1 users").await, Some(true));
    assert_eq!(backup(&[], &own.data_dir.join("typo"), "no data directory").await, None);
    own.process.kill();
    assert_eq!(backup(&elsewhere, &own.data_dir, "Saved the state in").await, Some(true));
}
