//! TLS on both ports of a member.

use super::config::{Config, Port};
use crate::text::setting::Setting;
use crate::tls::{AllowedNames, Credentials, TlsError, TlsPort};
use std::future::pending;
use std::sync::Arc;

/// TLS on the client port and on the peer port. `None` if the port does not use TLS.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsPorts {
    pub clients: Option<Arc<TlsPort>>,
    pub members: Option<Arc<TlsPort>>,
    /// For the `http://` URLs on which this machine listens for members, if it has a cluster secret.
    pub secret: Option<Arc<TlsPort>>,
    /// For the calls of this machine. `None` while the first line of the secret's file is `none`.
    pub secret_for_calls: Option<Arc<TlsPort>>,
}

/// There are no files, because [`Config::validate`] has refused each URL that would need them.
#[cfg(not(feature = "certificates"))]
#[expect(clippy::unnecessary_wraps)]
pub(super) fn inspect(_: &Config) -> Result<Vec<String>, TlsError> {
    Ok(Vec::new())
}

/// Checks the files of both ports, and returns warnings.
#[cfg(feature = "certificates")]
pub(super) fn inspect(config: &Config) -> Result<Vec<String>, TlsError> {
    let read = |port: Port<'_>| port.settings().as_ref().map(Credentials::read);
    let ports: Vec<Credentials> = config.ports().into_iter().filter_map(read).collect::<Result<_, _>>()?;
    let mut warnings: Vec<String> = ports.iter().flat_map(Credentials::warnings).collect();
    if let [clients, members] = &ports[..]
        && clients.shares_authority_with(members)
        && config.peer_allowed == AllowedNames::default()
    {
        warnings.push(format!(
            "clients and members have the same certificate authority, so every client can connect to the peer port: \
             use another one in {}, or set {}",
            config.name_of(Setting::PeerTrustedCaFile), config.name_of(Setting::PeerCertAllowedCn)));
    }
    Ok(warnings)
}

#[cfg_attr(not(feature = "certificates"), expect(unused_variables, unused_mut))]
fn open_port(config: &Config, port: &Port<'_>) -> Result<Option<Arc<TlsPort>>, TlsError> {
    let Some(mut settings) = port.settings() else { return Ok(None) };
    #[cfg(feature = "certificates")]
    if port.is_self_signed() {
        // Scripts for etcd look for the certificate there.
        let dir = config.data_dir().join("fixtures").join(port.name);
        let (cert, key) = crate::tls::self_signed(&dir, &port.hosts(), config.self_signed_cert_validity)?;
        (settings.files.cert, settings.files.key) = (Some(cert), Some(key));
    }
    TlsPort::new(settings).map(Some)
}

impl TlsPorts {
    pub(super) fn open(config: &Config) -> Result<Self, TlsError> {
        let [clients, members] = config.ports();
        let secret = config.secret().map(|secret| secret.open()).transpose()?;
        let secret_for_calls =
            secret.clone().filter(|_| config.secret().is_some_and(|secret| !secret.calls_plain()));
        Ok(Self {
            clients: open_port(config, &clients)?,
            members: open_port(config, &members)?,
            secret,
            secret_for_calls,
        })
    }

    /// The ports that use TLS files, with their names.
    pub(super) fn all(&self) -> impl Iterator<Item = (&'static str, &Arc<TlsPort>)> {
        let ports = [("client", &self.clients), ("peer", &self.members)];
        ports.into_iter().filter_map(|(name, port)| Some((name, port.as_ref()?)))
    }

    /// Reads all files again.
    #[cfg(feature = "certificates")]
    pub(super) fn reload(&self) {
        self.all().for_each(|(_, port)| port.reload());
    }

    /// Uses changed files. Never returns.
    pub(super) async fn follow_files(self) {
        #[cfg(feature = "certificates")]
        futures_util::future::join_all(self.all().map(|(_, port)| Arc::clone(port).follow_files())).await;
        pending::<()>().await;
    }
}
