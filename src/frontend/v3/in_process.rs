//! Calls of the program that embeds the member. They use the same services as gRPC, without a socket.

use super::error;
use super::invoke::invoke;
use super::messages::{Format, Messages, split};
use super::methods;
use crate::frontend::shared::app::App;
use crate::frontend::shared::config::ServeConfig;
use crate::frontend::shared::state::{Client, ConnectionState};
use crate::member::Handle;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::HeaderMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tonic::Status;

type Start = dyn Fn(&'static str, Messages<Bytes>) -> Messages<Bytes> + Send + Sync;

/// The v3 services of one member, with the rights of root.
#[derive(Clone)]
pub(crate) struct InProcess(Arc<Start>);

impl InProcess {
    /// The calls have their own memory limit, so clients of the port cannot take it from them.
    pub(crate) fn new(member: Handle, config: &ServeConfig) -> Self {
        let app = Arc::new(App::new(member, ServeConfig { core_runtime: None, ..config.clone() }));
        // This user exists whenever authentication is on.
        let root =
            Client { certified_user: Some("root".into()), ..Client::plain(Ipv4Addr::LOCALHOST.into()) };
        let connection = ConnectionState::new(Arc::default(), Arc::clone(&app.client_memory), root);
        Self(Arc::new(move |path, requests| {
            let (app, connection) = (Arc::clone(&app), connection.clone());
            let responses = async move {
                let method = methods::find(path).ok_or_else(|| Status::unimplemented(path))?;
                invoke(&app, &method, &HeaderMap::new(), &connection, Format::Grpc, requests).await
            };
            // Copies large responses, because the program would keep their share of the memory.
            let messages = |frames: Bytes| stream::iter(split(Vec::from(frames).into()).map(Ok));
            stream::once(responses).try_flatten().map_ok(messages).try_flatten().boxed()
        }))
    }

    /// Whether a stream has only ended because the users have changed, so that a new call can continue it.
    pub(crate) fn is_resumable(status: &Status) -> bool {
        status.message() == error::login_ended().message()
    }

    /// Calls a method, such as `/etcdserverpb.KV/Range`. The messages are protobuf without a prefix.
    pub(crate) fn call(&self, path: &'static str, requests: Messages<Bytes>) -> Messages<Bytes> {
        self.0(path, requests)
    }
}
