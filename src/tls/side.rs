//! The role in which a certificate is checked.

use rustls::pki_types::ServerName;

/// Which side of a connection has a certificate.
#[derive(Clone, Debug)]
pub(super) enum Side {
    Client,
    /// The server was called with this name.
    Server(ServerName<'static>),
}
