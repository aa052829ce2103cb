//! Calls a method with the timeouts and the texts of etcd's tool.
//!
//! Unlike [`crate::v3::Client`], it keeps connecting until the timeout, and reports the errors of members
//! unchanged.

use super::error::{BAD_CONNECTION, Error, FAILED, Result};
use super::methods::{AUTHENTICATE, Method, Reply};
use super::settings::{COMMAND_TIMEOUT, Settings};
use crate::history::HistoryId;
use crate::net::target_member::{Addressee, Way};
use crate::tools::cli::failure::{print_stderr, print_warning};
use crate::tools::cli::outage::{Fate, PROBE_TIMEOUT, missing_leader};
use crate::v2_client::{self, GetOptions};
use crate::v3_client::{
    self, Call, Caller, Client, Connection, Credentials, Endpoint, Failure, Failures, Kind, PAUSE, Responses,
    RetryPolicy, Timeouts,
};
use futures_util::future::LocalBoxFuture;
use prost::Message;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

pub(super) struct Cluster {
    pub(super) settings: Rc<Settings>,
    /// The endpoints of the user.
    pub(super) endpoints: Vec<Endpoint>,
    client: Arc<Client>,
    /// The member that must answer [`Self::call`].
    addressee: Option<Addressee>,
    has_logged_in: Cell<bool>,
    has_warned: Cell<bool>,
    has_explained: Cell<bool>,
}

impl Cluster {
    /// Does not connect yet. `names` must not be empty. A lasting client learns the URLs of the other members,
    /// so that it outlives those of the user.
    pub(super) fn new(settings: Rc<Settings>, names: &[String], is_lasting: bool) -> Result<Self> {
        let endpoints: Vec<_> = names.iter().map(|name| settings.endpoint(name)).collect::<Result<_>>()?;
        let client = Client::new(endpoints.clone(), client_settings(&settings, is_lasting), print_warning);
        let has_logged_in = Cell::new(!matches!(settings.login, Credentials::Password { .. }));
        let (has_warned, has_explained) = Default::default();
        Ok(Self { settings, endpoints, client, addressee: None, has_logged_in, has_warned, has_explained })
    }

    /// Returns a client for only this endpoint.
    pub(super) fn only(&self, name: &str) -> Result<Self> {
        Self::new(Rc::clone(&self.settings), &[name.to_owned()], false)
    }

    /// Returns a client that takes only this way, and accepts no answer of another member.
    pub(super) fn on_way(&self, way: &Way) -> Result<Self> {
        let only = self.only(&way.url)?;
        let endpoints = self.client.members.endpoints.only(only.endpoints[0].url.clone());
        let client = Client::sharing(endpoints, client_settings(&self.settings, false));
        Ok(Self { addressee: Some(way.addressee), client, ..only })
    }

    /// The bootstrap of the cluster in use, if it has shown one.
    pub(super) fn history_id(&self) -> Option<HistoryId> {
        self.client.members.endpoints.history_id()
    }

    /// Waits for a member, and returns the connection in use.
    pub(super) async fn connect(&self) -> Result<Connection> {
        self.log_in().await?;
        let connected = async { self.client.connect().await.map_err(last_failure) };
        self.within(self.settings.command_timeout, Box::pin(connected)).await
    }

    /// Ends the use of a connection, and forgets its address. Returns `false` if the user has given that address.
    pub(super) fn avoid(&self, connection: &Connection) -> bool {
        self.client.avoid(connection)
    }

    /// Counts the connections so far.
    pub(super) fn connections(&self) -> u64 {
        self.client.members.connections()
    }

    /// Whether a call can go to another member if one fails.
    pub(super) fn has_several_endpoints(&self) -> bool {
        self.client.members.has_several_endpoints()
    }

    /// Returns a client of the v2 API with the same members and settings, and with these timeouts for one member
    /// and for a call. That API accepts no token.
    pub(super) fn v2(&self, timeout: Duration, total: Duration) -> Result<v2_client::Client> {
        let builder =
            v2_client::Client::builder().tls(self.settings.tls.clone()).timeout(timeout).total_timeout(total);
        let builder = match &self.settings.login {
            Credentials::Password { name, password } => builder.login(name.clone(), password.clone()),
            Credentials::None | Credentials::Token(_) => builder,
        };
        builder
            .build_sharing(Arc::clone(&self.client.members.endpoints))
            .map_err(|error| Error::new(FAILED, error))
    }

    /// Like [`Self::v2`], but returns `None` if that client could not log in.
    pub(super) fn v2_client(&self, limit: Duration) -> Option<v2_client::Client> {
        let has_token = matches!(self.settings.login, Credentials::Token(_));
        self.v2(limit, limit.saturating_mul(2)).ok().filter(|_| !has_token)
    }

    /// How long a call of this method may take.
    pub(super) fn limit(&self, method: Method) -> Option<Duration> {
        self.settings.command_timeout.or(method.is_short.then_some(COMMAND_TIMEOUT))
    }

    /// Gives all calls the same limit.
    pub(super) fn limited(&self, limit: Duration) -> Limited<'_> {
        Limited { cluster: self, limit }
    }

    /// Calls a method that has one response.
    pub(super) fn call(&self, method: Method, request: &impl Message) -> LocalBoxFuture<'_, Result<Reply>> {
        let call = Call { addressee: self.addressee, ..Call::new(method.path, method.kind, request) };
        self.call_within(call, self.limit(method))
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
            let opened = self.open_quietly(call, limit).await;
            if let Err(error) = &opened {
                self.explain(error, call.kind).await;
            }
            opened
        })
    }

    /// Like [`Self::open`], for a caller that tries again, and has no time for an explanation.
    async fn open_quietly(&self, call: &Call, limit: Option<Duration>) -> Result<Responses> {
        check_size("trying to send", call.request.len(), self.settings.request_bytes_max)?;
        self.log_in().await?;
        let responses = self.within(limit, Box::pin(self.send(call))).await?;
        check_size("grpc: received", responses.0.len(), self.settings.response_bytes_max)?;
        Ok(responses)
    }

    /// If no member has served a call in time, says once whether the leader is missing, and what has become of a write.
    pub(super) async fn explain(&self, error: &Error, kind: Kind) {
        let is_late = error.text == late().text || error.is("request timed out");
        if !(is_late || error.is("no leader")) || self.has_explained.replace(true) {
            return;
        }
        let was_connected = self.connections() > 0;
        if was_connected
            && let Ok(client) = self.v2(PROBE_TIMEOUT, PROBE_TIMEOUT)
            && let Some(cause) = missing_leader(&client).await
        {
            print_warning(&cause);
        }
        if kind == Kind::Write {
            let was_sent = was_connected && self.has_logged_in.get();
            let fate = if is_late && was_sent { Fate::Unknown } else { Fate::NotApplied };
            print_warning(fate.text());
        }
    }

    /// The first login has its own timeout and exit code.
    async fn log_in(&self) -> Result {
        if !self.has_logged_in.get() {
            let limit = self.limit(AUTHENTICATE).map(|limit| limit.max(self.settings.dial_timeout));
            let login = Call::new(AUTHENTICATE.path, AUTHENTICATE.kind, &());
            let login = self.within(limit, Box::pin(self.send(&login))).await;
            drop(login.map_err(|error| error.with_code(BAD_CONNECTION))?);
            self.has_logged_in.set(true);
        }
        Ok(())
    }

    async fn send(&self, call: &Call) -> Result<Responses> {
        self.client.start(call).await.map_err(last_failure)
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
            self.give_up();
            Err(late())
        })
    }

    /// Says why a call has taken too long, and leaves its member. That may be frozen, or cut off from the others.
    pub(super) fn give_up(&self) {
        self.warn("");
        self.client.members.leave();
    }

    fn warn(&self, suffix: &str) {
        let problems = self.client.members.problems();
        if !problems.is_empty() && !self.has_warned.replace(true) {
            for problem in problems.values() {
                print_stderr(format_args!("Warning: {problem}{suffix}"));
            }
        }
    }
}

/// The calls for leases and registrations.
#[derive(Clone, Copy)]
pub(super) struct Limited<'a> {
    pub(super) cluster: &'a Cluster,
    limit: Duration,
}

impl Caller for Limited<'_> {
    type Error = Error;

    async fn call<R: Message + Default>(
        &self,
        path: &'static str,
        kind: Kind,
        request: &impl Message,
    ) -> Result<R> {
        let (bytes, _) =
            Box::pin(self.cluster.open_quietly(&Call::new(path, kind, request), Some(self.limit))).await?;
        Reply { path, bytes }.decode()
    }

    async fn has_v2_ttl(&self, key: &str) -> bool {
        let Ok(v2) = self.cluster.v2(self.limit, self.limit.saturating_mul(2)) else { return false };
        v2.get(key, &GetOptions::default()).await.is_ok_and(|found| found.node.expiration.is_some())
    }

    fn is_denied(error: &Error) -> bool {
        error.is("permission denied")
    }

    /// A command gives its lease up only when the time has passed.
    fn may_retry(_: &Error) -> bool {
        true
    }
}

fn client_settings(settings: &Settings, follows_members: bool) -> v3_client::Settings {
    v3_client::Settings {
        tls: settings.tls.clone(),
        credentials: settings.login.clone(),
        timeouts: Timeouts::default(),
        retry_policy: RetryPolicy::Endless,
        may_repeat: |status, kind| status.code() == Code::Unavailable && kind != Kind::Write,
        follows_members,
        trace: if settings.is_debug { |line| print_stderr(line) } else { |_| {} },
    }
}

fn last_failure(mut failures: Failures) -> Error {
    match failures.pop() {
        Some((_, Failure::Settings(reason))) => Error::bad_args(reason),
        Some((_, Failure::NotSent(unreachable))) => {
            Error { cause: unreachable.cause, ..Error::new(FAILED, unreachable.text) }
        }
        Some((_, Failure::Login(status) | Failure::Sent(status))) => status.into(),
        None => late(),
    }
}

pub(super) fn late() -> Error {
    Error::new(FAILED, "context deadline exceeded")
}

fn check_size(action: &str, bytes: usize, limit: usize) -> Result {
    if bytes <= limit {
        return Ok(());
    }
    Err(Status::resource_exhausted(format!("{action} message larger than max ({bytes} vs. {limit})")).into())
}
