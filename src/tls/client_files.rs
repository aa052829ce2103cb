//! The TLS files of a client, which can be renewed while it runs.
//!
//! A client looks at its files during each handshake, so it needs no task. That is early enough, because a
//! member closes a connection whose certificate expires or is revoked.

use super::authorities::Authorities;
use super::config::TlsFiles;
use super::error::TlsError;
use super::files::Files;
use parking_lot::Mutex;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// The files of a client. It uses their latest valid content.
pub(crate) struct ClientFiles {
    pub(super) paths: TlsFiles,
    /// Whether the authorities of the system are trusted beside those of the file.
    adds_system: bool,
    /// Reports that new files are invalid.
    warn: fn(&str),
    state: Mutex<State>,
}

struct State {
    files: Files,
    authorities: Arc<Authorities>,
    own: Option<Arc<CertifiedKey>>,
    /// Why the present files are not in use.
    problem: Option<String>,
}

impl State {
    fn new(files: Files, adds_system: bool) -> Result<Self, TlsError> {
        let authorities = Authorities::new(files.authorities()?, Vec::new());
        let authorities = Arc::new(if adds_system { authorities.and_system() } else { authorities });
        Ok(Self { own: files.caller()?.map(Arc::new), files, authorities, problem: None })
    }
}

impl ClientFiles {
    /// Reads and checks the files. `identity` is a certificate and its key.
    pub(crate) fn read<P: Into<PathBuf>>(
        ca: Option<P>,
        identity: Option<(P, P)>,
        warn: fn(&str),
    ) -> Result<Arc<Self>, TlsError> {
        let (cert, key) = identity.map(|(cert, key)| (cert.into(), key.into())).unzip();
        Self::new(TlsFiles { trusted_ca: ca.map(Into::into), cert, key, ..TlsFiles::default() }, false, warn)
    }

    pub(super) fn new(paths: TlsFiles, adds_system: bool, warn: fn(&str)) -> Result<Arc<Self>, TlsError> {
        let state = Mutex::new(State::new(Files::read(&paths)?, adds_system)?);
        Ok(Arc::new(Self { paths, adds_system, warn, state }))
    }

    pub(super) fn authorities(&self) -> Arc<Authorities> {
        self.with_latest(|state| Arc::clone(&state.authorities))
    }

    fn with_latest<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        let mut state = self.state.lock();
        // A pipe has its content only once, and reading it again could block.
        if state.files.are_regular() {
            let changed = state.files.read_changed(&self.paths);
            match changed.and_then(|files| files.map(|files| State::new(files, self.adds_system)).transpose())
            {
                Ok(Some(new)) => *state = new,
                Ok(None) => state.problem = None,
                Err(error) => {
                    let problem =
                        format!("the new TLS files are invalid, so the old ones stay in use: {error}");
                    if state.problem.as_ref() != Some(&problem) {
                        (self.warn)(state.problem.insert(problem));
                    }
                }
            }
        }
        read(&state)
    }
}

impl ResolvesClientCert for ClientFiles {
    fn resolve(&self, _authorities: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.with_latest(|state| state.own.clone())
    }

    fn has_certs(&self) -> bool {
        self.paths.cert.is_some() || self.paths.client_cert.is_some()
    }
}

impl fmt::Debug for ClientFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.paths.fmt(f)
    }
}
