//! Which discovery service a member uses, and how it reaches it.

use super::redact::{redact, shorten};
use crate::text::HIDDEN;
use crate::tls::TlsFiles;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// A discovery service, and the token of a cluster there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiscoveryService {
    /// A service with the v2 API.
    V2 {
        /// The discovery URL, which includes the token.
        url: String,
        /// The certificates of this member for the client port. They are used if the URL begins with
        /// `https://`.
        tls: Box<TlsFiles>,
    },
    /// A service with the v3 API.
    V3(Box<V3Settings>),
}

impl DiscoveryService {
    /// The service at a discovery URL.
    #[must_use]
    pub fn at_url(url: &str, tls: &TlsFiles) -> Self {
        Self::V2 { url: url.to_owned(), tls: Box::new(tls.clone()) }
    }

    /// The token of the cluster, from which the members derive their IDs.
    #[must_use]
    pub fn token(&self) -> &str {
        match self {
            Self::V2 { url, .. } => url,
            Self::V3(settings) => &settings.token,
        }
    }

    /// The token without the address of the service. It is the same in each spelling of a discovery URL.
    pub(crate) fn bare_token(&self) -> &str {
        match self {
            Self::V2 { url, .. } => url.trim_end_matches('/').rsplit('/').next().unwrap_or_default(),
            Self::V3(settings) => settings.token.trim_matches('/'),
        }
    }
}

/// Shows no secrets.
impl fmt::Display for DiscoveryService {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::V2 { url, .. } => out.write_str(&redact(url)),
            Self::V3(settings) => out.write_str(&settings.display_url()),
        }
    }
}

/// The values of the flags `-discovery-*` for a service with the v3 API.
#[derive(Clone, PartialEq, Eq)]
pub struct V3Settings {
    pub(crate) token: String,
    pub(crate) endpoints: Vec<String>,
    pub(crate) dial_timeout: Duration,
    pub(crate) request_timeout: Duration,
    /// Whether an endpoint without a scheme is called without TLS, if there are no other TLS settings.
    pub(crate) insecure_transport: bool,
    pub(crate) skips_verification: bool,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) cacert: Option<PathBuf>,
    /// `NAME` or `NAME:PASSWORD`.
    pub(crate) user: String,
    pub(crate) password: String,
}

/// The defaults of etcd.
impl Default for V3Settings {
    fn default() -> Self {
        Self {
            token: String::new(),
            endpoints: Vec::new(),
            dial_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(5),
            insecure_transport: true,
            skips_verification: false,
            cert: None,
            key: None,
            cacert: None,
            user: String::new(),
            password: String::new(),
        }
    }
}

impl V3Settings {
    /// Whether the operator has asked for v3 discovery.
    pub(crate) fn is_set(&self) -> bool {
        !self.token.is_empty() || !self.endpoints.is_empty()
    }

    /// The endpoints and the directory of the token, for messages.
    pub(super) fn display_url(&self) -> String {
        let endpoints: Vec<String> = self.endpoints.iter().map(|endpoint| redact(endpoint)).collect();
        format!("{}{}", endpoints.join(","), directory(&shorten(&self.token)))
    }

    /// The name and the password. Without both, the service may take the user from the certificate.
    pub(super) fn credentials(&self) -> Option<(&str, &str)> {
        let (name, password) = match self.password.as_str() {
            "" => self.user.split_once(':')?,
            password => (self.user.as_str(), password),
        };
        (!name.is_empty() && !password.is_empty()).then_some((name, password))
    }

    /// Whether an endpoint without a scheme uses TLS.
    pub(super) fn prefers_tls(&self) -> bool {
        let has_file = [&self.cert, &self.key, &self.cacert].iter().any(|file| file.is_some());
        has_file || self.skips_verification || !self.insecure_transport
    }
}

impl fmt::Debug for V3Settings {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("V3Settings")
            .field("url", &self.display_url())
            .field("credentials", &self.credentials().map(|(name, _)| (name, HIDDEN)))
            .finish_non_exhaustive()
    }
}

/// The common beginning of the keys of a token.
pub(super) fn directory(token: &str) -> String {
    format!("/_etcd/registry/{}", token.trim_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_has_two_spellings_and_is_not_shown() {
        let settings = |user: &str, password: &str| V3Settings {
            token: "0123456789abcdef".to_owned(),
            endpoints: vec!["a:1".to_owned(), "https://b:1".to_owned()],
            user: user.to_owned(),
            password: password.to_owned(),
            ..V3Settings::default()
        };
        assert_eq!(settings("u:se:cret", "").credentials(), Some(("u", "se:cret")));
        assert_eq!(settings("u:v", "secret").credentials(), Some(("u:v", "secret")));
        assert_eq!(settings("u", "").credentials(), None);
        assert_eq!(settings("u", "").display_url(), "a:1,https://b:1/_etcd/registry/01234567...");
        let shown = format!("{:?}", settings("u", "secret"));
        assert!(!shown.contains("secret") && !shown.contains("abcdef"), "{shown}");
    }
}
