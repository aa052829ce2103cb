//! Issues, recognizes and renews the tokens of the v3 API.

use crate::auth::{Auth, TokenChange, TokenHash};
use crate::member::{BackendError, Handle};
use ring::digest::{SHA256, digest};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// Maximum number of tokens that one log entry renews.
const BATCH_MAX: usize = 4096;

/// The token of one call.
pub(super) struct Token {
    hash: TokenHash,
    /// Its user and the hash of the password, once it was accepted. A stream cannot send a new
    /// token, so it keeps its user after the token has expired.
    accepted: OnceLock<(Arc<str>, String)>,
}

impl Token {
    pub(super) fn new(text: &[u8]) -> Self {
        let hash = digest(&SHA256, text).as_ref().try_into().expect("SHA-256 has 32 bytes");
        Self { hash, accepted: OnceLock::new() }
    }
}

/// The logins at this member.
pub(crate) struct Logins {
    /// How long a token is valid after its last use at least, in milliseconds.
    ttl_ms: u64,
    /// The tokens that wait for a renewal. A task renews them while there are any.
    used: Arc<Mutex<BTreeSet<TokenHash>>>,
}

impl Logins {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX), used: Arc::default() }
    }

    /// A token gets a tenth more time than it needs, so that few of its uses cause a write.
    fn granted_ms(&self) -> u64 {
        self.ttl_ms.saturating_add(self.ttl_ms / 10)
    }

    /// Returns a new token for a user whose password was correct in this revision of the users.
    /// Returns `None` if they have changed since then.
    pub(crate) async fn issue(
        &self,
        member: &Handle,
        user: &str,
        auth_revision: u64,
    ) -> Result<Option<String>, BackendError> {
        let token = format!("{:032x}", rand::random::<u128>());
        let hashes = vec![Token::new(token.as_bytes()).hash];
        let change =
            TokenChange { hashes, ttl_ms: self.granted_ms(), login: Some((user.to_owned(), auth_revision)) };
        Ok(member.change_tokens(change).await?.then_some(token))
    }

    /// Returns the user of a token that this member knows, if `auth` has the same password for it.
    pub(super) fn user(&self, member: &Handle, token: &Token, auth: &Auth) -> Option<Arc<str>> {
        if token.accepted.get().is_none() {
            let (summary, now) = (member.summary(), member.clock().cluster.0);
            let (user, deadline) = summary.tokens.as_ref()?.get(&token.hash, now)?;
            if deadline - now < self.ttl_ms {
                self.renew(member, token.hash);
            }
            _ = token.accepted.set((Arc::clone(user), summary.auth.password(user)?.to_owned()));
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
        tokio::spawn(async move {
            let mut hashes = vec![hash];
            while !hashes.is_empty() {
                // After a failure, the next use of a token tries again.
                _ = member.change_tokens(TokenChange { hashes: hashes.clone(), ttl_ms, login: None }).await;
                let mut used = used.lock().unwrap_or_else(PoisonError::into_inner);
                used.retain(|hash| hashes.binary_search(hash).is_err());
                hashes = used.iter().take(BATCH_MAX).copied().collect();
            }
        });
    }
}
