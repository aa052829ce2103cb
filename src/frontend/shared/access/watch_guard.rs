//! Ends a watch when its client loses the right to it.

use super::caller::{Caller, Permit, path};
use crate::auth::{Access, Auth};
use crate::frontend::shared::app::AuthSource;
use crate::store::{Event, Key, Node};
use std::sync::Arc;

/// Checks the right to a watch before each event. An event is published together with the users and
/// roles at that time, before it is delivered. So a client gets no event of a time at which it had
/// no right to it.
pub(crate) struct WatchGuard {
    current: AuthSource,
    /// The revision by which the client has the right.
    revision: u64,
    /// `None` if authentication was disabled when the watch began.
    watcher: Option<Box<Watcher>>,
}

struct Watcher {
    user: Option<Arc<str>>,
    /// The hash of the user's password when the watch began.
    password: Option<String>,
    path: Vec<u8>,
    recursive: bool,
}

impl WatchGuard {
    pub(crate) fn new(
        current: &AuthSource,
        caller: &Caller,
        granted: Option<&Permit>,
        key: &Key,
        recursive: bool,
    ) -> Self {
        let watcher = |permit: &Permit| {
            let password = password(&permit.auth, permit.user.as_deref());
            let path = path(key, caller.slash).into_owned();
            Box::new(Watcher { user: permit.user.clone(), password, path, recursive })
        };
        Self {
            current: Arc::clone(current),
            revision: granted.map_or(0, |permit| permit.auth.revision),
            watcher: granted.map(watcher),
        }
    }

    /// Whether the client still has the right to its watch, and to this event.
    pub(crate) fn allows(&mut self, event: Option<&Event>) -> bool {
        self.is_current() && event.is_none_or(|event| self.shows(event))
    }

    /// A user with the right to the directory `/a/` may watch it, but `/a` may be or become a file.
    fn shows(&self, event: &Event) -> bool {
        let Some(watcher) = &self.watcher else { return true };
        let key = event.node.key();
        if watcher.path.strip_suffix(b"/") != Some(key) {
            return true;
        }
        let is_dir = event.node.is_dir() && event.prev_node.as_ref().is_none_or(Node::is_dir);
        is_dir
            || (self.current)(u64::MAX).is_none_or(|auth| {
                !auth.enabled || auth.allows(watcher.user.as_deref(), Access::Read, key, false)
            })
    }

    fn is_current(&mut self) -> bool {
        let Some(auth) = (self.current)(self.revision) else { return true };
        let allowed = !auth.enabled
            || self.watcher.as_ref().is_some_and(|watcher| {
                let Watcher { user, password: known, path, recursive } = &**watcher;
                let user = user.as_deref();
                password(&auth, user) == *known && auth.allows(user, Access::Read, path, *recursive)
            });
        if allowed {
            self.revision = auth.revision;
        }
        allowed
    }
}

fn password(auth: &Auth, user: Option<&str>) -> Option<String> {
    auth.users.get(user?).map(|user| user.password.clone())
}
