//! Requests to an embedded member that run in the future of the program.

use super::{config, start, with_default_timeout};
use crate::support::cluster::configs;
use crate::support::wait::{eventually, wait_for};
use futures_util::FutureExt as _;
use quorate::Error;
use quorate::v3::{Compare, Keys, OpResult};

#[tokio::test]
async fn forgotten_requests_block_no_others() -> Result<(), Error> {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    let (v3, large) = (server.client().v3(), vec![1; 1 << 20]);
    v3.put("/large", &large).await?;
    // Each kind needs more than all shares of the program: of the core, of threads, or of memory.
    let requests = || {
        [
            v3.put("/large", &large).into_future().map(|result| result.map(drop)).boxed(),
            v3.put("/small", "").into_future().map(|result| result.map(drop)).boxed(),
            v3.range("/large").into_future().map(|result| result.map(drop)).boxed(),
            v3.range(Keys::all()).into_future().map(|result| result.map(drop)).boxed(),
            v3.delete(Keys::prefix("/none/")).into_future().map(|result| result.map(drop)).boxed(),
            (v3.txn().when(Compare::exists(Keys::all())).then(v3.put("/small", "")).into_future())
                .map(|result| result.map(drop))
                .boxed(),
        ]
    };
    let mut forgotten: Vec<_> = (0..10).flat_map(|_| requests()).collect();
    // Some requests take their share only after the first wait.
    for _ in 0..3 {
        forgotten.retain_mut(|request| request.now_or_never().is_none());
        for request in requests() {
            wait_for("a new request", request).await?;
        }
    }
    for request in forgotten {
        wait_for("a forgotten request", request).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_loop_of_local_reads_lets_other_tasks_run() -> Result<(), Error> {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    let client = server.client();
    client.v3().put("/k", "").await?;
    for is_v2 in [false, true] {
        let other = tokio::spawn(async {});
        for _ in 0..1000 {
            if is_v2 {
                client.get("/k").allow_stale().await?;
            } else {
                client.v3().range("/k").allow_stale().await?;
            }
        }
        assert!(other.is_finished());
    }
    Ok(())
}

#[tokio::test]
async fn a_short_read_returns_the_same_as_the_service() -> Result<(), Error> {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    let v3 = server.client().v3();
    let first = v3.put("/dir/k", "old").await?.revision;
    for key in ["/dir/k", "/dir/_hidden", "flat"] {
        v3.put(key, "new").await?;
    }
    let keys = ["/dir/k", "/dir/_hidden", "flat", "/dir", "/missing", ""].map(Keys::from);
    for keys in keys.into_iter().chain([Keys::prefix("/dir/")]) {
        let range = || v3.range(keys.clone());
        for read in
            [range(), range().keys_only(), range().count_only(), range().limit(1), range().at_revision(first)]
        {
            let served = v3.txn().then(read.clone()).await.map(|mut txn| txn.results.remove(0));
            for short in [read.clone().allow_stale(), read.clone()] {
                assert_eq!(short.await.map(OpResult::Range).ok(), served.clone().ok(), "{read:?}");
            }
            assert_eq!(read.clone().allow_stale().await, read.clone().await, "{read:?}");
        }
    }
    server.shutdown().await.unwrap();
    assert!(matches!(v3.range("flat").allow_stale().await, Err(Error::Unavailable(_))));
    Ok(())
}

/// The readers share requests to the core, and none may get the answer to an earlier one.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_reads_see_the_writes_of_another_member() -> Result<(), Error> {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 3).into_iter().map(quorate::Config::without_client_port);
    let servers = futures_util::future::join_all(configs.map(start)).await;
    let mut tasks = tokio::task::JoinSet::new();
    for task in 0..30 {
        let (writer, reader) = (servers[task % 3].client().v3(), servers[(task + 1) % 3].client().v3());
        tasks.spawn(async move {
            for _ in 0..20 {
                let written = writer.put(format!("/{task}"), "").await.unwrap();
                let read = reader.get(format!("/{task}")).await.unwrap();
                assert!(read.is_some_and(|kv| kv.mod_revision >= written.revision));
            }
        });
    }
    wait_for("all tasks", tasks.join_all()).await;
    assert_eq!(
        wait_for("the count", servers[0].client().v3().range(Keys::all()).count_only()).await?.count,
        30
    );
    Ok(())
}

/// It cannot know whether the others have stopped, or have elected a leader and changed the key.
#[tokio::test]
async fn a_leader_without_its_followers_answers_only_stale_reads() -> Result<(), Error> {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 3).into_iter().map(with_default_timeout);
    let mut servers = futures_util::future::join_all(configs.map(start)).await;
    eventually("a write", async || servers[0].client().set("/k", "old").await).await;
    let leads = |server: &quorate::Server| server.handle().status().is_leader();
    let at = eventually("a leader", async || servers.iter().position(leads)).await;
    let (leader, followers) = (servers.remove(at), servers);
    let client = leader.client();
    eventually("a read", async || client.get("/k").await).await;
    for follower in futures_util::future::join_all(followers.into_iter().map(quorate::Server::shutdown)).await
    {
        follower.unwrap();
    }
    let v3 = client.v3();
    let (by_v2, by_v3) = tokio::join!(client.get("/k").into_future(), v3.get("/k"));
    assert!(by_v2.is_err() && by_v3.is_err(), "{by_v2:?} {by_v3:?}");
    assert_eq!(v3.range("/k").allow_stale().await?.count, 1);
    Ok(())
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_child_of_the_program_inherits_no_file_of_the_member() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    server.client().set("/k", "v").await.unwrap();
    let listed = std::process::Command::new("ls").args(["-l", "/proc/self/fd"]).output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let is_ours = |line: &&str| {
        line.contains(dir.path().to_str().unwrap()) || line.contains("socket:") || line.contains("[event")
    };
    assert!(listed.contains("pipe:"), "{listed}");
    assert_eq!(listed.lines().find(is_ours), None);
}
