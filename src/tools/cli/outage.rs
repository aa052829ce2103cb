//! Explains why a command has got no answer. The texts and exit codes of etcd's tools do not say that, and
//! scripts rely on them, so the explanation has lines of its own.

use crate::net::body;
use crate::v2_client::Client;
use bytes::Bytes;
use futures_util::future::join_all;
use reqwest::Method;
use std::time::Duration;
use tokio::time::timeout;

/// How long a failed command waits for the explanation. A member knows the answer, and needs no quorum.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(700);

/// Upper bound of the response to a readiness check, in bytes.
const RESPONSE_BYTES_MAX: usize = 4096;

/// What has become of a write that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    NotApplied,
    Unknown,
}

impl Fate {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::NotApplied => "the write was not applied",
            Self::Unknown => "the write may have been applied, or may be applied later",
        }
    }
}

/// Asks the endpoints of a client whether they have a leader. Returns a sentence about those that say no.
pub(crate) async fn missing_leader(client: &Client) -> Option<String> {
    let endpoints = client.endpoint_names();
    let answers =
        join_all(endpoints.iter().map(|url| timeout(PROBE_TIMEOUT, lacks_leader(client, url)))).await;
    let leaderless = endpoints.iter().zip(answers).filter(|(_, answer)| *answer == Ok(true));
    let urls: Vec<&str> = leaderless.map(|(url, _)| url.as_str()).collect();
    (!urls.is_empty())
        .then(|| format!("there is no leader at {}; `quorate status` says why", urls.join(", ")))
}

/// The readiness checks need no login.
async fn lacks_leader(client: &Client, endpoint: &str) -> bool {
    let Ok(Ok(mut response)) =
        client.send_raw(Method::GET, endpoint, ("/readyz/leader", ""), Bytes::new()).await
    else {
        return false;
    };
    let text = body::read(&mut response, RESPONSE_BYTES_MAX, PROBE_TIMEOUT).await;
    text.is_ok_and(|text| text.starts_with(b"[-]leader"))
}
