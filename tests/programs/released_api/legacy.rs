//! The parts of `quorate::legacy` that the examples do not use.

use crate::support::process::{LONG_ELECTION_TIMEOUT, free_port};
use futures_util::StreamExt as _;
use quorate::client::{self, EndpointError, FailureKind, GetOptions, WatchOptions};
use quorate::legacy::{Client, Config, InitialMember, Node, StartError, Watch as _};
use quorate::{
    Action, Backend as _, BackendError, Command, Consistency, Handle, Key, NodeWatch, StoreError, WatchItem,
    WatchRequest,
};
use std::path::Path;

fn config(dir: &Path) -> Config {
    let mut config = Config { name: "n1".into(), data_dir: Some(dir.join("n1")), ..Config::default() };
    config
        .set_addresses(&format!("127.0.0.1:{}", free_port()), &format!("127.0.0.1:{}", free_port()))
        .unwrap();
    config.initial_cluster =
        vec![InitialMember { name: "n1".into(), peer_urls: config.listen_peer_urls.clone() }];
    config.election_timeout = LONG_ELECTION_TIMEOUT;
    config
}

#[tokio::test]
async fn a_handle_is_a_backend() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    assert_eq!(quorate::Config::from(config.clone()).quota_backend_bytes, -1, "0 means no limit");
    let node = Node::start(config.clone()).await.unwrap();
    node.ready().await.unwrap();
    assert!(matches!(Node::start(config.clone()).await, Err(StartError::Listen { what: "clients", .. })));
    let nameless = Config { name: String::new(), ..config };
    assert!(nameless.validate().is_err());
    assert!(matches!(Node::start(nameless).await, Err(StartError::Config(_))));

    let (handle, key): (Handle, _) = (node.handle(), Key::parse(b"/a"));
    let create =
        Command::Create { key: key.clone(), value: "1".into(), dir: false, ttl: None, refresh: false };
    let created = handle.write(create.clone()).await.unwrap().event;
    assert!(created.matches(&key, false));
    let Err(BackendError::Store(StoreError { code, cause, index })) = handle.write(create).await else {
        panic!("the key was created twice")
    };
    assert_eq!((code.number(), &cause[..], index), (105, &b"/a"[..], created.index));
    assert_eq!(handle.read(Consistency::Local).await.unwrap().summary.index, created.index);
    assert_eq!(handle.delete("/a").await.unwrap().action, Action::Delete);

    let request = WatchRequest { key, recursive: false, stream: false, since: created.index };
    let mut watch: NodeWatch = handle.watch(request).unwrap();
    assert!(matches!(watch.next().await, Some(WatchItem::Event(notice)) if notice.event == created));
    assert!(watch.next().await.is_none());

    let mut metrics = String::new();
    handle.metrics(&mut metrics);
    assert!(metrics.contains("quorate_peers_connected 0"), "{metrics}");
    node.shutdown().await.unwrap();
    assert_eq!(handle.set("/a", "2", None).await, Err(BackendError::Stopped));
}

#[tokio::test]
async fn the_client_has_a_prefix_streams_and_its_old_errors() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let url = config.advertise_client_urls[0].to_string();
    let node = Node::start(config).await.unwrap();
    node.ready().await.unwrap();

    let client = Client::builder().keys_prefix("/v2/keys/app/").build([&url]).unwrap();
    let created = client.create("a", "1", None).await.unwrap().node;
    assert_eq!(created.key, "/app/a");
    let updated = client.update("a", "2", None).await.unwrap().node;
    let events =
        client.watch_stream("a", &WatchOptions { after_index: created.modified_index, recursive: false });
    assert_eq!(Box::pin(events).next().await.unwrap().unwrap().node, updated);
    assert_eq!(client.machines().await.unwrap(), [url.as_str()]);
    assert_eq!(client.mkdir("a", None).await.unwrap_err().api_code(), Some(105));

    let astray = Client::builder().keys_prefix("/v2/none").build([&url]).unwrap();
    assert!(matches!(
        astray.get("a", &GetOptions::default()).await,
        Err(client::Error::InvalidAnswer { .. })
    ));
    node.shutdown().await.unwrap();
    let Err(client::Error::Cluster(failures)) = Client::new([&url]).unwrap().members().await else {
        panic!("a stopped member responds")
    };
    assert!(matches!(failures[..], [EndpointError { kind: FailureKind::Connect, .. }]));
}

/// Does not compile if a type that the crate also uses internally gains a variant or a field.
#[allow(unused, clippy::pedantic)]
fn shared_types_are_exhaustive(
    command: Command,
    response: client::Response,
    member: client::Member,
    error: client::ApiError,
    version: client::Version,
    request: client::Outgoing<'_>,
) {
    match command {
        Command::Set { key, value, dir, ttl, refresh }
        | Command::Create { key, value, dir, ttl, refresh } => {}
        Command::CreateInOrder { key, value, dir, ttl } => {}
        Command::Update { key, value, ttl, refresh } => {}
        Command::CompareAndSwap { key, compare, value, ttl, refresh } => {}
        Command::Delete { key, dir, recursive } => {}
        Command::CompareAndDelete { key, compare } => {}
    }
    let client::Response { action, node, prev_node, etcd_index, raft_index, raft_term, cluster_id } =
        response;
    let client::Node { key, value, dir, nodes, created_index, modified_index, expiration, ttl } = node;
    let client::Member { id, name, peer_urls, client_urls, is_learner } = member;
    let client::ApiError { code, message, cause, index } = error;
    let client::Version { server, cluster } = version;
    let client::Outgoing { method, url, body } = request;
    let client::GetOptions { recursive, sorted, quorum } = Default::default();
    let client::SetOptions { ttl, prev_value, prev_index, prev_exist, dir, refresh } = Default::default();
    let client::DeleteOptions { prev_value, prev_index, dir, recursive } = Default::default();
    let client::Condition { value, index } = Default::default();
}

/// Does not compile if the summary, which each `Backend` must return, gains a field.
#[allow(unused, clippy::pedantic)]
#[rustfmt::skip]
fn the_summary_is_exhaustive(summary: quorate::legacy::unstable::Summary) {
    let quorate::legacy::unstable::Summary {
        index, first_event_index, events, nodes, directories, ttl_nodes, bytes, replaced_bytes, memory_bytes,
        revision, compacted, oldest_revision, oldest_revision_time, flat_keys, leases, pairs, raft_index,
        raft_term, members, auth, tokens, limits, migration, raised_alarms, enabled_version,
        supported_version, newest_version, is_founding, healing, skipped, member_infos,
    } = summary;
}
