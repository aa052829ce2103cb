//! The front end of one member. A program that embeds it calls what others request over HTTP.

use super::shared::app::App;
use super::shared::config::ServeConfig;
use super::shared::download::TooSlow;
use super::shared::readiness::{Check, readiness_for};
use super::{admin, port, v2};
use crate::member::{BackendError, Handle, View};
use crate::text::setting::Audience;
use crate::tls::{Listener, TlsPort, Tunnel};
use axum::body::Body;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use hyper::{Request, Response};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::net::UnixListener;
use tokio::sync::mpsc;

#[derive(Clone)]
pub(crate) struct Front(Arc<App>);

impl Front {
    pub(crate) fn new(member: Handle, config: ServeConfig) -> Self {
        Self(Arc::new(App::new(member, config)))
    }

    /// Like [`serve`](super::serve), also on Unix sockets and for the clients of forwarders.
    pub(crate) fn serve<F: Future<Output = ()>>(
        &self,
        listeners: Vec<Listener>,
        sockets: Vec<(UnixListener, Option<Arc<TlsPort>>)>,
        tunnels: mpsc::Receiver<Tunnel>,
        shutdown: F,
    ) -> impl Future<Output = ()> + use<F> {
        port::serve_with_sockets(listeners, sockets, Some(tunnels), Arc::clone(&self.0), shutdown)
    }

    pub(crate) fn config(&self) -> &ServeConfig {
        &self.0.config
    }

    /// The checks of `/health`.
    pub(crate) fn checks(&self) -> Vec<Check> {
        readiness_for(&self.0, &self.0.member.status(), Audience::Program)
    }

    /// The document of `/v2/status`.
    pub(crate) fn status(&self) -> Bytes {
        admin::member_status::document(&self.0)
    }

    /// Answers a request that another member has passed on. See [`port::passed::answer`].
    pub(crate) async fn answer(
        &self,
        target: &str,
        request: Request<Body>,
        address: IpAddr,
    ) -> Option<Response<Bytes>> {
        port::passed::answer(&self.0, target, request, address).await
    }

    pub(crate) async fn metrics(&self) -> String {
        admin::metrics::text(&self.0, admin::metrics::Scope::Member)
            .await
            .expect("the names of all metrics are valid")
    }

    /// Creates a discovery token for a cluster of this size.
    pub(crate) async fn new_token(&self, size: u32) -> Result<String, BackendError> {
        v2::discovery::create(&self.0, size).await
    }

    /// The parts of a backup of this state.
    pub(crate) fn backup(&self, view: &View) -> io::Result<impl Stream<Item = io::Result<Bytes>> + use<>> {
        let backup = admin::backup::begin(&self.0, view, crate::transfer::tokens::Tokens::Shown)?;
        let chunks = admin::backup::encode(&self.0, view, backup)?;
        Ok(chunks.map_err(|TooSlow| io::Error::other("the backup took too long, or too much memory")))
    }
}
