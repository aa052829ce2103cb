//! Calls a method at one of several endpoints.
//!
//! Like etcd's tool, and unlike [`crate::v3::Client`], it keeps connecting until the timeout, and
//! reports the errors of members unchanged. A write that a member may have received is not sent again.
//!
//! A command that runs for long also learns the URLs of the other members, so that it outlives those of the
//! user. It connects to them only if the endpoints of the user are slow to answer.

use super::error::{BAD_CONNECTION, Error, FAILED, Result};
use super::methods::{AUTHENTICATE, MEMBER_LIST, Method, Reply};
use super::settings::{COMMAND_TIMEOUT, Endpoint, Settings};
use crate::proto::v3::etcdserverpb as pb;
use crate::tools::cli::failure::print_stderr;
use crate::v2_client::{FOLLOW_INTERVAL, usable};
use crate::v3_client::{Call, Credentials, Failure, Kind, Link, Messages, Session, decode, origin};
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, select_ok};
use prost::Message;
use reqwest::Url;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

/// Time between two attempts.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The lead that other endpoints get over one that has failed.
const PENALTY: Duration = Duration::from_millis(300);

/// The lead that the endpoints of the user get over those that were learned. Less than [`PENALTY`].
const LEARNED_DELAY: Duration = Duration::from_millis(150);

/// The first response of a call, and the later ones.
type Responses = (Bytes, Messages);

pub(super) struct Cluster {
    pub(super) settings: Rc<Settings>,
    /// The endpoints of the user.
    pub(super) endpoints: Vec<Endpoint>,
    /// The further URLs of the members; see [`Self::lasting`].
    learned: RefCell<Vec<Endpoint>>,
    /// Locked while a call connects, so that the others share its connection.
    link: Mutex<Option<Rc<Link>>>,
    /// The name of the endpoint of the latest link.
    used: RefCell<Option<String>>,
    session: Session,
    has_logged_in: Cell<bool>,
    /// Why the latest attempt at each endpoint has failed, by its name.
    problems: RefCell<BTreeMap<String, String>>,
    has_warned: Cell<bool>,
}

impl Cluster {
    /// Does not connect yet. `names` must not be empty.
    pub(super) fn new(settings: Rc<Settings>, names: &[String]) -> Result<Self> {
        Ok(Self {
            endpoints: names.iter().map(|name| settings.endpoint(name)).collect::<Result<_>>()?,
            session: Session::new(settings.login.clone()),
            has_logged_in: Cell::new(!matches!(settings.login, Credentials::Password { .. })),
            settings,
            link: Mutex::default(),
            learned: RefCell::default(),
            used: RefCell::default(),
            problems: RefCell::default(),
            has_warned: Cell::default(),
        })
    }

    /// Returns a client for only this endpoint.
    pub(super) fn only(&self, name: &str) -> Result<Self> {
        Self::new(Rc::clone(&self.settings), &[name.to_owned()])
    }

    /// Whether a call can go to another member if one fails.
    pub(super) fn has_several_endpoints(&self) -> bool {
        self.endpoints.len() + self.learned.borrow().len() > 1
    }

    /// Runs a long command, and meanwhile learns of new members.
    pub(super) async fn lasting<T>(&self, command: LocalBoxFuture<'_, T>) -> T {
        tokio::select! {
            outcome = command => outcome,
            never = Box::pin(self.follow_members()) => match never {},
        }
    }

    /// Shares the connection of the command. After an error, the known endpoints stay.
    async fn follow_members(&self) -> Infallible {
        // The command reports the errors of the first connection.
        while self.used.borrow().is_none() {
            sleep(PAUSE).await;
        }
        let call = Call::new(MEMBER_LIST.path, MEMBER_LIST.kind, &pb::MemberListRequest::default());
        loop {
            if let Ok(link) = Box::pin(self.link()).await
                && let Ok((response, _)) = self.session.send(&link, &call, &|| COMMAND_TIMEOUT).await
                && let Ok(list) = decode(response)
            {
                self.learn(list, &link.endpoint);
            }
            sleep(FOLLOW_INTERVAL).await;
        }
    }

    fn learn(&self, list: pb::MemberListResponse, responded: &Url) {
        // A socket in the file system says nothing about the addresses that this host may use.
        if !responded.has_host() {
            return;
        }
        // Learners count too, because they may be the only voters when they are needed.
        let urls = list.members.into_iter().flat_map(|member| member.client_ur_ls);
        let urls = urls.filter_map(|url| Url::parse(&url).ok());
        let mut urls =
            usable(urls.filter(|url| ["http", "https"].contains(&url.scheme())).collect(), responded);
        urls.retain(|url| self.endpoints.iter().all(|given| origin(&given.url) != origin(url)));
        self.learned.replace(urls.into_iter().map(|url| Endpoint { name: origin(&url), url }).collect());
    }

    /// How long a call of this method may take.
    pub(super) fn limit(&self, method: Method) -> Option<Duration> {
        self.settings.command_timeout.or(method.is_short.then_some(COMMAND_TIMEOUT))
    }

    /// Calls a method that has one response.
    pub(super) fn call(&self, method: Method, request: &impl Message) -> LocalBoxFuture<'_, Result<Reply>> {
        self.call_within(Call::new(method.path, method.kind, request), self.limit(method))
    }

    pub(super) fn call_within(
        &self,
        call: Call,
        limit: Option<Duration>,
    ) -> LocalBoxFuture<'_, Result<Reply>> {
        Box::pin(async move { Ok(Reply { path: call.path, bytes: self.open(&call, limit).await?.0 }) })
    }

    /// Starts a call. `limit` applies to the first response.
    pub(super) fn open<'a>(
        &'a self,
        call: &'a Call,
        limit: Option<Duration>,
    ) -> LocalBoxFuture<'a, Result<Responses>> {
        Box::pin(async move {
            check_size("trying to send", call.request.len(), self.settings.request_bytes_max)?;
            if !self.has_logged_in.get() {
                let limit = self.limit(AUTHENTICATE).map(|limit| limit.max(self.settings.dial_timeout));
                let login = self.repeat(AUTHENTICATE.path, AUTHENTICATE.kind, async |link| {
                    self.session.token(link, None).await
                });
                let login = self.within(limit, Box::pin(login)).await;
                login.map_err(|error| error.with_code(BAD_CONNECTION))?;
                self.has_logged_in.set(true);
            }
            let send = self.repeat(call.path, call.kind, async |link| {
                self.session.send(link, call, &|| Duration::MAX).await
            });
            let responses = self.within(limit, Box::pin(send)).await?;
            check_size("grpc: received", responses.0.len(), self.settings.response_bytes_max)?;
            Ok(responses)
        })
    }

    /// Limits the time of some calls, and tells the user why they take so long.
    pub(super) async fn within<T>(
        &self,
        limit: Option<Duration>,
        mut calls: LocalBoxFuture<'_, Result<T>>,
    ) -> Result<T> {
        let Some(limit) = limit else {
            loop {
                match timeout(self.settings.dial_timeout.max(PAUSE), &mut calls).await {
                    Ok(outcome) => return outcome,
                    Err(_) => self.warn("; still trying"),
                }
            }
        };
        timeout(limit, calls).await.unwrap_or_else(|_| {
            self.warn("");
            // The member may be frozen, or cut off from the others.
            if let Ok(mut link) = self.link.try_lock() {
                *link = None;
            }
            Err(Error::new(FAILED, "context deadline exceeded"))
        })
    }

    fn warn(&self, suffix: &str) {
        let problems = self.problems.borrow();
        if !problems.is_empty() && !self.has_warned.replace(true) {
            for problem in problems.values() {
                print_stderr(format_args!("Warning: {problem}{suffix}"));
            }
        }
    }

    /// Sends a call until a member serves or refuses it.
    async fn repeat<T>(
        &self,
        path: &str,
        kind: Kind,
        send: impl AsyncFn(&Link) -> std::result::Result<T, Failure>,
    ) -> Result<T> {
        loop {
            let link = Box::pin(self.link()).await?;
            let name = self.used.borrow().clone().unwrap_or_default();
            if self.settings.is_debug {
                print_stderr(format_args!("{name}: {path}"));
            }
            let problem = match Box::pin(send(&link)).await {
                Ok(responses) => {
                    self.problems.take();
                    return Ok(responses);
                }
                Err(Failure::NotSent(error)) => error.to_string(),
                Err(Failure::Login(status) | Failure::Sent(status))
                    if is_from_learner(&status) && self.has_several_endpoints() =>
                {
                    // If it is closer than the voters, it would otherwise win each attempt to connect.
                    self.learned.borrow_mut().retain(|endpoint| endpoint.name != name);
                    format!("{name}: {}", status.message())
                }
                Err(Failure::Login(status)) if may_repeat(Kind::Repeatable, &status) => {
                    format!("{name}: {}", status.message())
                }
                Err(Failure::Sent(status)) if may_repeat(kind, &status) => {
                    format!("{name}: {}", status.message())
                }
                Err(Failure::Login(status) | Failure::Sent(status)) => return Err(status.into()),
            };
            link.leave();
            self.note(&name, problem);
            sleep(PAUSE).await;
        }
    }

    fn note(&self, name: &str, problem: String) {
        if self.settings.is_debug {
            print_stderr(&problem);
        }
        self.problems.borrow_mut().insert(name.to_owned(), problem);
    }

    /// Returns the link in use, or else one to the endpoint that responds first.
    async fn link(&self) -> Result<Rc<Link>> {
        let mut current = self.link.lock().await;
        if let Some(link) = current.as_ref().filter(|link| link.is_usable()) {
            return Ok(Rc::clone(link));
        }
        let given = self.endpoints.iter().cloned().map(|endpoint| (endpoint, Duration::ZERO));
        let learned = self.learned.borrow().clone().into_iter().map(|endpoint| (endpoint, LEARNED_DELAY));
        let attempts = given.chain(learned).map(|(endpoint, delay)| Box::pin(self.connect(endpoint, delay)));
        let ((link, name), _) = select_ok(attempts).await?;

        // The other endpoints do not matter now.
        let was_used = self.used.replace(Some(name.clone())).is_some_and(|used| used == name);
        self.problems.borrow_mut().retain(|other, _| was_used && *other == name);
        Ok(Rc::clone(current.insert(Rc::new(link))))
    }

    /// Tries one endpoint after `delay`, until it responds. Also returns its name.
    async fn connect(&self, Endpoint { name, url }: Endpoint, delay: Duration) -> Result<(Link, String)> {
        let has_failed = self.used.borrow().as_ref() == Some(&name) && self.has_several_endpoints();
        let delay = if has_failed { PENALTY } else { delay };
        if !delay.is_zero() {
            sleep(delay).await;
        }
        self.problems.borrow_mut().entry(name.clone()).or_insert(format!("{name} does not respond"));
        loop {
            match Link::open(&url, Some(self.settings.tls.clone())).await {
                Ok(link) => return Ok((link, name)),
                // A command that has had a connection waits until the certificate is repaired.
                Err(error) if self.used.borrow().is_none() && crate::tls::is_explained(&error.0) => {
                    self.note(&name, error.to_string());
                    return Err(Error::new(FAILED, error.0));
                }
                Err(error) => self.note(&name, error.to_string()),
            }
            sleep(PAUSE * 2).await;
        }
    }
}

/// A learner of etcd refuses most calls.
fn is_from_learner(status: &Status) -> bool {
    status.message().ends_with("rpc not supported for learner")
}

fn may_repeat(kind: Kind, status: &Status) -> bool {
    status.code() == Code::Unavailable && kind != Kind::Write && !is_from_learner(status)
}

fn check_size(action: &str, bytes: usize, limit: usize) -> Result {
    if bytes <= limit {
        return Ok(());
    }
    Err(Status::resource_exhausted(format!("{action} message larger than max ({bytes} vs. {limit})")).into())
}
