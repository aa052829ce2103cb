//! What a program learns about its member, its backups and its elections.

use super::{config, start};
use crate::client::patient;

#[tokio::test]
async fn only_the_client_port_has_the_metrics_of_the_process() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    let own = server.metrics().await;
    assert!(own.contains("\netcd_server_has_leader 1\n") && !own.contains("\nprocess_"), "{own}");

    _ = quorate::internals::tls::provider().install_default();
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let page = http.get(format!("{}/metrics", server.client_urls()[0])).send().await.unwrap();
    assert!(page.text().await.unwrap().contains("\nprocess_open_fds "));
}

#[tokio::test]
async fn a_backup_tells_its_revision_and_its_size() {
    let dir = tempfile::tempdir().unwrap();
    let (server, file) = (start(config(dir.path())).await, dir.path().join("backup"));
    for client in [server.client(), patient().build(server.client_urls()).unwrap()] {
        let index = client.set("/file", "").await.unwrap().modified_index;
        let revision = client.v3().put("flat", "").await.unwrap().revision;
        let saved = client.backup_with_summary(&file).await.unwrap();
        assert_eq!(
            (saved.revision, saved.index, saved.bytes),
            (revision, index, file.metadata().unwrap().len())
        );
    }
}
