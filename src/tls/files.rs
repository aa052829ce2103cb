//! The TLS files of one port or client.

use super::config::TlsFiles;
use super::error::TlsError;
use super::expiry::{now, since_epoch};
use super::{pem, signatures};
use openssl::pkey::Id;
use openssl::x509::{X509, X509Crl};
use rustls::sign::CertifiedKey;
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The bit of a file's mode that lets all users read it.
const OTHERS_READ: u32 = 0o004;

/// Maximum size of a file, in MiB. It is enough for a list of a million revoked certificates.
const FILE_MIB_MAX: u64 = 64;

/// A file and its content.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct File {
    pub(super) path: PathBuf,
    pub(super) content: Vec<u8>,
    is_public: bool,
    is_regular: bool,
}

impl File {
    pub(super) fn read(path: &Path) -> Result<Self, TlsError> {
        let unreadable = |source| TlsError::Read { path: path.to_owned(), source };
        let opened = fs::File::open(path).map_err(unreadable)?;
        let metadata = opened.metadata().map_err(unreadable)?;
        let (is_public, is_regular) = (metadata.permissions().mode() & OTHERS_READ != 0, metadata.is_file());
        let mut file = Self { path: path.to_owned(), content: Vec::new(), is_public, is_regular };
        let mut limited = opened.take((FILE_MIB_MAX << 20) + 1);
        limited.read_to_end(&mut file.content).map_err(unreadable)?;
        if limited.limit() == 0 {
            return Err(file.invalid(format!("it is larger than {FILE_MIB_MAX} MiB: check the path")));
        }
        Ok(file)
    }

    pub(super) fn invalid(&self, reason: String) -> TlsError {
        TlsError::Invalid { path: self.path.clone(), reason }
    }

    /// Returns at least one certificate.
    pub(super) fn certificates(&self) -> Result<Vec<X509>, TlsError> {
        pem::certificates(&self.content).map_err(|reason| self.invalid(reason))
    }

    pub(super) fn revocation_lists(&self) -> Result<Vec<X509Crl>, TlsError> {
        pem::revocation_lists(&self.content).map_err(|reason| self.invalid(reason))
    }
}

/// A certificate and its private key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) cert: File,
    pub(super) key: File,
}

impl Identity {
    pub(super) fn read(cert: &Path, key: &Path) -> Result<Self, TlsError> {
        Ok(Self { cert: File::read(cert)?, key: File::read(key)? })
    }

    pub(super) fn certified_key(&self) -> Result<CertifiedKey, TlsError> {
        let (chain, name) = (self.cert.certificates()?, self.cert.path.display().to_string());
        let key = pem::private_key(&self.key.content);
        key.and_then(|key| signatures::certified_key(&chain, &key, &name))
            .map_err(|reason| self.key.invalid(reason))
    }

    pub(super) fn has_expired(&self) -> bool {
        self.cert.certificates().is_ok_and(|chain| since_epoch(chain[0].not_after()) < now())
    }

    /// Whether the certificate was made by a clock that was ahead.
    pub(super) fn is_from_the_future(&self) -> bool {
        self.cert.certificates().is_ok_and(|chain| since_epoch(chain[0].not_before()) > now())
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let cert = self.cert.path.display();
        if self.key.is_public {
            warnings.push(TlsError::ReadableKey { path: self.key.path.clone() }.to_string());
        }
        if self.has_expired() {
            warnings.push(format!("the certificate {cert} has expired: renew it"));
        }
        let key = self.cert.certificates().ok().and_then(|chain| chain[0].public_key().ok());
        if key.is_some_and(|key| key.id() == Id::RSA && key.bits() < 2048) {
            warnings.push(format!("the certificate {cert} has a weak key: use RSA with at least 2048 bits"));
        }
        warnings
    }
}

/// The files of one port at one time.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Files {
    /// `None` if the member only opens connections, because a proxy ends those of its callers.
    pub(super) identity: Option<Identity>,
    /// The identity for connections that this member opens, if it is another one.
    pub(super) client: Option<Identity>,
    pub(super) trusted_ca: Option<File>,
    pub(super) crl: Option<File>,
}

impl Files {
    pub(super) fn read(paths: &TlsFiles) -> Result<Self, TlsError> {
        let read = |path: &Option<PathBuf>| path.as_deref().map(File::read).transpose();
        let identity = |cert: &Option<PathBuf>, key: &Option<PathBuf>| {
            cert.as_ref().zip(key.as_ref()).map(|(cert, key)| Identity::read(cert, key)).transpose()
        };
        Ok(Self {
            identity: identity(&paths.cert, &paths.key)?,
            client: identity(&paths.client_cert, &paths.client_key)?,
            trusted_ca: read(&paths.trusted_ca)?,
            crl: read(&paths.crl)?,
        })
    }

    /// Reads the files again, and returns them if they have changed.
    pub(super) fn read_changed(&self, paths: &TlsFiles) -> Result<Option<Self>, TlsError> {
        let new = Self::read(paths)?;
        if new == *self {
            return Ok(None);
        }
        // The file may be half written. Without one of its authorities, connections would fail.
        if let Some(file) = new.damaged().find(|file| self.damaged().all(|known| known != *file)) {
            return Err(file.invalid(pem::DAMAGED_BLOCK.to_owned()));
        }
        Ok(Some(new))
    }

    /// Whether none of them is a pipe or a device.
    pub(super) fn are_regular(&self) -> bool {
        let own = self.identities().flat_map(|identity| [&identity.cert, &identity.key]);
        own.chain(&self.trusted_ca).chain(&self.crl).all(|file| file.is_regular)
    }

    pub(super) fn identities(&self) -> impl Iterator<Item = &Identity> {
        self.identity.iter().chain(&self.client)
    }

    /// The files with certificates in which a block is skipped.
    pub(super) fn damaged(&self) -> impl Iterator<Item = &File> {
        let files = self.identities().map(|identity| &identity.cert).chain(&self.trusted_ca);
        files.filter(|file| pem::has_damaged_block(&file.content))
    }

    /// The certificate and key for connections that this member opens.
    pub(super) fn caller(&self) -> Result<Option<CertifiedKey>, TlsError> {
        self.client.as_ref().or(self.identity.as_ref()).map(Identity::certified_key).transpose()
    }

    pub(super) fn authorities(&self) -> Result<Option<Vec<X509>>, TlsError> {
        self.trusted_ca.as_ref().map(File::certificates).transpose()
    }
}
