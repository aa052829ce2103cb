//! Refusals for which rustls has no error of its own.

use rustls::{CertificateError, OtherError};
use std::io;
use std::sync::Arc;

pub(super) fn unacceptable(reason: &str) -> CertificateError {
    other(format!("certificate is not acceptable ({reason}); issue a new one"))
}

pub(in crate::tls) fn other(text: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(io::Error::other(text))))
}
