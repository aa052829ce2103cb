//! All endpoints except `/v2/keys`.

use super::{Server, body, long_timeouts, status};
use crate::support::wait::eventually;

async fn server() -> Server {
    Server::start(long_timeouts()).await
}

#[tokio::test]
async fn leaders_and_machines_of_etcd_0_4() {
    let server = server().await;
    let url = format!("http://{}", server.address);
    let own = server.member.summary().members[&server.member.status().id].clone();
    let (name, peer_url) = (&own.name, &own.peer_urls[0]);
    let leader = server.get("/v2/leader").await;
    assert_eq!((status(&leader), body(&leader)), ("200", &**peer_url));
    assert!(leader.contains("\r\nContent-Type: text/plain; charset=utf-8\r\n"));
    let machine =
        format!(r#"{{"name":"{name}","state":"leader","clientURL":"{url}","peerURL":"{peer_url}"}}"#);
    assert_eq!(body(&server.get("/v2/admin/machines").await), format!("[{machine}]"));
    let escaped = format!("/v2/admin/machines/%{:x}{}", name.as_bytes()[0], &name[1..]);
    assert_eq!(body(&server.get(&escaped).await), machine);
    assert_eq!(body(&server.get("/v2/admin/machines/other").await), "null");
    let last_voter = server.send("DELETE", &escaped, "").await;
    assert_eq!(status(&last_voter), "409", "{}", body(&last_voter));
    let unknown = server.send("DELETE", "/v2/admin/machines/other", "").await;
    assert_eq!((status(&unknown), body(&unknown)), ("200", ""));
    for (method, path) in
        [("PUT", "/v2/leader"), ("POST", "/v2/admin/config"), ("HEAD", "/v2/admin/machines")]
    {
        assert_eq!(status(&server.send(method, path, "").await), "405", "{method} {path}");
    }
}

#[tokio::test]
async fn a_change_of_the_etcd_0_4_configuration_turns_self_healing_on() {
    let server = server().await;
    let config = "{\"activeSize\":1,\"removeDelay\":1800,\"syncInterval\":5}\n";
    assert_eq!(body(&server.get("/v2/admin/config").await), config);
    for same in ["{}", "{\"activeSize\":1}", "{\"removeDelay\":1800.0,\"syncInterval\":5,\"other\":1}"] {
        let response = server.send("PUT", "/v2/admin/config", same).await;
        assert_eq!((status(&response), body(&response)), ("200", config), "{same}");
    }
    assert!(body(&server.get("/v2/healing").await).contains("\"enabled\":false"));
    let response = server
        .send("PUT", "/v2/admin/config", "{\"activeSize\":2,\"removeDelay\":-1,\"syncInterval\":1.5}")
        .await;
    let config = "{\"activeSize\":3,\"removeDelay\":2,\"syncInterval\":1.5}\n";
    assert_eq!((status(&response), body(&response)), ("200", config), "the minimums of etcd 0.4");
    assert!(body(&server.get("/v2/healing").await).contains("\"enabled\":true"));
    for bad in ["", "?size=3", "?activeSize=65", "?voteDelay=0.5", "?removeDelay=NaN", "?newcomers=all"] {
        assert_eq!(status(&server.send("PUT", &format!("/v2/healing{bad}"), "").await), "400", "{bad}");
    }
    for bad in ["", "{", "[]x", "{\"activeSize\":\"3\"}"] {
        let response = server.send("PUT", "/v2/admin/config", bad).await;
        assert_eq!(
            (status(&response), body(&response)),
            ("400", r#"{"message":"Invalid json body"}"#),
            "{bad}"
        );
    }
    assert_eq!(body(&server.get("/v2/admin/config").await), config);
}

/// Clients search the whole response for versions of etcd, so it must not contain any other version.
#[tokio::test]
async fn the_version_is_only_that_of_etcd() {
    let response = server().await.get("/version").await;
    assert_eq!(body(&response), "{\"etcdserver\":\"2.3.8\",\"etcdcluster\":\"2.3.0\"}");
}

#[tokio::test]
async fn only_a_leader_has_statistics_of_followers_and_is_named_as_leader() {
    let mut server = Server::first_of(2, long_timeouts(), |_| {}).await;
    server.member.start_others().await;
    let id = server.member.status().id;
    let (other, other_id) =
        server.member.servers.last().map(|other| (other.handle(), other.handle().status().id)).unwrap();
    assert_eq!(status(&server.send("PUT", "/v2/keys/k", "value=1").await), "201");
    let json = |response: String| serde_json::from_str::<serde_json::Value>(body(&response)).unwrap();
    let leader = eventually("a leader with statistics of its follower", async || {
        other.move_leader(id).unwrap();
        let leader = json(server.get("/v2/stats/leader").await);
        let has_counts = leader["followers"][format!("{other_id:x}")]["counts"]["success"].is_u64();
        if has_counts { Ok(leader) } else { Err(leader) }
    })
    .await;
    assert_eq!(leader["leader"], format!("{id:x}"));
    eventually("a counted append", async || {
        json(server.get("/v2/stats/self").await)["sendAppendRequestCnt"].as_u64() > Some(0)
    })
    .await;

    server.member.lose_quorum().await;
    let follower = server.get("/v2/stats/leader").await;
    assert_eq!((status(&follower), body(&follower)), ("403", r#"{"message":"not current leader"}"#));
    let none = server.get("/v2/leader").await;
    let expected = "{\"errorCode\":301,\"message\":\"During Leader Election\",\"index\":1}\n";
    assert_eq!((status(&none), body(&none)), ("500", expected));
    assert!(!server.get("/v2/admin/machines").await.contains("\"leader\""));
}

#[tokio::test]
async fn metrics_and_vars_count_requests() {
    let server = server().await;
    server.send("PUT", "/v2/keys/k", "value=1").await;
    server.get("/v2/keys/k").await;
    server.get("/v2/keys/k?quorum=false").await;
    server.get("/v2/keys/none").await;
    let response = server.get("/metrics").await;
    assert!(response.contains("\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n"));
    let metrics = body(&response);
    for line in [
        "etcd_server_has_leader 1",
        "quorate_store_nodes 1",
        r#"etcd_http_received_total{method="QGET"} 2"#,
        r#"etcd_http_received_total{method="GET"} 1"#,
        r#"etcd_http_failed_total{code="404",method="QGET"} 1"#,
        r#"etcd_http_successful_duration_seconds_bucket{method="PUT",le="+Inf"} 1"#,
        r#"etcd_http_successful_duration_seconds_count{method="QGET"} 1"#,
        r#"etcd_debugging_store_writes_total{action="set"} 1"#,
        &format!(r#"etcd_server_id{{server_id="{:x}"}} 1"#, server.member.status().id),
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line}: {metrics}");
    }
    for line in metrics.lines() {
        let is_sample = || line.rsplit_once(' ').is_some_and(|(_, value)| value.parse::<f64>().is_ok());
        assert!(line.starts_with("# ") || is_sample(), "{line}");
    }
    let vars: serde_json::Value = serde_json::from_str(body(&server.get("/debug/vars").await)).unwrap();
    assert!(
        vars["file_descriptor_limit"].as_u64().unwrap() > 0
            && vars["memstats"]["Alloc"].as_u64().unwrap() > 0
    );
    assert_eq!(vars["raft.status"]["raftState"], "StateLeader");
    assert_eq!(status(&server.send("POST", "/debug/vars", "").await), "405");
}
