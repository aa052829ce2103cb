//! The client and its settings.

use super::error::Error;
use super::http::TracedRequest;
use super::transport::{Settings, Transport, endpoint_name, parse_endpoint, with_login};
use crate::tls::{ClientFiles, TlsError};
use reqwest::Url;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A client of one cluster. Clones share their connections and the current endpoint.
#[derive(Clone)]
pub struct Client {
    pub(super) transport: Arc<Transport>,
}

impl Client {
    /// Creates a client of the cluster with these endpoints. The timeout is 5 seconds per request
    /// and 15 seconds per call.
    ///
    /// An endpoint is `http://HOST:PORT`, `https://HOST:PORT`, or `HOST:PORT`, which means http.
    pub fn new<S: AsRef<str>>(endpoints: impl IntoIterator<Item = S>) -> Result<Self, Error> {
        Self::builder().build(endpoints)
    }

    /// Returns a builder, which can change the settings of the client.
    #[must_use]
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// The endpoints, in order.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        let (urls, logins) = (self.transport.endpoints.urls(), &self.transport.settings.logins);
        let as_given = |url: &Url| {
            let login = logins.iter().find(|login| with_login(login, None) == *url);
            login.unwrap_or(url).as_str().trim_end_matches('/').to_owned()
        };
        urls.iter().map(as_given).collect()
    }

    /// The endpoints without their users and passwords. Requests to them still log in.
    pub(crate) fn endpoint_names(&self) -> Vec<String> {
        self.transport.endpoints.urls().iter().map(endpoint_name).collect()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origins: Vec<_> =
            self.transport.endpoints.urls().iter().map(|url| url.origin().ascii_serialization()).collect();
        f.debug_tuple("Client").field(&origins).finish()
    }
}

/// Settings of a [`Client`].
#[derive(Clone, Default)]
pub struct ClientBuilder {
    settings: Settings,
}

/// Shows no secrets.
impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder")
            .field("timeout", &self.settings.timeout)
            .field("total_timeout", &self.settings.total_timeout)
            .finish_non_exhaustive()
    }
}

impl ClientBuilder {
    /// Uses the TLS settings of a v3 client.
    #[cfg(feature = "v3")]
    pub(crate) fn tls(mut self, tls: crate::tls::ClientTls) -> Self {
        self.settings.tls = tls;
        self
    }

    /// Limits the time until one endpoint starts to respond. `None` means no limit. Does not apply
    /// to watches.
    #[must_use]
    pub fn timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        self.settings.timeout = timeout.into();
        self
    }

    /// Limits the time of a call, including the attempts at all endpoints. `None` means no limit.
    /// Does not apply to watches.
    #[must_use]
    pub fn total_timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        self.settings.total_timeout = timeout.into();
        self
    }

    /// Trusts only these certificate authorities (PEM) for https, and not those of the system.
    #[must_use]
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.settings.tls.ca = Some(pem.into());
        self
    }

    /// Sends this certificate (PEM) to https servers.
    #[must_use]
    pub fn identity_pem(mut self, certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        // The certificate may lack a newline at its end.
        self.settings.tls.identity = Some([certificate.as_ref(), key.as_ref()].join(&b'\n'));
        self
    }

    /// Uses these files instead of the PEM texts, and follows their changes.
    pub(crate) fn tls_files(mut self, files: Arc<ClientFiles>) -> Self {
        self.settings.tls.files = Some(files);
        self
    }

    /// Requires that the certificates of servers are for this name, instead of the hosts in their URLs.
    #[must_use]
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.settings.tls.server_name = Some(name.into());
        self
    }

    /// Sends these credentials with HTTP basic authentication.
    #[must_use]
    pub fn credentials(self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.login(user.into(), password.into().into())
    }

    /// Like [`Self::credentials`], with a password that may change.
    pub(crate) fn login(mut self, user: String, password: crate::net::password::Password) -> Self {
        self.settings.credentials = Some((user, password));
        self
    }

    /// Passes warnings to this function, and not to `tracing`.
    #[cfg(feature = "server")]
    pub(crate) fn warn(mut self, warn: fn(&str)) -> Self {
        self.settings.warn = warn;
        self
    }

    /// Calls this function before each request is sent.
    #[must_use]
    pub fn trace(mut self, trace: impl Fn(&TracedRequest<'_>) + Send + Sync + 'static) -> Self {
        self.settings.trace = Some(Arc::new(trace));
        self
    }

    /// Creates a client of the cluster with these endpoints.
    ///
    /// # Errors
    /// [`Error::InvalidEndpoint`], or [`Error::NoEndpoints`] if there is none.
    pub fn build<S: AsRef<str>>(mut self, endpoints: impl IntoIterator<Item = S>) -> Result<Client, Error> {
        let endpoints =
            endpoints.into_iter().map(|text| parse_endpoint(text.as_ref())).collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::NoEndpoints);
        }
        if !cfg!(feature = "certificates") && endpoints.iter().any(|url| url.scheme() == "https") {
            return Err(Error::InvalidConfig(TlsError::Unsupported.to_string()));
        }
        let names: Vec<Url> = endpoints.iter().map(|url| with_login(url, None)).collect();
        self.settings.logins = endpoints.into_iter().filter(|url| !names.contains(url)).collect();
        let transport = Transport::new(names, self.settings)?;
        Ok(Client { transport: Arc::new(transport) })
    }
}
