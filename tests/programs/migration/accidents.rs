//! Situations in which a migration must not lose anything silently.

use super::{Cluster, finish, import};
use crate::support::http::{Connection, Request};
use crate::support::process::{ETCD_FLAGS, free_port};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use serde_json::json;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

#[test]
#[ignore = "needs etcd 3.4"]
fn whatever_stays_in_the_etcd_is_named() {
    let (etcd, new) = (Single::start(Product::Etcd, &[]), Single::start(Product::Quorate, &[]));
    let (from, to) = (&etcd.client_url, &new.client_url);
    let put = |server: &Single, key: &str, form| {
        assert!(server.connect().put(&format!("/v2/keys{key}"), form).unwrap().is_written());
    };
    let deep = "/d".repeat(200);
    for key in ["/_a%0A%1B/x", "/_b/x", "/_etcd/registry/x", "/leader", &deep] {
        put(&etcd, key, "value=1&ttl=1000");
    }
    put(&etcd, "/binary", "value=%FF");
    let send =
        |method, path: &str, body| etcd.connect().request(&Request::new(method, path).json(&body)).unwrap();
    send("POST", "/v3/kv/put", json!({"key": "Zm9v"}));
    send("PUT", "/v2/auth/users/ann", json!({"user": "ann", "password": "pw"}));
    let warnings = [
        "not in the copy: 1 (/_typo)",
        "v3 API, which are not copied: 1 (foo)",
        "/_etcd, which are not copied: 1",
        "not UTF-8: 1 (/binary)",
        "the new cluster lacks: 1 (ann)",
    ];
    let copy = |also| finish(import(&["--from", from, "--to", to, "--also", also]));
    let output = copy("/_b,/_typo").unwrap();
    assert!(warnings.iter().all(|warning| output.contains(warning)), "{output}");
    copy("/_typo,/_b/").unwrap();
    let refused = copy("/_b,/_c").unwrap_err();
    assert!(refused.contains("did not begin: 1 (/_c)"), "{refused}");

    let cut_over = |seconds| finish(import(&["--to", to, "--cut-over", "--observe", seconds]));
    let refused = cut_over("600").unwrap_err();
    assert!(refused.contains(r"/_a\n\u{1b}/x"), "{refused}");
    // A client refreshes its key at the etcd, and no event is in the observed period.
    std::thread::sleep(Duration::from_secs(4));
    let index = || new.connect().get("/v2/migration").unwrap().json()["index"].as_u64();
    let before = index();
    let refresh = || {
        put(&etcd, "/leader", "refresh=true&ttl=1000&prevExist=true");
        std::thread::sleep(Duration::from_millis(300));
    };
    wait_until("the copy of a refresh", || {
        refresh();
        index() > before
    });
    let mut command = import(&["--to", to, "--cut-over", "--observe", "4"]);
    wait_until("the refusal", || {
        refresh();
        command.try_wait().unwrap().is_some()
    });
    let refused = finish(command).unwrap_err();
    assert!(refused.contains("refreshed TTLs"), "{refused}");

    // The client has moved.
    let output = wait_until("the cut-over", || {
        put(&new, "/leader", "refresh=true&ttl=1000&prevExist=true");
        cut_over("2")
    });
    assert!(warnings.iter().all(|warning| output.contains(warning)), "{output}");
    assert!(
        output.contains(r"Copied hidden keys: /_a\n\u{1b}, /_b.") && !output.contains("Stop the etcd now"),
        "{output}"
    );
    assert_eq!(new.connect().get(&format!("/v2/keys{deep}")).unwrap().status, 200);
}

/// Passes connections between members on. `cut` ends those from and to the member with this address,
/// which etcd names in the head of each request.
async fn proxy(from: u16, to: u16, cut: watch::Receiver<Option<String>>) {
    let listener = TcpListener::bind(("127.0.0.1", from)).await.unwrap();
    while let Ok((mut caller, _)) = listener.accept().await {
        let mut cut = cut.clone();
        tokio::spawn(async move {
            let mut head = [0; 2048];
            caller.peek(&mut head).await?;
            let head = String::from_utf8_lossy(&head);
            let mut member = TcpStream::connect(("127.0.0.1", to)).await?;
            tokio::select! {
                biased;
                _ = cut.wait_for(|cut| cut.as_ref().is_some_and(|address| head.contains(address))) => Ok(()),
                copied = tokio::io::copy_bidirectional(&mut caller, &mut member) => copied.map(drop),
            }
        });
    }
}

#[test]
#[ignore = "needs etcd 3.4"]
fn a_member_of_the_etcd_without_a_quorum_is_left() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (cut, mut peers) = (watch::Sender::new(None), Vec::new());
    let etcd = Cluster::start_behind("etcd", &ETCD_FLAGS, |advertised| {
        let port = free_port();
        runtime.spawn(proxy(advertised, port, cut.subscribe()));
        peers.push(format!("127.0.0.1:{advertised}"));
        port
    });
    let new = Single::start(Product::Quorate, &[]);
    finish(import(&["--from", &etcd.urls(), "--to", &new.client_url])).unwrap();
    cut.send_replace(Some(peers[0].clone()));

    let wait_for_success = |address, request: Request| {
        let send = || Connection::with_timeout(address, Duration::from_secs(2)).request(&request);
        wait_until(&String::from_utf8_lossy(&request.target), || match send() {
            Ok(response) if response.status < 300 => Ok(()),
            _ => Err(new.process.log_tail()),
        });
    };
    wait_for_success(etcd.addresses[1], Request::put("/v2/keys/a", "value=acknowledged"));
    // No request of a client fails, so only the probes can notice the problem.
    wait_for_success(new.address, Request::get("/v2/keys/a"));
    wait_for_success(new.address, Request::get("/v2/keys/a?wait=true&waitIndex=1"));
    assert_eq!(Connection::new(etcd.addresses[0]).get("/v2/keys/a").unwrap().status, 404, "it is cut off");
    wait_for_success(new.address, Request::put("/v2/keys/b", "value=forwarded"));
    let output = finish(import(&["--to", &new.client_url, "--cut-over", "--force"])).unwrap();
    assert!(output.contains("with 2 keys") && !output.contains("Later changes are lost"), "{output}");
}
