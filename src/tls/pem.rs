//! Reads certificates, keys and revocation lists from the content of files.
//!
//! An error describes the content as "it", and the caller names the file.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use openssl::x509::{X509, X509Crl};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

/// Returns the certificates, at least one. The text may also contain other things.
pub(super) fn certificates(content: &[u8]) -> Result<Vec<X509>, String> {
    let blocks = blocks::<CertificateDer<'_>>(content)?;
    if blocks.is_empty() {
        return Err(
            "it contains no certificate in the PEM format: use a file with \"BEGIN CERTIFICATE\"".to_owned()
        );
    }
    let parse = |(der, number): (&CertificateDer<'_>, usize)| {
        X509::from_der(der)
            .map_err(|_| format!("its certificate number {number} is damaged: copy the file again"))
    };
    blocks.iter().zip(1..).map(parse).collect()
}

/// Returns the first private key.
pub(super) fn private_key(content: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let text = ascii(content);
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        let reason = if text.contains("ENCRYPTED") {
            "the private key is encrypted: remove its password with `openssl pkey`"
        } else {
            "it contains no private key in the PEM format: use a file with \"BEGIN PRIVATE KEY\""
        };
        reason.to_owned()
    })
}

/// Returns the revocation lists, at least one. A single list may also be in the DER format, as in
/// etcd, or in base64, as `cfssl gencrl` prints it.
pub(super) fn revocation_lists(content: &[u8]) -> Result<Vec<X509Crl>, String> {
    const DAMAGED: &str = "a revocation list in it is damaged: create the list again";
    let blocks = blocks::<CertificateRevocationListDer<'_>>(content)?;
    if !blocks.is_empty() {
        return blocks.iter().map(|der| X509Crl::from_der(der).map_err(|_| DAMAGED.to_owned())).collect();
    }
    let decoded = STANDARD.decode(ascii(content).split_whitespace().collect::<String>());
    let der = decoded.as_deref().unwrap_or(content);
    let list = X509Crl::from_der(der).map_err(
        |_| "it contains no revocation list: use a file with \"BEGIN X509 CRL\", or one in the DER format",
    )?;
    // OpenSSL ignores what follows the first list.
    if list.to_der().map_err(|_| DAMAGED)?.len() < der.trim_ascii_end().len() {
        return Err(
            "more data follows its first revocation list: use the PEM format for several lists".to_owned()
        );
    }
    Ok(vec![list])
}

fn blocks<T: PemObject>(content: &[u8]) -> Result<Vec<T>, String> {
    let blocks: Result<Vec<T>, _> = T::pem_slice_iter(ascii(content).as_bytes()).collect();
    blocks.map_err(|_| "a PEM block in it is incomplete or damaged: copy the file again".to_owned())
}

/// Removes what editors add to PEM, which is ASCII: byte order marks, also in the middle of joined
/// files, the zero bytes of UTF-16, and spaces around lines. Separates blocks that share a line.
fn ascii(content: &[u8]) -> String {
    let text: String =
        content.iter().copied().filter(|byte| (1..0x80).contains(byte)).map(char::from).collect();
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    text.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect()
}
