//! The credentials in the header `Authorization`.

use super::passwords::Login;
use crate::auth::Auth;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// The credentials of a client. A connection keeps those of its last request, because it would take
/// several percent of the time of a read to parse and verify them again.
pub(crate) struct Credentials {
    header: Box<[u8]>,
    pub(super) user: Arc<str>,
    /// `None` if the header does not contain a user and a password.
    password: Option<String>,
    /// The last revision of the users in which the password was correct; 0 if there is none.
    pub(super) verified: AtomicU64,
}

impl Credentials {
    pub(crate) fn parse(header: &[u8]) -> Self {
        let (user, password) = parse(header).unzip();
        let user = Arc::from(user.unwrap_or_default());
        Self { header: header.into(), user, password, verified: AtomicU64::new(0) }
    }

    pub(crate) fn are_from(&self, header: &[u8]) -> bool {
        *self.header == *header
    }

    /// Returns the login to verify, or `None` if the credentials are invalid.
    pub(super) fn login<'a>(&'a self, auth: &'a Auth) -> Option<Login<'a>> {
        Some(Login::new(auth, &self.user, self.password.as_deref()?))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Parses `Basic <base64 of user:password>`.
fn parse(header: &[u8]) -> Option<(String, String)> {
    let (scheme, encoded) = header.split_at_checked(b"Basic ".len())?;
    if !scheme.eq_ignore_ascii_case(b"Basic ") {
        return None;
    }
    let decoded = String::from_utf8(BASE64.decode(encoded).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

#[cfg(test)]
#[test]
fn credentials_are_parsed_as_in_go() {
    let ann = |password: &str| Some(("ann".to_owned(), password.to_owned()));
    for (header, expected) in [
        ("Basic YW5uOnNlY3JldA==", ann("secret")),
        ("basic YW5uOnNlY3JldA==", ann("secret")),
        ("Basic YW5uOmE6Yg==", ann("a:b")),
        ("Basic YW5uOg==", ann("")),
        ("Basic YW5u", None),
        ("Basic !!!", None),
        ("Basic", None),
        ("Bearer YW5uOnNlY3JldA==", None),
    ] {
        assert_eq!(parse(header.as_bytes()), expected, "{header}");
    }
    let credentials = Credentials::parse(b"Basic YW5uOnNlY3JldA==");
    assert!(!format!("{credentials:?}").contains("secret"));
}
