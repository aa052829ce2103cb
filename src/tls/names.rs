//! The names in a certificate.

use openssl::nid::Nid;
use openssl::x509::{GeneralNameRef, X509Ref};
use std::net::IpAddr;

/// The hosts that a certificate is for. As in Go, the common name does not count.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    addresses: Vec<IpAddr>,
    patterns: Vec<String>,
}

impl Hosts {
    pub(super) fn of(certificate: &X509Ref) -> Self {
        let Some(names) = certificate.subject_alt_names() else { return Self::default() };
        Self {
            addresses: names.iter().filter_map(address).collect(),
            patterns: names.iter().filter_map(GeneralNameRef::dnsname).map(str::to_owned).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.patterns.is_empty()
    }

    /// `host` is a DNS name, or an IP address without brackets.
    pub(super) fn contains(&self, host: &str) -> bool {
        match host.parse::<IpAddr>() {
            Ok(address) => self.addresses.contains(&address.to_canonical()),
            Err(_) => self.patterns.iter().any(|pattern| matches(pattern, host)),
        }
    }

    /// The hosts for a message.
    pub(super) fn texts(&self) -> Vec<String> {
        let patterns = self.patterns.iter().map(|pattern| pattern.escape_default().to_string());
        patterns.chain(self.addresses.iter().map(IpAddr::to_string)).collect()
    }
}

fn address(name: &GeneralNameRef) -> Option<IpAddr> {
    let bytes = name.ipaddress()?;
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(|v6| IpAddr::from(v6).to_canonical())).ok()
}

/// A `*` stands for the whole first label.
fn matches(pattern: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => !label.is_empty() && domain.eq_ignore_ascii_case(rest),
        _ => !host.is_empty() && pattern.eq_ignore_ascii_case(host),
    }
}

/// Returns the last one, as Go does. The subjects of Active Directory have several, such as `CN=Users, CN=alice`.
pub(super) fn common_name(certificate: &X509Ref) -> Option<String> {
    certificate.subject_name().entries_by_nid(Nid::COMMONNAME).last()?.data().to_string().ok()
}

#[cfg(test)]
#[test]
fn hosts_match_as_in_go() {
    let patterns = ["N1.example", "*.etcd.example", "a*.example", "10.0.0.2", ""].map(str::to_owned).into();
    let hosts = Hosts { addresses: vec![[10, 0, 0, 1].into()], patterns };
    for host in ["n1.example", "n1.example.", "a.etcd.example", "10.0.0.1", "::ffff:10.0.0.1"] {
        assert!(hosts.contains(host), "{host}");
    }
    for host in ["", "etcd.example", ".etcd.example", "a.b.etcd.example", "ab.example", "10.0.0.2", "n1"] {
        assert!(!hosts.contains(host), "{host}");
    }
}
