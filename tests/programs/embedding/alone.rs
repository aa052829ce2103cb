//! Tests that need a process of their own: for a faulty disk, or to see its global state.

use super::lifecycle::expect_end;
use super::{LONG, config, start, with_default_timeout};
use crate::support::process::free_port;
use crate::support::wait::{eventually, wait_for};
use futures_util::FutureExt as _;
use quorate::{Error, Server, StopCause};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Runs the calling test again with `faulty_disk.c`. In that process, returns its control file.
fn in_own_process(test: &str) -> Option<PathBuf> {
    if let Some(control) = std::env::var_os("FAULTY_DISK") {
        return Some(control.into());
    }
    let dir = tempfile::tempdir().unwrap();
    let (source, library) =
        (concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/support/faulty_disk.c"), dir.path().join("disk.so"));
    assert!(
        Command::new("cc")
            .args(["-shared", "-fPIC", source, "-ldl", "-o"])
            .arg(&library)
            .status()
            .unwrap()
            .success()
    );
    let mut again = Command::new(std::env::current_exe().unwrap());
    again.arg(test).env("LD_PRELOAD", library).env("FAULTY_DISK", dir.path().join("faults"));
    let output = String::from_utf8(again.output().unwrap().stdout).unwrap();
    assert!(output.contains("ok. 1 passed"), "{output}");
    None
}

#[tokio::test]
async fn a_failed_disk_is_visible_and_spares_the_host() {
    let Some(faults) = in_own_process("a_failed_disk_is_visible_and_spares_the_host") else { return };
    let config =
        with_default_timeout(config(faults.parent().unwrap())).client_url(("127.0.0.1", free_port()));
    let server = start(config.clone()).await;
    let fail = async {
        fs::write(&faults, "sync 5 0 /member/log/").unwrap();
        assert!(server.client().set("/k", "v").await.is_err());
        std::assert_matches!(server.health(), Err(Error::Stopped(_)));
    };
    wait_for("the end of all calls", expect_end(&server.client(), StopCause::Disk, fail)).await;
    for _ in 0..20 {
        assert_eq!(server.ready().await, server.ended().await);
    }
    eventually("a closed client port", async || {
        std::net::TcpStream::connect(("127.0.0.1", server.client_urls()[0].port())).is_err()
    })
    .await;
    assert_eq!(server.shutdown().await.unwrap_err().cause(), StopCause::Disk);

    // Only this thread ends the hang, so the start must not block it.
    fs::write(&faults, "sync 0 100000 /member/\nread 0 100000 /member/").unwrap();
    let mut starting = Server::start(config).boxed();
    assert!(tokio::time::timeout(Duration::from_millis(500), &mut starting).await.is_err());
    fs::remove_file(&faults).unwrap();
    let server = wait_for("the start", starting).await.unwrap();
    eventually("health", async || server.health().is_ok()).await;
    assert!(server.client().get("/a").await.is_ok());
}

/// Writes the log of the whole process to a file.
fn log_to(file: &Path) {
    let lines = tracing_subscriber::fmt().with_writer(std::sync::Mutex::new(fs::File::create(file).unwrap()));
    tracing::subscriber::set_global_default(lines.finish()).unwrap();
}

#[tokio::test]
async fn a_v2_leader_warns_of_a_v3_owner_with_its_name() {
    let Some(file) = in_own_process("a_v2_leader_warns_of_a_v3_owner_with_its_name") else { return };
    let log = file.with_file_name("log");
    log_to(&log);
    let server = start(config(file.parent().unwrap())).await;
    let (v2, v3) = (server.client(), server.client().v3());
    let _leadership = v2.campaign("/a", "", LONG).await.unwrap();
    // etcd's client for Go does this.
    let lease = v3.grant(LONG).await.unwrap().id;
    v3.put(format!("/a/{:x}", lease.0), "").lease(lease).await.unwrap();
    eventually("the warning", async || fs::read_to_string(&log).unwrap().contains(" /a has two owners"))
        .await;
}

#[tokio::test]
async fn members_name_themselves_and_install_no_provider() {
    let Some(file) = in_own_process("members_name_themselves_and_install_no_provider") else { return };
    let log = file.with_file_name("log");
    log_to(&log);
    // The last member tries to transfer its leadership for an election timeout.
    let mut settings = with_default_timeout(config(&file.with_file_name("first")));
    settings.snapshot_count = 2;
    let first = start(settings).await;
    let mut second =
        with_default_timeout(config(&file.with_file_name("second"))).peer_url(("127.0.0.1", free_port()));
    "second".clone_into(&mut second.name);
    first.client().add_member([second.listen_peer_urls[0].as_str()]).await.unwrap();
    start(second.join(first.client().members().await.unwrap())).await.shutdown().await.unwrap();
    first.shutdown().await.unwrap();

    assert!(rustls::crypto::CryptoProvider::get_default().is_none());
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains("member{name=\"guest\"}") && log.contains("member{name=\"second\"}"), "{log}");
    assert_eq!(log.lines().find(|line| !line.contains("member{name=")), None);
}
