//! The list of the members that a client can ask, with either API.

use super::failover::Failover;
use reqwest::Url;
use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

/// Time between two requests for the members.
pub(crate) const FOLLOW_INTERVAL: Duration = Duration::from_secs(10);

/// The client URLs. The v2 and v3 clients of a program share them, so each uses what the other has learned.
pub(crate) struct Endpoints {
    /// Not empty.
    urls: RwLock<Arc<[Url]>>,
    /// The position of the v2 client.
    pub(super) failover: Failover,
}

impl Endpoints {
    pub(crate) fn new(urls: Arc<[Url]>) -> Arc<Self> {
        Arc::new(Self { urls: RwLock::new(urls), failover: Failover::default() })
    }

    pub(crate) fn urls(&self) -> Arc<[Url]> {
        Arc::clone(&self.urls.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the URLs. The v2 client stays at its endpoint if that is also a new one.
    pub(crate) fn set(&self, new: Arc<[Url]>) {
        let mut urls = self.urls.write().unwrap_or_else(PoisonError::into_inner);
        if *urls == new {
            return;
        }
        let in_use = self.failover.order(urls.len()).next().map(|at| &urls[at]);
        let pinned = new.iter().position(|url| Some(url) == in_use).unwrap_or(0);
        *urls = new;
        self.failover.pin(pinned);
    }

    /// Replaces the URLs by those that the endpoint `responded` has listed, or by that endpoint if none is usable.
    pub(super) fn adopt(&self, responded: Url, announced: Vec<Url>) {
        let urls = usable(announced, &responded);
        self.set(if urls.is_empty() { [responded].into() } else { urls.into() });
    }

    /// Takes over the URLs that the endpoint `responded` has listed. Keeps that endpoint and `kept`, because
    /// this host may not reach the announced URLs.
    pub(crate) fn learn(&self, kept: Vec<Url>, responded: Url, announced: Vec<Url>) {
        let mut urls = kept;
        for url in usable(announced, &responded).into_iter().chain([responded]) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        self.set(urls.into());
    }
}

/// Drops the announced URLs that are repeated, would give up TLS, or could lead to another cluster on this machine.
fn usable(mut announced: Vec<Url>, responded: &Url) -> Vec<Url> {
    // A local port that no member announces is that of a tunnel or a container.
    let runs_here =
        is_local(responded) && announced.iter().any(|url| is_local(url) && url.port() == responded.port());
    announced.retain(|url| runs_here || !is_local(url));
    announced.retain(|url| url.scheme() == "https" || responded.scheme() != "https");
    let mut seen = HashSet::new();
    announced.retain(|url| seen.insert(url.clone()));
    announced
}

fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v2_client::transport::parse_endpoint;

    #[test]
    fn announced_urls_keep_tls_and_lead_to_the_same_cluster() {
        let urls = |list: &str| -> Vec<Url> {
            list.split_whitespace().map(|url| parse_endpoint(url).unwrap()).collect()
        };
        for (responded, announced, expected) in [
            ("proxy:1", "a:1 https://b:1", "a:1 https://b:1"),
            ("https://a:1", "a:2 https://b:1", "https://b:1"),
            ("a:1", "localhost:1 127.0.0.1:1 [::1]:1 0.0.0.0:1 b:1", "b:1"),
            ("localhost:1", "127.0.0.1:1 127.0.0.1:2", "127.0.0.1:1 127.0.0.1:2"),
            ("127.0.0.1:9", "127.0.0.1:1", ""),
            ("127.0.0.1:9", "127.0.0.1:9 127.0.0.1:9", "127.0.0.1:9"),
        ] {
            assert_eq!(usable(urls(announced), &urls(responded)[0]), urls(expected), "{responded}");
        }
    }
}
