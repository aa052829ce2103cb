//! Calls to a cluster elsewhere: chooses the member, and decides what is sent again.

use super::call;
use crate::embed::error::Error;
use crate::proto::v3::etcdserverpb as pb;
use crate::v2_client;
use crate::v3_client::{
    Call, Credentials, Failure, Kind, Link, Messages, Session, connector, decode, origin,
};
use bytes::Bytes;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

/// Time between two requests for the members.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Remote {
    /// Has the endpoints, timeouts, certificates and credentials.
    pub(super) settings: v2_client::Client,
    /// The endpoints that the program has named; `None` if the client uses no others.
    given: Option<Vec<String>>,
    follower: std::sync::Mutex<Option<JoinHandle<()>>>,
    tls: OnceLock<Result<TlsConnector, String>>,
    /// Locked while a call connects, so that the others share its connection.
    current: Mutex<Current>,
    /// How many links were opened.
    connections: AtomicU64,
    session: Session,
}

#[derive(Default)]
struct Current {
    link: Option<Arc<Link>>,
    /// The position of the endpoint for the next link.
    next: usize,
}

impl Remote {
    pub(super) fn new(settings: v2_client::Client, given: Option<Vec<String>>) -> Self {
        let credentials =
            settings.credentials().map(|(name, password)| Credentials::password(name, password));
        Self {
            settings,
            given,
            follower: std::sync::Mutex::default(),
            tls: OnceLock::new(),
            current: Mutex::default(),
            connections: AtomicU64::new(0),
            session: Session::new(credentials.unwrap_or_default()),
        }
    }

    pub(super) fn connections(&self) -> u64 {
        self.connections.load(Ordering::SeqCst)
    }

    /// Sends a call to one member after the other. Returns the first response, and the later ones.
    pub(super) async fn start(&self, call: &Call) -> Result<(Bytes, Messages), Error> {
        self.start_with_link(call).await.map(|(responses, _)| responses)
    }

    async fn start_with_link(&self, call: &Call) -> Result<((Bytes, Messages), Arc<Link>), Error> {
        let (started, (_, total)) = (Instant::now(), self.settings.timeouts());
        let time_left = || total.saturating_sub(started.elapsed());
        let mut reported = Error::Unavailable("request timed out".to_owned());
        for _ in 0..self.settings.endpoint_urls().len() {
            let error = match timeout(time_left(), Box::pin(self.link())).await {
                Ok(Ok(link)) => match Box::pin(self.attempt(&link, call, &time_left)).await {
                    Ok(responses) => return Ok((responses, link)),
                    Err(error) => {
                        if call::is_transient(&error) || matches!(error, Error::MaybeApplied(_)) {
                            link.leave();
                        }
                        error
                    }
                },
                Ok(Err(error)) => error,
                Err(_) => break,
            };
            if !call::is_transient(&error) {
                return Err(error);
            }
            // A member without a quorum says more about the cluster than one that is down.
            if !matches!(reported, Error::NoQuorum(_)) {
                reported = error;
            }
            if time_left().is_zero() {
                break;
            }
        }
        Err(reported)
    }

    /// Returns the link in use, or connects to the next endpoint.
    async fn link(&self) -> Result<Arc<Link>, Error> {
        let mut current = self.current.lock().await;
        current.link.take_if(|link| !link.is_usable());
        if let Some(link) = &current.link {
            return Ok(Arc::clone(link));
        }
        let endpoints = self.settings.endpoint_urls();
        let at = current.next % endpoints.len();
        current.next = at + 1;
        let endpoint = &endpoints[at];
        let tls = (endpoint.scheme() == "https").then(|| self.tls()).transpose()?;
        let silent = |_| Error::Unavailable(format!("{} does not respond", origin(endpoint)));
        let link = timeout(self.settings.timeouts().0, Link::open(endpoint, tls)).await.map_err(silent)??;
        self.connections.fetch_add(1, Ordering::SeqCst);
        Ok(Arc::clone(current.link.insert(Arc::new(link))))
    }

    fn tls(&self) -> Result<TlsConnector, Error> {
        let connector = self.tls.get_or_init(|| Ok(connector(self.settings.tls_config()?, false)));
        connector.clone().map_err(Error::Invalid)
    }

    /// Sends a call to one member.
    async fn attempt(
        &self,
        link: &Link,
        call: &Call,
        time_left: &(impl Fn() -> Duration + Sync),
    ) -> Result<(Bytes, Messages), Error> {
        let limit = || self.settings.timeouts().0.min(time_left());
        self.session.send(link, call, &limit).await.map_err(|failure| match failure {
            Failure::NotSent(error) => error.into(),
            Failure::Login(status) => call::error(&status, false),
            Failure::Sent(status) => call::failed(call, &status),
        })
    }

    /// Starts the task that looks for new members, unless it runs. It ends after the last client.
    pub(super) fn follow_members(self: &Arc<Self>) {
        let Some(given) = &self.given else { return };
        // A client can be created outside of a runtime, and can outlive one.
        let mut task = self.follower.lock().unwrap_or_else(PoisonError::into_inner);
        if task.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let (remote, given) = (Arc::downgrade(self), given.clone());
        *task = Some(tokio::spawn(async move {
            while let Some(remote) = remote.upgrade() {
                remote.learn_members(&given).await;
                drop(remote);
                tokio::time::sleep(FOLLOW_INTERVAL).await;
            }
        }));
    }

    /// After an error, the client continues with the known endpoints.
    async fn learn_members(&self, given: &[String]) {
        let request = pb::MemberListRequest::default();
        let call = Call::new("/etcdserverpb.Cluster/MemberList", Kind::Repeatable, &request);
        let Ok(((response, _), link)) = self.start_with_link(&call).await else { return };
        let Ok(mut list) = decode::<pb::MemberListResponse>(response) else { return };
        // Standbys can get all votes before the next request. They come last, because a learner of etcd
        // refuses most calls.
        list.members.sort_by_key(|member| member.is_learner);
        let urls: Vec<String> = list.members.into_iter().flat_map(|member| member.client_ur_ls).collect();
        self.settings.learn_members(given, link.endpoint.clone(), &urls);
    }
}
