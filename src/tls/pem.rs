//! Reads certificates, keys and revocation lists from the content of files.
//!
//! An error describes the content as "it", and the caller names the file.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use openssl::x509::{X509, X509Crl};
use rustls::pki_types::PrivateKeyDer;

pub(super) const DAMAGED_BLOCK: &str = "a PEM block in it is incomplete or damaged: copy the file again";

/// Returns the certificates, at least one. The text may also contain other things. As in Go, a block
/// that is not valid PEM is skipped: see [`has_damaged_block`].
pub(super) fn certificates(content: &[u8]) -> Result<Vec<X509>, String> {
    let blocks: Vec<Vec<u8>> =
        blocks(content, |label| label == "CERTIFICATE").into_iter().flatten().collect();
    if blocks.is_empty() {
        let none =
            "it contains no certificate in the PEM format: use a file in UTF-8 with \"BEGIN CERTIFICATE\"";
        return Err(if has_damaged_block(content) { DAMAGED_BLOCK } else { none }.to_owned());
    }
    let parse = |(der, number): (&Vec<u8>, usize)| {
        X509::from_der(der)
            .map_err(|_| format!("its certificate number {number} is damaged: copy the file again"))
    };
    blocks.iter().zip(1..).map(parse).collect()
}

pub(super) fn has_damaged_block(content: &[u8]) -> bool {
    blocks(content, |label| label == "CERTIFICATE").contains(&None)
}

/// Returns the first private key. As in Go, its content decides about its format, and not its label.
pub(super) fn private_key(content: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let blocks = blocks(content, |label| label.ends_with("PRIVATE KEY"));
    let reason = if text(content).contains("ENCRYPTED") {
        "the private key is encrypted: remove its password with `openssl pkey`"
    } else if blocks.is_empty() {
        "it contains no private key in the PEM format: use a file in UTF-8 with \"BEGIN PRIVATE KEY\""
    } else {
        "the private key is damaged or not supported: copy the file again, or convert it with `openssl pkey`"
    };
    let key = blocks.into_iter().flatten().find_map(|der| PrivateKeyDer::try_from(der).ok());
    key.ok_or_else(|| reason.to_owned())
}

/// Returns the revocation lists, at least one. A single list may also be in the DER format, as in
/// etcd, or in base64, as `cfssl gencrl` prints it.
pub(super) fn revocation_lists(content: &[u8]) -> Result<Vec<X509Crl>, String> {
    const DAMAGED: &str = "a revocation list in it is damaged: create the list again";
    let blocks: Option<Vec<Vec<u8>>> = blocks(content, |label| label == "X509 CRL").into_iter().collect();
    let blocks = blocks.ok_or(DAMAGED)?;
    if !blocks.is_empty() {
        return blocks.iter().map(|der| X509Crl::from_der(der).map_err(|_| DAMAGED.to_owned())).collect();
    }
    let decoded = STANDARD.decode(text(content).split_whitespace().collect::<String>());
    let der = decoded.as_deref().unwrap_or(content);
    let list = X509Crl::from_der(der).map_err(
        |_| "it contains no revocation list: use a file in UTF-8 with \"BEGIN X509 CRL\", or one in the DER format",
    )?;
    // OpenSSL ignores what follows the first list.
    if list.to_der().map_err(|_| DAMAGED)?.len() < der.trim_ascii_end().len() {
        return Err(
            "more data follows its first revocation list: use the PEM format for several lists".to_owned()
        );
    }
    Ok(vec![list])
}

/// Decodes the blocks with a wanted label. A damaged one is `None`.
///
/// Files that work with etcd may have headers, blank lines and damaged blocks. The parsers of the crates `pem` and
/// `rustls` refuse some of these.
fn blocks(content: &[u8], is_wanted: fn(&str) -> bool) -> Vec<Option<Vec<u8>>> {
    let decode = |label: &str, rest: &str| {
        let (body, _) = rest.split_once(&format!("-----END {label}-----"))?;
        let base64: String =
            body.lines().filter(|line| !line.contains(':')).flat_map(str::split_whitespace).collect();
        STANDARD_NO_PAD.decode(base64.trim_end_matches('=')).ok()
    };
    let block = |text: &str| match text.split_once("-----\n").filter(|(label, _)| !label.contains('\n')) {
        Some((label, rest)) => is_wanted(label).then(|| decode(label, rest)),
        None => Some(None),
    };
    let text = text(content);
    let mut blocks: Vec<_> = format!("\n{text}").split("\n-----BEGIN ").skip(1).filter_map(block).collect();
    // PowerShell's `>>` appends UTF-16 to any file. The blocks in that part must not be missed silently.
    if !blocks.is_empty() && text.contains('\0') {
        blocks.push(None);
    }
    blocks
}

/// Removes the spaces around lines, and the byte order marks in the middle of joined files. Separates blocks that
/// share a line.
fn text(content: &[u8]) -> String {
    let text =
        crate::text::decode(content).replace('\u{feff}', "").replace("----------BEGIN", "-----\n-----BEGIN");
    text.trim_end_matches('\0').split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect()
}
