//! TLS for the client port and the peer port.
//!
//! A [`TlsPort`] has the certificates of one port. It accepts connections on this port and, for the
//! peer port, opens connections to other members. One function builds the rustls configurations for
//! all files (`Credentials::new`), so both ports and both directions apply the same checks.
//!
//! rustls speaks the protocol. OpenSSL checks signatures, because rustls lacks keys that work with
//! etcd, such as P-521. The module `chain` has the rules for certificates. All this needs the feature
//! `certificates`. Without it, only a [`ClusterSecret`] works, and the folder `absent` replaces three modules.
//!
//! - The files are read again every few seconds. They are replaced as a whole: if one of them is
//!   invalid, the member keeps the old set, logs the problem, and sets a metric. Only new
//!   revocations count even then. Clients replace their files by the same rules; see `client_files`.
//! - A connection ends when the certificate of the other side is revoked, and at some time in the last
//!   hour before it expires ([`SecureStream`]).
//! - Authorities without a revocation list have revoked nothing, and an expired list stays in use.
//!   Otherwise, a forgotten update would stop a cluster.
//! - With a [`ClusterSecret`], the process makes its certificate in memory, and there are no files.
//! - Handshakes do not run on the core thread, because a signature with RSA takes a millisecond.

#[cfg(feature = "certificates")]
mod authorities;
#[cfg_attr(not(feature = "certificates"), path = "absent/certificate.rs")]
mod certificate;
#[cfg(feature = "certificates")]
mod chain;
mod client;
#[cfg_attr(not(feature = "certificates"), path = "absent/client_files.rs")]
mod client_files;
mod config;
#[cfg_attr(not(feature = "certificates"), path = "absent/credentials.rs")]
mod credentials;
mod error;
mod expiry;
mod explain;
#[cfg(feature = "certificates")]
mod files;
#[cfg(feature = "certificates")]
mod names;
#[cfg(feature = "certificates")]
mod pem;
mod port;
#[cfg(feature = "certificates")]
mod reload;
#[cfg(feature = "certificates")]
mod revocation;
mod secret;
#[cfg(feature = "certificates")]
mod self_signed;
mod side;
#[cfg(feature = "certificates")]
mod signatures;
mod stream;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(feature = "certificates")]
mod verifier;

pub use certificate::RemoteCertificate;
pub(crate) use client::{ClientTls, discovery_client, http_client, unused_config};
pub(crate) use client_files::ClientFiles;
pub use config::{AllowedNames, Role, TlsFiles, TlsProtocol, TlsVersion};
pub(crate) use config::{Settings, Verified};
pub(crate) use credentials::Credentials;
pub use error::TlsError;
pub(crate) use error::log_warning;
pub use expiry::Expiry;
#[cfg(feature = "server")]
pub(crate) use explain::is_about_secret;
pub(crate) use explain::{explain, explain_secret, is_early};
pub use port::{Listener, TlsPort};
pub(crate) use secret::ClusterSecret;
#[cfg(feature = "certificates")]
pub(crate) use self_signed::self_signed;
pub use stream::{HANDSHAKE_BYTE, SecureStream, Socket, Tunnel, reregister};

/// The cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "rustls' provider with post-quantum algorithms would add a second large C library to each build"
)]
pub fn provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
