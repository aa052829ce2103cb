//! Calls to a cluster elsewhere: chooses the member, logs in, and decides what is sent again.

use super::call;
use crate::embed::error::Error;
use crate::proto::v3::etcdserverpb as pb;
use crate::v2_client;
use crate::v3_client::{
    Call, Failure, Kind, LOGINS_MAX, Link, Messages, decode, has_no_users, needs_login, origin, token,
};
use bytes::Bytes;
use hyper::header::HeaderValue;
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tonic::Status;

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
    /// Locked while a call logs in. `None` before the first login.
    login: Mutex<Option<Arc<Login>>>,
}

#[derive(Default)]
struct Current {
    link: Option<Arc<Link>>,
    /// The position of the endpoint for the next link.
    next: usize,
}

struct Login {
    /// `None` if authentication was off.
    token: Option<HeaderValue>,
}

impl Remote {
    pub(super) fn new(settings: v2_client::Client, given: Option<Vec<String>>) -> Self {
        Self {
            settings,
            given,
            follower: std::sync::Mutex::default(),
            tls: OnceLock::new(),
            current: Mutex::default(),
            login: Mutex::default(),
        }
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
        Ok(Arc::clone(current.link.insert(Arc::new(link))))
    }

    fn tls(&self) -> Result<TlsConnector, Error> {
        let connector = self.tls.get_or_init(|| {
            let mut config = self.settings.tls_config()?;
            config.alpn_protocols = vec![b"h2".to_vec()];
            Ok(Arc::new(config).into())
        });
        connector.clone().map_err(Error::Invalid)
    }

    /// Sends a call to one member, and again if that refuses the token.
    async fn attempt(
        &self,
        link: &Link,
        call: &Call,
        time_left: &(impl Fn() -> Duration + Sync),
    ) -> Result<(Bytes, Messages), Error> {
        let limit = || self.settings.timeouts().0.min(time_left());
        let (mut stale, mut logins) = (None, 0);
        loop {
            let login = timeout(limit(), self.log_in(link, stale.take())).await;
            let login = login.map_err(|_| Error::NoQuorum("the login timed out".to_owned()))??;
            let token = login.as_ref().and_then(|login| login.token.as_ref());
            let sent = timeout(limit(), link.send(call, token)).await;
            let late = |_| Err(Failure::Sent(Status::deadline_exceeded("request timed out")));
            match sent.unwrap_or_else(late) {
                Ok(responses) => return Ok(responses),
                Err(Failure::NotSent(error)) => return Err(error.into()),
                Err(Failure::Sent(status)) => {
                    if login.is_none() || logins == LOGINS_MAX || !needs_login(&status) {
                        return Err(call::failed(call, &status));
                    }
                }
            }
            (stale, logins) = (login, logins + 1);
        }
    }

    /// Returns the current login, or a new one if that is `stale`. Returns `None` without credentials.
    async fn log_in(&self, link: &Link, stale: Option<Arc<Login>>) -> Result<Option<Arc<Login>>, Error> {
        let Some((name, password)) = self.settings.credentials() else { return Ok(None) };
        let mut current = self.login.lock().await;
        current.take_if(|current| stale.is_some_and(|stale| Arc::ptr_eq(current, &stale)));
        if current.is_none() {
            let call = Call::login(name, password);
            let token = match link.send(&call, None).await {
                Ok((response, _)) => Some(token(response).map_err(|status| call::failed(&call, &status))?),
                Err(Failure::NotSent(error)) => return Err(error.into()),
                Err(Failure::Sent(status)) if has_no_users(&status) => None,
                Err(Failure::Sent(status)) => return Err(call::failed(&call, &status)),
            };
            *current = Some(Arc::new(Login { token }));
        }
        Ok(current.clone())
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
        let Ok(list) = decode::<pb::MemberListResponse>(response) else { return };
        // A learner of etcd refuses most calls.
        let voters = list.members.into_iter().filter(|member| !member.is_learner);
        let urls: Vec<String> = voters.flat_map(|member| member.client_ur_ls).collect();
        self.settings.learn_members(given, link.endpoint.clone(), &urls);
    }
}
