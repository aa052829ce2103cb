//! The names for which an authority may issue certificates (RFC 5280, 4.2.1.10).

use super::general_names::{domain, is_comparable, is_usual};
use super::link::{Link, extension};
use std::mem::discriminant;
use x509_parser::prelude::{GeneralName, GeneralSubtree, X509Name};

/// Whether the constraints of `authority` allow all names of the certificates `below` it.
pub(super) fn allow(authority: &Link<'_>, below: &[&Link<'_>]) -> bool {
    let Some(constraints) = extension!(authority, NameConstraints) else { return true };
    let allows = |name: &GeneralName<'_>| {
        let mut permitted = of_kind(constraints.permitted_subtrees.as_deref(), name).peekable();
        let mut excluded = of_kind(constraints.excluded_subtrees.as_deref(), name);
        (permitted.peek().is_none() || permitted.any(|base| contains(base, name)))
            && !excluded.any(|base| contains(base, name) || is_covered_by_wildcard(base, name))
    };
    // Go ignores constraints of the subject. They are enforced here, because the subject names the user.
    let allows_subject = |link: &Link<'_>| {
        let subject = link.fields.subject();
        subject.iter().next().is_none() || allows(&GeneralName::DirectoryName(subject.clone()))
    };
    let mut names = below.iter().flat_map(|link| link.alternative_names()).filter(|name| is_usual(name));
    names.all(|name| is_comparable(name) && allows(name))
        && allows_subject(below[0])
        && below[1..].iter().all(|link| link.names_as_issuer(link) || allows_subject(link))
}

fn of_kind<'a>(
    subtrees: Option<&'a [GeneralSubtree<'a>]>,
    name: &'a GeneralName<'a>,
) -> impl Iterator<Item = &'a GeneralName<'a>> {
    let bases = subtrees.into_iter().flatten().map(|subtree| &subtree.base);
    bases.filter(move |base| discriminant(*base) == discriminant(name))
}

fn contains(base: &GeneralName<'_>, name: &GeneralName<'_>) -> bool {
    match (base, name) {
        (GeneralName::IPAddress(network), GeneralName::IPAddress(address)) => {
            let (start, mask) = network.split_at(network.len() / 2);
            start.len() == address.len()
                && (0..start.len()).all(|at| (start[at] ^ address[at]) & mask[at] == 0)
        }
        (GeneralName::RFC822Name(one), GeneralName::RFC822Name(other)) if one.contains('@') => {
            one.eq_ignore_ascii_case(other) && one.split('@').next() == other.split('@').next()
        }
        (GeneralName::DNSName(suffix) | GeneralName::RFC822Name(suffix) | GeneralName::URI(suffix), _) => {
            domain(name).is_some_and(|domain| has_suffix(domain, suffix))
        }
        (GeneralName::DirectoryName(start), GeneralName::DirectoryName(subject)) => {
            folded(subject).starts_with(&folded(start))
        }
        _ => false,
    }
}

/// A suffix that begins with a dot stands only for the names below it.
fn has_suffix(domain: &str, suffix: &str) -> bool {
    let (domain, suffix) = (domain.to_ascii_lowercase(), suffix.to_ascii_lowercase());
    let Some(start) = domain.strip_suffix(&suffix) else { return false };
    start.is_empty() || start.ends_with('.') || suffix.is_empty() || suffix.starts_with('.')
}

/// Whether `name` is like `*.example`, and `base` like `a.example`.
fn is_covered_by_wildcard(base: &GeneralName<'_>, name: &GeneralName<'_>) -> bool {
    let (GeneralName::DNSName(base), GeneralName::DNSName(name)) = (base, name) else { return false };
    let parents = base.split_once('.').zip(name.split_once('.'));
    name.starts_with('*') && parents.is_some_and(|((_, one), (_, other))| one.eq_ignore_ascii_case(other))
}

/// The attributes of a name, without regard to their case and their type of string.
fn folded(name: &X509Name<'_>) -> Vec<(String, Vec<u8>)> {
    let attributes = name.iter_attributes();
    attributes.map(|part| (part.attr_type().to_id_string(), part.as_slice().to_ascii_lowercase())).collect()
}
