//! Sends clients to another member while this one is cut off, so that their streams are not silent.
//!
//! Some libraries open a stream again after an error. Others pass the error to a program that may never
//! watch again, so silence until the repair is better for them. The header `User-Agent` tells them apart.

use super::app::App;
use hyper::HeaderMap;
use hyper::header::USER_AGENT;

const GO: &str = "grpc-go/";

/// etcd's client for Go, jetcd, the Node package etcd3, and our own clients.
const RESUMING_AGENTS: [&str; 4] = [GO, "grpc-java", "grpc-node-js/", "quorate/"];

/// Whether the library of a client opens a stream of keep-alives again that ends as unavailable.
pub(crate) fn resumes_keep_alives(headers: &HeaderMap) -> bool {
    RESUMING_AGENTS.iter().any(|agent| has_agent(headers, agent))
}

/// The same for a watch.
pub(crate) fn resumes_watches(headers: &HeaderMap) -> bool {
    // This client logs in for each new stream, and ends all its watches if that fails once.
    let is_go_with_password = has_agent(headers, GO) && headers.contains_key("token");
    resumes_keep_alives(headers) && !is_go_with_password
}

fn has_agent(headers: &HeaderMap, name: &str) -> bool {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    agent.split(' ').any(|product| product.starts_with(name))
}

/// Waits until a stream should end. The delay paces clients that come back to this member.
pub(crate) fn cut_off(app: &App) -> impl Future<Output = ()> + Send + use<> {
    let (member, delay) = (app.member.clone(), app.config.election_timeout / 2);
    async move { member.cut_off_for(delay).await }
}

/// Delays a watch whose client has seen more than this unhealthy member, which may soon send it away.
///
/// The Node package would go back to the revision of the first response, and then get events twice.
pub(crate) async fn await_revision(app: &App, seen: i64) {
    let caught_up = async {
        while app.member.summary().revision < seen && !app.member.status().healthy {
            tokio::time::sleep(app.config.election_timeout / 10).await;
        }
    };
    _ = tokio::time::timeout(app.config.election_timeout * 3, caught_up).await;
}

#[cfg(test)]
#[test]
fn only_libraries_that_resume_are_sent_away() {
    for (agent, has_token, expected) in [
        ("kube-apiserver grpc-go/1.75.0", false, (true, true)),
        ("grpc-go/1.75.0", true, (false, true)),
        ("grpc-java-netty/1.70.0", true, (true, true)),
        ("grpc-python/1.70.0 grpc-c/45.0.0 (linux; chttp2)", false, (false, false)),
        ("tonic/0.14.0", false, (false, false)),
        ("Go-http-client/1.1", false, (false, false)),
    ] {
        let mut headers = HeaderMap::from_iter([(USER_AGENT, agent.parse().unwrap())]);
        if has_token {
            headers.insert("token", 1.into());
        }
        assert_eq!((resumes_watches(&headers), resumes_keep_alives(&headers)), expected, "{agent}");
    }
}
