//! The certificate of the other side, in a build in which only the cluster secret issues them.

use super::config::Settings;
use super::credentials::Credentials;
use super::side::Side;
use rustls::pki_types::CertificateDer;
use std::sync::Arc;
use tokio::sync::watch;

/// It was verified during the handshake. It names neither an address nor a user, and never expires.
#[derive(Clone, Debug)]
pub struct RemoteCertificate(());

#[expect(clippy::unused_self, reason = "it has the methods of a certificate from a file")]
impl RemoteCertificate {
    /// Returns `None` if the other side has no certificate.
    pub(super) fn new(
        chain: &[CertificateDer<'static>],
        _: Side,
        _: &Settings,
        _: watch::Receiver<Arc<Credentials>>,
    ) -> Option<Self> {
        chain.first().map(|_| Self(()))
    }

    pub(crate) fn fits_caller<'a>(&self, _hosts: impl IntoIterator<Item = &'a str>) -> bool {
        true
    }

    pub(crate) fn common_name(&self) -> Option<String> {
        None
    }

    pub(super) fn invalid(self) -> std::future::Pending<String> {
        std::future::pending()
    }
}
