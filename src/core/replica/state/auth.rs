//! Users, roles and tokens in the log and in checkpoints.
//!
//! A change has the next revision, and the users and roles that differ. Of two changes that were made at
//! the same time, the second one has no effect, and its member makes the change again on the new state.
//!
//! A change that enables authentication contains all users and roles, because an archive gets no passwords
//! while it is disabled; see `archived`. In logs before command version 5, each change does.

use crate::auth::{Auth, TokenChange, TokenHash, Tokens, User};
use crate::proto::command::request::Body;
use crate::proto::{command, state};
use crate::replica::state::State;
use crate::replica::state::roles::{decode_edit, decode_role, encode_edit, encode_role};
use crate::store::{ErrorCode, StoreError};
use bytes::Bytes;
use prost::Message as _;
use std::fmt;
use std::sync::Arc;

impl fmt::Debug for command::User {
    /// Omits the hash of the password, so that it never appears in a log.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("User")
            .field("name", &self.name)
            .field("roles", &self.roles)
            .finish_non_exhaustive()
    }
}

impl State {
    /// Returns the request that makes `next` the users and roles. It must be the result of
    /// [`Auth::changed`] for this state or an earlier one.
    pub(crate) fn auth_request(&self, next: &Auth) -> Body {
        match next.revision.checked_sub(self.auth.revision) {
            // Others were faster. No revision is followed by 0, so this change has no effect.
            None | Some(0) => Body::AuthChange(command::AuthChange::default()),
            Some(1) if self.auth.enabled || !next.enabled => Body::AuthChange(difference(&self.auth, next)),
            Some(_) => Body::Auth(encode(next)),
        }
    }

    /// Changes some users and roles. Returns `false` if others have changed any before.
    pub(crate) fn change_auth(&mut self, change: command::AuthChange) -> bool {
        let encoded = change.encode_to_vec();
        let Some(next) = change.next.filter(|next| next.revision == self.auth.revision + 1) else {
            return false;
        };
        self.store.add_to_digest(&encoded);
        let (auth, tokens) = (Arc::make_mut(&mut self.auth), Arc::make_mut(&mut self.tokens));
        (auth.revision, auth.enabled, auth.has_added_root) =
            (next.revision, next.enabled, next.has_added_root);
        if !auth.enabled {
            *tokens = Tokens::default();
        }

        for name in &change.deleted_users {
            auth.users.remove(name);
            tokens.remove_user(name);
        }
        for (name, user) in next.users.into_iter().map(decode_user) {
            if auth.password(&name) != Some(&user.password) {
                tokens.remove_user(&name);
            }
            auth.users.insert(name, user);
        }

        for name in &change.deleted_roles {
            auth.roles.remove(name);
        }
        for (name, role) in next.roles.into_iter().map(decode_role) {
            auth.roles.insert(name, role);
        }
        for (name, edit) in change.edited_roles.into_iter().map(decode_edit) {
            auth.roles.update(&name, edit);
        }
        true
    }

    /// Replaces all users and roles. Returns `false` if others have changed them before.
    pub(crate) fn replace_auth(&mut self, next: command::Auth) -> bool {
        if next.revision != self.auth.revision + 1 {
            return false;
        }
        self.store.add_to_digest(&next.encode_to_vec());
        let next = decode(next);
        Arc::make_mut(&mut self.tokens)
            .retain(|user| next.enabled && next.password(user) == self.auth.password(user));
        self.auth = Arc::new(next);
        true
    }

    /// Adds or renews tokens. Returns `false` if the users have changed since the login.
    pub(crate) fn change_tokens(&mut self, change: &command::TokenChange) -> bool {
        let is_login = !change.user.is_empty();
        if is_login && change.auth_revision != self.auth.revision {
            return false;
        }
        self.store.add_to_digest(&change.encode_to_vec());
        let tokens = Arc::make_mut(&mut self.tokens);
        let deadline = self.time.0.saturating_add(change.ttl_ms);
        for hash in change.hashes.iter().filter_map(|hash| TokenHash::try_from(&hash[..]).ok()) {
            if is_login {
                tokens.insert(&change.user, hash, deadline);
            } else {
                tokens.renew(hash, deadline);
            }
        }
        tokens.expire(self.time.0);
        true
    }

    /// Whether the rights of a client must be checked again before this write can be applied.
    pub(crate) fn lacks_current_rights(&self, write: &command::Write) -> bool {
        self.auth.enabled && !write.embedded && write.auth_revision != self.auth.revision
    }

    pub(crate) fn rights_changed(&self) -> StoreError {
        StoreError::new(ErrorCode::Unauthorized, "the users or roles have changed", self.store.index())
    }
}

/// Converts the users and roles to their record.
pub fn encode(auth: &Auth) -> command::Auth {
    command::Auth {
        users: auth.users.iter().map(|(name, user)| encode_user(name, user)).collect(),
        roles: auth.roles.iter().map(|(name, role)| encode_role(name, role)).collect(),
        ..encode_settings(auth)
    }
}

fn difference(before: &Auth, after: &Auth) -> command::AuthChange {
    let (mut change, mut next) = (command::AuthChange::default(), encode_settings(after));
    for (name, user) in before.users.changes_to(&after.users) {
        match user {
            Some(user) => next.users.push(encode_user(name, user)),
            None => change.deleted_users.push(name.clone()),
        }
    }
    for (name, role) in before.roles.changes_to(&after.roles) {
        match (before.roles.get(name), role) {
            (Some(old), Some(role)) => change.edited_roles.push(encode_edit(name, old, role)),
            (None, Some(role)) => next.roles.push(encode_role(name, role)),
            (_, None) => change.deleted_roles.push(name.clone()),
        }
    }
    command::AuthChange { next: Some(next), ..change }
}

/// Encodes everything but the users and roles.
fn encode_settings(&Auth { revision, enabled, has_added_root, .. }: &Auth) -> command::Auth {
    command::Auth { revision, enabled, has_added_root, users: Vec::new(), roles: Vec::new() }
}

fn encode_user(name: &str, User { password, roles }: &User) -> command::User {
    command::User {
        name: name.to_owned(),
        password: password.clone(),
        roles: roles.clone().map(|texts| command::TextList { texts }),
    }
}

pub(crate) fn decode(auth: command::Auth) -> Auth {
    Auth {
        revision: auth.revision,
        enabled: auth.enabled,
        users: auth.users.into_iter().map(decode_user).collect(),
        roles: auth.roles.into_iter().map(decode_role).collect(),
        has_added_root: auth.has_added_root,
    }
}

fn decode_user(user: command::User) -> (String, User) {
    (user.name, User { password: user.password, roles: user.roles.map(|list| list.texts) })
}

pub(crate) fn encode_token_change(
    TokenChange { hashes, ttl_ms, login }: TokenChange,
) -> command::TokenChange {
    let (user, auth_revision) = login.unwrap_or_default();
    let hashes = hashes.iter().map(|hash| Bytes::copy_from_slice(hash)).collect();
    command::TokenChange { hashes, ttl_ms, user, auth_revision }
}

pub(crate) fn encode_tokens(tokens: &Tokens) -> Vec<state::UserTokens> {
    let token = |(deadline, hash): &(u64, TokenHash)| state::Token {
        hash: Bytes::copy_from_slice(hash),
        deadline_ms: *deadline,
    };
    tokens
        .by_user()
        .map(|(user, tokens)| state::UserTokens {
            user: user.to_owned(),
            tokens: tokens.map(token).collect(),
        })
        .collect()
}

pub(crate) fn decode_tokens(records: &[state::UserTokens]) -> Result<Tokens, String> {
    let mut decoded = Tokens::default();
    for state::UserTokens { user, tokens } in records {
        for token in tokens {
            let hash = token.hash[..].try_into().map_err(|_| "the hash of a token has a wrong length")?;
            decoded.insert(user, hash, token.deadline_ms);
        }
    }
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{AuthError, Permissions, ROOT};
    use crate::replica::MemberInfo;
    use crate::store::HistoryLimits;

    const LIMITS: HistoryLimits = HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 };

    type Change = fn(&mut Auth) -> Result<(), AuthError>;

    /// Authentication is enabled. Each user has a role of the same name, and the first ten have a token.
    fn state(users: usize) -> State {
        let (mut auth, mut tokens) =
            (Auth { revision: 1, enabled: true, ..Auth::default() }, Tokens::default());
        auth.create_user(ROOT, Some("hash".into()), None).unwrap();
        for number in 0..users {
            let name = number.to_string();
            auth.create_role(&name, Permissions::all()).unwrap();
            auth.create_user(&name, Some("h".repeat(97)), Some(vec![name.clone()])).unwrap();
            if number < 10 {
                tokens.insert(&name, [number as u8; 32], 1000);
            }
        }
        let founding = State::founding(7, [(1, MemberInfo::default())].into(), LIMITS);
        State { auth: auth.into(), tokens: tokens.into(), ..founding }
    }

    fn apply(state: &mut State, body: Body) -> bool {
        match body {
            Body::Auth(auth) => state.replace_auth(auth),
            Body::AuthChange(change) => state.change_auth(change),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_difference_has_the_same_effect_as_the_whole_table() {
        let changes: [Change; 9] = [
            |auth| auth.create_user("new", Some("hash".into()), None).map(drop),
            |auth| auth.update_user("1", Some("other".into()), &[], &[]).map(drop),
            |auth| auth.update_user("2", None, &["3".into()], &[]).map(drop),
            |auth| auth.delete_user("4"),
            |auth| auth.update_role("5", None, Some(&Permissions::all())).map(drop),
            |auth| auth.delete_role("3").map(|()| auth.revoke_from_all("3")),
            |auth| auth.create_role("new", Permissions::default()).map(|()| auth.has_added_root = true),
            Auth::disable,
            |auth| auth.enable(Permissions::all()),
        ];
        let (mut old, mut new) = (state(100), state(100));
        for (number, change) in changes.into_iter().enumerate() {
            let (next, ()) = new.auth.changed(change).unwrap();
            let (whole, body, digest) =
                (Body::Auth(encode(&next)), new.auth_request(&next), new.store.digest());
            assert_eq!(body == whole, number == 8, "only enabling logs all users");
            assert!(body == whole || body.encoded_len() < 300, "{body:?}");

            assert!(apply(&mut old, whole) && apply(&mut new, body.clone()));
            assert_eq!((&*old.auth, &*new.auth), (&next, &next));
            assert_eq!(new.tokens, old.tokens);
            assert_ne!(new.store.digest(), digest);

            let outdated = new.auth_request(&next);
            assert!(!apply(&mut new, body) && !apply(&mut new, outdated));
        }
    }

    #[test]
    fn records_hold_ten_thousand_users() {
        let state = state(10_000);
        let records: Vec<_> = state.clone().into_records().collect();
        assert!(State::from_records(&records, LIMITS).unwrap().auth == state.auth);
        assert!(state.auth.changed(|auth| auth.create_role("more", Permissions::all())).is_ok());
    }
}
