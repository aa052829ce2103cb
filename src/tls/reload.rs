//! Replaces the certificates of a port while it is running.
//!
//! Members replace their connections to each other within ten seconds after a change, and at least once per hour.

use super::config::{Role, Verified};
use super::credentials::Credentials;
use super::error::TlsError;
use super::files::File;
use super::port::TlsPort;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the files are read.
const INTERVAL: Duration = Duration::from_secs(5);

/// How often the log repeats a warning about a file that expires soon.
const WARNING_INTERVAL: Duration = Duration::from_hours(24);

impl TlsPort {
    /// Makes [`Self::follow_files`] read the files at once.
    pub fn reload(&self) {
        self.must_reload.notify_one();
    }

    /// Uses the files as soon as they change, and warns when they expire soon. Never returns.
    pub async fn follow_files(self: Arc<Self>) {
        // An administrator replaces one file after the other. So a problem only counts if the next
        // look finds it too.
        let mut problem = None;
        let mut next_warning = Instant::now();
        loop {
            if next_warning <= Instant::now() {
                self.warn_about_expiry();
                next_warning = Instant::now() + WARNING_INTERVAL;
            }
            tokio::select! {
                () = sleep(INTERVAL) => {}
                () = self.must_reload.notified() => {}
            }
            let port = Arc::clone(&self);
            let result = tokio::task::spawn_blocking(move || {
                port.read_changed().inspect_err(|_| port.add_revocations())
            })
            .await;
            let found = match result {
                Ok(Ok(None)) => None,
                Ok(Ok(Some(credentials))) => {
                    tracing::info!(port = self.settings.role.port(), "using the new TLS files");
                    for warning in credentials.warnings() {
                        tracing::warn!("{warning}");
                    }
                    self.credentials.send_replace(Arc::new(credentials));
                    next_warning = Instant::now();
                    None
                }
                Ok(Err(error)) => Some(error.to_string()),
                Err(error) => Some(error.to_string()),
            };
            let certain = found.clone().filter(|_| found == problem);
            if let Some(problem) = certain.as_ref().filter(|_| !self.has_invalid_files()) {
                tracing::error!(
                    "the new TLS files are invalid, so this member keeps the old ones: {problem}"
                );
            }
            self.problem.send_replace(certain);
            problem = found;
        }
    }

    /// Returns new credentials if the files have changed.
    fn read_changed(&self) -> Result<Option<Credentials>, TlsError> {
        let old = Arc::clone(&self.credentials.borrow());
        let files = match old.files.read_changed(&self.settings.files)? {
            Some(files) => files,
            None if old.added_lists.is_empty() => return Ok(None),
            None => old.files.clone(),
        };
        let new = Credentials::new(files, &self.settings)?;
        if self.settings.role == Role::Members && self.settings.verified != Verified::Nobody {
            new.check_as_peer(&old, &self.settings)?;
        }
        Ok(Some(new))
    }

    /// Applies a new revocation list on top of the old files, so that a bad certificate cannot delay a revocation.
    fn add_revocations(&self) {
        let old = Arc::clone(&self.credentials.borrow());
        let Some(Ok(list)) = self.settings.files.crl.as_deref().map(File::read) else { return };
        if old.files.crl.iter().chain(&old.added_lists).any(|known| known.content == list.content) {
            return;
        }
        let lists = old.added_lists.iter().cloned().chain([list]).collect();
        // The caller reports a damaged list together with the other files.
        if let Ok(new) = Credentials::with_added_lists(old.files.clone(), lists, &self.settings) {
            tracing::info!(
                port = self.settings.role.port(),
                "using the new revocations with the old TLS files"
            );
            self.credentials.send_replace(Arc::new(new));
        }
    }

    /// Warns about files of which less than a fifth of their validity is left.
    fn warn_about_expiry(&self) {
        for expiry in self.expiries() {
            let (file, left) = (expiry.path.display(), expiry.left());
            if left.is_zero() {
                tracing::error!(%file, "a certificate or revocation list has expired: renew it");
            } else if left < expiry.period / 5 {
                let hours = left.as_secs() / 3600;
                tracing::warn!(%file, hours, "a certificate or revocation list expires soon: renew it");
            }
        }
    }
}
