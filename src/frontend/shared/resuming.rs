//! Sends clients to another member while this one is cut off, so that their streams are not silent.
//!
//! Some libraries open a stream again after an error. Others pass the error to a program that may never
//! watch again, so silence until the repair is better for them. The header `User-Agent` tells them apart.
//!
//! jetcd does both. Many programs start a further watch when it reports the error, and then get each
//! event several times. jetcd may also resume one revision too early. So its streams stay open.
//!
//! A watch that moves still ends as compacted if the other members have compacted newer revisions
//! than this one has.

use super::app::App;
use super::state::ConnectionState;
use hyper::HeaderMap;
use hyper::header::USER_AGENT;
use std::time::{Duration, Instant};

const GO: &str = "grpc-go/";
const OWN: &str = "quorate/";

/// etcd's client for Go, the Node package etcd3, and our own clients.
const RESUMING_AGENTS: [&str; 3] = [GO, "grpc-node-js/", OWN];

/// Whether the library of a client opens a watch or a stream of keep-alives again that ends as unavailable.
pub(crate) fn resumes_streams(headers: &HeaderMap) -> bool {
    has_agent(headers, &RESUMING_AGENTS)
}

/// Whether the client uses gRPC for Go, as etcd's client does.
pub(crate) fn is_go_client(headers: &HeaderMap) -> bool {
    has_agent(headers, &[GO])
}

/// Whether the client is one of our tools, or our crate. These resume a watch after every error.
pub(crate) fn is_own_client(headers: &HeaderMap) -> bool {
    has_agent(headers, &[OWN])
}

/// Whether a product in the header `User-Agent` begins with one of these names.
pub(crate) fn has_agent(headers: &HeaderMap, names: &[&str]) -> bool {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    agent.split(' ').any(|product| names.iter().any(|name| product.starts_with(name)))
}

/// How long a member is cut off before it ends a stream. This paces clients that come back to it.
fn delay(app: &App) -> Duration {
    app.config.timeouts.election_timeout / 2
}

/// Waits until a stream should end.
pub(crate) fn cut_off(app: &App) -> impl Future<Output = ()> + Send + use<> {
    let (member, delay) = (app.member.clone(), delay(app));
    async move { member.cut_off_for(delay).await }
}

/// Like [`cut_off`], but takes twice as long each time that the client comes back on this connection.
/// Such a client may know no other member, or all members may be cut off.
pub(crate) async fn cut_off_with_back_off(app: &App, connection: &ConnectionState) {
    let pause = connection.back_off().pause(Instant::now());
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    cut_off(app).await;
    connection.back_off().record(Instant::now(), pause, delay(app));
}

/// Delays a watch whose client has seen more than this unhealthy member, which may soon send it away.
///
/// The Node package would go back to the revision of the first response, and then get events twice.
pub(crate) async fn await_revision(app: &App, seen: i64) {
    let caught_up = async {
        while app.member.summary().revision < seen && !app.member.status().healthy {
            tokio::time::sleep(app.config.timeouts.election_timeout / 10).await;
        }
    };
    _ = tokio::time::timeout(app.config.timeouts.election_timeout * 3, caught_up).await;
}

#[cfg(test)]
#[test]
fn only_libraries_that_resume_are_sent_away() {
    for (agent, expected) in [
        ("kube-apiserver grpc-go/1.75.0", true),
        ("grpc-node-js/1.14.0", true),
        ("grpc-java-netty/1.70.0", false),
        ("grpc-python/1.70.0 grpc-c/45.0.0 (linux; chttp2)", false),
        ("tonic/0.14.0", false),
        ("Go-http-client/1.1", false),
    ] {
        let headers = HeaderMap::from_iter([(USER_AGENT, agent.parse().unwrap())]);
        assert_eq!(resumes_streams(&headers), expected, "{agent}");
    }
}
