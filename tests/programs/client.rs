//! One program for every kind of [`Client`]: an embedded member, and HTTP to Quorate and to an etcd.

use crate::support::http::Request;
use crate::support::process::{LONG_ELECTION_TIMEOUT, free_port};
use crate::support::single::{Product, Single};
use crate::support::wait::{HANG, eventually, wait_for};
use futures_util::StreamExt as _;
use quorate::{Action, Client, ClientBuilder, Config, Error, Event, Server};
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};

/// Number of events that all servers keep.
const HISTORY: usize = 1000;

/// A TTL whose first renewal is due later than [`HANG`].
pub const LONG: Duration = Duration::from_secs(600);

/// [`use_default_election_timeout`] as a flag.
pub const DEFAULT_ELECTION_FLAG: &str = "--election-timeout=1000";

/// For tests that wait for something that is counted in election timeouts, such as a lost quorum
/// or the shortest TTL of a lease.
pub fn use_default_election_timeout(config: &mut Config) {
    config.election_timeout = Duration::from_secs(1);
}

/// The settings of a client that outlasts a slow machine.
pub fn patient() -> ClientBuilder {
    Client::builder().timeout(HANG).total_timeout(HANG)
}

/// What every client must be able to do.
async fn use_client(client: &Client) -> Result<(), Error> {
    read_and_write(client).await?;
    compare(client).await?;
    list_and_watch(client).await?;
    lose_events(client).await?;
    tokio::try_join!(stay_registered(client), elect_leaders(client))?;
    let leader = client.leader().await?;
    assert_eq!(client.members().await?, [leader]);
    assert!(matches!(client.remove_member(1).await, Err(Error::NotFound(_))));
    Ok(())
}

async fn read_and_write(client: &Client) -> Result<(), Error> {
    assert_eq!(client.get("/none").await, Err(Error::NotFound("/none".to_owned())));
    assert_eq!(client.update("/none", "x").await, Err(Error::NotFound("/none".to_owned())));
    let created = client.create("/dir/key", "ä \"1\"\n").await?;
    assert_eq!(client.create("/dir/key", "2").await, Err(Error::AlreadyExists("/dir/key".to_owned())));
    assert_eq!(client.get("dir//key").await?, created);
    assert_eq!((created.value.as_str(), created.dir, created.ttl), ("ä \"1\"\n", false, None));
    assert_eq!(client.get("/dir/key").allow_stale().await?, created);

    let updated = client.update("/dir/key", "2").ttl(LONG).await?;
    let ttl = updated.ttl.unwrap();
    assert!(ttl <= LONG && ttl + HANG > LONG, "{ttl:?}");
    assert_eq!(updated.created_index, created.created_index);
    assert!(updated.modified_index > created.modified_index);

    assert_eq!(client.get("/dir").await, Err(Error::IsDirectory("/dir".to_owned())));
    assert_eq!(client.delete("/dir").await, Err(Error::IsDirectory("/dir".to_owned())));
    assert!(matches!(client.list("/dir/key").await, Err(Error::NotADirectory(_))));
    assert!(matches!(client.set("/dir/key/below", "x").await, Err(Error::NotADirectory(_))));
    assert_eq!(client.delete("/dir/key").await?.value, "2");
    assert!(client.delete("/dir").recursive().await?.dir);
    assert_eq!(client.list("/dir").await, Err(Error::NotFound("/dir".to_owned())));
    Ok(())
}

async fn compare(client: &Client) -> Result<(), Error> {
    let first = client.set("/cas", "1").await?;
    let second = client.set("/cas", "2").if_index(first.modified_index).await?;
    let changed = |result| assert!(matches!(result, Err(Error::CompareFailed(_))), "{result:?}");
    changed(client.set("/cas", "3").if_index(first.modified_index).await);
    changed(client.set("/cas", "3").if_value("1").await);
    changed(client.set("/cas", "3").if_index(0).await);
    changed(client.delete("/cas").if_index(first.modified_index).await);
    changed(client.delete("/cas").if_value("1").await);
    assert!(matches!(client.set("/cas", "3").if_value("").await, Err(Error::Invalid(_))));
    assert_eq!(client.get("/cas").await?, second);
    let third = client.set("/cas", "3").if_value("2").await?;
    assert_eq!(client.delete("/cas").if_index(third.modified_index).await?, third);
    assert!(matches!(client.set("/cas", "4").if_value("3").await, Err(Error::NotFound(_))));
    Ok(())
}

async fn list_and_watch(client: &Client) -> Result<(), Error> {
    // Without an index, the watch receives all events after it was created.
    let mut new = client.watch("/w").await?;
    for key in ["/w/b", "/w/a/deep", "/w/_hidden"] {
        client.set(key, "1").await?;
    }
    let keys = |listing: quorate::Listing| -> Vec<String> {
        listing.nodes.into_iter().map(|node| node.key).collect()
    };
    let listing = client.list("/w").await?;
    let index = listing.index;
    assert_eq!(keys(listing), ["/w/a", "/w/b"]);
    assert_eq!(keys(client.list("/w").recursive().await?), ["/w/a", "/w/a/deep", "/w/b"]);
    assert_eq!(new.next().await.unwrap()?.node.key, "/w/b");

    client.set("/other", "x").await?;
    client.delete("/w/a").recursive().await?;
    client.set("/w/b", "2").ttl(Duration::from_secs(1)).await?;
    let later = client.watch("/w").after(index).await?;
    let events = wait_for("three events", later.take(3).collect::<Vec<_>>()).await;
    let events = events.into_iter().collect::<Result<Vec<Event>, _>>()?;
    let seen: Vec<_> =
        events.iter().map(|event| (event.action, event.node.key.as_str(), event.is_removal())).collect();
    assert_eq!(
        seen,
        [(Action::Delete, "/w/a", true), (Action::Set, "/w/b", false), (Action::Expire, "/w/b", true)]
    );
    assert_eq!(events[1].prev_node.as_ref().unwrap().value, "1");
    assert_eq!(events[2].prev_node.as_ref().unwrap().value, "2");
    Ok(())
}

async fn lose_events(client: &Client) -> Result<(), Error> {
    let first = client.set("/many", "0").await?;
    let writes = (0..=HISTORY).map(|number| client.set("/many", number.to_string()).into_future());
    let mut writes = futures_util::stream::iter(writes).buffer_unordered(32);
    while let Some(written) = writes.next().await {
        written?;
    }
    let lost = match client.watch("/many").after(first.modified_index).await {
        Ok(mut watch) => watch.next().await.unwrap().map(drop),
        Err(error) => Err(error),
    };
    assert!(matches!(lost, Err(Error::EventsLost(_))), "{lost:?}");
    Ok(())
}

async fn stay_registered(client: &Client) -> Result<(), Error> {
    // The clock of the cluster stops during a pause, so the key does not expire.
    let service = client.keep_alive("/services/web", "10.0.0.7:80", Duration::from_secs(9)).await?;
    let mut events = client.watch("/services").await?;
    let written = client.get("/services/web").await?.modified_index;
    eventually("a renewal", async || client.get("/services/web").await.unwrap().modified_index > written)
        .await;
    assert_eq!(client.get("/services/web").await?.value, "10.0.0.7:80");

    client.delete("/services/web").await?;
    for action in [Action::Delete, Action::Set] {
        let event = wait_for("an event", events.next()).await.unwrap()?;
        assert_eq!(event.action, action, "renewals are not events, and the key is written again");
    }
    service.stop().await?;
    assert!(matches!(client.get("/services/web").await, Err(Error::NotFound(_))));

    // A value that somebody else has written stays.
    let service = client.keep_alive("/services/web", "10.0.0.7:80", LONG).await?;
    client.update("/services/web", "maintenance").await?;
    service.stop().await?;
    assert_eq!(client.get("/services/web").await?.value, "maintenance");

    // The key of a new instance stays when the old one ends.
    let old = client.keep_alive("/services/web", "same", LONG).await?;
    let new = client.keep_alive("/services/web", "same", LONG).await?;
    old.stop().await?;
    assert_eq!(client.get("/services/web").await?.value, "same");
    let mut events = client.watch("/services").await?;
    drop(new);
    let event = wait_for("the deletion", events.next()).await.unwrap()?;
    assert_eq!(event.action, Action::CompareAndDelete);
    Ok(())
}

async fn elect_leaders(client: &Client) -> Result<(), Error> {
    let first = client.campaign("/leader", "first", LONG).await?;
    let mut second = {
        let client = client.clone();
        tokio::spawn(async move { client.campaign("/leader", "second", LONG).await })
    };
    assert!(
        tokio::time::timeout(Duration::from_secs(1), &mut second).await.is_err(),
        "there is only one leader"
    );
    assert!(first.is_held());
    assert_eq!(client.get("/leader").await?.value, "first");

    let token = first.token();
    first.resign().await?;
    let second = wait_for("the next leader", second).await.unwrap()?;
    assert!(second.token() > token);
    assert_eq!(client.get("/leader").await?.value, "second");

    // An operator removes the leader.
    client.delete("/leader").await?;
    wait_for("the lost leadership", second.lost()).await;
    assert!(!second.is_held());

    // The leader notices this long before its next renewal.
    for replaces in [false, true] {
        let leadership = client.campaign("/leader", "third", LONG).await?;
        if replaces {
            client.set("/leader", "third").await?
        } else {
            client.delete("/leader").await?
        };
        wait_for("the lost leadership", leadership.lost()).await;
        leadership.resign().await?;
        assert_eq!(client.get("/leader").await.is_ok(), replaces, "the key of another owner stays");
    }
    Ok(())
}

async fn outlive_the_ttl(client: &Client) -> Result<(), Error> {
    let ttl = Duration::from_secs(4);
    let _service = client.keep_alive("/kept/service", "here", ttl).await?;
    let first = client.campaign("/kept/leader", "first", ttl).await?;
    let mut events = client.watch("/kept").await?;
    tokio::select! {
        event = events.next() => panic!("a key has changed: {event:?}"),
        second = client.campaign("/kept/leader", "second", ttl) => panic!("a second leader: {second:?}"),
        () = tokio::time::sleep(ttl * 3 / 2) => {}
    }
    assert!(first.is_held());
    assert_eq!(client.get("/kept/service").await?.value, "here");
    assert_eq!(client.get("/kept/leader").await?.value, "first");
    Ok(())
}

fn config(name: &str, dir: &Path) -> Config {
    let mut config =
        Config::new(name, dir.join(name)).client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
    config.history_events = HISTORY;
    config.election_timeout = LONG_ELECTION_TIMEOUT;
    config
}

async fn three_members(dir: &Path, adjust: fn(&mut Config)) -> Vec<Server> {
    let cluster = ["m1", "m2", "m3"].map(|name| (name, ("127.0.0.1", free_port())));
    let mut servers = Vec::new();
    for (name, url) in cluster {
        let mut config = config(name, dir).peer_url(url).initial_cluster(cluster);
        adjust(&mut config);
        servers.push(Server::start(config).await.unwrap());
    }
    for server in &servers {
        wait_for("readiness", server.ready()).await.unwrap();
    }
    servers
}

#[tokio::test]
async fn an_embedded_member() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config("m1", dir.path())).await.unwrap();
    wait_for("readiness", server.ready()).await.unwrap();
    use_client(&server.client()).await.unwrap();
    for client in [server.client(), patient().build(server.client_urls()).unwrap()] {
        assert_eq!(client.finish_upgrade().await, Ok(true));
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn quorate_over_http() {
    let server = Single::start(Product::Quorate, &["--history-events=1000"]);
    use_client(&patient().build([&server.client_url]).unwrap()).await.unwrap();
}

#[tokio::test]
#[ignore = "needs etcd 3.4"]
async fn etcd_over_http() {
    let server = Single::start(Product::Etcd, &[]);
    let client = patient().build([&server.client_url]).unwrap();
    use_client(&client).await.unwrap();
    outlive_the_ttl(&client).await.unwrap();
}

#[tokio::test]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_renewals_come_before_the_ttl_ends() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config("m1", dir.path())).await.unwrap();
    let elsewhere = Single::start(Product::Quorate, &[]);
    let clients = [server.client(), patient().build([&elsewhere.client_url]).unwrap()];
    futures_util::future::try_join_all(clients.iter().map(outlive_the_ttl)).await.unwrap();
}

/// Each attempt to create a key that exists is an entry in the log.
#[tokio::test]
async fn a_campaign_needs_only_rights_to_its_key() {
    let server = Single::start(Product::Quorate, &[]);
    let rights = json!({"kv": {"read": ["/leader"], "write": ["/leader"]}});
    for (path, body) in [
        ("/v2/auth/users/root", json!({"user": "root", "password": "password-of-root"})),
        ("/v2/auth/roles/worker", json!({"role": "worker", "permissions": rights})),
        (
            "/v2/auth/users/worker",
            json!({"user": "worker", "password": "password-of-worker", "roles": ["worker"]}),
        ),
        ("/v2/auth/enable", json!({})),
    ] {
        let response = server.connect().request(&Request::new("PUT", path).json(&body)).unwrap();
        assert!(response.status < 300, "{path}: {}", response.text());
    }
    let client = patient().credentials("worker", "password-of-worker").build([&server.client_url]).unwrap();
    let raft_index = || {
        let request = Request::get("/v2/keys/leader")
            .header("Authorization", "Basic d29ya2VyOnBhc3N3b3JkLW9mLXdvcmtlcg==");
        let response = server.connect().request(&request).unwrap();
        response.header("X-Raft-Index").and_then(|index| index.parse::<u64>().ok()).unwrap()
    };

    let first = client.campaign("/leader", "first", LONG).await.unwrap();
    let (started, before) = (Instant::now(), raft_index());
    let mut second = {
        let client = client.clone();
        tokio::spawn(async move { client.campaign("/leader", "second", LONG).await })
    };
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut second).await.is_err());
    let entries = raft_index() - before;
    // The leader records its clock once per second.
    assert!(entries < 9 + started.elapsed().as_secs(), "the second process has written {entries} entries");
    first.resign().await.unwrap();
    let _ = wait_for("the next leader", second).await.unwrap().unwrap();
}

#[tokio::test]
async fn members_are_added_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let mut servers = Vec::new();
    let mut settings = config("m1", dir.path());
    use_default_election_timeout(&mut settings);
    let first = Server::start(settings).await.unwrap();
    wait_for("readiness", first.ready()).await.unwrap();
    let http = patient().build(first.client_urls()).unwrap();
    for (name, client) in [("m2", first.client()), ("m3", http)] {
        let url = format!("http://127.0.0.1:{}", free_port());
        let added = client.add_member([&url]).await.unwrap();
        assert_eq!((added.name.as_str(), &added.peer_urls), ("", &vec![url]));
        let mut config = config(name, dir.path());
        use_default_election_timeout(&mut config);
        config.initial_advertise_peer_urls = vec![added.peer_urls[0].parse().unwrap()];
        config.listen_peer_urls = config.initial_advertise_peer_urls.clone();
        let server = Server::start(config.join(client.members().await.unwrap())).await.unwrap();
        wait_for("readiness", server.ready()).await.unwrap();
        servers.push(server);
    }
    first.client().set("/k", "1").await.unwrap();
    assert_eq!(servers[1].client().get("/k").await.unwrap().value, "1");
    let members = first.client().members().await.unwrap();
    let third = members.iter().find(|member| member.name == "m3").unwrap();
    // The leader counts only voters that it has heard from within an election timeout, which a busy
    // machine may delay.
    eventually("the removal", async || {
        let removed = first.client().remove_member(third.id).await;
        assert!(matches!(removed, Ok(()) | Err(Error::NoQuorum(_))), "{removed:?}");
        removed
    })
    .await;
    assert_eq!(first.client().members().await.unwrap().len(), 2);

    let removed = servers.pop().unwrap();
    wait_for("the end of the member", removed.ended()).await.unwrap();
    assert!(removed.is_removed() && !first.is_removed());
    assert!(removed.client().get("/k").await.unwrap_err().to_string().contains("removed"));
    let address = ("127.0.0.1", removed.client_urls()[0].port());
    eventually("a closed client port", async || std::net::TcpStream::connect(address).is_err()).await;
    removed.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_campaign_that_is_dropped_during_its_write_leaves_no_key() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config("m1", dir.path())).await.unwrap();
    wait_for("readiness", server.ready()).await.unwrap();
    let client = server.client();
    let mut first = Box::pin(client.campaign("/leader", "first", LONG));
    assert!(futures_util::FutureExt::now_or_never(&mut first).is_none());
    // The campaign is not polled again, so it never sees the response.
    eventually("the key", async || client.get("/leader").await).await;
    drop(first);
    let second = wait_for("the next leader", client.campaign("/leader", "second", LONG)).await;
    assert!(second.unwrap().is_held());
}

#[tokio::test]
async fn a_client_outlives_the_only_member_that_it_was_given() {
    let dir = tempfile::tempdir().unwrap();
    let mut servers = three_members(dir.path(), |_| {}).await;
    // Afterwards, this member has applied the announcements of the others.
    servers[0].client().set("/k", "1").await.unwrap();
    let following = patient().build(servers[0].client_urls()).unwrap();
    let fixed = patient().follow_members(false).build(servers[0].client_urls()).unwrap();
    for client in [&fixed, &following] {
        client.get("/k").await.unwrap();
    }
    let last = servers[2].client_urls()[0].as_str();
    eventually("the URLs of the others", async || format!("{following:?}").contains(last)).await;
    servers.remove(0).shutdown().await.unwrap();
    assert_eq!(following.get("/k").await.unwrap().value, "1");
    assert!(matches!(fixed.get("/k").await, Err(Error::Unavailable(_))));
}

#[tokio::test]
async fn no_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut servers = three_members(dir.path(), use_default_election_timeout).await;
    let http = patient().build(servers[0].client_urls()).unwrap();
    let embedded = servers[0].client();
    embedded.set("/k", "1").await.unwrap();
    let leadership = embedded.campaign("/leader", "m1", Duration::from_secs(3)).await.unwrap();
    for server in servers.drain(1..) {
        server.shutdown().await.unwrap();
    }
    wait_for("the lost leadership", leadership.lost()).await;
    for client in [embedded, http] {
        let read = client.get("/k").await;
        assert!(matches!(read, Err(Error::NoQuorum(_))), "{client:?}: {read:?}");
        let write = client.set("/k", "2").await;
        assert!(matches!(write, Err(Error::NoQuorum(_) | Error::MaybeApplied(_))), "{client:?}: {write:?}");
        assert_eq!(client.get("/k").allow_stale().await.unwrap().value, "1");
    }
    let nobody = patient().build([format!("http://127.0.0.1:{}", free_port())]).unwrap();
    assert!(matches!(nobody.set("/k", "1").await, Err(Error::Unavailable(_))));
}
