//! The syntax of the names in `subjectAltName` and in name constraints.

use std::net::{IpAddr, Ipv6Addr};
use x509_parser::prelude::{GeneralName, NameConstraints};

pub(super) fn all_of<'a>(constraints: &'a NameConstraints<'a>) -> impl Iterator<Item = &'a GeneralName<'a>> {
    let subtrees = constraints.permitted_subtrees.iter().chain(&constraints.excluded_subtrees);
    subtrees.flatten().map(|subtree| &subtree.base)
}

/// Whether Go knows this kind of name.
pub(super) fn is_usual(name: &GeneralName<'_>) -> bool {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
    matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_))
}

pub(super) fn is_well_formed_name(name: &GeneralName<'_>) -> bool {
    match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) => text.is_ascii(),
        GeneralName::URI(uri) => {
            uri.bytes().all(|byte| (b' '..=b'~').contains(&byte))
                && host_and_port(uri).is_none_or(|(host, port)| {
                    is_domain(host) && port.bytes().all(|digit| digit.is_ascii_digit())
                })
        }
        GeneralName::IPAddress(address) => is_address(address),
        GeneralName::Invalid(..) => false,
        _ => true,
    }
}

pub(super) fn are_well_formed(constraints: &NameConstraints<'_>) -> bool {
    let is_suffix = |text: &str| text != "." && is_domain(text.strip_prefix('.').unwrap_or(text));
    let is_well_formed = |base: &GeneralName<'_>| match base {
        GeneralName::RFC822Name(mailbox) if mailbox.contains('@') => is_comparable(base),
        GeneralName::DNSName(suffix) | GeneralName::RFC822Name(suffix) => is_suffix(suffix),
        GeneralName::URI(suffix) => is_suffix(suffix) && suffix.parse::<IpAddr>().is_err(),
        GeneralName::IPAddress(network) => {
            let (address, mask) = network.split_at(network.len() / 2);
            let bits = mask.iter().flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1));
            is_address(address) && address.len() == mask.len() && bits.is_sorted_by(|a, b| a >= b)
        }
        GeneralName::Invalid(..) => false,
        _ => true,
    };
    all_of(constraints).next().is_some() && all_of(constraints).all(is_well_formed)
}

/// An IPv4 address in the form of IPv6 could pass the constraints of both kinds.
fn is_address(bytes: &[u8]) -> bool {
    bytes.len() == 4
        || <[u8; 16]>::try_from(bytes).is_ok_and(|v6| Ipv6Addr::from(v6).to_ipv4_mapped().is_none())
}

fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

fn host_and_port(uri: &str) -> Option<(&str, &str)> {
    let authority = uri.split_once(':')?.1.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let address = authority.rsplit('@').next()?;
    Some(address.rsplit_once(':').filter(|_| !address.ends_with(']')).unwrap_or((address, "")))
}

/// The part of a name that is compared with a suffix.
pub(super) fn domain<'a>(name: &GeneralName<'a>) -> Option<&'a str> {
    match name {
        GeneralName::DNSName(domain) => Some(domain),
        GeneralName::RFC822Name(mailbox) => {
            let (user, domain) = mailbox.split_once('@')?;
            (!user.is_empty() && is_domain(user)).then_some(domain)
        }
        GeneralName::URI(uri) => {
            let (host, _) = host_and_port(uri)?;
            let is_name = !host.is_empty() && !host.contains(['[', '%']) && host.parse::<IpAddr>().is_err();
            is_name.then_some(host)
        }
        _ => None,
    }
}

/// Whether a constraint can be applied to this name.
pub(super) fn is_comparable(name: &GeneralName<'_>) -> bool {
    matches!(name, GeneralName::IPAddress(_)) || domain(name).is_some_and(is_domain)
}
