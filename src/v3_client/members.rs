//! The endpoints of a client, and the choice of the member for a new connection.

use super::call::Kind;
use super::link::{Cause, Failure, Link, Unreachable, connector, origin, uses_tls};
use super::settings::{Endpoint, RetryPolicy, Settings};
use crate::net::backoff::Backoff;
use crate::net::resolver;
use crate::v2_client::Endpoints;
use futures_util::future::select_ok;
use reqwest::Url;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tonic::Status;

/// In a race, the lead that other endpoints get over one that has failed.
const PENALTY: Duration = Duration::from_millis(300);

/// In a race, the lead that the endpoints of the user get over those that were learned. Less than [`PENALTY`].
const LEARNED_DELAY: Duration = Duration::from_millis(150);

/// How long the endpoints of the user may take, if the alternative is a learned one that shows no bootstrap.
const GIVEN_PATIENCE: Duration = Duration::from_millis(1500);

pub(crate) struct Members {
    pub(super) settings: Settings,
    /// The endpoints of the user. They stay in `endpoints`.
    pub(super) given: Vec<Endpoint>,
    pub(crate) endpoints: Arc<Endpoints>,
    /// Created for the first endpoint with TLS.
    tls: OnceLock<Result<TlsConnector, String>>,
    /// Locked while a call connects, so that the others share its connection.
    current: tokio::sync::Mutex<Current>,
    connections: AtomicU64,
    problems: Mutex<BTreeMap<String, String>>,
}

#[derive(Default)]
struct Current {
    link: Option<Arc<Link>>,
    /// For [`RetryPolicy::OneRound`]: the position of the endpoint for the next link.
    next: usize,
    /// For [`RetryPolicy::Endless`]: the endpoint of the latest link.
    latest: Option<Url>,
}

/// The endpoint that has failed, and why.
type Unconnected = (Url, Failure);

impl Members {
    pub(super) fn new(given: Vec<Endpoint>, endpoints: Arc<Endpoints>, settings: Settings) -> Self {
        Self {
            settings,
            given,
            endpoints,
            tls: OnceLock::new(),
            current: tokio::sync::Mutex::default(),
            connections: AtomicU64::new(0),
            problems: Mutex::default(),
        }
    }

    /// Whether a call can go to another member if one fails.
    pub(crate) fn has_several_endpoints(&self) -> bool {
        self.endpoints.urls().len() > 1
    }

    /// Counts the connections so far. While the number stays the same, all new calls use the same one.
    pub(crate) fn connections(&self) -> u64 {
        self.connections.load(Ordering::SeqCst)
    }

    /// Why the endpoints have failed since the last successful call, by their names.
    pub(crate) fn problems(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.problems.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Leaves the member if it has caused a failure. Returns whether the call may be sent again.
    pub(super) fn handle_failure(&self, link: &Link, kind: Kind, failure: &Failure) -> bool {
        let (status, kind) = match failure {
            Failure::Settings(_) => return false,
            Failure::NotSent(unreachable) => {
                link.leave();
                self.note(&link.endpoint, unreachable.to_string());
                return true;
            }
            Failure::Login(status) => (status, Kind::Repeatable),
            Failure::Sent(status) => (status, kind),
        };
        let (is_at_fault, may_repeat) = if !is_from_learner(status) {
            let may_repeat = self.settings.may_repeat;
            (may_repeat(status, Kind::Repeatable), may_repeat(status, kind))
        } else if self.has_several_endpoints() {
            // If a learner is closer than the voters, it would otherwise win each attempt to connect.
            self.endpoints.forget(&link.endpoint);
            (true, true)
        } else {
            (false, false)
        };
        if is_at_fault {
            link.leave();
        }
        if may_repeat {
            self.note(&link.endpoint, format!("{}: {}", self.name(&link.endpoint), status.message()));
        }
        may_repeat
    }

    fn is_given(&self, endpoint: &Url) -> bool {
        self.given.iter().any(|given| given.url == *endpoint)
    }

    pub(super) fn name(&self, endpoint: &Url) -> String {
        let given = self.given.iter().find(|given| given.url == *endpoint);
        given.map_or_else(|| origin(endpoint), |given| given.name.clone())
    }

    fn note(&self, endpoint: &Url, problem: String) {
        (self.settings.trace)(format_args!("{problem}"));
        self.problems().insert(self.name(endpoint), problem);
    }

    /// Lets the next call choose a member again.
    pub(crate) fn leave(&self) {
        // A call that has the lock is choosing one already.
        if let Ok(mut current) = self.current.try_lock() {
            current.link = None;
        }
    }

    /// Returns the link in use, or else a new one.
    pub(super) async fn link(&self) -> Result<Arc<Link>, Unconnected> {
        let mut current = self.current.lock().await;
        let was_dropped = current.link.take_if(|link| !link.is_usable()).is_some_and(|link| link.is_closed());
        if let Some(link) = &current.link {
            return Ok(Arc::clone(link));
        }

        let urls = self.endpoints.urls();
        let mut link = match self.settings.retry_policy {
            RetryPolicy::OneRound => {
                resolver::await_first_answer(&urls).await;
                let at = current.next % urls.len();
                current.next = at + 1;
                let next = &urls[at];
                self.open(next).await.map_err(|failure| (next.clone(), failure))?
            }
            RetryPolicy::Endless => self.race(&urls, current.latest.as_ref()).await?,
        };
        // Nothing shows that this address leads to the same cluster, and the given ones may still work.
        if was_dropped && link.history_id().is_none() && !self.is_given(&link.endpoint) {
            link = self.open_given().await.unwrap_or(link);
        }
        current.latest = Some(link.endpoint.clone());
        link.number = self.connections.fetch_add(1, Ordering::SeqCst) + 1;
        Ok(Arc::clone(current.link.insert(Arc::new(link))))
    }

    /// Makes one attempt at each endpoint of the user.
    async fn open_given(&self) -> Option<Link> {
        let attempts = self.given.iter().map(|given| Box::pin(self.open(&given.url)));
        Some(timeout(GIVEN_PATIENCE, select_ok(attempts)).await.ok()?.ok()?.0)
    }

    /// Connects to the endpoint that responds first.
    async fn race(&self, urls: &[Url], failed: Option<&Url>) -> Result<Link, Unconnected> {
        let mut attempts = Vec::new();
        for url in urls {
            let delay = if Some(url) == failed && urls.len() > 1 {
                PENALTY
            } else if self.is_given(url) {
                Duration::ZERO
            } else {
                LEARNED_DELAY
            };
            attempts.push(Box::pin(self.keep_opening(url, delay)));
        }
        let (link, _) = select_ok(attempts).await?;

        // The other endpoints do not matter now.
        let (name, has_failed) = (self.name(&link.endpoint), Some(&link.endpoint) == failed);
        self.problems().retain(|other, _| has_failed && *other == name);
        Ok(link)
    }

    /// Tries one endpoint after `delay`, until it responds.
    async fn keep_opening(&self, endpoint: &Url, delay: Duration) -> Result<Link, Unconnected> {
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let name = self.name(endpoint);
        self.problems().entry(name.clone()).or_insert(format!("{name} does not respond"));
        let mut backoff = Backoff::SHORT;
        loop {
            let unreachable = match self.open(endpoint).await {
                Ok(link) => return Ok(link),
                Err(Failure::NotSent(unreachable)) => unreachable,
                Err(failure) => return Err((endpoint.clone(), failure)),
            };
            self.note(endpoint, unreachable.to_string());
            // A client that has had a connection waits until the certificate is repaired.
            if self.connections() == 0 && unreachable.cause == Cause::Tls {
                return Err((endpoint.clone(), Failure::NotSent(unreachable)));
            }
            sleep(backoff.pause()).await;
        }
    }

    async fn open(&self, endpoint: &Url) -> Result<Link, Failure> {
        let tls = uses_tls(endpoint).then(|| self.tls.get_or_init(|| connector(&self.settings.tls)).clone());
        let (tls, timeouts) = (tls.transpose().map_err(Failure::Settings)?, &self.settings.timeouts);
        let opened = Box::pin(Link::open(endpoint, &self.endpoints, tls, timeouts.tcp));
        let opened = timeout(timeouts.connection, opened).await;
        let silent = |_| Err(Unreachable::new(format!("{} does not respond", origin(endpoint))));
        opened.unwrap_or_else(silent).map_err(Failure::NotSent)
    }
}

/// A learner of etcd refuses most calls.
fn is_from_learner(status: &Status) -> bool {
    status.message().ends_with("rpc not supported for learner")
}
