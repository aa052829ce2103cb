//! What only root may do.

use super::caller::{Caller, Permit, Refusal};
use crate::auth::{Auth, AuthError, check_password};
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use crate::member::Consistency;
use hyper::Request;
use std::sync::Arc;

/// Checks again whether a request comes from root, after its body has arrived: the client may have
/// sent it slowly, and may have lost its rights meanwhile.
pub(crate) async fn check_root_again<T>(
    app: &App,
    request: &Request<T>,
    connection: &ConnectionState,
) -> Result<(), Refusal> {
    check_root(app, &Caller::of(request, connection)).await.map(drop)
}

/// Checks with the newest users and roles whether the caller is root.
pub(crate) async fn check_root(app: &App, caller: &Caller) -> Result<Permit, Refusal> {
    let auth = Arc::clone(&app.member.read(Consistency::Linearizable).await?.summary.auth);
    if !auth.enabled {
        return Ok(Permit { auth, user: None });
    }
    caller.check(app, auth, Permit::is_root).await
}

/// Changes the users and roles. If somebody else changes them meanwhile, the change is made again.
///
/// The users and roles that are changed decide whether the caller is root.
pub(crate) async fn change_users<T, E: From<AuthError> + From<Refusal>>(
    app: &App,
    caller: &Caller,
    change: impl Fn(&mut Auth) -> Result<T, E>,
) -> Result<T, E> {
    let mut turn = None;
    loop {
        let auth = check_root(app, caller).await?.auth;
        let (next, result) = auth.changed(&change)?;
        if app.member.change_auth(next).await.map_err(Refusal::from)? {
            return Ok(result);
        }
        // Only one of all concurrent changes succeeds. If all others tried again at once, the log would grow
        // with the square of their number.
        if turn.is_none() {
            turn = Some(app.repeated_user_change.lock().await);
        }
    }
}

/// Returns the hash of a new password.
pub(crate) async fn hash_password<E: From<AuthError> + From<Refusal>>(
    app: &App,
    password: String,
) -> Result<String, E> {
    const SAFE_BYTES: usize = 12;
    check_password(&password)?;
    // etcd's clients send an empty password for a user who has a certificate. A member that reads the hash,
    // also an etcd after a restore, must not let everybody log in.
    let password = if password.is_empty() { format!("{:032x}", rand::random::<u128>()) } else { password };
    if password.len() < SAFE_BYTES {
        tracing::warn!("a user got a password that is easy to guess: use at least {SAFE_BYTES} characters");
    }
    Ok(app.passwords.hash(password).await.ok_or(Refusal::TooManyLogins)?)
}
