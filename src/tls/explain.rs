//! Describes failed handshakes: first the cause, in the words of Go, and then the remedy.

use rustls::{AlertDescription as Alert, CertificateError, InvalidMessage};
use std::error::Error;

const NOTHING_IN_COMMON: &str =
    "no common version, cipher suite or type of key; compare the TLS settings of both sides";

/// Finds the TLS error in an error and its causes. An I/O error can contain it without naming it as
/// its cause.
pub(crate) fn find_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    if let Some(found) = error.downcast_ref() {
        return Some(found);
    }
    let inner = error.downcast_ref().and_then(std::io::Error::get_ref);
    inner.and_then(|inner| find_error(inner)).or_else(|| find_error(error.source()?))
}

/// Describes an error if the TLS settings or certificates of one side have caused it.
pub(crate) fn explain(error: &(dyn Error + 'static)) -> Option<String> {
    Some(match find_error(error)? {
        rustls::Error::InvalidCertificate(problem) => certificate_text(problem),
        rustls::Error::AlertReceived(alert) => format!("remote error: tls: {}", alert_text(*alert)?),
        rustls::Error::NoCertificatesPresented => {
            "tls: client didn't provide a certificate; give it one of a trusted authority".to_owned()
        }
        rustls::Error::PeerIncompatible(_) => format!("tls: {NOTHING_IN_COMMON}"),
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "tls: first record does not look like a TLS handshake; try a URL that begins with http://"
                .to_owned()
        }
        _ => return None,
    })
}

const ANOTHER_SECRET: &str = "the other side has another cluster secret; give all machines the same one";
const NO_SECRET: &str = "the other side has no cluster secret; give all machines the same one";

/// Whether a message contains a text of [`explain_secret`].
#[cfg(feature = "server")]
pub(crate) fn is_about_secret(message: &str) -> bool {
    message.contains(ANOTHER_SECRET) || message.contains(NO_SECRET)
}

/// Describes a failed handshake of a machine that has a secret.
pub(crate) fn explain_secret(error: &(dyn Error + 'static)) -> Option<&'static str> {
    Some(match find_error(error)? {
        rustls::Error::InvalidCertificate(_)
        | rustls::Error::AlertReceived(
            Alert::BadCertificate | Alert::CertificateUnknown | Alert::UnknownCA | Alert::DecryptError,
        ) => ANOTHER_SECRET,
        rustls::Error::NoCertificatesPresented
        | rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => NO_SECRET,
        _ => return None,
    })
}

/// Whether a certificate is not yet valid. A machine that boots may not have set its clock.
pub(crate) fn is_early(error: &(dyn Error + 'static)) -> bool {
    find_error(error) == Some(&rustls::Error::InvalidCertificate(CertificateError::NotValidYet))
}

pub(super) fn certificate_text(problem: &CertificateError) -> String {
    let text = match problem {
        CertificateError::UnknownIssuer => {
            "certificate signed by unknown authority; add its authority to the CA file"
        }
        CertificateError::Expired => "certificate has expired, or its authority has; renew it",
        CertificateError::NotValidYet => "certificate is not yet valid; check the clocks",
        CertificateError::Revoked => "certificate is revoked; issue a new one",
        CertificateError::InvalidPurpose => {
            "certificate specifies an incompatible key usage; a server needs serverAuth, and a caller clientAuth"
        }
        CertificateError::BadSignature => {
            "the handshake has no valid signature; use a supported key that belongs to the certificate"
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let hosts = if presented.is_empty() { "no host".to_owned() } else { presented.join(", ") };
            &format!(
                "certificate is valid for {hosts}, not {}; add this host to its subjectAltName",
                expected.to_str()
            )
        }
        CertificateError::Other(reason) => &reason.to_string(),
        _ => "malformed certificate; issue a new one",
    };
    format!("x509: {text}")
}

fn alert_text(alert: Alert) -> Option<&'static str> {
    Some(match alert {
        Alert::BadCertificate | Alert::CertificateUnknown => {
            "bad certificate; the log of the other side has the reason"
        }
        Alert::UnsupportedCertificate => "unsupported certificate; check its extendedKeyUsage",
        Alert::CertificateRequired => "certificate required; set a certificate file and its key file",
        Alert::CertificateRevoked => "revoked certificate; issue a new one",
        Alert::CertificateExpired => "expired certificate; renew it",
        Alert::UnknownCA => "unknown certificate authority; add it to the CA file of the other side",
        Alert::HandshakeFailure | Alert::ProtocolVersion => NOTHING_IN_COMMON,
        _ => return None,
    })
}
