//! The handshakes of one port.

use super::certificate::RemoteCertificate;
use super::config::{AllowedNames, Role, Settings, TUNNEL_PROTOCOL, TlsFiles, TlsProtocol, Verified};
use super::credentials::Credentials;
use super::error::TlsError;
use super::expiry::Expiry;
use super::explain::{explain, explain_secret, find_error};
use super::side::Side;
use super::stream::SecureStream;
use crate::limits::LogLimit;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use std::fmt;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// Timeout of a handshake for a client.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of a handshake between members, which may both run on busy hosts. The peer port limits
/// the number of unfinished handshakes together with its other connections.
const MEMBER_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

/// Upper bound of log lines about failed handshakes.
const LINES_PER_MINUTE: u32 = 10;

/// A socket that accepts connections.
#[derive(Debug)]
pub struct Listener {
    /// The socket.
    pub socket: TcpListener,
    /// `None` if the connections are not encrypted.
    pub tls: Option<Arc<TlsPort>>,
    /// A name on whose other addresses the member listens too. The socket has one of its addresses.
    pub host: Option<String>,
}

impl Listener {
    /// The port stays open when the duplicate is closed.
    pub(crate) fn duplicate(&self) -> io::Result<Self> {
        let socket = TcpListener::from_std(self.socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(Self { tls: self.tls.clone(), ..Self::from(socket) })
    }
}

impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Self {
        Self { socket, tls: None, host: None }
    }
}

/// TLS on one port of a member.
pub struct TlsPort {
    pub(super) settings: Settings,
    pub(super) credentials: watch::Sender<Arc<Credentials>>,
    /// See [`TlsPort::reload`].
    pub(super) must_reload: Notify,
    /// See [`TlsPort::problem`].
    pub(super) problem: watch::Sender<Option<String>>,
    /// For failed handshakes, which any host can cause.
    log_limit: LogLimit,
    /// Where handshakes run.
    runtime: Handle,
}

impl TlsPort {
    /// Reads and checks the files. Returns `None` if they include no certificate. `allowed` restricts the
    /// certificates of the other side. Handshakes will run on the current runtime.
    ///
    /// # Errors
    /// A file cannot be read or is invalid.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn open(
        role: Role,
        files: &TlsFiles,
        protocol: &TlsProtocol,
        allowed: &AllowedNames,
    ) -> Result<Option<Arc<Self>>, TlsError> {
        let has_certificate = files.cert.is_some() && files.key.is_some();
        has_certificate.then(|| Self::new(Settings::new(role, files, protocol, allowed))).transpose()
    }

    /// Like [`Self::open`]. A port without a certificate can only open connections.
    pub(crate) fn new(settings: Settings) -> Result<Arc<Self>, TlsError> {
        let credentials = Credentials::read(&settings)?;
        Ok(Self::with_credentials(settings, credentials))
    }

    pub(super) fn with_credentials(settings: Settings, credentials: Credentials) -> Arc<Self> {
        Arc::new(Self {
            settings,
            credentials: watch::Sender::new(Arc::new(credentials)),
            must_reload: Notify::new(),
            problem: watch::Sender::new(None),
            log_limit: LogLimit::new(LINES_PER_MINUTE),
            runtime: Handle::current(),
        })
    }

    /// Whether callers without TLS are accepted too.
    pub fn accepts_plain(&self) -> bool {
        self.settings.accepts_plain
    }

    /// Waits for the handshake of a caller. Logs failures, but not more than a few per minute.
    ///
    /// # Errors
    /// The handshake failed, or timed out.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<SecureStream> {
        // A Unix socket has no address.
        let address = socket.peer_addr().ok().map(tracing::field::display);
        let mut credentials = self.credentials.subscribe();
        let config = credentials.borrow_and_update().server.clone();
        let acceptor =
            TlsAcceptor::from(config.ok_or_else(|| io::Error::other("this port has no certificate"))?);
        let is_from_secret = self.settings.is_from_secret;
        let accept = move |socket| async move {
            acceptor.accept(refuse_plain_http(socket, is_from_secret).await?).await
        };
        let limit = match self.settings.role {
            Role::Clients => HANDSHAKE_TIMEOUT,
            Role::Members => MEMBER_HANDSHAKE_TIMEOUT,
        };
        let stream = self.handshake(socket, limit, accept).await.map_err(|error| self.explained(error));
        let stream = stream.and_then(|stream| self.finish(stream.into(), Side::Client, credentials));
        match &stream {
            // For example, a load balancer that checks whether the port is open.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(error) if self.log_limit.allows() => {
                let port = self.settings.role.port();
                // The first words are those of etcd.
                tracing::warn!(address, port, reason = %error, "rejected connection on {port} endpoint: a TLS handshake failed");
            }
            _ => {}
        }
        stream
    }

    /// Starts the handshake with another member, which must have a certificate for `host`.
    ///
    /// # Errors
    /// The handshake failed, or timed out.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<SecureStream> {
        self.connect_for(b"h2", host, socket, MEMBER_HANDSHAKE_TIMEOUT).await
    }

    /// Like [`Self::connect`], for a [`Tunnel`](super::Tunnel).
    pub(crate) async fn open_tunnel(&self, host: &str, socket: TcpStream) -> io::Result<SecureStream> {
        self.connect_for(TUNNEL_PROTOCOL, host, socket, HANDSHAKE_TIMEOUT).await
    }

    async fn connect_for(
        &self,
        protocol: &'static [u8],
        host: &str,
        socket: TcpStream,
        limit: Duration,
    ) -> io::Result<SecureStream> {
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut credentials = self.credentials.subscribe();
        let config = credentials.borrow_and_update().client.clone();
        let (connector, server) = (TlsConnector::from(config), host.clone());
        let connect = move |socket| connector.with_alpn(vec![protocol.to_vec()]).connect(server, socket);
        let stream = self.handshake(socket, limit, connect).await.map_err(|error| self.explained(error))?;
        self.finish(
            stream.into(),
            Side::Server(self.settings.server_name.clone().unwrap_or(host)),
            credentials,
        )
    }

    /// The current configuration for HTTP requests to other members.
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.credentials.borrow().client.clone()
    }

    /// Returns when the port uses new files.
    pub async fn reloaded(&self) {
        // The sender cannot be dropped before this future.
        let _ = self.credentials.subscribe().changed().await;
    }

    /// When the files expire.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.credentials.borrow().expiries.clone()
    }

    /// Whether the files have changed, but are invalid, so that the old ones are still in use.
    pub fn has_invalid_files(&self) -> bool {
        self.problem.borrow().is_some()
    }

    /// Why the changed files are not in use.
    pub fn problem(&self) -> Option<String> {
        self.problem.borrow().clone()
    }

    /// Describes a failed handshake, with the file that has decided it.
    fn explained(&self, error: io::Error) -> io::Error {
        if let Some(text) = explain_secret(&error).filter(|_| self.settings.is_from_secret) {
            return io::Error::new(error.kind(), text);
        }
        let Some(text) = explain(&error) else { return error };
        let TlsFiles { trusted_ca, crl, .. } = &self.settings.files;
        let file = match find_error(&error) {
            Some(rustls::Error::InvalidCertificate(CertificateError::Revoked)) => crl.as_ref(),
            Some(rustls::Error::InvalidCertificate(_)) => trusted_ca.as_ref(),
            _ => None,
        };
        let file = file.map_or_default(|path| format!(" (checked with {})", path.display()));
        io::Error::new(error.kind(), text + &file)
    }

    /// Runs a handshake on the runtime of this port, and registers the socket with the current one.
    async fn handshake<S, F>(
        &self,
        socket: TcpStream,
        limit: Duration,
        start: impl FnOnce(TcpStream) -> F + Send + 'static,
    ) -> io::Result<S>
    where
        S: Send + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        if Handle::current().id() == self.runtime.id() {
            return in_time(limit, start(socket)).await;
        }
        let socket = socket.into_std()?;
        let handshake = async move { in_time(limit, start(TcpStream::from_std(socket)?)).await };
        // A `JoinSet` aborts the handshake if this future is dropped.
        let mut task = JoinSet::new();
        task.spawn_on(handshake, &self.runtime);
        match task.join_next().await {
            Some(Ok(result)) => result,
            _ => Err(io::Error::other("the handshake was aborted")),
        }
    }

    fn finish(
        &self,
        stream: TlsStream<TcpStream>,
        side: Side,
        credentials: watch::Receiver<Arc<Credentials>>,
    ) -> io::Result<SecureStream> {
        let is_verified = matches!(
            (self.settings.verified, &side),
            (Verified::Everybody, _) | (Verified::Servers, Side::Server(_))
        );
        let chain = stream.get_ref().1.peer_certificates().filter(|_| is_verified);
        let certificate =
            chain.and_then(|chain| RemoteCertificate::new(chain, side, &self.settings, credentials));
        if is_verified && certificate.is_none() {
            return Err(io::Error::other("the other side has no valid certificate"));
        }
        let mut stream = SecureStream::new(stream, certificate);
        if Handle::current().id() != self.runtime.id() {
            stream.reregister()?;
        }
        Ok(stream)
    }
}

async fn in_time<S>(limit: Duration, handshake: impl Future<Output = io::Result<S>>) -> io::Result<S> {
    let result = timeout(limit, handshake).await;
    result.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "it took too long")))
}

/// Fails if a caller does not use TLS. If it uses HTTP, it gets the reason in the format of the API, so that
/// etcd's clients show it. The first words are those of etcd, whose response is not JSON.
async fn refuse_plain_http(mut socket: TcpStream, is_from_secret: bool) -> io::Result<TcpStream> {
    let mut start = [0; 4096];
    // A method begins with a letter, and a TLS record with the byte 22.
    if socket.peek(&mut start[..1]).await? == 0 || !start[0].is_ascii_alphabetic() {
        return Ok(socket);
    }
    // Closing a socket with unread bytes could discard the response.
    _ = socket.try_read(&mut start);
    let (message, reason) = if is_from_secret {
        (
            "This is a peer port, and only for machines with the cluster secret",
            "the caller has no cluster secret",
        )
    } else {
        (
            "Client sent an HTTP request to an HTTPS server. Use a URL that begins with https://",
            "the client does not use TLS",
        )
    };
    let response = format!(
        "HTTP/1.0 400 Bad Request\r\nContent-Type: application/json\r\n\r\n\
         {{\"errorCode\":0,\"message\":\"{message}\",\"cause\":\"\",\"index\":0}}\n"
    );
    socket.write_all(response.as_bytes()).await?;
    socket.shutdown().await?;
    Err(io::Error::other(reason))
}

impl fmt::Debug for TlsPort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TlsPort").field("settings", &self.settings).finish_non_exhaustive()
    }
}
