//! Calls a method at one of several endpoints.
//!
//! Like etcd's tool, and unlike [`crate::v3::Client`], it keeps connecting until the timeout, and
//! reports the errors of members unchanged. A write that a member may have received is not sent again.

use super::error::{BAD_CONNECTION, Error, FAILED, Result};
use super::methods::{AUTHENTICATE, Method, Reply};
use super::settings::{COMMAND_TIMEOUT, Endpoint, Settings};
use crate::tools::cli::failure::print_stderr;
use crate::v3_client::{Call, Credentials, Failure, Kind, Link, Messages, Session};
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, select_ok};
use prost::Message;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

/// Time between two attempts.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The lead that other endpoints get over one that has failed.
const PENALTY: Duration = Duration::from_millis(300);

/// The first response of a call, and the later ones.
type Responses = (Bytes, Messages);

pub(super) struct Cluster {
    pub(super) settings: Rc<Settings>,
    pub(super) endpoints: Vec<Endpoint>,
    /// Locked while a call connects, so that the others share its connection.
    link: Mutex<Option<Rc<Link>>>,
    /// The position of the endpoint of the latest link.
    used: Cell<Option<usize>>,
    session: Session,
    has_logged_in: Cell<bool>,
    /// Why the latest attempt at each endpoint has failed.
    problems: RefCell<BTreeMap<usize, String>>,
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
            used: Cell::default(),
            problems: RefCell::default(),
            has_warned: Cell::default(),
        })
    }

    /// Returns a client for only this endpoint.
    pub(super) fn only(&self, name: &str) -> Result<Self> {
        Self::new(Rc::clone(&self.settings), &[name.to_owned()])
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
            let position = self.used.get().unwrap_or_default();
            let name = &self.endpoints[position].name;
            if self.settings.is_debug {
                print_stderr(format_args!("{name}: {path}"));
            }
            let problem = match Box::pin(send(&link)).await {
                Ok(responses) => {
                    self.problems.take();
                    return Ok(responses);
                }
                Err(Failure::NotSent(error)) => error.to_string(),
                Err(Failure::Login(status)) if self.may_repeat(Kind::Repeatable, &status) => {
                    format!("{name}: {}", status.message())
                }
                Err(Failure::Sent(status)) if self.may_repeat(kind, &status) => {
                    format!("{name}: {}", status.message())
                }
                Err(Failure::Login(status) | Failure::Sent(status)) => return Err(status.into()),
            };
            link.leave();
            self.note(position, problem);
            sleep(PAUSE).await;
        }
    }

    fn may_repeat(&self, kind: Kind, status: &Status) -> bool {
        if status.message().ends_with("rpc not supported for learner") {
            return self.endpoints.len() > 1;
        }
        status.code() == Code::Unavailable && kind != Kind::Write
    }

    fn note(&self, position: usize, problem: String) {
        if self.settings.is_debug {
            print_stderr(&problem);
        }
        self.problems.borrow_mut().insert(position, problem);
    }

    /// Returns the link in use, or else one to the endpoint that responds first.
    async fn link(&self) -> Result<Rc<Link>> {
        let mut current = self.link.lock().await;
        if let Some(link) = current.as_ref().filter(|link| link.is_usable()) {
            return Ok(Rc::clone(link));
        }
        let attempts = (0..self.endpoints.len()).map(|position| Box::pin(self.connect(position)));
        let ((link, position), _) = select_ok(attempts).await?;
        // The other endpoints do not matter now.
        self.problems.borrow_mut().retain(|other, _| *other == position && self.used.get() == Some(position));
        self.used.set(Some(position));
        Ok(Rc::clone(current.insert(Rc::new(link))))
    }

    async fn connect(&self, position: usize) -> Result<(Link, usize)> {
        let endpoint = &self.endpoints[position];
        if self.used.get() == Some(position) && self.endpoints.len() > 1 {
            sleep(PENALTY).await;
        }
        self.problems.borrow_mut().entry(position).or_insert(format!("{} does not respond", endpoint.name));
        loop {
            match Link::open(&endpoint.url, Some(self.settings.tls.clone())).await {
                Ok(link) => return Ok((link, position)),
                // A command that has had a connection waits until the certificate is repaired.
                Err(error) if self.used.get().is_none() && crate::tls::is_explained(&error.0) => {
                    self.note(position, error.to_string());
                    return Err(Error::new(FAILED, error.0));
                }
                Err(error) => self.note(position, error.to_string()),
            }
            sleep(PAUSE * 2).await;
        }
    }
}

fn check_size(action: &str, bytes: usize, limit: usize) -> Result {
    if bytes <= limit {
        return Ok(());
    }
    Err(Status::resource_exhausted(format!("{action} message larger than max ({bytes} vs. {limit})")).into())
}
