//! Checks requests for keys.

use super::caller::{Caller, Permit, Refusal, path};
use crate::api::{Backend, BackendError, Consistency, Written};
use crate::auth::{Access, Auth};
use crate::frontend::shared::app::App;
use crate::store::{Command, ErrorCode, Key, Node, StoreError};
use std::sync::Arc;

/// What a client may do with a key. `None` if authentication is disabled.
pub(crate) type Granted = Option<Permit>;

/// Like [`check_key`], but returns `None` if the check would have to wait, for example for a hash.
pub(crate) fn check_known_key<B: Backend>(
    app: &App<B>,
    caller: &Caller,
    auth: &Arc<Auth>,
    (access, key, recursive): (Access, &Key, bool),
) -> Option<Permit> {
    let permit = caller.known_permit(app, auth)?;
    permit.allows(access, &path(key, caller.slash), recursive).then_some(permit)
}

/// Checks the right to a key with these users and roles.
pub(crate) async fn check_key<B: Backend>(
    app: &App<B>,
    caller: &Caller,
    auth: &Arc<Auth>,
    (access, key, recursive): (Access, &Key, bool),
) -> Result<Granted, Refusal> {
    if !auth.enabled {
        return Ok(None);
    }
    let path = path(key, caller.slash);
    let is_allowed = |permit: &Permit| permit.allows(access, &path, recursive);
    caller.check(app, Arc::clone(auth), is_allowed).await.map(Some)
}

impl Permit {
    /// Whether the user may see this node.
    pub(crate) fn shows(&self, node: &Node) -> bool {
        self.allows(Access::Read, node.key.as_bytes(), false)
            || (node.dir && self.allows(Access::Read, &path(&node.key, true), false))
    }

    /// Whether the user may read all nodes below a directory.
    pub(crate) fn shows_all_below(&self, dir: &Key) -> bool {
        self.allows(Access::Read, &path(dir, true), true)
    }
}

/// The key of a command, and whether the command changes everything below it.
fn target(command: &Command) -> (&Key, bool) {
    (command.key(), matches!(command, Command::Delete { recursive: true, .. }))
}

/// Whether a command can change a directory.
fn can_change_directory(command: &Command) -> bool {
    match command {
        Command::Set { dir, .. } | Command::Create { dir, .. } => *dir,
        Command::CreateInOrder { .. } | Command::Update { .. } | Command::Delete { .. } => true,
        Command::CompareAndSwap { .. } | Command::CompareAndDelete { .. } => false,
    }
}

/// Checks the right to a command with these users and roles.
pub(crate) async fn check_command<B: Backend>(
    app: &App<B>,
    caller: &Caller,
    auth: Arc<Auth>,
    command: &Command,
) -> Result<Permit, Refusal> {
    let (key, recursive) = target(command);
    let slash = caller.slash && can_change_directory(command);
    let requested = path(key, slash);
    let below = matches!(command, Command::CreateInOrder { .. }).then(|| path(key, true));
    let is_allowed = |permit: &Permit| {
        permit.allows(Access::Write, &requested, recursive)
            && below.as_ref().is_none_or(|below| permit.allows(Access::Write, below, false))
    };
    let permit = caller.check(app, auth, is_allowed).await?;
    if slash && !permit.allows(Access::Write, key.as_bytes(), recursive) {
        // The user has the right to the directory `/a/`, but not to a file `/a`.
        let view = app.backend.read(Consistency::Linearizable).await?;
        if view.store.get(key).is_ok_and(|node| !node.dir) {
            return Err(Refusal::Denied);
        }
    }
    Ok(permit)
}

/// The result of a write.
pub(crate) struct Write {
    pub(crate) written: Written,
    /// Whether the client may see the previous value.
    pub(crate) shows_previous: bool,
}

/// Replicates a command if the client has the right to it.
pub(crate) async fn write<B: Backend>(
    app: &App<B>,
    caller: &Caller,
    command: Command,
) -> Result<Write, Refusal> {
    let mut auth = app.backend.auth_if_changed(0).filter(|auth| auth.enabled);
    loop {
        let (revision, shows_previous) = match auth {
            None => (0, true),
            Some(auth) => {
                let permit = Box::pin(check_command(app, caller, auth, &command)).await?;
                let shows_previous = permit.allows(Access::Read, target(&command).0.as_bytes(), false);
                (permit.auth.revision, shows_previous)
            }
        };
        match app.backend.write_for_client(command.clone(), revision).await {
            Ok(written) => return Ok(Write { written, shows_previous }),
            Err(BackendError::Store(error)) if error.code == ErrorCode::Unauthorized => {
                let view = app.backend.read(Consistency::Linearizable).await?;
                auth = Some(Arc::clone(&view.summary.auth)).filter(|auth| auth.enabled);
            }
            // The cause contains the value of the key.
            Err(BackendError::Store(error)) if error.code == ErrorCode::TestFailed && !shows_previous => {
                let key = target(&command).0.to_bytes();
                return Err(BackendError::from(StoreError::new(error.code, key, error.index)).into());
            }
            Err(error) => return Err(error.into()),
        }
    }
}
