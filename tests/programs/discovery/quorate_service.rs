//! Quorate as the discovery service of a real etcd.

use super::{member, start_etcd};
use crate::support::member::{Member, new_members};
use crate::support::process::ETCD_FLAGS;
use crate::support::single::{Product, Single};
use crate::support::wait::wait_for;
use quorate::internals::discovery::join;
use tempfile::TempDir;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd 3.4"]
async fn a_real_etcd_forms_a_cluster_with_both_kinds_of_discovery_urls() {
    let service = Single::start(Product::Quorate, &[]);
    let new_url = service.connect().get("/new?size=2").unwrap().text();
    let path = "/v2/keys/_etcd/registry/6c007a14875d53d9bf0ef5a6fc0257c817f0fb83";
    let created = service.connect().put(&format!("{path}/_config/size"), "value=2").unwrap();
    assert!(created.is_written(), "{}", created.text());
    for url in [
        new_url.replace("//localhost", &format!("//{}", service.address)),
        format!("{}{path}", service.client_url),
    ] {
        let dir = TempDir::new().unwrap();
        let theirs = start_etcd(&dir, &url);
        let found = wait_for("the discovery", join(&member(&url, 1))).await.unwrap();
        let expected = ("theirs".to_owned(), vec![theirs.peer_url.clone()]);
        assert!(found.values().any(|member| *member == expected), "{found:?}");
        // etcd names the members that it has found when it starts its own.
        theirs.wait_until("its log", || theirs.data_dir.join("member/wal").exists());
    }
}

#[test]
#[ignore = "needs etcd 3.4"]
fn three_real_etcds_form_a_cluster() {
    let (service, dir) = (Single::start(Product::Quorate, &[]), TempDir::new().unwrap());
    let url =
        service.connect().get("/new?size=3").unwrap().text().replace("http://localhost", &service.client_url);
    let mut etcds = new_members("etcd", dir.path(), 3);
    for etcd in &mut etcds {
        etcd.start(&url, &ETCD_FLAGS);
    }
    etcds.iter().for_each(Member::wait_until_healthy);
    assert!(etcds[0].connect().put("/v2/keys/formed", "value=yes").unwrap().is_written());
    assert_eq!(etcds[2].connect().get("/v2/keys/formed?quorum=true").unwrap().json()["node"]["value"], "yes");
}
