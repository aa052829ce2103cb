//! The client, and its two ways to a member.

use super::call;
use crate::embed::error::Error;
use crate::embed::local::{self, Local};
use crate::embed::operations::{Depth, Lookup};
use crate::embed::tasks::{in_task, read_ahead};
use crate::frontend::KvRequest;
use crate::history::HistoryId;
use crate::proto::v3::etcdserverpb::{RangeRequest, RangeResponse};
use crate::v2_client;
use crate::v3_client::{self, Call, Caller, Credentials, Kind, Responses, RetryPolicy, Timeouts, decode};
use futures_util::future::BoxFuture;
use prost::Message;
use std::fmt;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tracing::Instrument as _;

/// Reads, writes and watches keys with the v3 API. Created by [`Client::v3`](crate::Client::v3).
///
/// Clones are cheap, and share one connection. The endpoints, timeouts, certificates and credentials are
/// those of the [`ClientBuilder`](crate::ClientBuilder). The client logs in at its first request, and again
/// when its token has expired. The client of an embedded member needs no credentials.
///
/// # When members fail or change
///
/// The client stays with one member until that fails. It looks for new members every 10 seconds; see
/// [`ClientBuilder::follow_members`](crate::ClientBuilder::follow_members).
///
/// | request | if the member fails or does not respond in time |
/// | --- | --- |
/// | reads, transactions that only read, [`renew`](Self::renew) | The client asks each other member once. |
/// | all other writes | The client asks the next member only if the write has certainly changed nothing. Otherwise the call fails with [`Error::MaybeApplied`]. **A write is applied at most once.** |
/// | [`watch`](Self::watch) | It continues at another member, and neither misses nor repeats an event. |
///
/// A write can be repeated safely in a [`txn`](Self::txn) that compares the `mod_revision` of its key.
#[derive(Clone)]
pub struct Client(Transport);

#[derive(Clone)]
enum Transport {
    Member(Arc<Local>),
    /// The v2 client has the same endpoints and settings.
    Grpc(Arc<v3_client::Client>, v2_client::Client),
}

impl Client {
    pub(in crate::embed) fn embedded(member: Local) -> Self {
        Self(Transport::Member(Arc::new(member)))
    }

    /// Uses the endpoints and settings of a v2 client.
    pub(crate) fn remote(v2: v2_client::Client, follows_members: bool) -> Self {
        let (response, call) = v2.timeouts();
        let credentials = v2.credentials().map(|(name, password)| Credentials::Password { name, password });
        let settings = v3_client::Settings {
            tls: v2.tls().clone(),
            credentials: credentials.unwrap_or_default(),
            timeouts: Timeouts { connection: response, response, call, ..Timeouts::default() },
            retry_policy: RetryPolicy::OneRound,
            may_repeat: |status, kind| call::may_fail_over(&call::error(status, kind == Kind::Write)),
            follows_members,
            trace: |_| {},
        };
        Self(Transport::Grpc(v3_client::Client::sharing(v2.shared_endpoints(), settings), v2))
    }

    /// Whether its embedded member has stopped for good; see [`crate::Client::is_stopped`].
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        matches!(&self.0, Transport::Member(embedded) if embedded.end().is_some())
    }

    pub(super) fn is_embedded(&self) -> bool {
        matches!(self.0, Transport::Member(..))
    }

    pub(super) fn local(&self) -> Option<Local> {
        match &self.0 {
            Transport::Member(embedded) => Some(Local::clone(embedded)),
            Transport::Grpc(..) => None,
        }
    }

    /// See [`local::next_restart`].
    pub(super) fn next_restart(&self) -> CancellationToken {
        local::next_restart(self.local().as_ref())
    }

    /// Counts the connections so far. While the number stays the same, all new calls use the same one.
    pub(super) fn connections(&self) -> u64 {
        match &self.0 {
            Transport::Member(..) => 0,
            Transport::Grpc(remote, _) => remote.members.connections(),
        }
    }

    /// The bootstrap of the cluster in use, if it has shown one. That of an embedded member changes only at a restart.
    pub(super) fn history_id(&self) -> Option<HistoryId> {
        match &self.0 {
            Transport::Member(..) => None,
            Transport::Grpc(remote, _) => remote.members.endpoints.history_id(),
        }
    }

    /// Returns the first response, and the later ones.
    pub(super) fn start<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<Responses, Error>> {
        Box::pin(async move {
            match &self.0 {
                Transport::Member(embedded) => {
                    let member = embedded.serving()?;
                    let responses = member.v3.call(call.path, call.requests());
                    let responses = read_ahead(responses, &member.span, |error| Err(interrupted(error)));
                    call.receive(responses).await.map_err(|status| call::failed(call, &status))
                }
                Transport::Grpc(remote, _) => {
                    let (remote, sent) = (Arc::clone(remote), call.clone());
                    let ended = in_task(async move { remote.start(&sent).await }).await;
                    let ended = ended.map_err(|error| call::failed(call, &interrupted(&error)))?;
                    ended.map_err(|failures| call::unserved(call, failures))
                }
            }
        })
    }

    /// Like [`Self::call_kv`], but tries [`try_short_read`](crate::frontend::InProcess::try_short_read) first.
    pub(super) async fn call_range(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        if let Transport::Member(embedded) = &self.0 {
            let member = embedded.serving()?;
            let read = member.v3.try_short_read(&request).await;
            if let Some(response) = read.map_err(|status| call::error(&status, false))? {
                return Ok(response);
            }
        }
        // Boxed, so that the future of a short read is small.
        Box::pin(self.call_kv(Kind::Repeatable, request)).await
    }

    /// Like [`Self::call`], but an embedded member gets the request without encoding.
    pub(super) async fn call_kv<Q: KvRequest>(&self, kind: Kind, request: Q) -> Result<Q::Response, Error> {
        let Transport::Member(embedded) = &self.0 else {
            return Box::pin(self.call(Q::PATH, kind, &request)).await;
        };
        let member = embedded.serving()?;
        let span = member.span.clone();
        // Simple requests also work with other executors.
        let response = if member.v3.is_light(&request) || Handle::try_current().is_err() {
            member.v3.serve(request).instrument(span).await
        } else {
            let services = member.v3.clone();
            let served: BoxFuture<'_, _> =
                Box::pin(async move { services.serve(request).await }.instrument(span));
            in_task(served).await.unwrap_or_else(|error| Err(interrupted(&error)))
        };
        response.map_err(|status| call::error(&status, kind == Kind::Write))
    }
}

impl Caller for Client {
    type Error = Error;

    async fn call<R: Message + Default>(
        &self,
        path: &'static str,
        kind: Kind,
        request: &impl Message,
    ) -> Result<R, Error> {
        let call = Call::new(path, kind, request);
        let (response, _) = self.start(&call).await?;
        decode(response).map_err(|status| call::failed(&call, &status))
    }

    async fn has_v2_ttl(&self, key: &str) -> bool {
        let found = match &self.0 {
            Transport::Member(embedded) => {
                let Ok(member) = embedded.serving() else { return false };
                local::read(&member.handle, key, false, Depth::Node).await
            }
            Transport::Grpc(_, v2) => crate::embed::remote::read(v2, key, false, Depth::Node).await,
        };
        matches!(found, Ok(Lookup::Found(read)) if read.node.ttl.is_some())
    }

    fn is_denied(error: &Error) -> bool {
        matches!(error, Error::PermissionDenied(_))
    }

    fn may_retry(error: &Error) -> bool {
        call::may_fail_over(error)
    }
}

fn interrupted(error: &JoinError) -> Status {
    Status::unavailable(error.to_string())
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Transport::Member(..) => f.write_str("Client(embedded member)"),
            Transport::Grpc(_, v2) => v2.fmt(f),
        }
    }
}
