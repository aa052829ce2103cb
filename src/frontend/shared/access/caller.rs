//! Who sends a request, and what this user may do.

use super::credentials::Credentials;
use super::tokens::Token;
use crate::auth::{Access, Auth, KeyRange};
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use crate::member::{BackendError, Consistency};
use crate::store::{Key, Store};
use hyper::header::{AUTHORIZATION, HeaderName};
use hyper::{HeaderMap, Request, StatusCode};
use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// etcd's text for every refusal.
const DENIED: &str = "Insufficient credentials";
/// Released clients recognize this text.
const MIGRATING: &str = "this cluster copies the keys of an etcd; the v3 API starts after the cut-over";
const TOO_MANY_LOGINS: &str = "too many passwords were wrong; try again later";

static TOKEN: HeaderName = HeaderName::from_static("token");

/// The credentials of a request, the address of the client, and the end of the path.
#[derive(Clone)]
pub(crate) struct Caller {
    /// Replaces the credentials in the v3 API.
    token: Option<Arc<Token>>,
    /// `None` if the request has none.
    credentials: Option<Arc<Credentials>>,
    /// The common name of the client's certificate. As in etcd, it only counts without credentials.
    certified_user: Option<Arc<str>>,
    address: IpAddr,
    /// Whether the path ends with a slash.
    pub(crate) slash: bool,
}

/// Why a request is not allowed.
#[derive(Clone, Debug)]
pub(crate) enum Refusal {
    /// The credentials are wrong, or the user lacks a right.
    Denied,
    /// A client without credentials lacks a right.
    Anonymous,
    /// The token is unknown or has ended.
    InvalidToken,
    /// The rules of the discovery service forbid the request, for this reason.
    Forbidden(&'static str),
    /// The keys are an unfinished copy of an etcd.
    Migrating,
    /// Too many passwords of this address were wrong.
    TooManyLogins,
    /// The member cannot read the current users and roles.
    Backend(BackendError),
}

impl From<BackendError> for Refusal {
    fn from(error: BackendError) -> Self {
        Self::Backend(error)
    }
}

impl Refusal {
    /// The status and message of the routes that are not about keys.
    pub(crate) fn describe(&self) -> (StatusCode, String) {
        match self {
            Self::Forbidden(reason) => (StatusCode::FORBIDDEN, (*reason).to_owned()),
            Self::Migrating => (StatusCode::SERVICE_UNAVAILABLE, MIGRATING.to_owned()),
            Self::Denied | Self::Anonymous | Self::InvalidToken => {
                (StatusCode::UNAUTHORIZED, DENIED.to_owned())
            }
            Self::TooManyLogins => (StatusCode::TOO_MANY_REQUESTS, TOO_MANY_LOGINS.to_owned()),
            Self::Backend(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    }
}

impl Caller {
    pub(crate) fn of<T>(request: &Request<T>, connection: &ConnectionState) -> Self {
        let header = request.headers().get(AUTHORIZATION).filter(|header| !header.is_empty());
        Self {
            token: None,
            credentials: header.map(|header| connection.credentials(header.as_bytes())),
            certified_user: connection.certified_user().cloned(),
            address: connection.client_address(),
            slash: request.uri().path().ends_with('/'),
        }
    }

    /// The client of a call of the v3 API.
    pub(crate) fn of_v3(headers: &HeaderMap, connection: &ConnectionState) -> Self {
        let header =
            headers.get(&TOKEN).or_else(|| headers.get(AUTHORIZATION)).filter(|header| !header.is_empty());
        let token = |text: &[u8]| Token::new(text.strip_prefix(b"Bearer ").unwrap_or(text));
        Self {
            token: header.map(|header| Arc::new(token(header.as_bytes()))),
            credentials: None,
            certified_user: connection.certified_user().cloned(),
            address: connection.client_address(),
            slash: false,
        }
    }

    pub(crate) fn address(&self) -> IpAddr {
        self.address
    }

    /// The user of a request without credentials. `None` is a guest.
    fn user_without_password(&self, app: &App, auth: &Auth) -> Result<Option<Arc<str>>, Refusal> {
        match &self.token {
            Some(token) if auth.enabled => {
                app.logins.user(&app.member, token, auth).map(Some).ok_or(Refusal::InvalidToken)
            }
            _ => Ok(self.certified_user.clone().filter(|name| auth.users.contains_key(name))),
        }
    }

    /// The user, if its credentials are known to be right.
    pub(crate) fn known_user(&self, app: &App) -> Option<Arc<str>> {
        if self.token.is_none() && self.credentials.is_none() && self.certified_user.is_none() {
            return None;
        }
        self.known_permit(app, &app.member.summary().auth)?.user
    }

    /// Whether [`Self::check`] may have to wait until the password is verified.
    pub(crate) fn has_unknown_password(&self, app: &App, auth: &Arc<Auth>) -> bool {
        auth.enabled && self.credentials.is_some() && self.known_permit(app, auth).is_none()
    }

    /// Returns the rights of the client if no password has to be verified.
    pub(crate) fn known_permit(&self, app: &App, auth: &Arc<Auth>) -> Option<Permit> {
        let user = match &self.credentials {
            None => self.user_without_password(app, auth).ok()?,
            Some(credentials) => {
                if credentials.verified.load(Ordering::Relaxed) != auth.revision {
                    if !app.passwords.is_known(credentials.login(auth)?) {
                        return None;
                    }
                    credentials.verified.store(auth.revision, Ordering::Relaxed);
                }
                Some(Arc::clone(&credentials.user))
            }
        };
        Some(Permit { auth: Arc::clone(auth), user })
    }

    /// Checks a request with the users and roles of `auth`. If it
    /// is not allowed, or if this member does not know the password yet, the newest ones decide.
    pub(crate) async fn check(
        &self,
        app: &App,
        auth: Arc<Auth>,
        is_allowed: impl Fn(&Permit) -> bool + Send,
    ) -> Result<Permit, Refusal> {
        match self.known_permit(app, &auth).filter(&is_allowed) {
            Some(permit) => Ok(permit),
            // Boxed, because the future of each request would have the size of this rare one.
            None => Box::pin(self.check_newest(app, auth, is_allowed)).await,
        }
    }

    async fn check_newest(
        &self,
        app: &App,
        known: Arc<Auth>,
        is_allowed: impl Fn(&Permit) -> bool + Send,
    ) -> Result<Permit, Refusal> {
        let (auth, failure) = match newest(app).await {
            Ok(auth) => (auth, None),
            Err(error) => (known, Some(error)),
        };
        let user = match &self.credentials {
            Some(credentials) if auth.enabled => {
                let login = credentials.login(&auth).ok_or(Refusal::Denied)?;
                let is_correct = app.passwords.verify(login, self.address).await;
                if !is_correct.ok_or(Refusal::TooManyLogins)? {
                    return Err(Refusal::Denied);
                }
                Some(Arc::clone(&credentials.user))
            }
            // The others may have issued the token while this member was cut off.
            _ => self
                .user_without_password(app, &auth)
                .map_err(|refusal| failure.map_or(refusal, Refusal::from))?,
        };
        let refusal = if user.is_some() { Refusal::Denied } else { Refusal::Anonymous };
        Some(Permit { auth, user }).filter(is_allowed).ok_or(refusal)
    }
}

/// Returns the newest users and roles. Does not wait for a leader.
async fn newest(app: &App) -> Result<Arc<Auth>, BackendError> {
    if app.member.status().condition.leader == 0 {
        return Err(BackendError::NoLeader);
    }
    Ok(Arc::clone(&app.member.read(Consistency::Linearizable).await?.summary.auth))
}

/// A guest or a user with verified credentials, and the users and roles that say what they may do.
#[derive(Clone, Debug)]
pub(crate) struct Permit {
    pub(crate) auth: Arc<Auth>,
    /// `None` is a guest.
    pub(crate) user: Option<Arc<str>>,
}

impl Permit {
    /// The name of the user; `None` for a guest.
    pub(crate) fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    pub(crate) fn is_user(&self) -> bool {
        !self.auth.enabled || self.user.is_some()
    }

    pub(crate) fn is_root(&self) -> bool {
        !self.auth.enabled || self.auth.is_root(self.user.as_deref())
    }

    /// Whether the user may access a range in the notation of the v3 API.
    pub(crate) fn allows_range(&self, access: Access, key: &[u8], range_end: &[u8]) -> bool {
        !self.auth.enabled || self.auth.allows_range(self.user.as_deref(), access, key, range_end)
    }

    /// Whether the user may read all keys of a lease.
    pub(crate) fn may_read_lease(&self, store: &Store, id: i64) -> bool {
        self.is_root() || store.lease_keys(id).all(|node| self.allows_range(Access::Read, node.key(), b""))
    }

    /// The keys that the user may change; `None` for all.
    pub(crate) fn write_ranges(&self) -> Option<Vec<KeyRange>> {
        if self.auth.enabled { self.auth.ranges(self.user.as_deref(), Access::Write) } else { None }
    }

    /// An upper bound of the number of [`Self::write_ranges`].
    pub(crate) fn write_ranges_max(&self) -> usize {
        if self.auth.enabled { self.auth.ranges_max(self.user.as_deref(), Access::Write) } else { 0 }
    }

    /// Those of the [`Self::write_ranges`] that may overlap `keys`. Call it only if those are `Some`.
    pub(crate) fn write_ranges_near(&self, keys: &KeyRange) -> Vec<KeyRange> {
        self.auth.ranges_near(self.user.as_deref(), Access::Write, keys)
    }

    /// The revision that a write with this permit carries.
    pub(crate) fn auth_revision(&self) -> u64 {
        if self.auth.enabled { self.auth.revision } else { 0 }
    }

    pub(crate) fn allows(&self, access: Access, path: &[u8], recursive: bool) -> bool {
        !self.auth.enabled || self.auth.allows(self.user.as_deref(), access, path, recursive)
    }
}

/// The path of a key, as patterns see it: `/a/*` covers the directory `/a` only if the request ends
/// with a slash.
pub(crate) fn path(key: &Key, slash: bool) -> Cow<'_, [u8]> {
    if !slash || key.is_root() {
        return Cow::Borrowed(key.as_bytes());
    }
    Cow::Owned([key.as_bytes(), b"/"].concat())
}
