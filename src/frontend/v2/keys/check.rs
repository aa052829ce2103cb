//! Checks the rights to a request that an etcd will answer.

use super::params::{KeysRequest, ReadRequest};
use crate::auth::Access;
use crate::frontend::shared::access::{Caller, Permit, Refusal};
use crate::frontend::shared::app::App;
use crate::frontend::shared::gate::{check_command, check_key};
use crate::member::Consistency;
use std::sync::Arc;

/// Checks the right to a request with the newest users and roles, but does not execute it. The
/// right to a watch is checked when it begins.
pub(super) async fn check_request(
    app: &App,
    caller: &Caller,
    request: &KeysRequest,
) -> Result<Option<Permit>, Refusal> {
    let view = app.member.read(Consistency::Linearizable).await?;
    let auth = &view.summary.auth;
    match request {
        KeysRequest::Read(ReadRequest { key, recursive, .. }) => {
            check_key(app, caller, auth, (Access::Read, key, *recursive)).await
        }
        KeysRequest::Write { command, .. } if auth.enabled => {
            check_command(app, caller, Arc::clone(auth), command).await.map(Some)
        }
        KeysRequest::Write { .. } | KeysRequest::Watch { .. } => Ok(None),
    }
}
