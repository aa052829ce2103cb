//! What an embedded member, Quorate elsewhere and an etcd do alike.

use super::{LONG, config, start, until, with_default_timeout};
use crate::client::{DEFAULT_ELECTION_FLAG, patient};
use crate::support::process::Process;
use crate::support::single::{Product, Single};
use crate::support::wait::{eventually, wait_for};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use quorate::v3::{self, Keys};
use quorate::{Client, Error};
use rustix::process::Signal;
use std::time::Duration;

async fn as_etcd(client: &Client) -> Result<(), Error> {
    let v3 = client.v3();
    wait_for("the requests", leave_futures_alone(&v3)).await?;
    wait_for("the v2 view", follow_a_directory(client)).await?;
    wait_for("the v3 view", follow_transactions(&v3)).await?;
    wait_for("the own writes", read_own_writes(client)).await?;
    wait_for("the registration", stay_registered(&v3)).await?;
    wait_for("the locks", take_turns(&v3)).await?;
    wait_for("the attempts to lock", try_locks(&v3)).await?;
    wait_for("the nested elections", elect_below_each_other(&v3)).await?;
    wait_for("the extreme TTLs", use_extreme_ttls(client)).await
}

async fn leave_futures_alone(v3: &v3::Client) -> Result<(), Error> {
    // The first one is connecting.
    let mut forgotten: Vec<_> = (0..20).map(|_| v3.range(Keys::all()).into_future()).collect();
    forgotten.retain_mut(|range| range.now_or_never().is_none());
    let ranges = stream::iter(0..40).map(|at| v3.range(Keys::prefix(format!("/{at}/"))).into_future());
    let mut ranges = ranges.buffer_unordered(8);
    while let Some(range) = ranges.next().await {
        assert_eq!(range?.count, v3.range(Keys::prefix("/none/")).await?.count);
    }
    let mut watches = stream::SelectAll::new();
    for _ in 0..6 {
        watches.push(v3.watch("/large/k").await?);
    }
    for _ in 0..4 {
        v3.put("/large/k", vec![1; 300_000]).await?;
    }
    for _ in 0..24 {
        watches.next().await.unwrap()?;
        assert_eq!(v3.range(Keys::prefix("/large/")).await?.count, 1);
    }
    Ok(())
}

async fn follow_a_directory(client: &Client) -> Result<(), Error> {
    let mut view = client.follow("dir/web/").await?;
    let before = view.current();
    for key in ["/dir/web/_hidden", "/dir/web2", "/dir/web/a/1", "/dir/web/a/2", "/dir/web/ab"] {
        client.set(key, "1").await?;
    }
    until(&mut view, |view| view.current().get("/dir/web/ab").is_some()).await;
    assert_eq!((before.len(), view.current().len()), (0, 3));
    assert!(client.follow("/dir/web").await?.current().iter().eq(view.current().iter()));
    client.delete("/dir/web/a").recursive().await?;
    until(&mut view, |view| view.current().iter().map(|node| &node.key).eq(["/dir/web/ab"])).await;

    let elsewhere = client.set("/elsewhere", "1").await?.modified_index;
    eventually("a current view", async || view.current().index() >= elsewhere && !view.is_stale()).await;
    client.delete("/dir/web").recursive().await?;
    until(&mut view, |view| view.current().is_empty()).await;
    Ok(())
}

async fn follow_transactions(v3: &v3::Client) -> Result<(), Error> {
    let mut view = v3.follow(Keys::prefix("/txn/")).await?;
    assert!(view.current().is_empty());
    let write = async {
        for round in 1..=20 {
            let puts = (0..40).map(|at| v3.put(format!("/txn/{at}"), [round]));
            puts.fold(v3.txn(), v3::request::Txn::then).await.unwrap();
        }
    };
    let read = until(&mut view, |view| {
        let values: Vec<u8> = view.current().iter().map(|kv| kv.value[0]).collect();
        assert!(values.is_empty() || values == [values[0]; 40], "{values:?}");
        values.contains(&20)
    });
    tokio::join!(write, read);
    assert!(v3.follow(Keys::prefix("/txn/")).await?.current().iter().eq(view.current().iter()));
    let elsewhere = v3.put("/elsewhere", "1").await?.revision;
    eventually("a current view", async || view.current().revision() >= elsewhere && !view.is_stale()).await;
    Ok(())
}

/// Needs the default election timeout, because a longer one extends the TTL.
async fn stay_registered(v3: &v3::Client) -> Result<(), Error> {
    let found = async || v3.get("/service").await.unwrap().filter(|kv| kv.value == "here");
    let returns = || eventually("the key", async || found().await);
    let service = v3.register("/service", "here", Duration::from_secs(4)).await?;
    v3.revoke(returns().await.lease.unwrap()).await?;
    returns().await;
    v3.delete("/service").await?;
    returns().await;
    v3.put("/service", "wrong").await?;
    returns().await;

    let successor = v3.register("/service", "here", LONG).await?;
    service.stop().await?;
    assert!(found().await.is_some());
    successor.stop().await?;
    assert_eq!(found().await, None);
    std::assert_matches!(v3.register("", "", LONG).await, Err(Error::Invalid(_)));
    Ok(())
}

async fn read_own_writes(client: &Client) -> Result<(), Error> {
    let v3 = client.v3();
    let (old, new) = (client.follow("/own").await?, v3.follow(Keys::prefix("/own/")).await?);
    for value in ["1", "2", "3"] {
        let index = client.set("/own/v2", value).await?.modified_index;
        assert_eq!(old.wait_for(index).await?.get("/own/v2").unwrap().value, value);
        let revision = v3.put("/own/v3", value).await?.revision;
        assert_eq!(new.wait_for(revision).await?.get("/own/v3").unwrap().value, value);
    }

    let index = client.set("/foreign", "").await?.modified_index;
    assert!(old.wait_for(index).await?.index() >= index);
    let revision = v3.put("/foreign", "").await?.revision;
    assert!(new.wait_for(revision).await?.revision() >= revision);
    assert!(new.wait_for(-1).await?.revision() >= revision);
    assert!(tokio::time::timeout(Duration::from_millis(100), new.wait_for(i64::MAX)).await.is_err());
    Ok(())
}

async fn queue_has(v3: &v3::Client, count: u64) {
    eventually("the length of the queue", async || {
        v3.range(Keys::prefix("job/")).await.unwrap().count == count
    })
    .await;
}

async fn take_turns(v3: &v3::Client) -> Result<(), Error> {
    assert_eq!(v3.leader("job").await?, None);
    let mut owner = v3.lock("job", LONG).await?;
    let mut waiting = Vec::new();
    for number in 0..5_u8 {
        let client = v3.clone();
        waiting.push((number, tokio::spawn(async move { client.campaign("job", [number], LONG).await })));
        queue_has(v3, u64::from(number) + 2).await;
    }
    waiting.remove(1).1.abort();
    queue_has(v3, 5).await;
    for (number, next) in waiting {
        let (token, guarded) = (owner.token(), v3.txn().when(owner.is_owner()));
        assert!(guarded.clone().await?.succeeded && owner.is_held() && !next.is_finished());
        drop(owner);
        owner = next.await.unwrap()?;
        assert!(owner.token() > token && !guarded.await?.succeeded);
        assert_eq!(v3.leader("job").await?.unwrap().value[..], [number]);
    }
    // An operator clears the queue.
    let clear = async {
        queue_has(v3, 2).await;
        v3.delete(Keys::prefix("job/")).await
    };
    let (next, _) = tokio::try_join!(v3.lock("job", LONG), clear)?;
    owner.lost().await;
    assert!(!owner.is_held() && v3.txn().when(next.is_owner()).await?.succeeded);
    next.release().await
}

async fn try_locks(v3: &v3::Client) -> Result<(), Error> {
    let attempts = futures_util::future::try_join_all((0..5).map(|_| v3.try_lock("job", LONG))).await?;
    let [owner] = <[_; 1]>::try_from(attempts.into_iter().flatten().collect::<Vec<_>>()).unwrap();
    assert_eq!(v3.range(Keys::prefix("job/")).await?.count, 1, "the others have left the queue");
    assert!(owner.is_held() && v3.try_lock("job", LONG).await?.is_none());
    owner.release().await?;

    // A key with the name of the lock is no owner.
    v3.put("/data", "1").await?;
    v3.try_lock("/data", LONG).await?.unwrap().release().await
}

async fn elect_below_each_other(v3: &v3::Client) -> Result<(), Error> {
    // They fill more than the first two reads.
    let shards = (0..20).map(|shard| v3.campaign(format!("/shards/{shard}"), "shard", LONG));
    let _shards = futures_util::future::try_join_all(shards).await?;
    assert_eq!(v3.leader("/shards").await?, None);

    let parent = v3.campaign("/shards", "parent", LONG).await?;
    assert_eq!(v3.leader("/shards").await?.unwrap().value, "parent");
    // The owner is hidden behind newer keys of other elections too.
    let _later = v3.lock("/shards/later", LONG).await?;
    assert!(v3.try_lock("/shards", LONG).await?.is_none());
    parent.release().await
}

async fn use_extreme_ttls(client: &Client) -> Result<(), Error> {
    assert!(client.set("/forever", "1").ttl(Duration::MAX).await?.ttl.unwrap() > LONG);
    for ttl in [Duration::ZERO, Duration::MAX] {
        client.keep_alive("/ttl/a", "1", ttl).await?.stop().await?;
        client.campaign("/ttl/b", "1", ttl).await?.resign().await?;
        client.v3().register("/ttl/c", "1", ttl).await?.stop().await?;
        client.v3().lock("/ttl/d", ttl).await?.release().await?;
    }
    Ok(())
}

async fn take_turns_with_v2(v2: &Client) -> Result<(), Error> {
    let (v3, moment) = (v2.v3(), Duration::from_millis(300));
    let below = v2.campaign("/above/below", "v2", LONG).await?;
    assert_eq!(v3.leader("/above").await?, None);
    below.resign().await?;

    let first = v2.campaign("/leader", "v2", LONG).await?;
    assert!(v3.try_lock("/leader", LONG).await?.is_none());
    let mut second = Box::pin(v3.campaign("/leader", "v3", LONG));
    assert!(tokio::time::timeout(moment, &mut second).await.is_err());
    assert_eq!(v3.leader("/leader").await?, None);
    first.resign().await?;

    let second = second.await?;
    let mut third = Box::pin(v2.campaign("/leader", "v2", LONG));
    assert!(tokio::time::timeout(moment, &mut third).await.is_err());
    second.release().await?;
    third.await?.resign().await?;

    for name in ["leader", "/leader/", "/a//b", "/a/./b", "/a/_hidden", "/_etcd/l"] {
        let first = v2.campaign(name, "v2", LONG).await?;
        assert!(v3.try_lock(name, LONG).await?.is_none(), "{name}");
        first.resign().await?;

        let second = v3.try_lock(name, LONG).await?.expect(name);
        let mut third = Box::pin(v2.campaign(name, "v2", LONG));
        assert!(tokio::time::timeout(moment, &mut third).await.is_err(), "{name}");
        second.release().await?;
        third.await?.resign().await?;
    }

    // An operator clears the v3 lock.
    let leadership = v2.campaign("leader", "v2", LONG).await?;
    v3.delete(Keys::prefix("leader/")).await?;
    leadership.lost().await;
    leadership.resign().await
}

async fn as_quorate(client: &Client) -> Result<(), Error> {
    take_turns_with_v2(client).await?;
    let invalid = |result: Result<(), Error>| std::assert_matches!(result, Err(Error::Invalid(_)));
    invalid(client.set("/large", "x".repeat(1_600_000)).await.map(drop));
    invalid(client.set("/large", "%".repeat(600_000)).await.map(drop));
    invalid(client.add_member(["127.0.0.1:1"]).await.map(drop));
    invalid(client.update_member(client.leader().await?.id, ["127.0.0.1:1"]).await);
    invalid(client.new_discovery_url(0).await.map(drop));
    std::assert_matches!(client.promote_member(1).await, Err(Error::NotFound(_)));

    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let url = client.new_discovery_url(1).await?;
    let founder = start(with_default_timeout(config(dirs[0].path())).discovery(&url)).await;
    let mut second = with_default_timeout(config(dirs[1].path())).discovery(&url).without_client_port();
    "second".clone_into(&mut second.name);
    let standby = start(second).await;
    let learner =
        async || founder.client().members().await.unwrap().into_iter().find(|member| member.learner);
    standby.client().promote_member(learner().await.unwrap().id).await?;
    eventually("a healthy voter", async || learner().await.is_none() && standby.health().is_ok()).await;
    invalid(standby.client().new_discovery_url(3).await.map(drop));

    let file = dirs[2].path().join("backup");
    invalid(client.backup(file.join("none")).await);
    let saved = client.v3().put("saved", "old").await?.revision;
    drop(client.backup(&file).now_or_never());
    client.backup(&file).await?;
    for expected in ["old", "new"] {
        let restored = start(config(dirs[2].path()).restore(&file)).await;
        let put = restored.client().v3().put("saved", "new").with_previous().await?;
        assert!(put.revision > saved && put.previous.unwrap().value == expected);
        restored.shutdown().await.unwrap();
    }
    let unused = format!("http://127.0.0.1:{}", crate::support::process::free_port());
    assert_eq!(client.add_member([format!("{unused}/")]).await?.peer_urls, [unused]);
    Ok(())
}

#[tokio::test]
async fn an_embedded_member() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(with_default_timeout(config(dir.path()))).await;
    as_etcd(&server.client()).await.unwrap();
    wait_for("all calls", as_quorate(&server.client())).await.unwrap();
}

#[tokio::test]
async fn quorate_elsewhere() {
    let server = Single::start(Product::Quorate, &[DEFAULT_ELECTION_FLAG]);
    let client = Client::builder().timeout(Duration::MAX).total_timeout(Duration::MAX);
    let client = client.build([&server.client_url]).unwrap();
    as_etcd(&client).await.unwrap();
    wait_for("all calls", as_quorate(&client)).await.unwrap();
}

#[tokio::test]
#[ignore = "needs etcd 3.4"]
async fn an_etcd() {
    let server = Single::start(Product::Etcd, &[]);
    as_etcd(&patient().build([&server.client_url]).unwrap()).await.unwrap();
}

/// These commands of etcd's `etcdctl` use the package `concurrency`.
#[tokio::test]
#[ignore = "needs ETCD_V3_DIR"]
async fn the_go_client_waits_in_the_same_queue() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(with_default_timeout(config(dir.path()))).await;
    let (v3, etcdctl) = (server.client().v3(), std::env::var("ETCD_V3_DIR").unwrap() + "/etcdctl");
    let go = |arguments: &[&str]| {
        let command = [&[&etcdctl, "--endpoints", server.client_urls()[0].as_str()], arguments].concat();
        let mut process = Process::new(command, dir.path().join(arguments.concat()));
        process.start().unwrap();
        process
    };
    for (arguments, value) in [(&["lock", "job"][..], ""), (&["elect", "job", "go"], "go")] {
        let first = v3.campaign("job", "rust", LONG).await.unwrap();
        let (second, observer) = (go(arguments), go(&["elect", "--listen", "job"]));
        queue_has(&v3, 2).await;
        let mut third = Box::pin(v3.lock("job", LONG));
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut third).await.is_err());
        eventually("the observer", async || observer.log_text().contains("rust")).await;
        assert!(!second.log_text().contains("job/"));
        first.release().await.unwrap();
        eventually("the next owner", async || second.log_text().contains("job/")).await;
        assert_eq!(v3.leader("job").await.unwrap().unwrap().value, value);
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut third).await.is_err());
        second.signal(Signal::TERM);
        wait_for("the lock", third).await.unwrap().release().await.unwrap();
    }
}
