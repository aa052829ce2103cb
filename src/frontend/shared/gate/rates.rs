//! Limits the requests, logins and written bytes per second of a user, on this member.
//!
//! A user may send the requests of one second at once. A further request fails. A further message of a
//! stream waits instead, because an error would end all watches or renewals of that stream.

use crate::auth::Access;
use crate::frontend::shared::access::{Caller, Permit};
use crate::frontend::shared::app::App;
use crate::frontend::shared::rates::{Cost, OverRate};
use crate::member::Consistency;
use crate::store::Command;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::time::Duration;

/// A refusal takes this long. Otherwise, a client that repeats at once would keep the member busy.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

/// Counts a cost. Returns its refusal if the user has sent too much.
pub(crate) fn refuse_flood(app: &App, caller: &Caller, cost: Cost) -> Option<BoxFuture<'static, OverRate>> {
    Some(refusal(spend(app, caller, cost, false)?.1))
}

/// The same for a login. Its password must be right, or anybody could use up the rate of the user.
#[cfg(feature = "v3")]
pub(crate) fn refuse_login(app: &App, user: &str) -> Option<BoxFuture<'static, OverRate>> {
    let users = &app.member.summary_with_rates()?.limits.users;
    Some(refusal(app.rates.spend(user.into(), users, Cost::Login, false)?.1))
}

/// Counts a cost. Returns how long it must wait.
pub(crate) fn delay_flood(app: &App, caller: &Caller, cost: Cost) -> Option<Duration> {
    spend(app, caller, cost, true).map(|(early, _)| early)
}

/// Whether the user has a rate, and sets a key that has no TTL yet. Without the permission to write it, each key counts as
/// new, so that a refusal reveals nothing.
pub(crate) async fn counts_as_new_key(app: &App, caller: &Caller, command: &Command) -> bool {
    let Command::Set { key, refresh: false, .. } = command else { return false };
    let Some(summary) = app.member.summary_with_rates().filter(|summary| summary.auth.enabled) else {
        return false;
    };
    let has_rate =
        |permit: &Permit| permit.user().is_some_and(|user| summary.limits.users.contains_key(user));
    let Some(permit) = caller.known_permit(app, &summary.auth).filter(has_rate) else { return false };
    if !permit.allows(Access::Write, key.as_bytes(), false) {
        return true;
    }
    let view = Box::pin(app.member.read(Consistency::Local)).await;
    view.is_ok_and(|view| !view.store.is_renewal(command))
}

fn refusal(error: OverRate) -> BoxFuture<'static, OverRate> {
    tokio::time::sleep(REFUSAL_PAUSE).map(|()| error).boxed()
}

/// A request does not count if its password must be verified first. That has its own limits.
fn spend(app: &App, caller: &Caller, cost: Cost, waits: bool) -> Option<(Duration, OverRate)> {
    if matches!(cost, Cost::Bytes(0)) {
        return None;
    }
    let summary = app.member.summary_with_rates().filter(|summary| summary.auth.enabled)?;
    let user = caller.known_permit(app, &summary.auth)?.user?;
    app.rates.spend(user, &summary.limits.users, cost, waits)
}
