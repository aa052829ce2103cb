//! Checks requests of the v2 API.

use crate::auth::{Access, Auth, KeyRange};
use crate::frontend::shared::access::{Caller, Permit, Refusal, WatchGuard, path};
use crate::frontend::shared::app::App;
use crate::frontend::shared::registry;
use crate::member::{BackendError, Consistency, View, WatchRequest, Written};
use crate::replica::RaisedAlarm;
use crate::store::{Command, Compare, ErrorCode, Key, Node, Store, StoreError};
use std::sync::Arc;

/// Number of nodes that a check visits before it lets other requests run.
const NODES_PER_TURN: usize = 1024;

/// What a client may do with a key. `None` if authentication is disabled.
pub(crate) type Granted = Option<Permit>;

/// How much of a directory a read returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    Children,
    /// Those nodes at any depth that the user may read.
    Visible,
    /// Everything below it. The user needs the right to all of it.
    All,
}

/// Whether an etcd must answer a request, because the keys are an unfinished copy of it. The
/// discovery URLs of this cluster are unknown to the etcd.
pub(crate) fn is_forwarded(app: &App, is_discovery_url: bool) -> bool {
    !is_discovery_url
        && app.member.summary().migration.as_ref().is_some_and(|migration| !migration.is_finished())
}

/// Returns a state from which the client may read this key.
pub(crate) async fn read_path(
    app: &App,
    caller: &Caller,
    consistency: Consistency,
    key: &Key,
    depth: Depth,
) -> Result<(Arc<View>, Granted), Refusal> {
    registry::check_read(key, depth != Depth::Children)?;
    let view = app.member.read_for_client(consistency, key).await?;
    let (auth, recursive) = (&view.summary.auth, depth == Depth::All);
    if !auth.enabled {
        return Ok((view, None));
    }
    let is_allowed = |permit: &Permit| permit.allows(Access::Read, &path(key, caller.slash), recursive);
    if let Some(permit) = caller.known_permit(app, auth).filter(is_allowed) {
        return Ok((view, Some(permit)));
    }

    // A password can wait long for its turn. The view would keep replaced keys in memory meanwhile.
    let (auth, right) = (Arc::clone(auth), (Access::Read, key, recursive));
    drop(view);
    Box::pin(async {
        check_key(app, caller, &auth, right).await?;
        let view = app.member.read_for_client(consistency, key).await?;
        let permit = check_key(app, caller, &view.summary.auth, right).await?;
        Ok((view, permit))
    })
    .await
}

/// Admits a watch. The guard must allow each of its events.
pub(crate) async fn watch_path(
    app: &App,
    caller: &Caller,
    request: &WatchRequest,
) -> Result<WatchGuard, Refusal> {
    registry::check_read(&request.key, request.recursive)?;
    let right = (Access::Read, &request.key, request.recursive);
    let permit = match app.member.auth_if_changed(0) {
        Some(auth) => check_key(app, caller, &auth, right).await?,
        None => None,
    };
    Ok(WatchGuard::new(&app.auth_source, caller, permit.as_ref(), &request.key, request.recursive))
}

/// Checks the right to a key with these users and roles.
pub(crate) async fn check_key(
    app: &App,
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
        self.allows(Access::Read, node.key(), false)
            || (node.is_dir() && self.allows(Access::Read, &path(&node.to_key(), true), false))
    }

    /// Whether the user may read all nodes below a directory.
    pub(crate) fn shows_all_below(&self, dir: &Key) -> bool {
        self.allows(Access::Read, &path(dir, true), true)
    }

    /// Whether the right to write a path is one of the v2 API, which allows all that it does in etcd.
    fn writes_as_in_v2(&self, path: &[u8]) -> bool {
        !self.auth.enabled || self.auth.has_pattern(self.user(), Access::Write, path)
    }

    fn writes_all_below(&self, dir: &Key) -> bool {
        let keys = KeyRange::prefix(&path(dir, true));
        self.allows_range(Access::Write, &keys.start, keys.range_end())
    }

    /// Whether a user with the right to the requested path also has the rights that the v3 API would
    /// require for the effect of a command.
    fn allows_effect(&self, command: &Command, slash: bool) -> bool {
        let key = command.key();
        match command {
            Command::CompareAndSwap { .. } | Command::CompareAndDelete { .. } => {
                self.allows(Access::Read, key.as_bytes(), false)
            }
            Command::CreateInOrder { .. } => {
                // The name of the new key consists of digits, and `:` follows `9`.
                let dir = path(key, true);
                self.allows_range(Access::Write, &[&dir, &b"0"[..]].concat(), &[&dir, &b":"[..]].concat())
            }
            // Later keys would expire with the directory.
            Command::Set { dir: true, ttl: Some(_), .. }
            | Command::Create { dir: true, ttl: Some(_), .. } => self.writes_all_below(key),
            // In v3, `/a/` is a key like any other, and no directory.
            _ => !slash || self.allows(Access::Write, key.as_bytes(), false) || self.writes_all_below(key),
        }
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
pub(crate) async fn check_command(
    app: &App,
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
            && (permit.writes_as_in_v2(below.as_ref().unwrap_or(&requested))
                || permit.allows_effect(command, slash))
    };
    let permit = caller.check(app, auth, is_allowed).await?;
    if slash && !permit.allows(Access::Write, key.as_bytes(), recursive) {
        // The user has the right to the directory `/a/`, but not to a file `/a`.
        let view = app.member.read(Consistency::Linearizable).await?;
        if view.store.get(key).is_ok_and(|node| !node.is_dir()) {
            return Err(Refusal::Denied);
        }
    }
    // An update without a value sets or removes the TTL of a directory, and so of all keys below it.
    if matches!(command, Command::Update { value, .. } if value.is_empty()) && !permit.writes_all_below(key) {
        let view = app.member.read(Consistency::Linearizable).await?;
        if view.store.node(key).is_some_and(Node::is_dir)
            && (!permit.writes_as_in_v2(&requested) || has_v3_keys(&view.store, key).await)
        {
            return Err(Refusal::Denied);
        }
    }
    Ok(permit)
}

/// Whether the v3 API has created a directory or a key in it. In etcd, no right of v2 reaches those.
async fn has_v3_keys(store: &Store, dir: &Key) -> bool {
    let below = store.nodes_after(dir).take_while(|node| dir.contains(&node.path()));
    for (visited, node) in store.node(dir).into_iter().chain(below).enumerate() {
        if node.is_by_v3() {
            return true;
        }
        if (visited + 1) % NODES_PER_TURN == 0 {
            tokio::task::yield_now().await;
        }
    }
    false
}

/// Replaces an update that must not reach a directory by a comparison that every file meets. The key
/// could become a directory between the check and the write.
fn without_directories(permit: &Permit, command: Command, slash: bool) -> Command {
    match command {
        Command::Update { key, value, ttl, refresh }
            if value.is_empty()
                && !permit.writes_as_in_v2(&path(&key, slash))
                && !permit.writes_all_below(&key) =>
        {
            Command::CompareAndSwap { key, compare: Compare::default(), value, ttl, refresh }
        }
        other => other,
    }
}

/// Checks a write below `/_etcd`, and returns the command to execute instead. The rights come first,
/// because the rules of the registry may already write something.
async fn check_registration(app: &App, caller: &Caller, command: Command) -> Result<Command, Refusal> {
    let auth = Arc::clone(&app.member.read(Consistency::Linearizable).await?.summary.auth);
    if auth.enabled {
        check_command(app, caller, auth, &command).await?;
    }
    registry::check_write(app, command).await
}

/// The result of a write.
pub(crate) struct Write {
    pub(crate) written: Written,
    pub(crate) previous: Previous,
}

/// How much a client may see of the node that it has replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Previous {
    All,
    /// Its indexes and its TTL.
    WithoutValue,
    /// That it existed, which a write of the v3 API also tells.
    Existence,
}

impl Previous {
    fn of(permit: &Permit, key: &Key, slash: bool) -> Self {
        if permit.allows(Access::Read, key.as_bytes(), false) {
            Self::All
        } else if permit.writes_as_in_v2(key.as_bytes()) || permit.writes_as_in_v2(&path(key, slash)) {
            Self::WithoutValue
        } else {
            Self::Existence
        }
    }
}

/// Replicates a command if the client has the right to it.
pub(crate) async fn write(app: &App, caller: &Caller, mut command: Command) -> Result<Write, Refusal> {
    if RaisedAlarm::owns(command.key()) {
        return Err(Refusal::Forbidden("alarms can only be changed through the v3 API"));
    }
    if registry::contains(command.key()) {
        command = Box::pin(check_registration(app, caller, command)).await?;
    }
    let mut auth = app.member.auth_if_changed(0).filter(|auth| auth.enabled);
    loop {
        let (allowed, revision, previous, user) = match auth {
            None => (command.clone(), 0, Previous::All, None),
            Some(auth) => {
                let permit = Box::pin(check_command(app, caller, auth, &command)).await?;
                let allowed = without_directories(&permit, command.clone(), caller.slash);
                (
                    allowed,
                    permit.auth.revision,
                    Previous::of(&permit, command.key(), caller.slash),
                    permit.user,
                )
            }
        };
        match app.member.write_for_client(allowed, revision, user.as_deref()).await {
            Ok(written) => return Ok(Write { written, previous }),
            Err(BackendError::Store(error)) if error.code == ErrorCode::Unauthorized => {
                let view = app.member.read(Consistency::Linearizable).await?;
                auth = Some(Arc::clone(&view.summary.auth)).filter(|auth| auth.enabled);
            }
            // The cause contains the value of the key.
            Err(BackendError::Store(error))
                if error.code == ErrorCode::TestFailed && previous != Previous::All =>
            {
                let key = target(&command).0.to_bytes();
                return Err(BackendError::from(StoreError::new(error.code, key, error.index)).into());
            }
            Err(error) => return Err(error.into()),
        }
    }
}
