//! The login of a client. It is renewed when a member refuses its token.

use super::call::{Call, Kind, Responses, decode};
use super::link::{Failure, Link};
use crate::net::password::Password;
use crate::proto::v3::etcdserverpb as pb;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use hyper::header::HeaderValue;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::{Code, Status};

/// The errors after which a new token can help. The request has changed nothing.
const STALE_LOGIN: [&str; 3] = ["invalid auth token", "user name is empty", "revision of auth store is old"];

/// How often a call logs in again. A new token can be stale at once, if the users change meanwhile.
const LOGINS_MAX: usize = 3;

#[derive(Clone, Default)]
pub(crate) enum Credentials {
    #[default]
    None,
    Password {
        name: String,
        password: Password,
    },
    Token(String),
}

impl Credentials {
    pub(crate) fn password(name: &str, password: &str) -> Self {
        Self::Password { name: name.to_owned(), password: password.to_owned().into() }
    }
}

/// `None` if the client has no user, or the cluster needs none.
type Token = Arc<Option<HeaderValue>>;

pub(super) struct Session {
    credentials: Credentials,
    /// Locked while a call logs in, so that the others share its token.
    token: Mutex<Option<Token>>,
}

impl Session {
    pub(super) fn new(credentials: Credentials) -> Self {
        Self { credentials, token: Mutex::default() }
    }

    /// Sends a call to one member. `limit` returns how long the next response may take.
    pub(super) async fn send(
        &self,
        link: &Link,
        call: &Call,
        limit: &(dyn Fn() -> Duration + Sync),
    ) -> Result<Responses, Failure> {
        let late = || Status::deadline_exceeded("request timed out");
        let mut logins_left =
            if matches!(self.credentials, Credentials::Password { .. }) { LOGINS_MAX } else { 0 };
        let mut stale = None;
        loop {
            let token =
                timeout(limit(), self.token(link, stale)).await.map_err(|_| Failure::Login(late()))??;
            if call.kind == Kind::Login {
                return Ok((Bytes::new(), stream::empty().boxed()));
            }
            match timeout(limit(), link.send(call, Option::as_ref(&token))).await {
                Ok(Err(Failure::Sent(status))) if logins_left > 0 && needs_login(&status) => logins_left -= 1,
                sent => return sent.map_err(|_| Failure::Sent(late()))?,
            }
            stale = Some(token);
        }
    }

    /// Returns the current token. Logs in if there is none, or if it is `stale`.
    async fn token(&self, link: &Link, stale: Option<Token>) -> Result<Token, Failure> {
        let mut current = self.token.lock().await;
        current.take_if(|current| stale.is_some_and(|stale| Arc::ptr_eq(current, &stale)));
        if let Some(token) = &*current {
            return Ok(Arc::clone(token));
        }
        Ok(Arc::clone(current.insert(Arc::new(Box::pin(self.log_in(link)).await?))))
    }

    async fn log_in(&self, link: &Link) -> Result<Option<HeaderValue>, Failure> {
        let token = match self.credentials.clone() {
            Credentials::None => return Ok(None),
            Credentials::Token(token) => token,
            Credentials::Password { name, password } => {
                let first = password.current();
                let mut answer = authenticate(link, &name, first.clone()).await;
                if matches!(&answer, Err(Failure::Sent(status)) if status.code() == Code::InvalidArgument)
                    && password.replace(&first)
                {
                    answer = authenticate(link, &name, password.current()).await;
                }
                match answer {
                    Ok((response, _)) => {
                        decode::<pb::AuthenticateResponse>(response).map_err(Failure::Login)?.token
                    }
                    Err(Failure::Sent(status))
                        if status.message().ends_with("authentication is not enabled") =>
                    {
                        return Ok(None);
                    }
                    Err(Failure::Sent(status)) => return Err(Failure::Login(status)),
                    Err(failure) => return Err(failure),
                }
            }
        };
        let mut token =
            HeaderValue::try_from(token).map_err(|_| Failure::Login(Status::internal("invalid token")))?;
        token.set_sensitive(true);
        Ok(Some(token))
    }
}

async fn authenticate(link: &Link, name: &str, password: String) -> Result<Responses, Failure> {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password };
    link.send(&Call::new("/etcdserverpb.Auth/Authenticate", Kind::Repeatable, &request), None).await
}

pub(crate) fn needs_login(status: &Status) -> bool {
    STALE_LOGIN.contains(&status.message().trim_start_matches("etcdserver: "))
}
