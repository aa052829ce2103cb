//! Calls a method at one of several endpoints.
//!
//! Like etcd's tool, and unlike [`crate::v3::Client`], it keeps connecting until the timeout, and
//! reports the errors of members unchanged. A write that a member may have received is not sent again.

use super::error::{BAD_CONNECTION, Error, FAILED, Result};
use super::methods::{AUTHENTICATE, Method, Reply};
use super::settings::{COMMAND_TIMEOUT, Endpoint, Login, Settings};
use crate::proto::v3::etcdserverpb as pb;
use crate::tools::ctl::failure::print_stderr;
use crate::v3_client::{self, Call, Failure, Kind, Link, Messages};
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, select_all};
use hyper::header::HeaderValue;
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
    token: RefCell<Option<HeaderValue>>,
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
            settings,
            link: Mutex::default(),
            used: Cell::default(),
            token: RefCell::default(),
            has_logged_in: Cell::default(),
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
                let login = self.within(limit, Box::pin(self.log_in())).await;
                login.map_err(|error| error.with_code(BAD_CONNECTION))?;
                self.has_logged_in.set(true);
            }
            let responses = self.within(limit, Box::pin(self.send_as_user(call))).await?;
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

    /// Sends a call, and again with a new token if the member refuses the old one.
    async fn send_as_user(&self, call: &Call) -> Result<Responses> {
        let mut logins = 0;
        loop {
            let token = self.token.borrow().clone();
            match self.send(call, token.as_ref()).await {
                Err(status) if logins < v3_client::LOGINS_MAX && v3_client::needs_login(&status) => {
                    if !matches!(self.settings.login, Login::Password { .. }) {
                        return Err(status.into());
                    }
                    logins += 1;
                    self.log_in().await?;
                }
                outcome => return Ok(outcome?),
            }
        }
    }

    async fn log_in(&self) -> Result {
        let token = match &self.settings.login {
            Login::None => return Ok(()),
            Login::Token(token) => token.clone(),
            Login::Password { name, password } => {
                let request = pb::AuthenticateRequest { name: name.clone(), password: password.clone() };
                match self.send(&Call::new(AUTHENTICATE.path, AUTHENTICATE.kind, &request), None).await {
                    Ok((response, _)) => v3_client::decode::<pb::AuthenticateResponse>(response)?.token,
                    Err(status) if status.message().ends_with("authentication is not enabled") => {
                        self.token.take();
                        return Ok(());
                    }
                    Err(status) => return Err(status.into()),
                }
            }
        };
        let mut token = HeaderValue::try_from(token).map_err(|_| Error::new(FAILED, "invalid token"))?;
        token.set_sensitive(true);
        self.token.replace(Some(token));
        Ok(())
    }

    /// Sends a call until a member serves or refuses it.
    async fn send(&self, call: &Call, token: Option<&HeaderValue>) -> std::result::Result<Responses, Status> {
        loop {
            let link = Box::pin(self.link()).await;
            let position = self.used.get().unwrap_or_default();
            let name = &self.endpoints[position].name;
            if self.settings.is_debug {
                print_stderr(format_args!("{name}: {}", call.path));
            }
            let problem = match Box::pin(link.send(call, token)).await {
                Ok(responses) => {
                    self.problems.take();
                    return Ok(responses);
                }
                Err(Failure::NotSent(error)) => error.to_string(),
                Err(Failure::Sent(status)) if self.may_repeat(call, &status) => {
                    format!("{name}: {}", status.message())
                }
                Err(Failure::Sent(status)) => return Err(status),
            };
            link.leave();
            self.note(position, problem);
            sleep(PAUSE).await;
        }
    }

    fn may_repeat(&self, call: &Call, status: &Status) -> bool {
        if status.message().ends_with("rpc not supported for learner") {
            return self.endpoints.len() > 1;
        }
        status.code() == Code::Unavailable && call.kind != Kind::Write
    }

    fn note(&self, position: usize, problem: String) {
        if self.settings.is_debug {
            print_stderr(&problem);
        }
        self.problems.borrow_mut().insert(position, problem);
    }

    /// Returns the link in use, or else one to the endpoint that responds first.
    async fn link(&self) -> Rc<Link> {
        let mut current = self.link.lock().await;
        if let Some(link) = current.as_ref().filter(|link| link.is_usable()) {
            return Rc::clone(link);
        }
        let attempts = (0..self.endpoints.len()).map(|position| Box::pin(self.connect(position)));
        let (link, position, _) = select_all(attempts).await;
        // The other endpoints do not matter now.
        self.problems.borrow_mut().retain(|other, _| *other == position && self.used.get() == Some(position));
        self.used.set(Some(position));
        Rc::clone(current.insert(Rc::new(link)))
    }

    async fn connect(&self, position: usize) -> Link {
        let endpoint = &self.endpoints[position];
        if self.used.get() == Some(position) && self.endpoints.len() > 1 {
            sleep(PENALTY).await;
        }
        self.problems.borrow_mut().entry(position).or_insert(format!("{} does not respond", endpoint.name));
        loop {
            match Link::open(&endpoint.url, self.settings.tls_for(endpoint)).await {
                Ok(link) => return link,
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
