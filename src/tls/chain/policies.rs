//! The certificate policies that an authority can require (RFC 5280, 6.1).

use super::link::{Link, extension};
use std::collections::HashSet;

/// The identifier 2.5.29.32.0, which stands for all policies.
const ANY: &[u8] = &[0x55, 29, 32, 0];

/// Whether one policy runs through the whole chain, if an authority requires that. The chain begins with the
/// certificate, and lacks the trusted one.
pub(super) fn are_met(chain: &[&Link<'_>]) -> bool {
    let Some((certificate, intermediates)) = chain.split_first() else { return true };
    // How many further certificates may lack a policy, map policies, and use `ANY`.
    let mut allowances = [u32::MAX; 3];
    let mut valid = HashSet::from([ANY]);

    for link in intermediates.iter().rev() {
        let [_, may_map, may_use_any] = allowances.map(|left| left > 0);
        let is_self_issued = link.names_as_issuer(link);
        valid = passing(&valid, link, may_use_any || is_self_issued);

        let mappings = extension!(link, PolicyMappings).map_or(&[][..], |list| &list.mappings);
        let pairs = || {
            mappings
                .iter()
                .map(|pair| (pair.issuer_domain_policy.as_bytes(), pair.subject_domain_policy.as_bytes()))
        };
        if pairs().any(|(from, to)| from == ANY || to == ANY) {
            return false;
        }
        let mapped: Vec<&[u8]> =
            pairs().filter(|(from, _)| may_map && valid.contains(from)).map(|(_, to)| to).collect();
        pairs().for_each(|(from, _)| _ = valid.remove(from));
        valid.extend(mapped);

        let constraints = extension!(link, PolicyConstraints);
        let limits = [
            constraints.and_then(|constraints| constraints.require_explicit_policy),
            constraints.and_then(|constraints| constraints.inhibit_policy_mapping),
            extension!(link, InhibitAnyPolicy).map(|inhibit| inhibit.skip_certs),
        ];
        for (left, limit) in allowances.iter_mut().zip(limits) {
            *left = left.saturating_sub((!is_self_issued).into()).min(limit.unwrap_or(u32::MAX));
        }
    }

    let [may_lack, _, may_use_any] = allowances;
    let own_limit = extension!(certificate, PolicyConstraints).and_then(|own| own.require_explicit_policy);
    let is_required = may_lack <= 1 || own_limit == Some(0);
    !is_required || !passing(&valid, certificate, may_use_any > 0).is_empty()
}

/// The policies that are still valid after `link`.
fn passing<'a>(valid: &HashSet<&'a [u8]>, link: &'a Link<'_>, may_use_any: bool) -> HashSet<&'a [u8]> {
    let own =
        extension!(link, CertificatePolicies).into_iter().flatten().map(|policy| policy.policy_id.as_bytes());
    let mut passing = HashSet::new();
    for policy in own {
        if policy == ANY {
            passing.extend(valid.iter().filter(|_| may_use_any));
        } else if valid.contains(policy) || valid.contains(ANY) {
            passing.insert(policy);
        }
    }
    passing
}
