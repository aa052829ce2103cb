//! Calls of the program that embeds the member. They use the same services as gRPC, without a socket.
//!
//! The calls for keys pass their messages without encoding them. Most of them are also *light*: they take
//! microseconds, and need no share of threads, memory or the core. These can run in the future of the
//! program. All others need a task, or a future that nobody polls could keep its share for ever.
//!
//! Only a read of one key skips its service, which would cost several times as much as the lookup.

use super::admission;
use super::call::Call;
use super::error::{self, Result};
use super::invoke::{begin, invoke};
use super::messages::{Encoded, Format, Messages, split};
use super::methods;
use super::services::{kv, render};
use super::validate;
use crate::frontend::shared::app::App;
use crate::frontend::shared::config::ServeConfig;
use crate::frontend::shared::state::{Client, ConnectionState};
use crate::frontend::shared::write_turns::SMALL_WRITE_BYTES;
use crate::member::{Handle, Summary};
use crate::proto::v3::etcdserverpb as pb;
use crate::store::v3::{Command, Op, Put, Txn};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::HeaderMap;
use prost::Message;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tonic::{Code, Status};

/// This user exists whenever authentication is on.
const USER: &str = "root";

/// The v3 services of one member, with the rights of root.
#[derive(Clone)]
pub(crate) struct InProcess {
    app: Arc<App>,
    connection: ConnectionState,
}

impl InProcess {
    /// The calls have their own memory limit, so clients of the port cannot take it from them.
    pub(crate) fn new(member: Handle, config: &ServeConfig) -> Self {
        let app = Arc::new(App::new(member, ServeConfig { core_runtime: None, ..config.clone() }));
        let root = Client { certified_user: Some(USER.into()), ..Client::plain(Ipv4Addr::LOCALHOST.into()) };
        let connection = ConnectionState::new(Arc::default(), Arc::clone(&app.client_memory), root);
        Self { app, connection }
    }

    /// Whether a stream has only ended because the users have changed, so that a new call can continue it.
    pub(crate) fn is_resumable(status: &Status) -> bool {
        status.message() == error::login_ended().message()
    }

    /// Calls a method, such as `/etcdserverpb.Watch/Watch`. The messages are protobuf without a prefix.
    pub(crate) fn call(&self, path: &'static str, requests: Messages<Bytes>) -> Messages<Bytes> {
        let Self { app, connection } = self.clone();
        let responses = async move {
            let method = methods::find(path).ok_or_else(|| Status::unimplemented(path))?;
            invoke(&app, &method, &HeaderMap::new(), &connection, Format::Grpc, requests).await
        };
        // Copies large responses, because the program would keep their share of the memory.
        let messages = |frames: Bytes| stream::iter(split(Vec::from(frames).into()).map(Ok));
        stream::once(responses).try_flatten().map_ok(messages).try_flatten().boxed()
    }

    /// Whether [`Self::serve`] keeps nothing that others need while it waits.
    pub(crate) fn is_light(&self, request: &impl KvRequest) -> bool {
        // Before the announcement, each call takes one of the slots for waiting requests.
        self.app.is_announced() && request.is_light(&self.app.config)
    }

    /// Answers a read of one key, on the path that the v2 API of the program takes. Returns `None` for other requests,
    /// and if the service may have to refuse, count or log the read.
    pub(crate) async fn try_short_read(
        &self,
        request: &pb::RangeRequest,
    ) -> Result<Option<pb::RangeResponse>> {
        let (member, is_linearizable) = (&self.app.member, !request.serializable);
        // A limit must refuse the read before it costs a round, and a round may be slow.
        let is_observed = || {
            self.app.config.apis.slow_call.is_some()
                || member.summary_with_rates().is_some_and(|it| is_limited(&it))
        };
        if !is_plain(request)
            || !self.is_light(request)
            || (is_linearizable && is_observed())
            || tracing::enabled!(target: "access", tracing::Level::DEBUG)
        {
            return Ok(None);
        }
        let view = member.read_for_program(is_linearizable).await?;
        // The revision is 0 while v3 is off, which includes a migration.
        let revision = view.store.revision();
        Ok((revision > 0 && !is_limited(&view.summary)).then(|| {
            let pair = view.store.pair(&request.key).map(|node| render::listed_pair(node, request.keys_only));
            pb::RangeResponse {
                header: Some(pb::ResponseHeader { revision, ..Default::default() }),
                count: pair.is_some().into(),
                kvs: Vec::from_iter(pair),
                more: false,
            }
        }))
    }

    /// Serves a request for keys. Unless it [is light](Self::is_light), this must run in a task.
    pub(crate) async fn serve<Q: KvRequest>(&self, request: Q) -> Result<Q::Response> {
        let method = methods::find(Q::PATH).ok_or_else(|| Status::unimplemented(Q::PATH))?;
        let call = begin(&self.app, &method, &HeaderMap::new(), &self.connection, Format::Typed).await?;
        let observed = Arc::clone(&call.observed);
        let response = request.serve(call).await.and_then(Encoded::into_typed);
        observed.finish(response.as_ref().map_or_else(Status::code, |_| Code::Ok));
        response
    }
}

/// A request of the service KV.
pub(crate) trait KvRequest: Message + Sized + 'static {
    type Response: Message + Default + 'static;
    const PATH: &'static str;

    /// Whether its service takes no share, and no other thread.
    fn is_light(&self, config: &ServeConfig) -> bool;

    fn serve(self, call: Call) -> impl Future<Output = Result<Encoded>> + Send;
}

impl KvRequest for pb::RangeRequest {
    type Response = pb::RangeResponse;
    const PATH: &'static str = "/etcdserverpb.KV/Range";

    fn is_light(&self, _: &ServeConfig) -> bool {
        self.range_end.is_empty() && self.revision <= 0
    }

    fn serve(self, call: Call) -> impl Future<Output = Result<Encoded>> + Send {
        kv::range(call, self)
    }
}

impl KvRequest for pb::PutRequest {
    type Response = pb::PutResponse;
    const PATH: &'static str = "/etcdserverpb.KV/Put";

    fn is_light(&self, _: &ServeConfig) -> bool {
        Put::memory_bytes(&self.key, &self.value) <= SMALL_WRITE_BYTES
    }

    fn serve(self, call: Call) -> impl Future<Output = Result<Encoded>> + Send {
        kv::put(call, self)
    }
}

impl KvRequest for pb::DeleteRangeRequest {
    type Response = pb::DeleteRangeResponse;
    const PATH: &'static str = "/etcdserverpb.KV/DeleteRange";

    fn is_light(&self, _: &ServeConfig) -> bool {
        validate::keys(&self.key, &self.range_end).is_ok_and(|keys| is_light(Txn::of(Op::Delete(keys))))
    }

    fn serve(self, call: Call) -> impl Future<Output = Result<Encoded>> + Send {
        kv::delete_range(call, self)
    }
}

impl KvRequest for pb::TxnRequest {
    type Response = pb::TxnResponse;
    const PATH: &'static str = "/etcdserverpb.KV/Txn";

    fn is_light(&self, config: &ServeConfig) -> bool {
        validate::total_ops(self) <= kv::SMALL_TXN_OPS
            && validate::txn(self, config.limits.max_txn_ops).is_ok_and(is_light)
    }

    async fn serve(self, call: Call) -> Result<Encoded> {
        validate::decoded_txn(&self, call.app.config.limits.max_txn_ops)?;
        kv::txn(call, self).await
    }
}

fn is_light(txn: Txn) -> bool {
    txn.is_cheap() && !admission::needs_turn(&Command::Txn(txn))
}

/// Whether the program lacks a right, or has a rate.
fn is_limited(Summary { auth, limits, .. }: &Summary) -> bool {
    auth.enabled && (!auth.is_root(Some(USER)) || limits.users.contains_key(USER))
}

/// Whether a read has no option that could leave out its first key.
fn is_plain(request: &pb::RangeRequest) -> bool {
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    !request.key.is_empty() && !request.count_only && filters == [0; 4]
}
