//! The handle of `Server::spawn`, from before the start until after the end.

use super::lifecycle::expect_end;
use super::{LONG, config, start, until, with_default_timeout};
use crate::support::process::free_port;
use crate::support::wait::{eventually, wait_for};
use futures_util::future::try_join_all;
use quorate::v3::Keys;
use quorate::{Config, Error, LeaveError, RecoverError, Server, ServerHandle, StartKind, StopCause, View};
use std::path::Path;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

/// Three members with a list and a secret.
fn listed(dir: &Path) -> [Config; 3] {
    let list = ["a", "b", "c"].map(|name| (name, ("127.0.0.1", free_port())));
    list.map(|(name, address)| {
        let config = Config::new(name, dir.join(name)).peer_url(address).initial_cluster(list);
        config.cluster_secret("0123456789abcdef".repeat(4)).without_client_port()
    })
}

async fn spawn_ready(config: Config) -> ServerHandle {
    let member = Server::spawn(config);
    wait_for("readiness", member.ready()).await.unwrap();
    member
}

/// Passes connections from one port to another. Aborting the task closes the port and the connections.
async fn relay(from: u16, to: u16) -> JoinHandle<()> {
    let listener = TcpListener::bind(("127.0.0.1", from)).await.unwrap();
    tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut caller, _)) = listener.accept().await {
            connections.spawn(async move {
                tokio::io::copy_bidirectional(&mut caller, &mut TcpStream::connect(("127.0.0.1", to)).await?)
                    .await
            });
        }
    })
}

#[tokio::test]
async fn a_handle_says_what_its_start_waits_for_and_can_end_it() {
    let dir = tempfile::tempdir().unwrap();
    let [first, ..] = listed(dir.path());
    // The second round needs the same port and directory.
    for _ in 0..2 {
        let member = Server::spawn(first.clone());
        let names_others = |text: &str| text.contains("needs all machines of the list");
        eventually("the reason", async || member.waits_for().is_some_and(|text| names_others(&text))).await;
        std::assert_matches!(member.health(), Err(Error::Unavailable(text)) if names_others(&text));
        assert_eq!((member.start_kind(), member.metrics().await), (None, String::new()));
        std::assert_matches!(member.plan_recovery().await, Err(RecoverError::Refused(_)));
        let (v3, clone) = (member.client().v3(), member.clone());
        assert!(matches!(v3.put("/k", "").await, Err(Error::Unavailable(_))) && !v3.is_stopped());

        let (registered, ended, left) = wait_for("the end", async {
            tokio::join!(v3.register("/k", "", LONG), clone.ended(), member.leave())
        })
        .await;
        std::assert_matches!(registered, Err(Error::Stopped(_)));
        assert!(ended.is_ok() && matches!(left, Err(LeaveError::StillMember(_))), "{ended:?} {left:?}");
        assert!(v3.is_stopped() && member.waits_for().is_none());
    }
}

#[tokio::test]
async fn a_start_that_fails_ends_the_handle_and_its_calls() {
    let dir = tempfile::tempdir().unwrap();
    let member = Server::spawn(config(dir.path()).restore("/dev/null"));
    let followed = wait_for("the end", member.client().v3().follow("/k")).await;
    let end = member.ended().await.unwrap_err();
    assert!(end.cause() == StopCause::NotStarted && end.to_string().contains("backup"), "{end}");
    assert_eq!([followed.map(drop), member.health()], [(); 2].map(|()| Err(Error::Stopped(end.clone()))));
    assert_eq!([member.ready().await, member.shutdown().await], [(); 2].map(|()| Err(end.clone())));
}

#[tokio::test]
async fn a_shutdown_ends_the_calls_of_all_clones_and_does_not_count_as_leaving() {
    let dir = tempfile::tempdir().unwrap();
    let member = spawn_ready(with_default_timeout(config(dir.path()))).await;
    let shutdown = async { member.clone().shutdown().await.unwrap() };
    wait_for("the shutdown", expect_end(&member.client(), StopCause::Shutdown, shutdown)).await;
    assert_eq!((member.ended().await, member.shutdown().await), (Ok(()), Ok(())));
    std::assert_matches!(member.leave().await, Err(LeaveError::StillMember(_)));
}

#[tokio::test]
async fn the_member_stops_with_its_last_handle_and_deletes_its_registrations() {
    let dir = tempfile::tempdir().unwrap();
    let member = Server::spawn(config(dir.path()));
    let v3 = member.client().v3();
    let _registration = wait_for("the start", v3.register("/k", "", LONG)).await.unwrap();
    drop(member);
    eventually("the end", async || v3.is_stopped()).await;
    assert_eq!(start(config(dir.path())).await.client().v3().get("/k").await, Ok(None));
}

#[test]
fn a_handle_outlives_its_runtime_while_the_start_waits() {
    let dir = tempfile::tempdir().unwrap();
    let [first, ..] = listed(dir.path());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let member = runtime.block_on(async {
        let member = Server::spawn(first);
        eventually("the wait", async || member.waits_for().is_some_and(|text| text.contains("waiting")))
            .await;
        member
    });
    drop(runtime);
    std::assert_matches!(member.health(), Err(Error::Stopped(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_tells_how_its_member_has_got_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let (source, file) = (spawn_ready(config(dir.path())).await, dir.path().join("backup"));
    assert_eq!(source.start_kind(), Some(StartKind::Bootstrapped));
    source.client().set("/k", "").await.unwrap();
    source.client().backup(&file).await.unwrap();

    let token = source.client().new_discovery_url(1).await.unwrap();
    let replica = |name: &str| {
        let config = Config::new(name, dir.path().join(name)).peer_url(("127.0.0.1", free_port()));
        config.without_client_port().discovery(&token).restore(&file)
    };
    let (a, b) = (replica("a"), replica("b"));
    let first = spawn_ready(a).await;
    assert_eq!(first.start_kind(), Some(StartKind::Restored));
    for expected in [StartKind::Joined, StartKind::Resumed] {
        let second = spawn_ready(b.clone()).await;
        assert_eq!(second.start_kind(), Some(expected));
        second.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_waits_for_a_place_in_a_full_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let registry = start(config(dir.path())).await;
    let token = registry.client().new_discovery_url(1).await.unwrap();
    let replica = |name: &str| {
        let mut config = Config::new(name, dir.path().join(name)).peer_url(("127.0.0.1", free_port()));
        config.cluster_max_members = 2;
        config.without_client_port().discovery(&token)
    };
    let (_first, second) = (spawn_ready(replica("a")).await, spawn_ready(replica("b")).await);
    let third = Server::spawn(replica("c"));
    eventually("the reason", async || third.waits_for().is_some_and(|text| text.contains("is full"))).await;
    second.leave().await.unwrap();
    wait_for("a place", third.ready()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_registrations_and_views_outlast_a_recovery_but_locks_and_watches_do_not() {
    let dir = tempfile::tempdir().unwrap();
    let configs = listed(dir.path());
    let members = configs.clone().map(Server::spawn);
    wait_for("readiness", try_join_all(members.iter().map(ServerHandle::ready))).await.unwrap();
    let [survivor, lost, other] = members;
    let (v2, v3) = (survivor.client(), survivor.client().v3());
    let guards = async {
        tokio::try_join!(
            v2.keep_alive("/s/a", "", LONG),
            v3.register("/s/b", "", LONG),
            v2.campaign("/v2", "", LONG),
            v3.campaign("/v3", "first", LONG),
            v2.follow("/s"),
            v3.follow(Keys::prefix("/s/"))
        )
    };
    let (_a, _b, leadership, lock, mut old, mut new) = wait_for("the calls", guards).await.unwrap();
    let mut watch = eventually("a watch", async || v3.watch("/later").await).await;
    let waiting = tokio::spawn({
        let v3 = v3.clone();
        async move { v3.campaign("/v3", "second", LONG).await }
    });
    eventually("the candidate", async || v3.range(Keys::prefix("/v3/")).await.is_ok_and(|it| it.count == 2))
        .await;
    // The registrations would write their keys again only after a third of the TTL.
    eventually("a delete", async || v3.delete(Keys::prefix("/s/")).await).await;
    // The lost member must have applied what it needs to believe the survivor later.
    eventually("a read", async || lost.client().get("/v2").await).await;
    wait_for("the shutdowns", async { tokio::try_join!(lost.shutdown(), other.shutdown()) }).await.unwrap();

    let plan = eventually("a plan", async || survivor.plan_recovery().await).await;
    assert!(survivor.recoveries() == 0 && leadership.is_held() && lock.is_held());
    wait_for("the recovery", survivor.recover(&plan)).await.unwrap();
    assert!(survivor.recoveries() == 1 && !leadership.is_held() && !lock.is_held() && !v3.is_stopped());
    wait_for("the losses", async { tokio::join!(leadership.lost(), lock.lost()) }).await;
    v3.put("/later", "written").await.unwrap();
    std::assert_matches!(wait_for("the end of the watch", watch.next()).await, Some(Err(_)));
    until(&mut old, |view| !view.is_stale() && view.current().len() == 2).await;
    until(&mut new, |view| !view.is_stale() && view.current().len() == 2).await;

    // The program may still be working, so the next owner waits for the drop.
    assert!(!waiting.is_finished());
    let token = lock.token();
    drop((leadership, lock));
    let next = wait_for("the next owner", waiting).await.unwrap().unwrap();
    assert!(next.is_held() && next.token() > token);
    assert!(wait_for("the next leader", v2.campaign("/v2", "", LONG)).await.unwrap().is_held());

    let returned = Server::spawn(configs[1].clone());
    assert_eq!(wait_for("the news of the recovery", returned.recovered(0)).await, 1);
    wait_for("readiness", returned.ready()).await.unwrap();
    assert_eq!(returned.start_kind(), Some(StartKind::Joined));
    assert_eq!(eventually("a read", async || returned.client().get("/later").await).await.value, "written");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_registrations_and_views_continue_after_the_cluster_has_dropped_their_member() {
    let dir = tempfile::tempdir().unwrap();
    let registry = start(config(dir.path())).await;
    let token = registry.client().new_discovery_url(1).await.unwrap();
    let replica = |name: &str, port| {
        let config = Config::new(name, dir.path().join(name)).peer_url(("127.0.0.1", port));
        config.without_client_port().discovery(&token).keep_voters(1, Duration::from_secs(3))
    };
    let voter = spawn_ready(replica("a", free_port())).await;
    let (advertised, own) = (free_port(), free_port());
    let link = relay(advertised, own).await;
    let mut behind_link = replica("b", advertised);
    behind_link.listen_peer_urls = vec![("127.0.0.1", own).into()];
    let member = spawn_ready(behind_link).await;
    let (others, v3) = (voter.client(), member.client().v3());
    let calls = async {
        tokio::try_join!(v3.register("/s/own", "", Duration::from_secs(3)), v3.follow(Keys::prefix("/s/")))
    };
    let (_registration, mut view) = wait_for("the calls", calls).await.unwrap();

    link.abort();
    let has_members = async |count| others.members().await.is_ok_and(|members| members.len() == count);
    eventually("the drop", async || has_members(1).await).await;
    eventually("the expiry", async || others.v3().get("/s/own").await == Ok(None)).await;
    until(&mut view, View::is_stale).await;
    eventually("a write", async || others.v3().put("/s/meanwhile", "").await).await;

    let _link = relay(advertised, own).await;
    eventually("the return", async || has_members(2).await).await;
    eventually("the registration", async || others.v3().get("/s/own").await.is_ok_and(|it| it.is_some()))
        .await;
    until(&mut view, |view| !view.is_stale() && view.current().len() == 2).await;
    eventually("a write", async || v3.put("/later", "").await).await;
    assert_eq!(member.recoveries(), 0);
}

#[tokio::test]
async fn an_automatic_address_is_that_of_the_own_entry() {
    let dir = tempfile::tempdir().unwrap();
    let (own, alone) =
        (("127.0.0.1", free_port()), Config::for_host(dir.path()).auto_peer_url(1).without_client_port());
    let listed = alone.clone().initial_cluster([("listed", own)]);
    let refusal = Server::start(listed.clone()).await.unwrap_err().to_string();
    assert!(refusal.contains("needs `Server::spawn`"), "{refusal}");
    let failure = wait_for("the end", Server::spawn(alone).ended()).await.unwrap_err().to_string();
    assert!(failure.starts_with("`Config::auto_peer_url` finds no address: it needs `Config::"), "{failure}");

    let members = spawn_ready(listed).await.client().members().await.unwrap();
    assert_eq!(
        (&*members[0].name, &members[0].peer_urls),
        ("listed", &vec![format!("http://127.0.0.1:{}", own.1)])
    );
}
