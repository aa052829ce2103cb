//! Uses what 0.8.0 has added to the API.

use quorate::v3::{Keys, SortOrder, SortTarget};
use quorate::{Config, Server};

#[tokio::test]
async fn sorted_ranges_and_stopped_clients() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new("n1", dir.path()).peer_url(("127.0.0.1", 0)).without_client_port();
    let server = Server::start(config).await.unwrap();
    server.ready().await.unwrap();
    let (client, v3) = (server.client(), server.client().v3());
    for key in ["/jobs/b", "/jobs/a"] {
        v3.put(key, "waiting").await.unwrap();
    }

    for (order, first) in [(SortOrder::Ascend, "/jobs/b"), (SortOrder::Descend, "/jobs/a")] {
        let jobs = v3.range(Keys::prefix("/jobs/")).sort(SortTarget::CreateRevision, order);
        assert_eq!(jobs.limit(1).await.unwrap().kvs[0].key, first);
    }

    assert!(!client.is_stopped() && !v3.is_stopped());
    server.shutdown().await.unwrap();
    assert!(client.is_stopped() && v3.is_stopped());
}

/// Only compiled.
const _: [SortTarget; 4] = [SortTarget::Key, SortTarget::Version, SortTarget::ModRevision, SortTarget::Value];
