//! Compares `deploy/metrics.md` with the metrics of a member. `UPDATE_DOCS=1` rewrites its table.

use super::members::connect;
use crate::support::certificates::Authority;
use crate::support::cluster::Cluster;
use crate::support::http::{Connection, Request};
use crate::support::process::free_port;
use crate::support::wait::eventually;
use std::collections::BTreeSet;

const TABLE_HEAD: &str = "| --- | --- | --- | --- |\n";

/// The row of a metric, from its lines after `# HELP`.
fn row(family: &str) -> String {
    let lines: Vec<&str> = family.lines().collect();
    let (name, help) = lines[0].split_once(' ').unwrap();
    let kind = lines[1].rsplit(' ').next().unwrap();
    let pairs = lines[2].split(['{', ',']).filter_map(|pair| pair.split_once("=\""));
    let labels: Vec<String> =
        pairs.filter(|(label, _)| *label != "le").map(|(label, _)| format!("`{label}`")).collect();
    format!("| `{name}` | {kind} | {} | {help} |\n", labels.join(", "))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_lists_all_metrics() {
    // Some metrics need a peer, a leader, a certificate, a limit, a backup or an earlier request.
    let dir = tempfile::tempdir().unwrap();
    Authority::new(dir.path(), "ca").issue("member", 1, &["127.0.0.1"]);
    let cluster = Cluster::start_with(2, |config| {
        config.client_tls.cert = Some(dir.path().join("member.crt"));
        config.client_tls.key = Some(dir.path().join("member.key"));
        config.listen_client_urls.push(format!("https://127.0.0.1:{}", free_port()).parse().unwrap());
    })
    .await;
    let port = cluster.members[0].config.listen_client_urls[0].port();
    let mut http = Connection::new(([127, 0, 0, 1], port).into());
    connect(&cluster, 0).await.put("/k", "v").await;
    http.get("/version").unwrap();
    assert_eq!(http.request(&Request::new("PUT", "/v2/backup?every=60")).unwrap().status, 200);
    let user = serde_json::json!({"name": "u", "options": {"no_password": true}});
    http.request(&Request::new("POST", "/v3/auth/user/add").json(&user)).unwrap();
    for limit in ["prefix=/k&bytes=100&keys=1", "user=u&rate=1"] {
        assert_eq!(http.request(&Request::new("PUT", format!("/v2/limits?{limit}"))).unwrap().status, 200);
    }
    let of_leader = async || {
        let port = cluster.members[cluster.leader().await].config.listen_client_urls[0].port();
        Connection::new(([127, 0, 0, 1], port).into()).get("/metrics").unwrap().text()
    };
    // A new leader has not measured the lag yet, and a slow member leaves out the quotas.
    let text = eventually("the lag and the quotas", async || {
        let text = http.get("/metrics").unwrap().text() + &of_leader().await;
        (text.contains("quorate_follower_lag") && text.contains("quorate_prefix_bytes")).then_some(text)
    })
    .await;
    let rows: BTreeSet<String> = text.split("# HELP ").skip(1).map(row).collect();

    let path = "deploy/metrics.md";
    let page = std::fs::read_to_string(path).unwrap();
    let (introduction, table) = page.split_once(TABLE_HEAD).unwrap();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return std::fs::write(path, [introduction, TABLE_HEAD, &String::from_iter(rows)].concat()).unwrap();
    }
    let listed: BTreeSet<String> = table.split_inclusive('\n').map(str::to_owned).collect();
    let different: Vec<_> = rows.symmetric_difference(&listed).collect();
    assert!(different.is_empty(), "run this test with UPDATE_DOCS=1: {different:#?}");
}
