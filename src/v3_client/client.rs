//! Sends a call until a member serves it, and learns of new members.
//!
//! The client stays with one member until that fails. A write that a member may have received is not sent
//! again.

use super::call::{Call, Connection, Kind, Responses, decode};
use super::link::{Cause, Failure, Link, Unreachable};
use super::members::Members;
use super::session::Session;
use super::settings::{Endpoint, RetryPolicy, Settings};
use crate::net::backoff::Backoff;
use crate::net::target_member;
use crate::proto::v3::etcdserverpb as pb;
use crate::v2_client::{Endpoints, FOLLOW_INTERVAL};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use reqwest::Url;
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

/// The failed attempts of a call, in order. Empty if its time ended before the first one did.
pub(crate) type Failures = Vec<(Url, Failure)>;

/// The responses to a call, and the link that has served it.
type Served = (Responses, Arc<Link>);

/// The result of one attempt to send a call.
enum Attempt {
    Served(Served),
    /// The time of the call has ended before it was sent.
    Late,
    /// There is no connection to this endpoint.
    Unconnected(Url, Failure),
    /// The call has failed on a connection.
    Failed {
        endpoint: Url,
        failure: Failure,
        /// Whether another attempt may succeed, and is safe.
        may_repeat: bool,
    },
}

pub(crate) struct Client {
    pub(crate) members: Members,
    session: Session,
    /// The task that asks for the members.
    follower: Mutex<Option<JoinHandle<()>>>,
}

impl Client {
    /// Does not connect yet. `given` must not be empty. `warn` gets a text if an address leads to another cluster.
    pub(crate) fn new(given: Vec<Endpoint>, settings: Settings, warn: fn(&str)) -> Arc<Self> {
        let endpoints = Endpoints::new(given.iter().map(|endpoint| endpoint.url.clone()).collect(), warn);
        Self::with(given, endpoints, settings)
    }

    /// Like [`Self::new`], with the list of another client.
    pub(crate) fn sharing(endpoints: Arc<Endpoints>, settings: Settings) -> Arc<Self> {
        Self::with(endpoints.urls().iter().cloned().map(Endpoint::from).collect(), endpoints, settings)
    }

    fn with(given: Vec<Endpoint>, endpoints: Arc<Endpoints>, settings: Settings) -> Arc<Self> {
        Arc::new(Self {
            session: Session::new(settings.credentials.clone()),
            members: Members::new(given, endpoints, settings),
            follower: Mutex::default(),
        })
    }

    /// Sends a call until a member serves or refuses it, or the retry policy gives up.
    pub(crate) fn start<'a>(
        self: &'a Arc<Self>,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<Responses, Failures>> {
        Box::pin(async move { Ok(self.send(call).await?.0) })
    }

    /// Connects and logs in, unless that has happened. Returns the connection in use.
    #[cfg(feature = "server")]
    pub(crate) async fn connect(self: &Arc<Self>) -> Result<Connection, Failures> {
        let (_, link) = self.send(&Call::new("/etcdserverpb.Auth/Authenticate", Kind::Login, &())).await?;
        Ok(Connection { number: link.number, endpoint: link.endpoint.clone(), history_id: link.history_id() })
    }

    /// Ends the use of a connection, and forgets its address. Returns `false` if the user has given that address.
    #[cfg(feature = "server")]
    pub(crate) fn avoid(&self, Connection { endpoint, .. }: &Connection) -> bool {
        self.members.leave();
        self.members.endpoints.forget(endpoint);
        !self.members.endpoints.is_given(endpoint)
    }

    async fn send(self: &Arc<Self>, call: &Call) -> Result<Served, Failures> {
        match self.members.settings.retry_policy {
            RetryPolicy::OneRound => self.send_in_one_round(call).await,
            RetryPolicy::Endless => self.send_until_served(call).await,
        }
    }

    /// Makes at most one attempt for each endpoint, and reports all failures.
    async fn send_in_one_round(self: &Arc<Self>, call: &Call) -> Result<Served, Failures> {
        let (started, mut failures) = (Instant::now(), Failures::new());
        for _ in 0..self.members.endpoints.urls().len() {
            let (endpoint, failure, may_repeat) = match self.attempt(call, started).await {
                Attempt::Served(served) => return Ok(served),
                Attempt::Late => break,
                Attempt::Unconnected(endpoint, failure @ Failure::NotSent(_)) => (endpoint, failure, true),
                Attempt::Unconnected(endpoint, failure) => (endpoint, failure, false),
                Attempt::Failed { endpoint, failure, may_repeat } => (endpoint, failure, may_repeat),
            };
            failures.push((endpoint, failure));
            if !may_repeat {
                break;
            }
        }
        Err(failures)
    }

    /// Repeats the call for as long as that is safe, and reports only the failure that ends this.
    async fn send_until_served(self: &Arc<Self>, call: &Call) -> Result<Served, Failures> {
        let (started, mut backoff) = (Instant::now(), Backoff::SHORT);
        loop {
            match self.attempt(call, started).await {
                Attempt::Served(served) => return Ok(served),
                Attempt::Late => return Err(Failures::new()),
                Attempt::Failed { may_repeat: true, .. } => sleep(backoff.pause()).await,
                // An endless search for a member ends only if waiting cannot help.
                Attempt::Failed { endpoint, failure, .. } | Attempt::Unconnected(endpoint, failure) => {
                    return Err(vec![(endpoint, failure)]);
                }
            }
        }
    }

    /// Sends a call to one member, within the time that is left since its first attempt has `started`.
    async fn attempt(self: &Arc<Self>, call: &Call, started: Instant) -> Attempt {
        let timeouts = &self.members.settings.timeouts;
        let time_left = || timeouts.call.saturating_sub(started.elapsed());
        if time_left().is_zero() {
            return Attempt::Late;
        }
        let link = match timeout(time_left(), Box::pin(self.members.link())).await {
            Ok(Ok(link)) => link,
            Ok(Err((endpoint, failure))) => return Attempt::Unconnected(endpoint, failure),
            Err(_) => return Attempt::Late,
        };

        if call.connection.as_ref().is_some_and(|meant| meant.number != link.number) {
            let text = "the connection has ended".to_owned();
            let failure = Failure::NotSent(Unreachable { text, cause: Cause::ConnectionEnded });
            return Attempt::Failed { endpoint: link.endpoint.clone(), failure, may_repeat: false };
        }

        self.follow_members();
        let name = self.members.name(&link.endpoint);
        (self.members.settings.trace)(format_args!("{name}: {}", call.path));
        let limit = || timeouts.response.min(time_left());
        match Box::pin(self.session.send(&link, call, &limit)).await {
            Ok(responses) => {
                self.members.problems().clear();
                Attempt::Served((responses, link))
            }
            Err(failure) => {
                let may_repeat = self.members.handle_failure(&link, call.kind, &failure);
                Attempt::Failed { endpoint: link.endpoint.clone(), failure, may_repeat }
            }
        }
    }

    /// Starts the task that looks for new members, unless it runs. It ends after the client.
    ///
    /// Each call does this, because a client can outlive its runtime.
    fn follow_members(self: &Arc<Self>) {
        let mut task = self.follower.lock();
        if !self.members.settings.follows_members || task.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let client = Arc::downgrade(self);
        *task = Some(tokio::spawn(async move {
            while let Some(client) = client.upgrade() {
                client.learn_members().await;
                drop(client);
                sleep(FOLLOW_INTERVAL).await;
            }
        }));
    }

    /// After an error, the client continues with the known endpoints.
    async fn learn_members(self: &Arc<Self>) {
        let request = pb::MemberListRequest::default();
        let call = Call::new("/etcdserverpb.Cluster/MemberList", Kind::Repeatable, &request);
        // A login for this call holds up the other calls, so it must not wait for a frozen member.
        let Ok(Ok(((response, _), link))) = timeout(FOLLOW_INTERVAL / 2, self.send(&call)).await else {
            return;
        };
        let Ok(mut list) = decode::<pb::MemberListResponse>(response) else { return };
        // A socket in the file system says nothing about the addresses that this host may use.
        if !link.endpoint.has_host() {
            return;
        }
        list.members.retain(|member| !target_member::is_dead(&member.client_ur_ls));
        // Standbys can get all votes before the next request. They come last, because a learner of etcd
        // refuses most calls.
        list.members.sort_by_key(|member| member.is_learner);
        let urls = list.members.into_iter().flat_map(|member| member.client_ur_ls);
        let urls = urls.filter_map(|url| Url::parse(&url).ok());
        let announced = urls.filter(|url| ["http", "https"].contains(&url.scheme())).collect();
        let given = self.members.given.iter().map(|given| given.url.clone()).collect();
        self.members.endpoints.learn(given, link.endpoint.clone(), announced);
    }
}
