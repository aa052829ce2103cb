//! The start and the end of a member.

use super::{LONG, config, start, with_default_timeout};
use crate::client::{patient, use_default_election_timeout};
use crate::support::cluster::{Cluster, configs};
use crate::support::process::free_port;
use crate::support::wait::{eventually, wait_for};
use futures_util::FutureExt as _;
use quorate::config::HttpUrl;
use quorate::v3::Keys;
use quorate::{Client, Error, Server, StartError, StopCause};
use std::time::Duration;

#[tokio::test]
async fn a_start_that_has_failed_or_was_cancelled_can_be_repeated_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let registry = start(config(dir.path())).await;
    let own = config(&dir.path().join("own"))
        .client_url(("127.0.0.1", free_port()))
        .peer_url(("127.0.0.1", free_port()));
    for _ in 0..3 {
        let unknown = format!("{}/{:032}", registry.client_urls()[0], 1);
        let failed = Server::start(own.clone().discovery(unknown)).await;
        std::assert_matches!(failed, Err(StartError::Discovery(_)));
        let failed = Server::start(own.clone().restore("/dev/null")).await;
        std::assert_matches!(failed, Err(StartError::Backup(_)));
    }
    let waiting = own.clone().discovery(registry.client().new_discovery_url(3).await.unwrap());
    assert!(tokio::time::timeout(Duration::from_millis(300), Server::start(waiting)).await.is_err());
    for millis in [0, 1, 5, 20, 300] {
        let mut cancelled = Box::pin(Server::start(own.clone()));
        if let Some(started) = (&mut cancelled).now_or_never() {
            started.unwrap().shutdown().await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(millis)).await;
        drop(cancelled);
        start(own.clone()).await.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_shutdown_completes_the_releases_of_dropped_guards_and_futures() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..6 {
        let server = start(config(dir.path()).without_client_port()).await;
        let (v2, v3) = (server.client(), server.client().v3());
        assert_eq!(v3.range(Keys::all()).await.unwrap().kvs, []);
        let guards = tokio::try_join!(
            v2.keep_alive("/a", "", LONG),
            v2.campaign("/b", "", LONG),
            v3.register("/c", "", LONG),
            v3.lock("/d", LONG)
        );
        drop(guards.unwrap());
        assert!(v2.keep_alive("/e", "", LONG).now_or_never().is_none());
        server.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_shutdown_deletes_registrations_and_candidates_and_waits_for_owners() {
    let dir = tempfile::tempdir().unwrap();
    // The shutdown waits for the owners for three election timeouts.
    let settings = config(dir.path()).without_client_port();
    let server = start(settings.clone()).await;
    let (v2, v3) = (server.client(), server.client().v3());
    let keys = async |v3: &quorate::v3::Client| v3.range(Keys::all()).await.unwrap().kvs;
    let _services = tokio::try_join!(v2.keep_alive("/a", "", LONG), v3.register("/b", "", LONG)).unwrap();
    let (leadership, lock) = tokio::try_join!(v2.campaign("/c", "", LONG), v3.lock("/d", LONG)).unwrap();

    let shutdown = async {
        eventually("the candidate", async || keys(&v3).await.len() == 5).await;
        server.shutdown().await.unwrap();
    };
    let program = async {
        let waited = v3.lock("/d", LONG).await;
        std::assert_matches!(waited, Err(Error::Stopped(_)));
        tokio::join!(leadership.lost(), lock.lost());
        eventually("the deletions", async || keys(&v3).await.len() == 2).await;
        assert!(v3.txn().when(lock.is_owner()).await.unwrap().succeeded && v2.get("/c").await.is_ok());
        std::assert_matches!(v3.register("/e", "", LONG).await, Err(Error::Stopped(_)));
        drop((leadership, lock));
    };
    wait_for("the shutdown", async { tokio::join!(shutdown, program) }).await;
    assert_eq!(keys(&start(settings).await.client().v3()).await, []);
}

/// Lets the member end while all kinds of calls wait.
pub async fn expect_end(client: &Client, cause: StopCause, end: impl Future<Output = ()>) {
    let v3 = client.v3();
    let (leadership, lock) = tokio::try_join!(client.campaign("/a", "", LONG), v3.lock("/b", LONG)).unwrap();
    let (mut old, mut new) = tokio::try_join!(client.follow("/c"), v3.follow("/c")).unwrap();
    let end = async {
        eventually("the candidate", async || v3.range(Keys::prefix("/b/")).await.unwrap().count == 2).await;
        end.await;
        tokio::join!(leadership.lost(), lock.lost());
        while old.changed().await.is_ok() || new.changed().await.is_ok() {}
    };
    let (a, b, ()) = wait_for("the end of all calls", async {
        tokio::join!(client.campaign("/a", "", LONG), v3.lock("/b", LONG), end)
    })
    .await;
    let waited = new.wait_for(i64::MAX).await.map(drop);
    for result in [a.map(drop), b.map(drop), old.changed().await, new.changed().await, waited] {
        std::assert_matches!(&result, Err(Error::Stopped(end)) if end.cause() == cause);
    }
    assert!(!leadership.is_held() && !lock.is_held() && old.is_stale() && new.is_stale());
    for result in [
        client.leader().await.map(drop),
        client.get("/a").allow_stale().await.map(drop),
        client.set("/k", "").await.map(drop),
        v3.put("/k", "").await.map(drop),
    ] {
        std::assert_matches!(result, Err(Error::Unavailable(_)));
    }
}

#[tokio::test]
async fn waiting_calls_end_with_a_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    // The owners keep their locks, so the shutdown takes three election timeouts.
    let server = start(with_default_timeout(config(dir.path()))).await;
    wait_for(
        "the shutdown",
        expect_end(&server.client(), StopCause::Shutdown, async { server.shutdown().await.unwrap() }),
    )
    .await;
}

#[tokio::test]
async fn waiting_calls_end_with_a_removal() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 3).into_iter().map(with_default_timeout);
    let servers = futures_util::future::join_all(configs.map(start)).await;
    let id = servers[0].handle().status().id;
    let removal = eventually("the removal", async || {
        servers[1].client().remove_member(id).await.is_ok() || servers[0].is_removed()
    });
    wait_for("the removal", expect_end(&servers[0].client(), StopCause::Removed, removal)).await;
    assert_eq!(servers[0].ready().await.unwrap_err().cause(), StopCause::Removed);
}

#[tokio::test]
async fn errors_of_a_start_name_the_fields_of_the_config() {
    let dir = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut hasty = config(dir.path());
    hasty.election_timeout = hasty.heartbeat_interval;
    assert!(hasty.validate().unwrap_err().to_string().starts_with("`Config::election_timeout`"));
    let Err(StartError::Config(cause)) = Server::start(hasty).await else { panic!("another result") };
    assert!(cause.to_string().starts_with("`Config::election_timeout`"), "{cause}");

    let mut keyless = config(dir.path()).client_url("https://127.0.0.1:0".parse::<HttpUrl>().unwrap());
    keyless.client_tls.cert = Some("cert.pem".into());
    let in_use = config(dir.path()).peer_url(taken.local_addr().unwrap());
    let saved = tempfile::tempdir().unwrap();
    let server = start(config(&dir.path().join("source"))).await;
    server.client().backup(saved.path().join("data")).await.unwrap();
    let mut inside = config(dir.path());
    inside.data_dir = Some(dir.path().join("source/data/member"));
    let mut strict = config(&dir.path().join("strict"));
    (strict.strict_config, strict.cors) = (true, vec!["-name".to_owned()]);
    let own = ("127.0.0.1", crate::support::process::free_port());
    let mut joining = config(&dir.path().join("joining")).peer_url(own).initial_cluster([("guest", own)]);
    joining.initial_cluster_state = quorate::config::ClusterState::Existing;
    let mut restoring = joining.clone().restore(saved.path().join("data"));
    restoring.data_dir = Some(dir.path().join("restoring"));
    let guessable = config(&dir.path().join("guessable")).cluster_secret("short");
    for (config, expected) in [
        (guessable, "`openssl rand -hex 32` prints a new one"),
        (restoring, "needs a `Config::initial_cluster`"),
        (config(saved.path()), "pass this file to `Config::restore`"),
        (strict, "`Config::strict_config` allows no warnings: `Config::cors` \"-name\" can never match"),
        (joining, "`Config::initial_cluster` names no other member"),
        (inside, "correct `Config::data_dir`, or move them there"),
        (keyless, "`Config::client_tls.cert` needs `Config::client_tls.key`"),
        (in_use, "choose another address with `Config::peer_url` or `Config::listen_peer_urls`"),
        (config(saved.path()), "`Config::data_dir` must name a directory"),
    ] {
        let message = Server::start(config).await.unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[tokio::test]
async fn the_causes_of_a_failed_start_name_fields_and_calls() {
    let dir = tempfile::tempdir().unwrap();
    let registry = start(config(dir.path())).await;
    let unknown = format!("{}/{:032}", registry.client_urls()[0], 1);
    let lost = config(&dir.path().join("lost")).peer_url(("127.0.0.1", free_port())).discovery(unknown);
    let error = wait_for("a refusal", Server::start(lost)).await.unwrap_err();
    let StartError::Discovery(cause) = error else { panic!("{error}") };
    for expected in ["`Config::peers` finds the members", "get a token with `Client::new_discovery_url`"] {
        assert!(cause.to_string().contains(expected), "{cause}");
    }

    registry.shutdown().await.unwrap();
    std::fs::write(dir.path().join("data/member/identity"), "damaged").unwrap();
    let error = Server::start(config(dir.path())).await.unwrap_err();
    let StartError::Storage(cause) = error else { panic!("{error}") };
    assert!(cause.to_string().contains("`Config::force_new_cluster` starts a copy"), "{cause}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_without_a_quorum_names_the_call_that_recovers_the_cluster() {
    let mut cluster = Cluster::start_with(3, use_default_election_timeout).await;
    let dir = tempfile::tempdir().unwrap();
    let urls = cluster.members.iter().flat_map(|member| member.server.as_ref().unwrap().client_urls());
    let client = Client::new(urls).unwrap();
    cluster.stop(1).await;
    cluster.stop(2).await;
    let names_call = |error: Error| error.to_string().contains("see `Server::recover`");
    eventually("the advice", async || client.backup(dir.path().join("backup")).await.is_err_and(names_call))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_lost_its_data_names_the_calls_that_replace_it() {
    let mut cluster = Cluster::start(3).await;
    wait_for("readiness", cluster.members[0].server.as_ref().unwrap().ready()).await.unwrap();
    cluster.stop(0).await;
    let config = cluster.members[0].config.clone();
    std::fs::remove_dir_all(config.data_dir()).unwrap();

    let error =
        wait_for("the end of the member", Server::start(config).await.unwrap().ended()).await.unwrap_err();
    assert_eq!(error.cause(), StopCause::LostData);
    assert!(
        error.to_string().contains("If its data is lost, remove it with `Client::remove_member`"),
        "{error}"
    );
}

#[tokio::test]
async fn the_limits_follow_the_memory_setting() {
    let dir = tempfile::tempdir().unwrap();
    assert!(config(dir.path()).memory_bytes(256).validate().is_err());
    let server = start(config(dir.path()).memory_bytes(256 << 20)).await;
    assert!(server.metrics().await.contains("\netcd_server_quota_backend_bytes 16777216\n"));
    let mut written = 0;
    while server.client().v3().put([1, written], vec![0; 1 << 20]).await.is_ok() {
        written += 1;
        assert!(written < 32);
    }
    let names_field = |text: &str| text.contains("increase `Config::quota_backend_bytes`");
    eventually(
        "the alarm",
        async || matches!(server.health(), Err(Error::NoSpace(text)) if names_field(&text)),
    )
    .await;
}

#[tokio::test]
async fn extreme_settings_cause_no_panic() {
    for (time, number) in [(Duration::MAX, u64::MAX), (Duration::ZERO, 1)] {
        let dir = tempfile::tempdir().unwrap();
        let mut c = config(dir.path()).memory_bytes(u64::MAX);
        [c.auth_token_ttl, c.grpc_keepalive_interval, c.grpc_keepalive_timeout, c.watch_progress_interval] =
            [time; 4];
        [c.snapshot_count, c.log_bytes_min, c.log_bytes_max] = [number; 3];
        [c.history_events, c.history_bytes, c.v3_history_bytes, c.max_txn_ops] = [number as usize; 4];
        c.max_connections_per_address = Some(u32::MAX);
        c.max_streams = u32::MAX;
        c.quota_backend_bytes = i64::MAX;
        let server = start(c).await;
        for client in [server.client(), patient().build(server.client_urls()).unwrap()] {
            let _watches =
                (client.watch("/k").after(u64::MAX).await, client.v3().watch("/k").after(i64::MAX).await);
            client.v3().put("/k", "v").await.unwrap();
            assert_eq!(
                client.v3().range("/k").limit(usize::MAX).at_revision(i64::MIN).await.unwrap().count,
                1
            );
            assert!(client.v3().grant(Duration::MAX).await.is_err());
        }
        server.shutdown().await.unwrap();
    }
}

#[test]
fn debug_shows_no_secret() {
    let config = config("dir".as_ref()).discovery("https://ann:secret@host/0123456789secret");
    let builder = Client::builder().credentials("ann", "secret").identity_pem("", "secret");
    let client = builder.clone().build(["http://ann:secret@host"]).unwrap();
    let shown = format!("{config:?} {builder:?} {client:?} {:?}", client.v3());
    assert!(shown.contains("guest") && shown.contains("host") && !shown.contains("secret"), "{shown}");
}

#[tokio::test]
async fn a_supervisor_can_run_in_a_task() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = tokio::spawn(async move {
        let server = start(config(dir.path())).await;
        let (v2, v3) = (server.client(), server.client().v3());
        let (mut old, mut new) = (v2.follow("/s").await?, v3.follow("/s/1").await?);
        let service = v3.register("/s/1", v2.new_discovery_url(3).await?, LONG).await?;
        tokio::try_join!(old.changed(), new.changed(), v2.backup(dir.path().join("backup")))?;
        let lock = v3.lock("/l", LONG).await?;
        tokio::select! {
            () = lock.lost() => panic!("the lock was lost"),
            ended = server.ended() => panic!("{ended:?}"),
            metrics = server.metrics() => assert!(metrics.contains("\netcd_server_has_leader 1\n")),
        }
        tokio::try_join!(lock.release(), service.stop())?;
        server.shutdown().await.map_err(Error::Stopped)
    });
    wait_for("the supervisor", supervisor).await.unwrap().unwrap();
}
