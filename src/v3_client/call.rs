//! One call of a method.

use crate::history::HistoryId;
use crate::net::target_member::Addressee;
use crate::proto::v3::etcdserverpb as pb;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use prost::Message;
use std::time::Duration;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tonic::Status;

/// How often a watch asks for the revision that it has reached. Without that, a watch of keys that
/// rarely change would continue at a revision that was compacted long ago.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Encoded messages, without the prefix of gRPC. Nothing follows an error.
pub(crate) type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// The first response of a call, and the later ones.
pub(crate) type Responses = (Bytes, Messages);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It does no harm if the request is served twice.
    Repeatable,
    Write,
    /// It is repeatable, and has several responses.
    #[cfg_attr(not(feature = "server"), allow(dead_code))]
    Stream,
    Watch,
    /// It only logs in, unless the client has a token. Its response is empty.
    #[cfg_attr(not(feature = "server"), allow(dead_code))]
    Login,
}

/// A connection that its user has examined, and for which a call is meant.
#[derive(Clone)]
#[cfg_attr(not(feature = "server"), allow(dead_code))]
pub(crate) struct Connection {
    pub(super) number: u64,
    pub(super) endpoint: reqwest::Url,
    /// What the member had shown at that time.
    pub(crate) history_id: Option<HistoryId>,
}

#[derive(Clone)]
pub(crate) struct Call {
    /// `/package.Service/Method`
    pub(crate) path: &'static str,
    pub(crate) kind: Kind,
    pub(crate) request: Bytes,
    /// If this is set, a watch asks for its revision at each change of it, and not at intervals.
    pub(crate) progress: Option<watch::Receiver<()>>,
    /// The member that must answer, if that matters.
    pub(crate) addressee: Option<Addressee>,
    /// If this is set, the call is sent on no other connection, and fails with `Cause::ConnectionEnded` instead.
    pub(crate) connection: Option<Connection>,
}

impl Call {
    pub(crate) fn new(path: &'static str, kind: Kind, request: &impl Message) -> Self {
        Self::encoded(path, kind, request.encode_to_vec().into())
    }

    pub(crate) fn encoded(path: &'static str, kind: Kind, request: Bytes) -> Self {
        Self { path, kind, request, progress: None, addressee: None, connection: None }
    }

    /// The messages to the member.
    pub(crate) fn requests(&self) -> Messages {
        let first = stream::iter([Ok(self.request.clone())]);
        if self.kind != Kind::Watch {
            return first.boxed();
        }
        let moments = match self.progress.clone() {
            Some(changes) => WatchStream::from_changes(changes).boxed(),
            None => stream::repeat(()).then(|()| tokio::time::sleep(PROGRESS_INTERVAL)).boxed(),
        };
        let progress = moments.map(|()| {
            let request = pb::watch_request::RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
            Ok(pb::WatchRequest { request_union: Some(request) }.encode_to_vec().into())
        });
        first.chain(progress).boxed()
    }

    /// Waits for the first response. Also returns the later ones, which only a watch or a stream has.
    pub(crate) async fn receive(&self, mut responses: Messages) -> Result<Responses, Status> {
        let first = responses.next().await.ok_or_else(|| Status::unavailable("there was no response"))??;
        if matches!(self.kind, Kind::Repeatable | Kind::Write) {
            // The member would count a call that is dropped before its end as canceled.
            responses.next().await;
        }
        if self.kind != Kind::Watch {
            return Ok((first, responses));
        }
        let response: pb::WatchResponse = decode(first.clone())?;
        if response.canceled && response.compact_revision == 0 {
            let reason = &response.cancel_reason;
            return Err(Status::invalid_argument(reason.split_once("desc = ").map_or(&**reason, |it| it.1)));
        }
        Ok((first, responses))
    }
}

pub(crate) fn decode<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message).map_err(|error| Status::internal(format!("invalid response: {error}")))
}
