//! Limits the requests per second of a user, on this member.
//!
//! A user may send the requests of one second at once. A further request fails. A further message of a
//! stream waits instead, because an error would end all watches or renewals of that stream.

use crate::frontend::shared::access::Caller;
use crate::frontend::shared::app::App;
use crate::frontend::shared::rates::OverRate;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::time::Duration;

/// A refusal takes this long. Otherwise, a client that repeats at once would keep the member busy.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

/// Counts a request. Returns its refusal if the user has sent too many.
pub(crate) fn refuse_flood(app: &App, caller: &Caller) -> Option<BoxFuture<'static, OverRate>> {
    let (_, error) = spend(app, caller, false)?;
    Some(tokio::time::sleep(REFUSAL_PAUSE).map(|()| error).boxed())
}

/// Counts a message of a stream. Returns how long it must wait.
#[cfg(feature = "v3")]
pub(crate) fn delay_flood(app: &App, caller: &Caller) -> Option<Duration> {
    spend(app, caller, true).map(|(early, _)| early)
}

/// A request does not count if its password must be verified first. That has its own limits.
fn spend(app: &App, caller: &Caller, waits: bool) -> Option<(Duration, OverRate)> {
    let summary = app.member.summary_with_rates().filter(|summary| summary.auth.enabled)?;
    let user = caller.known_permit(app, &summary.auth)?.user?;
    app.rates.spend(user, &summary.limits.rates, waits)
}
