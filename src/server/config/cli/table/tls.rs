//! The flags for TLS.

use super::flag::{Flag, Group, switch, text, valued};
use crate::server::config::cli::draft::{Draft, list, number, path};
use crate::tls::{TlsProtocol, TlsVersion};
use Group::Tls;

/// A flag that the help text does not describe, because another one replaces it.
const fn old(mut flag: Flag) -> Flag {
    flag.group = Group::Hidden;
    flag
}

/// Skips unsupported suites, unless no other one is left.
fn cipher_suites(draft: &mut Draft, names: &str) -> Result<(), String> {
    let (supported, others): (Vec<String>, Vec<String>) =
        list(names).into_iter().partition(|name| TlsProtocol::parse_cipher_suites(name).is_ok());
    let used = if supported.is_empty() { names } else { &supported.join(",") };
    draft.config.tls_protocol.cipher_suites = TlsProtocol::parse_cipher_suites(used)?;
    if !others.is_empty() {
        draft.warnings.push(format!(
            "-cipher-suites has suites that quorate does not offer: remove {}",
            others.join(", ")
        ));
    }
    Ok(())
}

fn version(text: &str) -> Result<TlsVersion, String> {
    match text {
        "TLS1.2" => Ok(TlsVersion::V12),
        "TLS1.3" => Ok(TlsVersion::V13),
        _ => Err("it must be TLS1.2 or TLS1.3".to_owned()),
    }
}

pub(super) static TLS_FLAGS: &[Flag] = &[
    text(
        Tls,
        "cluster-secret-file",
        "FILE",
        "none",
        "quorate",
        "A secret from `quorate cert secret` that all machines share. It encrypts the peer port, and closes it to other hosts",
        |d, v| {
            d.config.secret_file = Some(path(v));
            Ok(())
        },
    ),
    text(Tls, "cert-file", "FILE", "none", "0.1", "Certificate for the client port", |d, v| {
        d.config.client_tls.cert = Some(path(v));
        Ok(())
    }),
    text(Tls, "key-file", "FILE", "none", "0.1", "Private key of this certificate", |d, v| {
        d.config.client_tls.key = Some(path(v));
        Ok(())
    }),
    text(
        Tls,
        "trusted-ca-file",
        "FILE",
        "none",
        "2.1",
        "CA for client certificates. If set, every client needs a certificate",
        |d, v| {
            d.config.client_tls.trusted_ca = Some(path(v));
            Ok(())
        },
    ),
    switch(
        Tls,
        "client-cert-auth",
        |c| c.client_cert_auth,
        "2.1",
        "Require client certificates. If the common name is a user name, the client needs no password",
        |d, on| {
            d.config.client_cert_auth = on;
            Ok(())
        },
    ),
    text(Tls, "client-crl-file", "FILE", "none", "3.2", "Revocation list for client certificates", |d, v| {
        d.config.client_tls.crl = Some(path(v));
        Ok(())
    }),
    text(
        Tls,
        "peer-cert-file",
        "FILE",
        "none",
        "0.1",
        "Certificate for the peer port and for connections to other members",
        |d, v| {
            d.config.peer_tls.cert = Some(path(v));
            Ok(())
        },
    ),
    text(Tls, "peer-key-file", "FILE", "none", "0.1", "Private key of this certificate", |d, v| {
        d.config.peer_tls.key = Some(path(v));
        Ok(())
    }),
    text(
        Tls,
        "peer-trusted-ca-file",
        "FILE",
        "none",
        "2.1",
        "CA for peer certificates. Use a different CA for clients",
        |d, v| {
            d.config.peer_tls.trusted_ca = Some(path(v));
            Ok(())
        },
    ),
    text(Tls, "peer-crl-file", "FILE", "none", "3.2", "Revocation list for peer certificates", |d, v| {
        d.config.peer_tls.crl = Some(path(v));
        Ok(())
    }),
    text(
        Tls,
        "client-cert-file",
        "FILE",
        "-cert-file",
        "3.5",
        "Client certificate for HTTPS requests to a discovery service or to etcd",
        |d, v| {
            d.config.client_tls.client_cert = Some(path(v));
            Ok(())
        },
    ),
    text(Tls, "client-key-file", "FILE", "-key-file", "3.5", "Private key of this certificate", |d, v| {
        d.config.client_tls.client_key = Some(path(v));
        Ok(())
    }),
    text(
        Tls,
        "peer-client-cert-file",
        "FILE",
        "-peer-cert-file",
        "3.5",
        "Client certificate for connections to other members",
        |d, v| {
            d.config.peer_tls.client_cert = Some(path(v));
            Ok(())
        },
    ),
    text(
        Tls,
        "peer-client-key-file",
        "FILE",
        "-peer-key-file",
        "3.5",
        "Private key of this certificate",
        |d, v| {
            d.config.peer_tls.client_key = Some(path(v));
            Ok(())
        },
    ),
    text(
        Tls,
        "client-cert-allowed-hostname",
        "HOSTS",
        "any",
        "3.4",
        "Client certificates must be valid for one of these hosts",
        |d, v| {
            d.config.client_allowed.hosts = list(v);
            Ok(())
        },
    ),
    text(
        Tls,
        "client-cert-allowed-cn",
        "NAMES",
        "any",
        "quorate",
        "Client certificates must have one of these common names",
        |d, v| {
            d.config.client_allowed.common_names = list(v);
            Ok(())
        },
    ),
    text(
        Tls,
        "peer-cert-allowed-hostname",
        "HOSTS",
        "any",
        "3.4",
        "Peer certificates must be valid for one of these hosts",
        |d, v| {
            d.config.peer_allowed.hosts = list(v);
            Ok(())
        },
    ),
    text(
        Tls,
        "peer-cert-allowed-cn",
        "NAMES",
        "any",
        "3.3",
        "Peer certificates must have one of these common names",
        |d, v| {
            d.config.peer_allowed.common_names = list(v);
            Ok(())
        },
    ),
    text(
        Tls,
        "cipher-suites",
        "NAMES",
        "all secure ones",
        "3.3",
        "Cipher suites for both ports, named as in Go",
        cipher_suites,
    ),
    valued(
        Tls,
        "tls-min-version",
        "VERSION",
        |c| if c.tls_protocol.min_version == TlsVersion::V12 { "TLS1.2" } else { "TLS1.3" }.into(),
        "3.5",
        "TLS1.2 or TLS1.3",
        |d, v| {
            d.config.tls_protocol.min_version = version(v)?;
            Ok(())
        },
    ),
    text(Tls, "tls-max-version", "VERSION", "the newest", "3.5", "TLS1.2 or TLS1.3", |d, v| {
        d.config.tls_protocol.max_version = Some(version(v)?);
        Ok(())
    }),
    switch(
        Tls,
        "auto-tls",
        |c| c.auto_tls,
        "3.4",
        "Create a self-signed certificate for the client port",
        |d, on| {
            d.config.auto_tls = on;
            Ok(())
        },
    ),
    switch(
        Tls,
        "peer-auto-tls",
        |c| c.peer_auto_tls,
        "3.4",
        "Encrypt the peer port with a self-signed certificate, and skip certificate verification",
        |d, on| {
            d.config.peer_auto_tls = on;
            Ok(())
        },
    ),
    valued(
        Tls,
        "self-signed-cert-validity",
        "YEARS",
        |c| c.self_signed_cert_validity.to_string(),
        "3.5",
        "Validity period of self-signed certificates",
        |d, v| {
            d.config.self_signed_cert_validity = number(v)?;
            Ok(())
        },
    ),
    switch(
        Tls,
        "peer-client-cert-auth",
        |c| c.peer_client_cert_auth,
        "2.1",
        "Require peer certificates even without -peer-trusted-ca-file",
        |d, on| {
            d.config.peer_client_cert_auth = on;
            Ok(())
        },
    ),
    switch(
        Tls,
        "peer-skip-client-san-verification",
        |c| c.peer_skip_client_san_verification,
        "3.6",
        "Accept a connecting member's certificate even if it names a different host",
        |d, on| {
            d.config.peer_skip_client_san_verification = on;
            Ok(())
        },
    ),
    old(switch(
        Tls,
        "experimental-peer-skip-client-san-verification",
        |c| c.peer_skip_client_san_verification,
        "3.4",
        "The same as -peer-skip-client-san-verification",
        |d, on| {
            d.config.peer_skip_client_san_verification = on;
            Ok(())
        },
    )),
    old(text(Tls, "ca-file", "FILE", "", "0.4", "The same as -trusted-ca-file", |d, v| {
        d.config.client_tls.trusted_ca = Some(path(v));
        Ok(())
    })),
    old(text(Tls, "peer-ca-file", "FILE", "", "0.4", "The same as -peer-trusted-ca-file", |d, v| {
        d.config.peer_tls.trusted_ca = Some(path(v));
        Ok(())
    })),
];
