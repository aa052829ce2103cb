//! Checks calls of the v3 API. `is_allowed` says which rights a call needs.

use crate::frontend::shared::access::{Caller, Permit, Refusal};
use crate::frontend::shared::app::App;
use crate::member::{BackendError, Consistency, Summary, V3Error, View};
use crate::store::v3::{Applied, Command, Txn, Write};
use std::sync::Arc;

/// Returns a state to read, if its users and roles allow the call.
pub(crate) async fn read(
    app: &App,
    caller: &Caller,
    consistency: Consistency,
    is_allowed: impl Fn(&Permit) -> bool + Send,
) -> Result<(Arc<View>, Permit), Refusal> {
    check_view(app, caller, consistency, app.member.read(consistency).await?, is_allowed).await
}

/// The same for a state that the caller has got already.
pub(crate) async fn check_view(
    app: &App,
    caller: &Caller,
    consistency: Consistency,
    mut view: Arc<View>,
    is_allowed: impl Fn(&Permit) -> bool + Send,
) -> Result<(Arc<View>, Permit), Refusal> {
    refuse_copy(&view.summary)?;
    if caller.has_unknown_password(app, &view.summary.auth) {
        // It can wait long for its turn. The view would keep replaced keys in memory meanwhile.
        let auth = Arc::clone(&view.summary.auth);
        drop(view);
        Box::pin(caller.check(app, auth, |_| true)).await?;
        view = Box::pin(app.member.read(consistency)).await?;
    }
    let permit = caller.check(app, Arc::clone(&view.summary.auth), is_allowed).await?;
    Ok((view, permit))
}

/// Admits a write or a watch. The rights that this member knows may be old, so a write must carry
/// [`Permit::auth_revision`], and a watch must ask `WaitingPermit::still` before each event.
pub(crate) async fn admit(
    app: &App,
    caller: &Caller,
    is_allowed: impl Fn(&Permit) -> bool + Send,
) -> Result<Permit, Refusal> {
    if let Some(refusal) = app.member.refusal() {
        return Err(refusal.into());
    }
    refuse_copy(&app.member.summary())?;
    permit(app, caller, is_allowed).await
}

/// Replicates a transaction that `permit` allows, also for its leases. It fails if the rights have changed.
pub(crate) async fn write_txn(app: &App, permit: &Permit, txn: Txn) -> Result<Applied, V3Error> {
    let write = Write {
        auth_revision: Some(permit.auth_revision()),
        user: bytes::Bytes::copy_from_slice(permit.user().unwrap_or_default().as_bytes()),
        ..Write::new(Command::Txn(txn))
    };
    app.member.write_v3(write).await
}

/// Admits a call that is not about keys, and only shows what this member knows.
pub(crate) async fn permit(
    app: &App,
    caller: &Caller,
    is_allowed: impl Fn(&Permit) -> bool + Send,
) -> Result<Permit, Refusal> {
    if !app.member.knows_users() {
        return Err(BackendError::NoLeader.into());
    }
    let auth = Arc::clone(&app.member.summary().auth);
    caller.check(app, auth, is_allowed).await
}

fn refuse_copy(summary: &Summary) -> Result<(), Refusal> {
    match &summary.migration {
        Some(migration) if !migration.is_finished() => Err(Refusal::Migrating),
        _ => Ok(()),
    }
}
