//! The client.

use super::error::Error;
use super::local::Local;
#[cfg(feature = "v3")]
use super::v3;
use crate::server::{Server, ServerHandle};
use crate::tls::{ClientFiles, log_warning};
use crate::v2_client;
use parking_lot::Mutex;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Reads, writes and watches keys through the v2 API, and manages the members of a cluster.
///
/// **Prefer the v3 API for keys in a new program.** [`Client::v3`] returns its client, which has
/// transactions, leases and fair locks.
///
/// [`Server::client`] returns a client of an embedded member, and [`Client::new`] one that uses HTTP.
/// Both have the same methods, so a program can be tested with an embedded member and then use a
/// cluster. Clones are cheap.
///
/// Keys are paths such as `/services/web`. Directories exist while they contain keys. Values are
/// text, as in the HTTP API.
///
/// # When members fail or change
///
/// Over HTTP, the client asks the next member if one fails. From its first request on, it looks for new
/// members every 10 seconds; see [`ClientBuilder::follow_members`].
///
/// A write is applied at most once. If its member fails after it may have received the write, the call fails with
/// [`Error::MaybeApplied`], and the next call goes to another member. After a second without writes, the client
/// first checks that its member still reaches a quorum.
#[derive(Clone)]
pub struct Client {
    pub(super) connection: Connection,
    member_sync: Option<Arc<MemberSync>>,
    #[cfg(feature = "v3")]
    v3: v3::Client,
}

/// The task that looks for new members.
struct MemberSync {
    /// The endpoints that the program has named.
    given: Vec<String>,
    task: Mutex<Option<JoinHandle<()>>>,
}

/// How a client reaches the cluster.
#[derive(Clone)]
pub(super) enum Connection {
    /// An embedded member.
    Member(Local),
    /// A cluster elsewhere.
    Http(v2_client::Client),
}

impl Client {
    /// Creates a client of the cluster with these endpoints, which are the client URLs of some of its
    /// members. Works with Quorate, and with every etcd that has the v2 API. For `Client::v3`, an
    /// etcd needs only the v3 API.
    ///
    /// # Errors
    /// [`Error::Invalid`] if an endpoint is not a URL.
    pub fn new<S: AsRef<str>>(endpoints: impl IntoIterator<Item = S>) -> Result<Self, Error> {
        Self::builder().build(endpoints)
    }

    /// Returns a builder, for a client with certificates, credentials or other timeouts.
    #[must_use]
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// The same API for a client that the programs have configured.
    pub(crate) fn over_http(client: v2_client::Client) -> Self {
        Self::remote(client, None)
    }

    fn embedded(member: Local) -> Self {
        Self {
            member_sync: None,
            #[cfg(feature = "v3")]
            v3: v3::Client::embedded(member.clone()),
            connection: Connection::Member(member),
        }
    }

    /// With `given`, the client looks for new members, and always keeps these endpoints.
    fn remote(client: v2_client::Client, given: Option<Vec<String>>) -> Self {
        Self {
            #[cfg(feature = "v3")]
            v3: v3::Client::remote(client.clone(), given.is_some()),
            connection: Connection::Http(client),
            member_sync: given.map(|given| Arc::new(MemberSync { given, task: Mutex::default() })),
        }
    }

    /// Returns the client of the [v3 API](crate::v3), for the same cluster and with the same settings.
    #[cfg(feature = "v3")]
    #[must_use]
    pub fn v3(&self) -> v3::Client {
        self.v3.clone()
    }

    /// Whether this is the client of an embedded member that has stopped for good.
    ///
    /// All its requests then fail with [`Error::Unavailable`], so a retry loop must end. After a restart or a
    /// [recovery](Server::recover), get a new client from [`Server::client`]. That of a [`ServerHandle`] continues.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        matches!(&self.connection, Connection::Member(member) if member.end().is_some())
    }

    /// The embedded member, if this is its client.
    pub(super) fn local(&self) -> Option<Local> {
        match &self.connection {
            Connection::Member(local) => Some(local.clone()),
            Connection::Http(_) => None,
        }
    }

    /// Returns the connection for a request.
    pub(super) fn connection(&self) -> &Connection {
        // The task starts here, because a client can be created outside of a runtime, and can outlive one.
        if let (Connection::Http(client), Some(sync)) = (&self.connection, &self.member_sync) {
            let mut task = sync.task.lock();
            if task.as_ref().is_none_or(JoinHandle::is_finished) {
                *task = Some(client.follow_members(sync.given.clone()));
            }
        }
        &self.connection
    }
}

impl Server {
    /// Returns a client that sends its requests directly to this member. It needs no credentials.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::embedded(Local::Fixed(Arc::new(self.access()), self.releases.clone()))
    }
}

impl ServerHandle {
    /// Returns a client that sends its requests directly to the member, also after a [restart](Self#restarts).
    ///
    /// While the member starts, single requests fail with [`Error::Unavailable`]. Registrations, campaigns, locks and
    /// views wait for it.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::embedded(Local::Restarting(Arc::clone(&self.slot)))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.connection {
            Connection::Member(_) => f.write_str("Client(embedded member)"),
            Connection::Http(client) => client.fmt(f),
        }
    }
}

/// Settings of a [`Client`] that uses HTTP.
///
/// Endpoints with `https://` and the methods for certificates need the feature `certificates`.
///
/// ```no_run
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // The files that `quorate cert client app` creates.
/// let client = quorate::Client::builder()
///     .ca_file("certs/app/ca.crt")
///     .identity_files("certs/app/client.crt", "certs/app/client.key")
///     .build(["https://10.0.0.1:4001", "https://10.0.0.2:4001"])?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
pub struct ClientBuilder {
    settings: v2_client::ClientBuilder,
    fixed_endpoints: bool,
    ca_file: Option<PathBuf>,
    identity_files: Option<(PathBuf, PathBuf)>,
}

impl ClientBuilder {
    /// Limits the time until one member responds; the client then asks the next one. The default is 5
    /// seconds.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings = self.settings.timeout(timeout);
        self
    }

    /// Limits the time of a request, including the attempts at all members. The default is 15 seconds.
    #[must_use]
    pub fn total_timeout(mut self, timeout: Duration) -> Self {
        self.settings = self.settings.total_timeout(timeout);
        self
    }

    /// Sets whether the client also uses the client URLs that the members announce. The default is `true`.
    ///
    /// The given endpoints always stay in use, and the client never changes from https to http. Pass
    /// `false` if all requests must go through a proxy.
    ///
    /// The client skips an announced URL that leads to another cluster, even if that has the same ID, and logs a warning.
    /// It accepts any cluster at a given endpoint, so it continues there after a restore. Two clusters of etcd
    /// cannot be told apart in this way.
    #[must_use]
    pub fn follow_members(mut self, follow: bool) -> Self {
        self.fixed_endpoints = !follow;
        self
    }

    /// Trusts only the CA certificates in this PEM file, instead of the system's.
    ///
    /// The client reads its files again for each new connection, so they can be renewed while the program
    /// runs. While one of them is invalid or half written, it keeps their earlier content, and logs a warning.
    #[must_use]
    #[cfg(feature = "certificates")]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca_file = Some(path.into());
        self
    }

    /// Sends the certificate in this file (PEM) to the members. Both files can be renewed; see
    /// [`ca_file`](Self::ca_file).
    #[must_use]
    #[cfg(feature = "certificates")]
    pub fn identity_files(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.identity_files = Some((certificate.into(), key.into()));
        self
    }

    /// Trusts only these CA certificates (PEM), instead of the system's.
    #[must_use]
    #[cfg(feature = "certificates")]
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.settings = self.settings.ca_pem(pem);
        self.ca_file = None;
        self
    }

    /// Sends this certificate (PEM) to the members. One that will be renewed needs
    /// [`identity_files`](Self::identity_files).
    #[must_use]
    #[cfg(feature = "certificates")]
    pub fn identity_pem(mut self, certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        self.settings = self.settings.identity_pem(certificate, key);
        self.identity_files = None;
        self
    }

    /// Sends this user and password with each request. The v3 client logs in with them.
    #[must_use]
    pub fn credentials(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.settings = self.settings.credentials(user, password);
        self
    }

    /// Creates a client of the cluster with these endpoints.
    ///
    /// # Errors
    /// [`Error::Invalid`] if an endpoint is not a URL, if there is none, or if a file cannot be used.
    pub fn build<S: AsRef<str>>(self, endpoints: impl IntoIterator<Item = S>) -> Result<Client, Error> {
        let mut settings = self.settings;
        if self.ca_file.is_some() || self.identity_files.is_some() {
            let files = ClientFiles::read(self.ca_file, self.identity_files, log_warning);
            settings = settings.tls_files(files.map_err(|error| Error::Invalid(error.to_string()))?);
        }
        let client = settings.build(endpoints).map_err(|error| Error::from_http(error, false))?;
        let given = (!self.fixed_endpoints).then(|| client.endpoint_names());
        Ok(Client::remote(client, given))
    }
}
