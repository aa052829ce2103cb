//! The permit of a call that waits for events.

use super::caller::Permit;
use crate::auth::Auth;
use crate::member::Handle;
use std::sync::Arc;

/// What a waiting call remembers of its [`Permit`]. A permit would keep the users and roles of its time in
/// memory for as long as nothing happens.
pub(crate) struct WaitingPermit {
    /// The revision of the users and roles that have allowed the call.
    revision: u64,
    /// Whether authentication was enabled in that revision.
    was_enabled: bool,
    user: Option<Arc<str>>,
    /// The hash of the user's password in that revision.
    password: Option<Box<str>>,
}

impl From<Permit> for WaitingPermit {
    fn from(Permit { auth, user }: Permit) -> Self {
        let password = user.as_deref().and_then(|user| auth.password(user)).map(Box::from);
        Self { revision: auth.revision, was_enabled: auth.enabled, user, password }
    }
}

impl WaitingPermit {
    /// Whether something that was allowed still is. A permit ends with the user and the password.
    pub(crate) fn still(&mut self, member: &Handle, is_allowed: impl Fn(&Permit) -> bool) -> bool {
        let Some(auth) = member.auth_if_changed(self.revision) else { return true };
        let is_same = self.password_in(&auth) == self.password.as_deref();
        let next = Permit { user: self.user.clone().filter(|_| is_same), auth };
        let holds = (is_same || !next.auth.enabled) && is_allowed(&next);
        if holds {
            *self = next.into();
        }
        holds
    }

    /// After [`Self::still`] has failed: whether a new login may give the right back.
    pub(crate) fn needs_login(&self, member: &Handle) -> bool {
        let is_new = |password| Some(password) != self.password.as_deref();
        !self.was_enabled || self.password_in(&member.summary().auth).is_some_and(is_new)
    }

    fn password_in<'a>(&self, auth: &'a Auth) -> Option<&'a str> {
        auth.password(self.user.as_deref()?)
    }
}
