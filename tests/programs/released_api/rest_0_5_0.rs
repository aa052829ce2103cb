//! 0.5.0 has added nothing to the API. This file has the fields and methods of that release which no
//! other program in this folder uses. It is only compiled.

#![allow(dead_code, reason = "the compiler checks the names and types")]

use quorate::config::{AllowedNames, ClusterState, HttpUrl, TlsFiles, TlsProtocol};
use quorate::v3::{self, Bytes, Compare, Is, KeyValue, Keys, LeaseId, OpResult};
use quorate::{Client, Config, Error, Member, Server};
use std::path::PathBuf;
use std::time::Duration;

fn addresses(config: &Config) {
    let _: [&Vec<HttpUrl>; 3] =
        [&config.listen_client_urls, &config.listen_metrics_urls, &config.initial_advertise_peer_urls];
    let _: [&Option<String>; 2] = [&config.discovery_srv, &config.discovery_srv_name];
    let _: (&ClusterState, &String) = (&config.initial_cluster_state, &config.initial_cluster_token);
}

fn security(config: &Config) {
    let _: [&TlsFiles; 2] = [&config.client_tls, &config.peer_tls];
    let _: [&AllowedNames; 2] = [&config.client_allowed, &config.peer_allowed];
    let _: (&TlsProtocol, u32) = (&config.tls_protocol, config.self_signed_cert_validity);
    let _: [bool; 4] = [config.auto_tls, config.peer_auto_tls, config.auth_guest, config.web_editing];
    let _: [bool; 3] =
        [config.client_cert_auth, config.peer_client_cert_auth, config.peer_skip_client_san_verification];
    let _: [&Vec<String>; 2] = [&config.cors, &config.host_whitelist];
}

fn behaviour(config: &Config) {
    let _: [bool; 2] = [config.standby, config.force_new_cluster];
    let _: [bool; 3] = [config.strict_config, config.strict_reads, config.strict_reconfig_check];
    let _: [Duration; 3] = [config.heartbeat_interval, config.auth_token_ttl, config.watch_progress_interval];
    let _: [u64; 3] = [config.snapshot_count, config.log_bytes_min, config.log_bytes_max];
    let _: [usize; 4] =
        [config.history_events, config.history_bytes, config.max_request_bytes, config.max_txn_ops];
    let _: [Option<u64>; 2] = [config.accept_state_at, config.disk_reserve_bytes];
    let _: (u32, Option<u32>) = (config.max_streams, config.max_connections_per_address);
    let _: &Option<PathBuf> = &config.wal_dir;
}

fn urls(url: &HttpUrl) {
    let _: (&str, String, HttpUrl) = (url.host(), url.listen_address(), url.to_https());
    let _: [bool; 3] = [url.is_https(), url.is_loopback(), url.is_unspecified()];
}

async fn members(server: &Server, timeout: Duration) -> Result<bool, Error> {
    server.reload_certificates();
    let builder = Client::builder().credentials("root", "password").follow_members(false);
    let client = builder.total_timeout(timeout).build(["http://10.0.0.1:4001"])?;
    let added: Member = client.add_member(["http://10.0.0.2:7001"]).await?;
    client.update_member(added.id, ["http://10.0.0.3:7001"]).await?;
    client.remove_member(added.id).await?;
    client.finish_upgrade().await
}

async fn keys_of_v2(client: &Client) -> Result<(), Error> {
    client.get("/key").allow_stale().await?;
    client.list("/dir").allow_stale().await?;
    client.set("/key", "new").if_value("old").await?;
    client.delete("/key").if_value("new").await?;
    client.watch("/key").exact().await?;
    Ok(())
}

async fn keys_of_v3(v3: &v3::Client) -> Result<(), Error> {
    let range =
        v3.range(Keys::between("a", "b")).at_revision(1).keys_only().count_only().allow_stale().await?;
    let _: (bool, i64) = (range.more, range.kvs[0].create_revision);
    let _: Option<KeyValue> = v3.put("a", "value").with_previous().await?.previous;
    let deleted = v3.delete(Keys::starting_at("a")).with_previous().await?;
    let _: (u64, Vec<KeyValue>) = (deleted.deleted, deleted.previous);
    let txn = v3.txn().when(Compare::exists("a")).when(Compare::create_revision("a", Is::Equal(1)));
    let _: Vec<OpResult> = txn.otherwise(v3.put("a", "value")).await?.results;
    v3.watch("a").with_previous().await?;
    v3.compact(range.revision).await
}

async fn leases(v3: &v3::Client, lease: LeaseId) -> Result<Vec<Bytes>, Error> {
    let _: [Duration; 2] = [v3.renew(lease).await?, v3.time_to_live(lease).await?];
    v3.lease_keys(lease).await
}

/// Programs share the handles between threads, and spawn the calls.
fn threads(server: &Server, client: &Client, v3: &v3::Client, lease: LeaseId) {
    fn is_shared(_: &(impl Send + Sync + 'static)) {}
    fn is_send(_: impl Send) {}
    is_shared(server);
    is_shared(client);
    is_shared(v3);
    is_send((members(server, Duration::ZERO), keys_of_v2(client), keys_of_v3(v3), leases(v3, lease)));
}
