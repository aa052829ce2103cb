//! The list of the members that a client can ask, with either API.
//!
//! The user decides which cluster is meant. So the client accepts any bootstrap at an address that the user has
//! *given*, and expects the same bootstrap at each address that it has *learned* from the members. If a given address
//! shows a new bootstrap, the client forgets the learned ones. See [`crate::net::bootstrap`].

use super::error::{EndpointError, FailureKind};
use super::failover::Failover;
use crate::history::{HistoryId, Relation};
use crate::net::bootstrap::{self, Expected};
use reqwest::Url;
use reqwest::header::HeaderMap;
use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Time between two requests for the members.
pub(crate) const FOLLOW_INTERVAL: Duration = Duration::from_secs(10);

/// Time between two warnings about another cluster.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Follows a learned URL in the error if it leads to another bootstrap.
const OTHER_CLUSTER: &str = "leads to another cluster than the one that has announced it, and is not used. If \
    the cluster was restored or bootstrapped again, restart this client with one of its addresses as the endpoint";

/// The client URLs. The v2 and v3 clients of a program share them, so each uses what the other has learned.
pub(crate) struct Endpoints {
    known: Mutex<Known>,
    /// The position of the v2 client.
    pub(super) failover: Failover,
    warn: fn(&str),
}

#[derive(Clone)]
struct Known {
    /// Not empty.
    urls: Arc<[Url]>,
    /// The addresses of the user. They need not be in `urls`.
    given: Vec<Url>,
    /// The given address that a list of members has replaced in `urls`.
    replaced: Option<Url>,
    /// The [`HistoryId::bootstrap`] of the cluster, once a member has shown it.
    history_id: Option<HistoryId>,
    warned: Option<Instant>,
}

impl Endpoints {
    /// `warn` gets a text if a learned address leads to another cluster.
    pub(crate) fn new(given: Vec<Url>, warn: fn(&str)) -> Arc<Self> {
        let known =
            Known { urls: given.clone().into(), given, replaced: None, history_id: None, warned: None };
        Arc::new(Self { known: Mutex::new(known), failover: Failover::default(), warn })
    }

    /// Returns a list with only this URL, which a member has announced. Its caller reports all failures itself.
    #[cfg(feature = "server")]
    pub(crate) fn only(&self, url: Url) -> Arc<Self> {
        let known = Known { urls: [url].into(), replaced: None, ..self.known().clone() };
        Arc::new(Self { known: Mutex::new(known), failover: Failover::default(), warn: |_| {} })
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn urls(&self) -> Arc<[Url]> {
        Arc::clone(&self.known().urls)
    }

    pub(crate) fn is_given(&self, url: &Url) -> bool {
        self.known().given.contains(url)
    }

    /// The history of the cluster in use, if it has shown one.
    pub(crate) fn history_id(&self) -> Option<HistoryId> {
        self.known().history_id
    }

    /// Which bootstrap may serve a request at this address.
    pub(crate) fn expected_at(&self, url: &Url) -> Expected {
        let known = self.known();
        Expected(known.history_id.filter(|_| !known.given.contains(url)).map(|id| id.bootstrap))
    }

    /// Takes the bootstrap from the headers of a response.
    ///
    /// # Errors
    /// The member has not executed the request, because it lacks the `expected` bootstrap.
    pub(crate) fn observe(
        &self,
        url: &Url,
        expected: Expected,
        headers: &HeaderMap,
    ) -> Result<(), EndpointError> {
        let shown = bootstrap::shown_in(headers);
        if expected.is_refused(headers) {
            let kind = if shown.is_some() { FailureKind::OtherCluster } else { FailureKind::NoCluster };
            return Err(EndpointError {
                endpoint: url.to_string(),
                kind,
                text: self.on_refusal(url, shown),
                cause: None,
            });
        }
        let mut known = self.known();
        known.history_id = known.history_id.or(shown);
        if Relation::between(known.history_id, shown) == Relation::Other && known.given.contains(url) {
            let is_kept = |other: &&Url| known.given.contains(other);
            let mut urls: Vec<Url> = known.urls.iter().filter(is_kept).cloned().collect();
            urls.extend((!urls.contains(url)).then(|| url.clone()));
            self.replace(&mut known, urls.into());
            known.history_id = shown;
        }
        Ok(())
    }

    /// Returns the reason of a refusal.
    fn on_refusal(&self, url: &Url, shown: Option<HistoryId>) -> String {
        let (name, mut known) = (url.origin().ascii_serialization(), self.known());
        if let Some(given) = known.replaced.take().filter(|given| !known.urls.contains(given)) {
            let urls = known.urls.iter().cloned().chain([given]).collect();
            self.replace(&mut known, urls);
        }
        if shown.is_none() {
            return format!("{name} cannot show yet that it belongs to the same cluster");
        }

        let text = format!("{name} {OTHER_CLUSTER}");
        if !known.given.contains(url) && known.warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            known.warned = Some(Instant::now());
            drop(known);
            (self.warn)(&text);
        }
        text
    }

    /// Replaces the URLs. The v2 client stays at its endpoint if that is also a new one.
    fn replace(&self, known: &mut Known, new: Arc<[Url]>) {
        if known.urls == new {
            return;
        }
        let in_use = self.failover.order(known.urls.len()).next().map(|at| &known.urls[at]);
        let pinned = new.iter().position(|url| Some(url) == in_use).unwrap_or(0);
        known.urls = new;
        self.failover.pin(pinned);
    }

    /// Drops a learned URL until the next list of the members.
    #[cfg(feature = "v3")]
    pub(crate) fn forget(&self, learned: &Url) {
        let mut known = self.known();
        if known.urls.len() > 1 && !known.given.contains(learned) {
            let urls = known.urls.iter().filter(|url| *url != learned).cloned().collect();
            self.replace(&mut known, urls);
        }
    }

    /// Replaces the URLs by those that the endpoint `responded` has listed, unless none of them is usable.
    /// That endpoint returns if one of the others leads to another cluster.
    pub(super) fn adopt(&self, responded: Url, announced: Vec<Url>) {
        let (urls, mut known) = (usable(announced, &responded), self.known());
        if known.given.contains(&responded) {
            known.replaced = Some(responded);
        }
        if !urls.is_empty() {
            self.replace(&mut known, urls.into());
        }
    }

    /// Takes over the URLs that the endpoint `responded` has listed. Keeps that endpoint and the given ones in `kept`,
    /// because this host may not reach the announced URLs.
    pub(crate) fn learn(&self, kept: Vec<Url>, responded: Url, announced: Vec<Url>) {
        let mut known = self.known();
        for url in &kept {
            if !known.given.contains(url) {
                known.given.push(url.clone());
            }
        }
        let mut urls = kept;
        if urls.is_empty() && known.given.contains(&responded) {
            known.replaced = Some(responded.clone());
        }
        for url in usable(announced, &responded).into_iter().chain([responded]) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        self.replace(&mut known, urls.into());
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

    fn urls(list: &str) -> Vec<Url> {
        list.split_whitespace().map(|url| parse_endpoint(url).unwrap()).collect()
    }

    /// Sends a request to a member with this bootstrap.
    fn ask(endpoints: &Endpoints, url: &Url, id: u64) -> Result<(), EndpointError> {
        let mut headers = HeaderMap::new();
        bootstrap::show(Some(HistoryId { bootstrap: id, latest: id }), &mut headers);
        endpoints.observe(url, endpoints.expected_at(url), &headers)
    }

    #[test]
    fn only_a_given_address_can_change_the_bootstrap() {
        let [given, learned] = urls("given:1 learned:1").try_into().unwrap();
        let endpoints = Endpoints::new(vec![given.clone()], |_| {});
        ask(&endpoints, &given, 1).unwrap();
        endpoints.learn(vec![given.clone()], given.clone(), vec![learned.clone()]);
        ask(&endpoints, &learned, 1).unwrap();
        assert_eq!(ask(&endpoints, &learned, 2).unwrap_err().kind, FailureKind::OtherCluster);
        assert_eq!((endpoints.history_id(), endpoints.urls().len()), (HistoryId::of([1]), 2));

        ask(&endpoints, &given, 2).unwrap();
        assert_eq!((endpoints.history_id(), endpoints.urls().to_vec()), (HistoryId::of([2]), vec![given]));
    }

    #[test]
    fn announced_urls_keep_tls_and_lead_to_the_same_cluster() {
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
