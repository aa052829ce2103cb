//! Builds the rustls configurations of one port from its files.

use super::authorities::Authorities;
use super::config::{Settings, Verified};
use super::error::TlsError;
use super::expiry::{Expiry, since_epoch};
use super::explain::certificate_text;
use super::files::{File, Files, Identity};
use super::side::Side;
use super::verifier::{Servers, check_names, client_config, server_config};
use openssl::x509::{X509, X509Crl};
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, ClientConfig, ServerConfig};
use std::sync::Arc;
use std::time::Duration;

/// Everything that is made from the files.
pub(crate) struct Credentials {
    pub(super) files: Files,
    /// The revocation lists that have come with invalid files since. They only add revocations.
    pub(super) added_lists: Vec<File>,
    /// For connections that this member accepts. `None` without a certificate.
    pub(super) server: Option<Arc<ServerConfig>>,
    /// For connections that this member opens, without protocols.
    pub(super) client: Arc<ClientConfig>,
    authorities: Arc<Authorities>,
    pub(super) expiries: Vec<Expiry>,
}

impl Credentials {
    /// Reads and checks the files.
    pub(crate) fn read(settings: &Settings) -> Result<Self, TlsError> {
        Self::new(Files::read(&settings.files)?, settings)
    }

    /// These have no files, and never change or expire.
    pub(super) fn of_secret(server: ServerConfig, client: ClientConfig) -> Self {
        Self {
            files: Files { identity: None, client: None, trusted_ca: None, crl: None },
            added_lists: Vec::new(),
            server: Some(Arc::new(server)),
            client: Arc::new(client),
            authorities: Arc::new(Authorities::new(Some(Vec::new()), Vec::new())),
            expiries: Vec::new(),
        }
    }

    /// Checks the files together, and builds the configurations.
    pub(super) fn new(files: Files, settings: &Settings) -> Result<Self, TlsError> {
        Self::with_added_lists(files, Vec::new(), settings)
    }

    pub(super) fn with_added_lists(
        files: Files,
        added_lists: Vec<File>,
        settings: &Settings,
    ) -> Result<Self, TlsError> {
        let added = added_lists.iter().map(File::revocation_lists).collect::<Result<_, _>>()?;
        let lists = files.crl.as_ref().map(File::revocation_lists).transpose()?.unwrap_or_default();
        let expiries = expiries(&files, &lists)?;
        let authorities = Arc::new(Authorities::new(files.authorities()?, lists).and_lists(added));
        let callers = (settings.verified == Verified::Everybody).then(|| Arc::clone(&authorities));
        let servers = match (settings.verified, &settings.server_name) {
            (Verified::Nobody, _) => Servers::Any,
            (_, Some(name)) => Servers::Named(Arc::clone(&authorities), name.clone()),
            (_, None) => Servers::Certified(Arc::clone(&authorities)),
        };
        let servers = match servers {
            Servers::Any => Servers::Any,
            certified => Servers::Allowed(Box::new(certified), settings.allowed.clone()),
        };
        let own = files.identity.as_ref().map(Identity::certified_key).transpose()?;
        let server = own.map(|own| {
            let mut server = server_config(&settings.protocol, own, callers, &settings.allowed);
            // The first match wins. A proxy that offers both needs HTTP/2 for gRPC, and etcd chooses it too.
            server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            Arc::new(server)
        });
        let client = Arc::new(client_config(&settings.protocol, files.caller()?, servers));
        Ok(Self { files, added_lists, server, client, authorities, expiries })
    }

    /// Describes what is unwise about the files.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings: Vec<String> = self.files.identities().flat_map(Identity::warnings).collect();
        warnings.extend(self.files.damaged().map(|file| {
            format!("{} has a damaged PEM block, which is skipped: copy the file again", file.path.display())
        }));
        if let Some(file) = self.files.crl.as_ref().filter(|_| self.authorities.has_foreign_list()) {
            warnings.push(format!(
                "no trusted authority has signed a revocation list in {}, so its serial numbers can revoke \
                 certificates of any authority: use the right list, or add its intermediate authority to the CA file",
                file.path.display()
            ));
        }
        warnings
    }

    /// Checks whether a certificate that was valid is still valid. `chain` must not be empty.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], side: &Side) -> Result<(), String> {
        self.authorities.verify(&chain[0], &chain[1..], side).map_err(|problem| certificate_text(&problem))
    }

    /// Fails if a member with the same settings would refuse these credentials, but accepts the `old` ones.
    pub(super) fn check_as_peer(&self, old: &Self, settings: &Settings) -> Result<(), TlsError> {
        let as_server = settings.own_names.iter().cloned().map(Side::Server);
        let as_caller = (settings.verified == Verified::Everybody).then_some(Side::Client);
        let mut sides = as_server.chain(as_caller).filter(|side| old.check_own(side, settings).is_ok());
        sides.try_for_each(|side| self.check_own(&side, settings))
    }

    fn check_own(&self, side: &Side, settings: &Settings) -> Result<(), TlsError> {
        let caller = self.files.client.as_ref().filter(|_| matches!(side, Side::Client));
        let Some(identity) = caller.or(self.files.identity.as_ref()) else { return Ok(()) };
        let chain = identity.certified_key()?.cert;
        let refused =
            |reason: String| identity.cert.invalid(format!("other members would refuse it: {reason}"));
        match self.authorities.verify(&chain[0], &chain[1..], side) {
            // A new revocation list takes effect, also if it names this member.
            Ok(()) | Err(CertificateError::Revoked) => {}
            Err(problem) => return Err(refused(certificate_text(&problem))),
        }
        check_names(&chain[0], &settings.allowed, "peer")
            .map_err(|_| refused("it has none of the allowed names".to_owned()))
    }

    /// Returns whether both ports trust the same authority.
    pub(crate) fn shares_authority_with(&self, other: &Self) -> bool {
        self.authorities.overlaps(&other.authorities)
    }
}

/// Returns when each file expires: the earliest date of its certificates or lists.
fn expiries(files: &Files, lists: &[X509Crl]) -> Result<Vec<Expiry>, TlsError> {
    let mut expiries: Vec<Expiry> = Vec::new();
    let mut add = |file: &File, dates: Vec<(Duration, Duration)>| {
        // A certificate may be its own authority, and a metric must not appear twice.
        let is_new = expiries.iter().all(|expiry| expiry.path != file.path);
        let first = dates.into_iter().min_by_key(|(_, end)| *end).filter(|_| is_new);
        expiries.extend(first.map(|(start, at)| Expiry {
            path: file.path.clone(),
            at,
            period: at.saturating_sub(start),
        }));
    };
    for file in files.identities().map(|identity| &identity.cert).chain(&files.trusted_ca) {
        let dates = |certificate: &X509| {
            (since_epoch(certificate.not_before()), since_epoch(certificate.not_after()))
        };
        add(file, file.certificates()?.iter().map(dates).collect());
    }
    if let Some(file) = &files.crl {
        let dates =
            |list: &X509Crl| Some((since_epoch(list.last_update()), since_epoch(list.next_update()?)));
        add(file, lists.iter().filter_map(dates).collect());
    }
    Ok(expiries)
}
