//! Issues, recognizes and renews the tokens of the v3 API.

use super::jwt::Jwt;
use crate::auth::{Auth, TokenChange, TokenHash};
use crate::member::{BackendError, Handle};
use ring::digest::{SHA256, digest};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// Maximum number of tokens that one log entry renews.
const BATCH_MAX: usize = 4096;

/// Maximum size of a signed token, in bytes.
const JWT_BYTES_MAX: usize = 8 * 1024;

/// The token of one call.
pub(super) struct Token {
    hash: TokenHash,
    /// Its text, if it has the form of a JWT.
    signed: Option<Box<[u8]>>,
    /// Its user and the hash of the password, once it was accepted. A stream cannot send a new
    /// token, so it keeps its user after the token has expired.
    accepted: OnceLock<(Arc<str>, String)>,
}

impl Token {
    pub(super) fn new(text: &[u8]) -> Self {
        let hash = digest(&SHA256, text).as_ref().try_into().expect("SHA-256 has 32 bytes");
        let signed = (text.len() <= JWT_BYTES_MAX && text.contains(&b'.')).then(|| text.into());
        Self { hash, signed, accepted: OnceLock::new() }
    }
}

/// The logins at this member.
pub(crate) struct Logins {
    /// How long a token is valid after its last use at least, in milliseconds.
    ttl_ms: u64,
    /// The tokens that wait for a renewal. A task renews them while there are any.
    used: Arc<Mutex<BTreeSet<TokenHash>>>,
    jwt: Option<Arc<Jwt>>,
}

impl Logins {
    pub(crate) fn new(ttl: Duration, jwt: Option<Arc<Jwt>>) -> Self {
        let ttl = jwt.as_ref().map_or(ttl, |jwt| jwt.ttl);
        Self { ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX), used: Arc::default(), jwt }
    }

    /// A token gets a tenth more time than it needs, so that few of its uses cause a write.
    fn granted_ms(&self) -> u64 {
        self.ttl_ms.saturating_add(self.ttl_ms / 10)
    }

    /// Returns a new token for a user whose password was correct in this revision of the users.
    /// Returns `None` if they have changed since then. Authentication is enabled, so this is also etcd's revision.
    pub(crate) async fn issue(
        &self,
        member: &Handle,
        user: &str,
        auth_revision: u64,
    ) -> Result<Option<String>, BackendError> {
        let mut signed = None;
        if let Some(jwt) = self.jwt.clone() {
            let user = user.to_owned();
            signed = tokio::task::spawn_blocking(move || jwt.sign(&user, auth_revision)).await.ok().flatten();
        }
        // A signed token is replicated too, for members that have no keys.
        let token = signed.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
        let hashes = vec![Token::new(token.as_bytes()).hash];
        let change =
            TokenChange { hashes, ttl_ms: self.granted_ms(), login: Some((user.to_owned(), auth_revision)) };
        Ok(member.change_tokens(change).await?.then_some(token))
    }

    /// Returns the user of a token that this member knows, if `auth` has the same password for it.
    pub(super) fn user(&self, member: &Handle, token: &Token, auth: &Auth) -> Option<Arc<str>> {
        if token.accepted.get().is_none() {
            let (summary, now) = (member.summary(), member.clock().cluster.0);
            let issued = summary.tokens.as_ref().and_then(|tokens| tokens.get(&token.hash, now));
            let user = if let (Some(jwt), Some(text)) = (&self.jwt, &token.signed) {
                // The cluster forgets its own tokens when the password changes. For those of others, any
                // change of the users may have been that one.
                let claims = jwt.verify(text).filter(|claims| {
                    issued.is_some() || claims.revision >= summary.auth.etcd_revision() as f64
                })?;
                Arc::from(claims.username)
            } else {
                let (user, deadline) = issued?;
                if deadline - now < self.ttl_ms {
                    self.renew(member, token.hash);
                }
                Arc::clone(user)
            };
            let password = summary.auth.password(&user)?.to_owned();
            _ = token.accepted.set((user, password));
        }
        let (user, password) = token.accepted.get()?;
        (auth.password(user) == Some(password)).then(|| Arc::clone(user))
    }

    fn renew(&self, member: &Handle, hash: TokenHash) {
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        if !used.insert(hash) || used.len() > 1 {
            return;
        }
        let (member, used, ttl_ms) = (member.clone(), Arc::clone(&self.used), self.granted_ms());
        let supervisor = member.supervisor().clone();
        tokio::spawn(supervisor.task("renew-tokens", async move {
            let mut hashes = vec![hash];
            while !hashes.is_empty() {
                // After a failure, the next use of a token tries again.
                _ = member.change_tokens(TokenChange { hashes: hashes.clone(), ttl_ms, login: None }).await;
                let mut used = used.lock().unwrap_or_else(PoisonError::into_inner);
                used.retain(|hash| hashes.binary_search(hash).is_err());
                hashes = used.iter().take(BATCH_MAX).copied().collect();
            }
        }));
    }
}
