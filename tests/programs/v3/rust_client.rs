//! One program for every kind of `quorate::v3::Client`: an embedded member, and gRPC to Quorate and to an etcd.

use super::client::{Client as Admin, prefix, with};
use crate::client::{DEFAULT_ELECTION_FLAG, LONG, patient};
use crate::support::certificates::Authority;
use crate::support::http::Connection;
use crate::support::member::{Member, new_members, start_all};
use crate::support::process::free_port;
use crate::support::wait::{HANG, eventually, wait_for};
use futures_util::future::try_join_all;
use quorate::v3::{Bytes, Client, Compare, Event, Is, KeyValue, Keys, LeaseId, OpResult, Watch};
use quorate::{ClientBuilder, Config, Error, Server};
use rustix::process::Signal;
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::timeout;

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// What every client must be able to do. The short lease needs the default election timeout.
async fn use_client(v3: &Client) -> Result<(), Error> {
    v3.delete(Keys::all()).await?;
    read_and_write(v3).await?;
    read_ranges(v3).await?;
    run_transactions(v3).await?;
    watch_and_compact(v3).await?;
    use_leases(v3).await
}

fn keys(kvs: &[KeyValue]) -> Vec<&[u8]> {
    kvs.iter().map(|kv| &kv.key[..]).collect()
}

async fn next(watch: &mut Watch) -> Result<Event, Error> {
    wait_for("an event", watch.next()).await.expect("the watch has not ended")
}

async fn read_and_write(v3: &Client) -> Result<(), Error> {
    let (key, value) = (b"\0bytes\xff", b"\xff\0\x80");
    assert_eq!(v3.get(key).await?, None);
    let created = v3.put(key, value).with_previous().await?;
    let first = v3.get(key).await?.unwrap();
    assert_eq!((&first.key[..], &first.value[..], created.previous), (&key[..], &value[..], None));
    assert_eq!((first.create_revision, first.mod_revision), (created.revision, created.revision));
    assert_eq!((first.version, first.lease), (1, None));

    let updated = v3.put(key, "").with_previous().await?;
    assert_eq!((updated.revision, updated.previous), (created.revision + 1, Some(first)));
    let second = v3.range(key).allow_stale().await?.kvs;
    assert_eq!((second[0].version, second[0].value.len()), (2, 0));
    let deleted = v3.delete(key).with_previous().await?;
    assert_eq!((deleted.revision, deleted.deleted, deleted.previous), (updated.revision + 1, 1, second));
    assert_eq!(v3.delete(key).await?.deleted, 0);

    assert_eq!(v3.put("", "x").await, Err(Error::Invalid("key is not provided".to_owned())));
    for bytes in [1_700_000, 3_000_000] {
        let refused = v3.put("/large", vec![0; bytes]).await;
        assert!(matches!(refused, Err(Error::Invalid(_))), "{bytes}: {refused:?}");
    }
    Ok(())
}

async fn read_ranges(v3: &Client) -> Result<(), Error> {
    let all: [&[u8]; 7] = [b"\0", b"/r/a", b"/r/a\0", b"/r/b", b"/r/\xff", b"/r0", b"\xff\xff"];
    for key in all {
        v3.put(key, "1").await?;
    }
    for (range, expected) in [
        (Keys::all(), &all[..]),
        (Keys::prefix(""), &all[..]),
        (Keys::prefix("/r/"), &all[1..5]),
        (Keys::prefix(b"/r/\xff"), &all[4..5]),
        (Keys::prefix(b"\xff"), &all[6..]),
        (Keys::starting_at("/r0"), &all[5..]),
        (Keys::between("", "/r/b"), &all[..3]),
        (Keys::between("/r/a", ""), &[][..]),
        (Keys::between("/r/a", "\0"), &[][..]),
        (Keys::between("", ""), &[][..]),
        (Keys::from("/r/a"), &all[1..2]),
    ] {
        assert_eq!(keys(&v3.range(range.clone()).await?.kvs), expected, "{range:?}");
    }
    let range = v3.range(Keys::prefix("/r/"));
    let limited = range.clone().limit(1).keys_only().await?;
    assert_eq!((keys(&limited.kvs), limited.count, limited.more), (vec![all[1]], 4, true));
    assert!(limited.kvs[0].value.is_empty());
    let counted = range.clone().count_only().await?;
    assert_eq!((counted.count, counted.kvs.len()), (4, 0));

    let before = range.clone().await?;
    let (mut pages, mut paged) = (range.clone().pages(1), Vec::new());
    while let Some(page) = pages.next().await? {
        assert_eq!((page.revision, page.kvs.len()), (before.revision, 1));
        paged.extend(page.kvs);
        v3.delete(Keys::all()).await?;
    }
    assert_eq!(paged, before.kvs, "later pages do not see the delete");
    assert_eq!(range.clone().at_revision(before.revision).await?, before);
    assert!(matches!(range.at_revision(i64::MAX).await, Err(Error::Invalid(_))));
    Ok(())
}

async fn run_transactions(v3: &Client) -> Result<(), Error> {
    let created = v3.put("/t/a", "1").await?.revision;
    let modified = v3.put("/t/a", "5").await?.revision;
    for (compare, expected) in [
        (Compare::exists("/t/a"), true),
        (Compare::exists(Keys::prefix("/none/")), false),
        (Compare::absent("/t/b"), true),
        (Compare::absent(Keys::prefix("/t/")), false),
        (Compare::value("/t/a", Is::Equal("5")), true),
        (Compare::value("/t/a", Is::Less("6")), true),
        (Compare::value("/t/a", Is::Greater("6")), false),
        (Compare::value("/t/b", Is::NotEqual("5")), false),
        (Compare::version("/t/a", Is::Equal(2)), true),
        (Compare::create_revision("/t/a", Is::Equal(created)), true),
        (Compare::mod_revision("/t/a", Is::Equal(modified)), true),
        (Compare::mod_revision("/t/a", Is::NotEqual(modified)), false),
        (Compare::lease("/t/a", Is::Equal(None)), true),
        (Compare::lease("/t/a", Is::Equal(Some(LeaseId(7)))), false),
    ] {
        assert_eq!(v3.txn().when(compare.clone()).await?.succeeded, expected, "{compare:?}");
    }
    let nested = v3.txn().when(Compare::exists("/t/none")).otherwise(v3.put("/t/b", "moved"));
    let txn = v3.txn().when(Compare::exists("/t/a")).then(v3.delete("/t/a")).then(nested);
    let txn = txn.otherwise(v3.range(Keys::prefix("/t/")));

    let done = txn.clone().await?;
    let [OpResult::Delete(deleted), OpResult::Txn(nested)] = &done.results[..] else { panic!("{done:?}") };
    assert_eq!((done.succeeded, done.revision, deleted.deleted), (true, modified + 1, 1));
    assert_eq!((nested.succeeded, nested.revision), (false, done.revision));
    assert!(matches!(&nested.results[..], [OpResult::Put(put)] if put.revision == done.revision));

    let late = txn.await?;
    let [OpResult::Range(found)] = &late.results[..] else { panic!("{late:?}") };
    assert_eq!(
        (late.succeeded, found.revision, keys(&found.kvs)),
        (false, done.revision, vec![&b"/t/b"[..]])
    );
    let twice = v3.txn().then(v3.put("/t/b", "1")).then(v3.put("/t/b", "2")).await;
    assert!(matches!(twice, Err(Error::Invalid(_))), "{twice:?}");
    Ok(())
}

async fn watch_and_compact(v3: &Client) -> Result<(), Error> {
    let old = v3.put("/w/old", "1").await?.revision;
    let mut new = v3.watch(Keys::prefix("/w/")).await?;
    v3.put("/other", "x").await?;
    let both = v3.txn().then(v3.put("/w/a", "1")).then(v3.put("/w/b", "2")).await?.revision;
    for (key, reached) in [("/w/a", both - 1), ("/w/b", both)] {
        let event = next(&mut new).await?;
        assert_eq!((event.is_removal(), event.kv.mod_revision, new.revision()), (false, both, reached));
        assert_eq!((event.kv.key, event.previous), (Bytes::from(key), None));
    }
    assert_eq!(next(&mut v3.watch("/w/old").after(old - 1).await?).await?.kv.mod_revision, old);

    // These events are ready at the same time.
    let mut unread = v3.watch("/unread").await?;
    try_join_all((0..20).map(|_| v3.put("/unread", "1").into_future())).await?;
    for version in 1..=20 {
        assert_eq!(next(&mut unread).await?.kv.version, version);
    }
    v3.delete("/unread").await?;

    // This revision needs several messages, and is larger than the default limit of gRPC.
    try_join_all((0..5).map(|at| v3.put(format!("/large/{at}"), vec![at; 1 << 20]).into_future())).await?;
    assert_eq!(v3.range(Keys::prefix("/large/")).await?.kvs.len(), 5);
    let mut large = v3.watch(Keys::prefix("/large/")).with_previous().await?;
    let removed = v3.delete(Keys::prefix("/large/")).await?.revision;
    for at in 0..5 {
        let event = next(&mut large).await?;
        assert!(event.is_removal() && event.previous.unwrap().value == vec![at; 1 << 20]);
        assert_eq!(large.revision() == removed, at == 4);
    }

    v3.compact(both).await?;
    assert_eq!(v3.compact(both).await, Err(Error::Compacted));
    assert_eq!(v3.range("/w/old").at_revision(old).await, Err(Error::Compacted));
    let mut late = v3.watch("/w/old").after(old - 1).await?;
    assert!(matches!(next(&mut late).await, Err(Error::EventsLost(_))));
    assert_eq!(late.next().await, None);
    assert!(matches!(v3.watch(Keys::between("b", "a")).await, Err(Error::Invalid(_))));
    Ok(())
}

async fn use_leases(v3: &Client) -> Result<(), Error> {
    let mut events = v3.watch(Keys::prefix("/l/")).await?;
    let kept = v3.grant(Duration::from_millis(599_500)).await?;
    assert_eq!(kept.ttl, LONG);
    for key in ["/l/b", "/l/a", "/l/expiring"] {
        // The clock of the cluster stops during a pause, so the short lease lasts until the put.
        let lease = if key == "/l/expiring" { v3.grant(Duration::from_secs(5)).await? } else { kept };
        v3.put(key, "1").lease(lease.id).await?;
        assert_eq!(next(&mut events).await?.kv.lease, Some(lease.id));
    }
    let expired = next(&mut events).await?;
    assert!(expired.is_removal() && expired.kv.key == "/l/expiring", "{expired:?}");
    assert_eq!(v3.renew(kept.id).await?, kept.ttl);
    assert!((Duration::from_secs(1)..=kept.ttl).contains(&v3.time_to_live(kept.id).await?));
    assert_eq!(v3.lease_keys(kept.id).await?, ["/l/a", "/l/b"]);

    v3.revoke(kept.id).await?;
    assert_eq!(v3.range(Keys::prefix("/l/")).await?.count, 0);
    let gone = Error::NotFound("the lease".to_owned());
    assert_eq!(wait_for("the end of the renewals", v3.keep_alive(kept)).await, gone);
    assert_eq!(v3.renew(kept.id).await.unwrap_err(), gone);
    assert_eq!(v3.time_to_live(kept.id).await.unwrap_err(), gone);
    assert_eq!(v3.revoke(kept.id).await.unwrap_err(), gone);
    assert_eq!(v3.put("/l/a", "1").lease(kept.id).await.unwrap_err(), gone);
    Ok(())
}

async fn keep_a_lease_alive(v3: &Client) -> Result<(), Error> {
    let lease = v3.grant(Duration::from_secs(4)).await?;
    let mut keeper = Box::pin(v3.keep_alive(lease));
    let ended = timeout(lease.ttl * 3 / 2, &mut keeper).await;
    assert!(ended.is_err(), "{ended:?}");
    // This fails if the lease has expired.
    v3.revoke(lease.id).await?;
    assert_eq!(wait_for("the end of the renewals", keeper).await, Error::NotFound("the lease".to_owned()));
    Ok(())
}

/// Turns authentication on. `ann` may use the keys below `/ann/`. Returns the client of root.
async fn add_users(address: SocketAddr) -> Admin {
    let mut admin = Admin::connect(address).await;
    for name in ["root", "ann"] {
        admin.ok("UserAdd", json!({"name": name, "password": "pw"})).await;
        admin.ok("RoleAdd", json!({"name": name})).await;
        admin.ok("UserGrantRole", json!({"user": name, "role": name})).await;
    }
    let right = with(prefix("/ann/"), json!({"permType": "READWRITE"}));
    admin.ok("RoleGrantPermission", json!({"name": "ann", "perm": right})).await;
    admin.ok("AuthEnable", json!({})).await;
    let login = admin.ok("Authenticate", json!({"name": "root", "password": "pw"})).await;
    admin.metadata = vec![("token", login["token"].as_str().unwrap().to_owned())];
    admin
}

/// Members that run Quorate or etcd.
struct Members {
    all: Vec<Member>,
    urls: Vec<String>,
    _dir: TempDir,
}

impl Members {
    /// Returns when a client with these settings can read at each member.
    async fn start(
        program: &str,
        size: usize,
        scheme: &str,
        extra: &[String],
        client: ClientBuilder,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut all = new_members(program, dir.path(), size);
        for member in &mut all {
            member.client_url = format!("{scheme}://{}", member.address);
        }
        start_all(&mut all, &extra.iter().map(String::as_str).collect::<Vec<_>>());
        let urls: Vec<_> = all.iter().map(|member| member.client_url.clone()).collect();
        for (url, member) in urls.iter().zip(&all) {
            let v3 = client.clone().follow_members(false).build([url]).unwrap().v3();
            eventually("a read", async || {
                v3.get("ready").await.map_err(|error| (error, member.process.log_tail()))
            })
            .await;
        }
        Self { all, urls, _dir: dir }
    }

    async fn plain(program: &str, size: usize) -> Self {
        Self::start(program, size, "http", &[DEFAULT_ELECTION_FLAG.to_owned()], patient()).await
    }

    async fn leader(&self) -> usize {
        eventually("a leader", async || {
            for (at, member) in self.all.iter().enumerate() {
                let status = Admin::connect(member.address).await.ok("Status", json!({})).await;
                if status["leader"] == status["header"]["member_id"] {
                    return Some(at);
                }
            }
            None
        })
        .await
    }
}

/// Repeats a write until it is confirmed.
async fn put_surely(v3: &Client, key: &str) -> i64 {
    let put = async || v3.put(key, "x").await.inspect_err(|error| assert!(error.is_transient(), "{error}"));
    Box::pin(eventually("a confirmed write", put)).await.revision
}

async fn without_tls(program: &str) {
    let members = Members::plain(program, 1).await;
    let v3 = patient().build(&members.urls).unwrap().v3();
    use_client(&v3).await.unwrap();

    // The member has no watches that the program has dropped, although the connection is still open.
    let metrics = || Connection::new(members.all[0].address).get("/metrics").unwrap().text();
    eventually("no watchers", async || metrics().contains("\netcd_debugging_mvcc_watcher_total 0\n")).await;
    // Watches that nobody reads do not block other calls.
    let unread = try_join_all((0..8).map(|_| v3.watch("/unread").into_future())).await.unwrap();
    for _ in 0..3 {
        v3.put("/unread", vec![0; 1 << 20]).await.unwrap();
    }
    for mut watch in unread {
        assert_eq!(next(&mut watch).await.unwrap().kv.version, 1);
    }

    // A write goes to the next member if the first is certainly down.
    let nobody = format!("http://127.0.0.1:{}", free_port());
    let second = patient().follow_members(false).build([&nobody, &members.urls[0]]);
    second.unwrap().v3().put("/k", "1").await.unwrap();
    let down = patient().build([nobody]).unwrap().v3().put("/k", "1").await;
    assert!(matches!(down, Err(Error::Unavailable(_))), "{down:?}");
}

async fn with_tls(program: &str) {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    authority.issue("member", 1, &["127.0.0.1"]);
    authority.issue("app", 2, &[]);
    Authority::new(dir.path(), "other");
    let read = |name: &str| std::fs::read(dir.path().join(name)).unwrap();
    let files = [("cert-file", "member.crt"), ("key-file", "member.key"), ("trusted-ca-file", "ca.crt")];
    let mut extra =
        files.map(|(flag, name)| format!("--{flag}={}", dir.path().join(name).display())).to_vec();
    extra.extend(["--client-cert-auth", DEFAULT_ELECTION_FLAG].map(str::to_owned));
    let anonymous = patient().ca_pem(read("ca.crt"));
    let certified = anonymous.clone().identity_pem(read("app.crt"), read("app.key"));
    let members = Members::start(program, 1, "https", &extra, certified.clone()).await;
    let url = &members.urls[0];
    use_client(&certified.clone().build([url]).unwrap().v3()).await.unwrap();

    for (client, url, hint) in [
        (anonymous, url.clone(), "certificate"),
        (certified.clone().ca_pem(read("other.crt")), url.clone(), "unknown authority"),
        (certified, url.replace("https", "http"), "https://"),
    ] {
        let refused = client.build([url]).unwrap().v3().put("/k", "1").await;
        assert!(matches!(&refused, Err(Error::Unavailable(text)) if text.contains(hint)), "{refused:?}");
    }
}

async fn with_users(program: &str) {
    let short_tokens = ["--auth-token-ttl=3", DEFAULT_ELECTION_FLAG].map(str::to_owned);
    let members = Members::start(program, 1, "http", &short_tokens, patient()).await;
    let client = |user: &str, password: &str| {
        let builder = patient().follow_members(false).credentials(user, password);
        builder.build(&members.urls).unwrap().v3()
    };
    // These log in before there are users.
    let (root, ann, watcher) = (client("root", "pw"), client("ann", "pw"), client("ann", "pw"));
    root.put("/secret", "1").await.unwrap();
    ann.put("/ann/k", "1").await.unwrap();
    add_users(members.all[0].address).await;
    let revision = ann.put("/ann/k", "2").await.unwrap().revision;
    watcher.get("/ann/k").await.unwrap();

    let guest = patient().build(&members.urls).unwrap().v3();
    for denied in [
        ann.get("/secret").await.map(drop),
        ann.watch("/secret").after(revision).await.map(drop),
        guest.put("/ann/k", "3").await.map(drop),
        client("ann", "wrong").put("/ann/k", "3").await.map(drop),
    ] {
        assert!(matches!(denied, Err(Error::PermissionDenied(_))), "{denied:?}");
    }
    // This waits for a lease that lasts longer than the other tokens.
    use_client(&root).await.unwrap();
    let revision = ann.put("/ann/k", "4").await.unwrap().revision;
    let mut watch = watcher.watch("/ann/k").after(revision - 1).await.unwrap();
    assert_eq!(next(&mut watch).await.unwrap().kv.value, "4");
}

async fn with_a_killed_leader(program: &str) {
    let mut members = Members::plain(program, 3).await;
    let leader = members.leader().await;
    let v3 = patient().build([&members.urls[leader]]).unwrap().v3();
    let mut idle = v3.watch("/idle").await.unwrap();
    let compacted = [put_surely(&v3, "/other").await, put_surely(&v3, "/other").await][1];
    eventually("progress, and the URLs of all members", async || {
        assert!(timeout(Duration::from_millis(50), idle.next()).await.is_err(), "{idle:?}");
        idle.revision() >= compacted && members.urls.iter().all(|url| format!("{v3:?}").contains(url))
    })
    .await;
    v3.compact(compacted).await.unwrap();

    let mut busy = v3.watch("/busy").await.unwrap();
    let write = async || {
        for _ in 0..30 {
            put_surely(&v3, "/busy").await;
        }
    };
    let mut versions = Vec::new();
    let kill = async {
        for _ in 0..20 {
            versions.push(next(&mut busy).await.unwrap().kv.version);
        }
        members.all[leader].process.kill();
    };
    tokio::join!(write(), write(), kill);
    let last = put_surely(&v3, "/busy").await;
    while busy.revision() < last {
        versions.push(next(&mut busy).await.unwrap().kv.version);
    }
    assert!(versions.len() > 60 && versions.iter().copied().eq((1..).take(versions.len())), "{versions:?}");
    put_surely(&v3, "/idle").await;
    assert_eq!(next(&mut idle).await.unwrap().kv.version, 1);
    use_client(&v3).await.unwrap();

    // Without a quorum, only stale reads work, and a lease is lost.
    let lease = v3.grant(Duration::from_secs(2)).await.unwrap();
    members.all[(leader + 1) % 3].process.kill();
    let lost = wait_for("the lost lease", v3.keep_alive(lease)).await;
    assert!(matches!(lost, Error::NoQuorum(_) | Error::Unavailable(_) | Error::NotFound(_)), "{lost:?}");
    assert_eq!(v3.range("/w/old").allow_stale().await.unwrap().count, 1);
}

async fn with_a_frozen_member(program: &str) {
    let members = Members::start(program, 3, "http", &[], patient()).await;
    let leader = members.leader().await;
    let follower = (leader + 1) % 3;
    let urls = [&members.urls[follower], &members.urls[leader]];
    // The default timeout for one member ends the calls to the frozen one.
    let client =
        || quorate::Client::builder().total_timeout(HANG).follow_members(false).build(urls).unwrap().v3();
    let (writer, reader) = (client(), client());
    writer.get("/once").await.unwrap();
    let mut watch = reader.watch("/later").await.unwrap();
    members.all[follower].process.signal(Signal::STOP);
    let stat = format!("/proc/{}/stat", members.all[follower].process.pid().unwrap());
    eventually("a frozen process", async || std::fs::read_to_string(&stat).unwrap().contains(") T ")).await;

    let new = client();
    let (sent, read, unsent) = tokio::join!(
        writer.put("/once", "1").into_future(),
        reader.get("/once"),
        new.put("/later", "1").into_future()
    );
    assert!(matches!(sent, Err(Error::MaybeApplied(_))), "{sent:?}");
    assert_eq!(read, Ok(None), "a read goes to the next member");
    assert_eq!(writer.get("/once").await, Ok(None), "the write was not sent again");
    assert_eq!(next(&mut watch).await.unwrap().kv.mod_revision, unsent.unwrap().revision);
}

#[tokio::test]
async fn an_embedded_member() {
    let dir = tempfile::tempdir().unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let config = Config::new("m1", dir.path()).client_url(("127.0.0.1", address.port()));
    let server = Server::start(config.peer_url(("127.0.0.1", 0))).await.unwrap();
    let (v2, v3) = (server.client(), server.client().v3());
    let mut watch = v3.watch("/both").await.unwrap();

    // The program that embeds a member needs no credentials, whatever happens to the users.
    let admin = add_users(address).await;
    v2.set("/both", "from v2").await.unwrap();
    assert_eq!(next(&mut watch).await.unwrap().kv.value, "from v2");
    admin.ok("UserChangePassword", json!({"name": "root", "password": "new"})).await;
    v3.put("/both", "from v3").await.unwrap();
    assert_eq!(next(&mut watch).await.unwrap().kv.value, "from v3");
    assert_eq!(v2.delete("/both").await.unwrap().value, "from v3");
    assert!(next(&mut watch).await.unwrap().is_removal());
    drop(watch);
    use_client(&v3).await.unwrap();

    let mut watch = v3.watch("/both").await.unwrap();
    server.shutdown().await.unwrap();
    assert!(matches!(next(&mut watch).await, Err(Error::Unavailable(_))));
    assert!(matches!(v3.get("/both").await, Err(Error::Unavailable(_))));
}

#[tokio::test]
async fn a_watch_ends_with_the_right_of_its_user() {
    let members = Members::plain(QUORATE, 1).await;
    let admin = add_users(members.all[0].address).await;
    let client = |user| patient().credentials(user, "pw").build(&members.urls).unwrap().v3();
    let mut watch = client("ann").watch(Keys::prefix("/ann/")).await.unwrap();
    admin.ok("UserRevokeRole", json!({"name": "ann", "role": "ann"})).await;
    client("root").put("/ann/k", "secret").await.unwrap();
    assert!(matches!(next(&mut watch).await, Err(Error::PermissionDenied(_))));
}

#[tokio::test]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_a_lease_is_kept_alive() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new("m1", dir.path()).client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
    let server = Server::start(config).await.unwrap();
    wait_for("readiness", server.ready()).await.unwrap();
    let clients = [server.client().v3(), patient().build(server.client_urls()).unwrap().v3()];
    try_join_all(clients.iter().map(keep_a_lease_alive)).await.unwrap();
}

#[tokio::test]
#[ignore = "needs ETCD_V3_DIR"]
async fn a_lease_of_etcd_is_kept_alive() {
    let etcd = super::conformance::Etcd::start().await;
    keep_a_lease_alive(&patient().build([format!("http://{}", etcd.address)]).unwrap().v3()).await.unwrap();
}

/// Defines each test for Quorate and for etcd.
macro_rules! for_both {
    ($($test:ident),*) => {
        mod quorate_over_grpc {$(
            #[tokio::test]
            async fn $test() {
                Box::pin(super::$test(super::QUORATE)).await;
            }
        )*}
        mod etcd_over_grpc {$(
            #[tokio::test]
            #[ignore = "needs ETCD_V3_DIR"]
            async fn $test() {
                let dir = std::env::var("ETCD_V3_DIR").expect("ETCD_V3_DIR contains etcd");
                Box::pin(super::$test(&format!("{dir}/etcd"))).await;
            }
        )*}
    };
}

for_both!(without_tls, with_tls, with_users, with_a_killed_leader, with_a_frozen_member);
