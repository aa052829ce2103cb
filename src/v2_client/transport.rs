//! Sends a request to one endpoint after the other until one returns a usable response.
//!
//! The next request is first sent to the endpoint that responded last, but not to one that has just failed.

use super::encode;
use super::endpoints::Endpoints;
use super::error::{EndpointError, Error, FailureKind};
use super::http::{HttpResponse, Request, TracedRequest};
use super::http_client::{plain_client, tls_client};
use crate::net::body::{self, BodyError};
use crate::net::bootstrap::Expected;
use crate::net::password::Password;
use crate::net::resolver;
use crate::net::target_member::{self, Addressee};
use crate::tls::{ClientTls, log_warning};
use bytes::Bytes;
use parking_lot::Mutex;
use reqwest::{StatusCode, Url};
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Upper bound of a response's body, in bytes. Protects the client's memory from a broken server.
const MAX_BODY: usize = 512 << 20;
/// Maximum number of redirects that one request follows.
const MAX_REDIRECTS: usize = 10;
/// The resolution of timers. A request with a shorter timeout always fails and is not sent.
/// Otherwise it would sometimes succeed, if the server is fast.
const MIN_TIMEOUT: Duration = Duration::from_millis(1);

/// While a long poll waits, its endpoint is asked for a sign of life at this interval. It is silent if its
/// answer takes as long again.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// For this time after a member has served a write, the next write needs no check of that member.
const CHECK_VALIDITY: Duration = Duration::from_secs(1);

/// The key that the check reads. It does not matter whether it exists, or whether the user may read it.
const CHECK_KEY: &str = "/quorate-check";

/// See [`ClientBuilder::trace`](super::ClientBuilder::trace).
pub(super) type Trace = Arc<dyn Fn(&TracedRequest<'_>) + Send + Sync>;

/// See the methods of [`ClientBuilder`](super::ClientBuilder).
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) timeout: Option<Duration>,
    pub(super) total_timeout: Option<Duration>,
    pub(super) tls: ClientTls,
    /// User and password.
    pub(super) credentials: Option<(String, Password)>,
    /// The given URLs that contain a user. All other places have them without it, so that no message shows a password.
    pub(super) logins: Vec<Url>,
    pub(super) trace: Option<Trace>,
    /// The member that must answer each request.
    pub(super) addressee: Option<Addressee>,
    pub(super) warn: fn(&str),
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            timeout: Some(Duration::from_secs(5)),
            total_timeout: Some(Duration::from_secs(15)),
            tls: ClientTls::default(),
            credentials: None,
            logins: Vec::new(),
            trace: None,
            addressee: None,
            warn: log_warning,
        }
    }
}

pub(super) struct Transport {
    pub(super) endpoints: Arc<Endpoints>,
    plain: reqwest::Client,
    /// Created for the first https request, because this fails if the system has no CA
    /// certificates.
    tls: OnceLock<Result<reqwest::Client, String>>,
    pub(super) settings: Settings,
    /// When a given endpoint has dropped a connection, if no response was complete since.
    dropped: Mutex<Option<Instant>>,
    /// The endpoint that has served the last write, and when that write was sent.
    last_write: Mutex<Option<(Url, Instant)>>,
}

impl Transport {
    pub(super) fn new(endpoints: Vec<Url>, settings: Settings) -> Result<Self, Error> {
        Ok(Self {
            endpoints: Endpoints::new(endpoints, settings.warn),
            dropped: Mutex::default(),
            last_write: Mutex::default(),
            plain: plain_client().map_err(Error::InvalidConfig)?,
            tls: OnceLock::new(),
            settings,
        })
    }

    /// The same settings and connections, for a single member.
    #[cfg(feature = "server")]
    pub(super) fn of_member(&self, endpoints: Arc<Endpoints>, addressee: Addressee) -> Self {
        Self {
            endpoints,
            plain: self.plain.clone(),
            tls: self.tls.clone(),
            settings: Settings { addressee: Some(addressee), ..self.settings.clone() },
            dropped: Mutex::default(),
            last_write: Mutex::default(),
        }
    }

    /// Parses an endpoint, and removes its user if the client has that already.
    pub(super) fn listed_url(&self, endpoint: &str) -> Result<Url, Error> {
        let url = parse_endpoint(endpoint)?;
        Ok(if self.settings.logins.contains(&url) { with_login(&url, None) } else { url })
    }

    /// Sends the request to one endpoint after the other, within the total timeout.
    pub(super) async fn execute(&self, request: &Request) -> Result<HttpResponse, Error> {
        match self.settings.total_timeout {
            Some(timeout) if !request.long_poll => {
                if timeout < MIN_TIMEOUT {
                    return Err(Error::Timeout);
                }
                let outcome = tokio::time::timeout(timeout, self.try_all(request)).await;
                outcome.unwrap_or_else(|_| {
                    self.endpoints.failover.advance();
                    Err(Error::Timeout)
                })
            }
            _ => self.try_all(request).await,
        }
    }

    async fn try_all(&self, request: &Request) -> Result<HttpResponse, Error> {
        let endpoints = self.endpoints.urls();
        resolver::await_first_answer(&endpoints).await;
        let order = self.endpoints.failover.order(endpoints.len());
        let mut waiting: VecDeque<&Url> = order.map(|at| &endpoints[at]).collect();
        let (mut failures, added) = (Vec::new(), OnceLock::new());
        let mut foreign = Vec::new();
        while let Some(endpoint) = waiting.pop_front() {
            let (has_choice, sent) = (!waiting.is_empty(), Instant::now());
            let unfit = if has_choice && request.is_sent_once() { self.check(endpoint).await? } else { None };
            let is_sent = unfit.is_none();
            let attempt = self.try_unless_silent(endpoint, request);
            let outcome = match (unfit, request.attempt_timeout) {
                (Some(failure), _) => Ok(Err(failure)),
                (None, Some(timeout)) if has_choice => {
                    let late = |_| Ok(Err(EndpointError::timeout(&endpoint_name(endpoint))));
                    tokio::time::timeout(timeout, attempt).await.unwrap_or_else(late)
                }
                (None, _) => attempt.await,
            };
            let failure = match outcome? {
                Ok(response) if let Some(failure) = response.foreign_to(request) => {
                    if request.is_sent_once() {
                        self.leave(&failure.endpoint);
                        return Ok(response);
                    }
                    foreign.push(response);
                    failure
                }
                Ok(response) => {
                    if has_choice && request.is_sent_once() {
                        *self.last_write.lock() = Some((endpoint.clone(), sent));
                    }
                    if !response.body.is_empty() {
                        *self.dropped.lock() = None;
                    } else if request.long_poll && response.unfinished.is_none() {
                        // A member ends a watch without an event when it stops or is cut off.
                        self.on_dropped(&response.endpoint, sent);
                    }
                    return Ok(response);
                }
                Err(failure) => failure,
            };

            if failure.kind != FailureKind::Broken {
                self.leave(&failure.endpoint);
            } else if self.on_dropped(&failure.endpoint, sent) && failures.len() < endpoints.len() {
                waiting.push_front(endpoint);
            }
            if is_sent && request.is_sent_once() && !failure.was_not_executed() {
                return Err(Error::Uncertain(failure));
            }
            failures.push(failure);

            // A given endpoint returns to the list if the announced ones lead to another cluster.
            if waiting.is_empty() && added.get().is_none() {
                let latest = added.get_or_init(|| self.endpoints.urls());
                let is_new = |url: &&Url| !endpoints.contains(url) && self.endpoints.is_given(url);
                waiting.extend(latest.iter().filter(is_new));
            }
        }
        // If no member has answered, the caller may know what such a response means: an old etcd lacks some paths.
        if failures.iter().filter(|failure| !failure.is_connection()).count() == foreign.len()
            && let Some(response) = foreign.pop()
        {
            return Ok(response);
        }
        if failures.is_empty() { Err(Error::NoEndpoints) } else { Err(Error::Cluster(failures)) }
    }

    /// Returns why a member would probably not serve a write: it does not answer a linearizable read.
    async fn check(&self, endpoint: &Url) -> Result<Option<EndpointError>, Error> {
        let is_recent = |(url, sent): &(Url, Instant)| url == endpoint && sent.elapsed() < CHECK_VALIDITY;
        if self.last_write.lock().as_ref().is_some_and(is_recent) {
            return Ok(None);
        }
        let read =
            Request { query: "quorum=true".to_owned(), ..Request::get(encode::key_url_path(CHECK_KEY)) };
        Ok(match Box::pin(self.send(endpoint, &request_url(endpoint, &read), &read, true)).await? {
            Ok(response) => EndpointError::from_status(&response.endpoint, response.status, &response.body)
                .or_else(|| response.foreign_to(&read).filter(|_| !response.status.is_redirection())),
            Err(failure) => Some(failure),
        })
    }

    /// Handles a connection that the endpoint with this name has ended early. Returns whether the client stays there.
    ///
    /// A given endpoint gets a second chance before a learned one, which may lead to an etcd of another site. All
    /// requests that were `sent` before the first drop share that chance.
    pub(super) fn on_dropped(&self, name: &str, sent: Instant) -> bool {
        let urls = self.endpoints.urls();
        let stays = urls.iter().any(|url| endpoint_name(url) == name && self.endpoints.is_given(url))
            && urls.iter().any(|url| !self.endpoints.is_given(url))
            && sent <= *self.dropped.lock().get_or_insert_with(Instant::now);
        if !stays {
            self.leave(name);
        }
        stays
    }

    /// Like [`Self::try_one`], but gives a long poll up if the endpoint is silent and there is another one.
    /// A timeout cannot tell that, because a proxy may hold back even the headers until there is an event.
    async fn try_unless_silent(
        &self,
        endpoint: &Url,
        request: &Request,
    ) -> Result<Result<HttpResponse, EndpointError>, Error> {
        let silence = async {
            let probe = Request { long_poll: true, ..Request::get("/version") };
            loop {
                tokio::time::sleep(PROBE_INTERVAL).await;
                let answer =
                    tokio::time::timeout(PROBE_INTERVAL, Box::pin(self.send_to(endpoint, &probe))).await;
                if answer.is_err() && self.endpoints.urls().len() > 1 {
                    return Ok(Err(EndpointError::timeout(&endpoint_name(endpoint))));
                }
            }
        };
        tokio::select! {
            biased;
            outcome = self.try_one(endpoint, request) => outcome,
            failure = silence, if request.long_poll => failure,
        }
    }

    /// Lets the next request begin with another endpoint than the one with this name.
    pub(super) fn leave(&self, name: &str) {
        let endpoints = self.endpoints.urls();
        let mut order = self.endpoints.failover.order(endpoints.len());
        if let Some(at) = order.find(|at| endpoint_name(&endpoints[*at]) == name) {
            self.endpoints.failover.failed(at, endpoints.len());
        }
    }

    /// Sends the request to one endpoint and follows redirects.
    ///
    /// After an [`EndpointError`], the next endpoint can be tried. An [`Error`] ends the call.
    async fn try_one(
        &self,
        endpoint: &Url,
        request: &Request,
    ) -> Result<Result<HttpResponse, EndpointError>, Error> {
        let mut url = request_url(endpoint, request);
        let name = endpoint_name(endpoint);
        for _ in 0..=MAX_REDIRECTS {
            if let Some(trace) = &self.settings.trace {
                let body = request.body.as_ref().map(|(_, text)| text.as_str());
                trace(&TracedRequest { method: request.method.as_str(), url: url.as_str(), body });
            }
            let response = match self.send(endpoint, &url, request, self.may_log_in(endpoint, &url)).await? {
                Ok(response) => response,
                Err(failure) => return Ok(Err(failure)),
            };
            if !response.status.is_redirection() {
                return Ok(EndpointError::from_status(&name, response.status, &response.body)
                    .map_or(Ok(response), Err));
            }
            match url.join(response.header("location")) {
                Ok(next) if url.scheme() == "https" && next.scheme() != "https" => {
                    return Err(response.invalid(&"redirect from https to http"));
                }
                Ok(next) if matches!(next.scheme(), "http" | "https") => url = next,
                _ => return Err(response.invalid(&"redirect to an invalid URL")),
            }
        }
        let text = "client: too many redirects".to_owned();
        Ok(Err(EndpointError { endpoint: name, kind: FailureKind::Status(307), text, cause: None }))
    }

    /// Whether `url` gets the password, if `endpoint` redirects to it.
    fn may_log_in(&self, endpoint: &Url, url: &Url) -> bool {
        let covers = |known: &Url| {
            known.origin() == url.origin() || (url.scheme() == "https" && known.host() == url.host())
        };
        covers(endpoint) || self.endpoints.urls().iter().any(covers)
    }

    /// Sends the request only to this endpoint. Returns the response even if its status is an
    /// error. Does not call the trace function.
    pub(super) async fn send_to(
        &self,
        endpoint: &Url,
        request: &Request,
    ) -> Result<Result<HttpResponse, EndpointError>, Error> {
        let lookup = resolver::await_first_answer(std::slice::from_ref(endpoint));
        _ = tokio::time::timeout(self.settings.total_timeout.unwrap_or(Duration::MAX), lookup).await;
        self.send(endpoint, &request_url(endpoint, request), request, true).await
    }

    /// Runs an attempt, and a second one if its login is refused and there is another password.
    pub(super) async fn with_each_password<T, F: Future<Output = T>>(
        &self,
        attempt: impl Fn() -> F,
        status: impl Fn(&T) -> Option<StatusCode>,
    ) -> T {
        let used = self.settings.credentials.as_ref().map(|(_, password)| (password, password.current()));
        let first = attempt().await;
        let is_refused = status(&first) == Some(StatusCode::UNAUTHORIZED);
        if is_refused && used.is_some_and(|(password, text)| password.replace(&text)) {
            return Box::pin(attempt()).await;
        }
        first
    }

    async fn send(
        &self,
        base: &Url,
        url: &Url,
        request: &Request,
        logs_in: bool,
    ) -> Result<Result<HttpResponse, EndpointError>, Error> {
        let attempt = || self.send_once(base, url, request, logs_in);
        self.with_each_password(attempt, |outcome| Some(outcome.as_ref().ok()?.as_ref().ok()?.status)).await
    }

    async fn send_once(
        &self,
        base: &Url,
        url: &Url,
        request: &Request,
        logs_in: bool,
    ) -> Result<Result<HttpResponse, EndpointError>, Error> {
        let endpoint = &endpoint_name(base);
        let method = request.method.clone();
        let mut builder = if logs_in {
            self.builder(method, url)?
        } else {
            self.client_for(url)?.request(method, url.clone())
        };
        let expected;
        (builder, expected) = self.expect_bootstrap(builder, base);
        if let Some(addressee) = self.settings.addressee {
            builder = builder.header(target_member::MEMBER, target_member::header_value(addressee.id));
        }
        if let Some((content_type, text)) = &request.body {
            builder = builder.header(reqwest::header::CONTENT_TYPE, *content_type).body(text.clone());
        }
        let result = match self.settings.timeout {
            Some(timeout) if !request.long_poll => {
                if timeout < MIN_TIMEOUT {
                    return Ok(Err(EndpointError::timeout(endpoint)));
                }
                match tokio::time::timeout(timeout, builder.send()).await {
                    Ok(result) => result,
                    Err(_) => return Ok(Err(EndpointError::timeout(endpoint))),
                }
            }
            _ => builder.send().await,
        };
        let mut response = match result {
            Ok(response) => response,
            Err(error) => return Ok(Err(EndpointError::connection(endpoint, url, &error))),
        };
        let (status, headers) = (response.status(), response.headers().clone());
        if let Err(refusal) = self.endpoints.observe(base, expected, &headers) {
            return Ok(Err(EndpointError { endpoint: endpoint.to_owned(), ..refusal }));
        }
        let body = read_body(&mut response, request.body_timeout.filter(|_| status.is_success())).await;
        let unfinished = matches!(body, Ok(None)).then(|| Box::new(response));
        let body = match body {
            Ok(body) => body.unwrap_or_default(),
            // The watch can continue, because the headers contain the index.
            Err(BodyError::Broken(_)) if request.long_poll && status.is_success() => Bytes::new(),
            Err(BodyError::Broken(error)) => {
                return Ok(Err(EndpointError::connection(endpoint, url, &error)));
            }
            Err(error) => {
                return Err(Error::InvalidResponse {
                    endpoint: endpoint.to_owned(),
                    reason: error.to_string(),
                });
            }
        };
        if let Some(failure) = EndpointError::from_tls_server(endpoint, status, &body)
            .or_else(|| EndpointError::from_full_member(endpoint, status, &body))
        {
            return Ok(Err(failure));
        }
        if let Some(addressee) = self.settings.addressee
            && let Some(failure) =
                EndpointError::from_other_member(endpoint, addressee, status, &headers, &body)
        {
            return Ok(Err(failure));
        }
        Ok(Ok(HttpResponse { endpoint: endpoint.to_owned(), status, headers, body, unfinished }))
    }

    /// Names the bootstrap that may serve a request to this endpoint. [`Endpoints::observe`] must see the response.
    pub(super) fn expect_bootstrap(
        &self,
        request: reqwest::RequestBuilder,
        endpoint: &Url,
    ) -> (reqwest::RequestBuilder, Expected) {
        let expected = self.endpoints.expected_at(endpoint);
        let (name, value) = expected.header();
        (request.header(name, value), expected)
    }

    /// Prepares a request with the certificates and credentials of the client.
    pub(super) fn builder(
        &self,
        method: reqwest::Method,
        url: &Url,
    ) -> Result<reqwest::RequestBuilder, Error> {
        let Settings { credentials, logins, .. } = &self.settings;
        let client = self.client_for(url)?;
        // The user in one URL also applies to the other members, but never leaves TLS.
        let is_usable =
            |login: &&Url| credentials.is_none() && (login.scheme() == "http" || url.scheme() == "https");
        let login =
            logins.iter().find(|login| login.origin() == url.origin()).or(logins.iter().find(is_usable));
        Ok(match (login, credentials) {
            // reqwest moves the user and the password from a URL to a header.
            (Some(login), _) => client.request(method, with_login(url, Some(login))),
            (None, Some((user, password))) => {
                client.request(method, url.clone()).basic_auth(user, Some(password.current()))
            }
            (None, None) => client.request(method, url.clone()),
        })
    }

    fn client_for(&self, url: &Url) -> Result<&reqwest::Client, Error> {
        if url.scheme() != "https" {
            return Ok(&self.plain);
        }
        let timeout = self.settings.timeout.into_iter().chain(self.settings.total_timeout).min();
        let client = self.tls.get_or_init(|| tls_client(&self.settings.tls, timeout));
        client.as_ref().map_err(|reason| Error::InvalidConfig(reason.clone()))
    }
}

/// Parses an endpoint. The default scheme is http.
pub(super) fn parse_endpoint(text: &str) -> Result<Url, Error> {
    let invalid =
        |reason: String| Error::InvalidEndpoint { endpoint: crate::text::mask_password(text), reason };
    let mut url = crate::text::user_input::endpoint(text, false).map_err(invalid)?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(invalid(format!("unsupported protocol scheme {:?}", url.scheme())));
    }
    if url.host_str().is_none_or(str::is_empty) {
        return Err(invalid("no host".to_owned()));
    }
    url.set_query(None);
    url.set_fragment(None);
    Ok(url)
}

/// Returns `url` with the user and the password of `login`, or without any.
pub(super) fn with_login(url: &Url, login: Option<&Url>) -> Url {
    let mut url = url.clone();
    // These only fail for a URL without a host.
    _ = url.set_username(login.map_or("", Url::username));
    _ = url.set_password(login.and_then(Url::password));
    url
}

/// The endpoint's URL without a user and a trailing slash.
pub(super) fn endpoint_name(endpoint: &Url) -> String {
    with_login(endpoint, None).as_str().trim_end_matches('/').to_owned()
}

fn request_url(endpoint: &Url, request: &Request) -> Url {
    let mut url = endpoint.clone();
    let base = endpoint.path().trim_end_matches('/');
    url.set_path(&format!("{base}{}", request.path));
    url.set_query((!request.query.is_empty()).then_some(request.query.as_str()));
    url
}

/// Reads the body. Returns `None` if it does not begin in time.
pub(super) async fn read_body(
    response: &mut reqwest::Response,
    time: Option<Duration>,
) -> Result<Option<Bytes>, BodyError> {
    match body::next_piece(response, time.unwrap_or(Duration::MAX)).await {
        Err(BodyError::Silent) => Ok(None),
        Ok(None) => Ok(Some(Bytes::new())),
        Ok(Some(first)) => body::read_after(first, response, MAX_BODY, Duration::MAX).await.map(Some),
        Err(error) => Err(error),
    }
}
