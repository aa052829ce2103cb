//! How members find each other: with a discovery URL (the service is a real etcd, or Quorate in
//! `quorate_service`), and when they have data already (`with_data`).

mod moved;
mod quorate_service;
mod with_data;

use crate::support::member::Member;
use crate::support::process::ETCD_FLAGS;
use crate::support::single::{Product, Single};
use crate::support::wait::{eventually, wait_for};
use quorate::internals::discovery::{DiscoveryError, DiscoveryRequest, DiscoveryService, join, redact};
use quorate::internals::member::ids::member_id;
use quorate::internals::tls::TlsFiles;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::timeout;

/// The discovery service.
struct Service(Single);

impl Service {
    fn start() -> Self {
        Self(Single::start(Product::Etcd, &[]))
    }

    /// Creates a new token, and returns its discovery URL.
    fn create_token(&self, size: &str) -> String {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let path = format!("/v2/keys/disc/t{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let created = self.0.connect().put(&format!("{path}/_config/size"), &format!("value={size}"));
        assert!(created.unwrap().is_written());
        format!("{}{path}", self.0.client_url)
    }

    /// The IDs of the registered members.
    fn registered(&self, url: &str) -> Vec<String> {
        let path = url.strip_prefix(&self.0.client_url).unwrap();
        let listed = self.0.connect().get(path).unwrap().json();
        let nodes = listed["node"]["nodes"].as_array().into_iter().flatten();
        nodes.map(|node| node["key"].as_str().unwrap().rsplit('/').next().unwrap().to_owned()).collect()
    }
}

fn request(url: &str, name: &str, peer_url: &str) -> DiscoveryRequest {
    let peer_urls = vec![peer_url.to_owned()];
    let member_id = member_id(&peer_urls, url);
    DiscoveryRequest {
        service: DiscoveryService::at_url(url, &TlsFiles::default()),
        name: name.to_owned(),
        peer_urls,
        member_id,
        phase: tokio::sync::watch::Sender::default(),
    }
}

fn member(url: &str, i: u32) -> DiscoveryRequest {
    request(url, &format!("n{i}"), &format!("http://10.0.0.{i}:7001"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd 3.4"]
async fn three_members_form_a_cluster_and_the_fourth_learns_their_addresses() {
    let service = Service::start();
    let url = service.create_token("3");
    let requests = [1, 2, 3].map(|i| member(&url, i));
    let (a, b, c) = wait_for("the discovery", async {
        tokio::join!(join(&requests[0]), join(&requests[1]), join(&requests[2]))
    })
    .await;
    let (a, b, c) = (a.unwrap(), b.unwrap(), c.unwrap());
    assert_eq!(a, b);
    assert_eq!(b, c);
    let expected =
        |request: &DiscoveryRequest| (request.member_id, (request.name.clone(), request.peer_urls.clone()));
    assert_eq!(a, requests.iter().map(expected).collect());

    let error = wait_for("the discovery", join(&member(&url, 4))).await.unwrap_err();
    let DiscoveryError::Full { size: 3, holders, .. } = &error else { panic!("{error}") };
    assert!(holders.contains(&"n2=http://10.0.0.2:7001".to_owned()), "{holders:?}");
    assert!(error.to_string().starts_with("discovery: cluster is full"), "{error}");
    assert_eq!(service.registered(&url).len(), 3, "the fourth member must not register");

    for request in &requests {
        let found = wait_for("the discovery", join(request)).await;
        assert_eq!(found.as_ref(), Ok(&a), "a restarted member finds the same cluster");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd 3.4"]
async fn a_member_that_is_killed_at_any_moment_continues_after_a_restart() {
    let service = Service::start();
    let url = service.create_token("2");
    let first = member(&url, 1);
    for step in 0..40 {
        let killed = timeout(Duration::from_micros(step * 500), join(&first)).await;
        assert!(killed.is_err(), "the second member has not registered yet: {killed:?}");
    }
    let second = member(&url, 2);
    let (a, b) = wait_for("the discovery", async { tokio::join!(join(&first), join(&second)) }).await;
    assert_eq!(a, b);
    assert_eq!(a.unwrap().len(), 2);
    assert_eq!(service.registered(&url).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd 3.4"]
async fn a_member_waits_while_the_service_restarts() {
    let mut service = Service::start();
    let url = service.create_token("2");
    let first = member(&url, 1);
    let waiting = tokio::spawn(async move { join(&first).await });
    eventually("the registration", async || !service.registered(&url).is_empty()).await;
    service.0.process.kill();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!waiting.is_finished(), "the member must wait for the service");
    service.0.restart();
    let second = wait_for("the discovery", join(&member(&url, 2))).await.unwrap();
    assert_eq!(wait_for("the discovery", waiting).await.unwrap(), Ok(second));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd 3.4"]
async fn duplicates_are_rejected_and_do_not_register() {
    let service = Service::start();
    let url = service.create_token("3");
    let first = member(&url, 1);
    let waiting = tokio::spawn(async move { join(&first).await });
    eventually("the registration", async || !service.registered(&url).is_empty()).await;
    waiting.abort();
    assert_eq!(service.registered(&url).len(), 1);

    let renamed =
        wait_for("the discovery", join(&request(&url, "other", "http://10.0.0.1:7001"))).await.unwrap_err();
    assert!(
        matches!(&renamed, DiscoveryError::DuplicateId { theirs, ours, .. }
        if theirs == "n1=http://10.0.0.1:7001" && ours == "other=http://10.0.0.1:7001"),
        "{renamed}"
    );
    let moved =
        wait_for("the discovery", join(&request(&url, "n1", "http://10.0.0.9:7001"))).await.unwrap_err();
    assert!(
        matches!(&moved, DiscoveryError::DuplicateName { name, theirs, .. }
        if name == "n1" && theirs == "n1=http://10.0.0.1:7001"),
        "{moved}"
    );
    assert_eq!(service.registered(&url).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd 3.4"]
async fn a_token_must_exist_and_have_a_valid_size() {
    let service = Service::start();
    for size in ["0", "-1", "three"] {
        let error =
            wait_for("the discovery", join(&member(&service.create_token(size), 1))).await.unwrap_err();
        assert!(matches!(&error, DiscoveryError::SizeBad { size: shown, .. } if shown == size), "{error}");
    }
    let unknown = format!("{}/v2/keys/disc/never-created", service.0.client_url);
    let error = wait_for("the discovery", join(&member(&unknown, 1))).await.unwrap_err();
    assert_eq!(error, DiscoveryError::SizeMissing { url: redact(&unknown) });
    let wrong = format!("{}/0123456789abcdef", service.0.client_url);
    let error = wait_for("the discovery", join(&member(&wrong, 1))).await.unwrap_err();
    assert!(matches!(error, DiscoveryError::BadEndpoint { .. }), "{error}");
}

/// Starts a real etcd with this discovery URL.
fn start_etcd(dir: &TempDir, url: &str) -> Member {
    let mut theirs = Member::new("etcd", dir.path(), "theirs");
    theirs.start(url, &[&ETCD_FLAGS[..], &["--discovery-fallback=exit"]].concat());
    theirs
}

/// Both programs must agree on IDs, values and order in the registry.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd 3.4"]
async fn a_real_etcd_registers_with_the_same_token() {
    let service = Service::start();
    let url = service.create_token("2");
    let dir = TempDir::new().unwrap();
    let theirs = start_etcd(&dir, &url);
    let found = wait_for("the discovery", join(&member(&url, 1))).await.unwrap();
    let peer = theirs.peer_url.clone();
    assert_eq!(found[&member_id(&[&peer], &url)], ("theirs".to_owned(), vec![peer]));
}
