//! What only root may do.

use super::caller::{Caller, Permit, Refusal};
use crate::api::{Backend, BackendError, Consistency};
use crate::auth::{Auth, AuthError};
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use hyper::Request;
use hyper::body::Incoming;
use std::sync::Arc;

/// Checks again whether a request comes from root, after its body has arrived: the client may have
/// sent it slowly, and may have lost its rights meanwhile.
pub(crate) async fn check_root_again<B: Backend>(
    app: &App<B>,
    request: &Request<Incoming>,
    connection: &ConnectionState,
) -> Result<(), Refusal> {
    let auth = Arc::clone(&app.backend.read(Consistency::Linearizable).await?.summary.auth);
    if auth.enabled {
        Caller::of(request, connection).check(app, auth, Permit::is_root).await?;
    }
    Ok(())
}

/// Changes the users and roles. If somebody else changes them meanwhile, the change is made again.
pub(crate) async fn change_users<B: Backend, T>(
    app: &App<B>,
    change: impl Fn(&mut Auth) -> Result<T, AuthError>,
) -> Result<Result<T, AuthError>, BackendError> {
    loop {
        let view = app.backend.read(Consistency::Linearizable).await?;
        let (next, result) = match view.summary.auth.changed(&change) {
            Ok(changed) => changed,
            Err(error) => return Ok(Err(error)),
        };
        if app.backend.change_auth(next).await? {
            return Ok(Ok(result));
        }
    }
}
