//! Users, roles and tokens in the log and in checkpoints.
//!
//! A change is the complete next state with its revision. Of two changes that were made at the same
//! time, the second one has no effect, and its member makes the change again on the new state.

use crate::auth::{Auth, Grant, KeyRange, Permissions, Role, TokenChange, TokenHash, Tokens, User};
use crate::proto::{command, state};
use crate::replica::state::State;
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
    /// Applies a change of the users and roles. Returns `false` if others have changed them before.
    pub(crate) fn change_auth(&mut self, next: command::Auth) -> bool {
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

pub(crate) fn encode(auth: &Auth) -> command::Auth {
    let texts = |texts: &Option<Vec<String>>| texts.clone().map(|texts| command::TextList { texts });
    let user = |(name, user): (&String, &User)| command::User {
        name: name.clone(),
        password: user.password.clone(),
        roles: texts(&user.roles),
    };
    let role = |(name, Role { permissions, ranges }): (&String, &Role)| command::Role {
        name: name.clone(),
        read: texts(&permissions.read),
        write: texts(&permissions.write),
        ranges: ranges.iter().map(encode_grant).collect(),
    };
    command::Auth {
        revision: auth.revision,
        enabled: auth.enabled,
        users: auth.users.iter().map(user).collect(),
        roles: auth.roles.iter().map(role).collect(),
        has_added_root: auth.has_added_root,
    }
}

pub(crate) fn decode(auth: command::Auth) -> Auth {
    let texts = |list: Option<command::TextList>| list.map(|list| list.texts);
    let user = |user: command::User| (user.name, User { password: user.password, roles: texts(user.roles) });
    let role = |role: command::Role| {
        let permissions = Permissions { read: texts(role.read), write: texts(role.write) };
        (role.name, Role { permissions, ranges: role.ranges.iter().map(decode_grant).collect() })
    };
    Auth {
        revision: auth.revision,
        enabled: auth.enabled,
        users: auth.users.into_iter().map(user).collect(),
        roles: auth.roles.into_iter().map(role).collect(),
        has_added_root: auth.has_added_root,
    }
}

fn encode_grant(Grant { keys, read, write }: &Grant) -> command::RangeRight {
    let (key, range_end) = (keys.start.clone().into(), Bytes::copy_from_slice(keys.range_end()));
    command::RangeRight { key, range_end, read: *read, write: *write }
}

fn decode_grant(right: &command::RangeRight) -> Grant {
    Grant { keys: KeyRange::new(&right.key, &right.range_end), read: right.read, write: right.write }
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
