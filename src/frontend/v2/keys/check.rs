//! Applies the rights and the rules of the registry to a parsed request.

use super::extensions::Contents;
use super::params::{KeysRequest, ReadRequest};
use crate::api::{Backend, Consistency};
use crate::auth::Access;
use crate::frontend::http::response::Response;
use crate::frontend::shared::access::{Caller, Refusal, check_command, check_key};
use crate::frontend::shared::app::App;
use crate::frontend::shared::registry::{Rejection, check_write, shows_tokens};
use std::sync::Arc;

/// Checks the right to a request with the newest users and roles, but does not execute it. The
/// right to a watch is checked when it begins.
pub(super) async fn check_request<B: Backend>(
    app: &App<B>,
    caller: &Caller,
    request: &KeysRequest,
) -> Result<(), Refusal> {
    let view = app.backend.read(Consistency::Linearizable).await?;
    let auth = &view.summary.auth;
    match request {
        KeysRequest::Read(ReadRequest { key, recursive, .. }) => {
            check_key(app, caller, auth, (Access::Read, key, *recursive)).await.map(drop)
        }
        KeysRequest::Write { command, .. } if auth.enabled => {
            check_command(app, caller, Arc::clone(auth), command).await.map(drop)
        }
        KeysRequest::Write { .. } | KeysRequest::Watch { .. } => Ok(()),
    }
}

/// Checks a request for a discovery token. If it is not allowed, returns the error response. The
/// rights come first, because the rules of the registry may already write something.
pub(super) async fn check_registry<B: Backend>(
    app: &App<B>,
    caller: &Caller,
    request: KeysRequest,
) -> Result<KeysRequest, Box<Response>> {
    if matches!(request, KeysRequest::Write { .. }) {
        check_request(app, caller, &request).await.map_err(|refusal| Box::new(refusal.respond_for_key()))?;
    }
    apply_registry_rules(app, request).await.map_err(|rejection| Box::new(rejection.respond()))
}

/// Checks a request for a key that the registry contains. Returns the request to serve instead.
async fn apply_registry_rules<B: Backend>(
    app: &App<B>,
    request: KeysRequest,
) -> Result<KeysRequest, Rejection> {
    let shows_tokens = match &request {
        KeysRequest::Read(read) => {
            shows_tokens(&read.key, read.recursive || read.contents == Contents::Expiring)
        }
        KeysRequest::Watch { watch, .. } => shows_tokens(&watch.key, watch.recursive),
        KeysRequest::Write { .. } => false,
    };
    if shows_tokens {
        return Err(Rejection::Forbidden("discovery tokens are secret, and cannot be listed"));
    }
    match request {
        KeysRequest::Write { command, no_value_on_success } => {
            Ok(KeysRequest::Write { command: check_write(app, command).await?, no_value_on_success })
        }
        request => Ok(request),
    }
}
