//! Decides whether a report proves a recovery.
//!
//! The recovered member S signs each of its recoveries together with its peer URLs. The members that join it keep
//! that *proof*, and pass it on to later ones, so it outlives S. An old member trusts it only if it lists S with
//! this key and one of these URLs. A host without the key cannot make a proof, and that of a copy has other URLs.
//!
//! The transport checks the signatures. It also drops the proofs from an address that is neither in the member
//! list nor in the settings: a copy can register at the discovery token, so the addresses there do not count.

use crate::proto::peer::{Recovery, RecoveryProof, Report};
use crate::replica::node::RaftNode;

/// A recovery that has left this member behind.
#[derive(Clone, Debug)]
pub(crate) struct LaterRecovery {
    /// The id of the recovered member.
    pub(crate) member: u64,
    pub(super) recovery: Recovery,
    /// The report that shows it.
    pub(super) report: Report,
}

impl LaterRecovery {
    /// Whether two members were recovered independently of each other.
    pub(super) fn rivals(&self, other: &Self) -> bool {
        self.recovery.id != other.recovery.id
            && is_before(&self.report, &other.recovery)
            && is_before(&other.report, &self.recovery)
    }
}

/// Whether a state is from before a recovery. Each later one has removed all members that the recovery abandoned.
pub(super) fn precedes(recovery: &Recovery, is_removed: impl Fn(&u64) -> bool) -> bool {
    !recovery.abandoned.iter().all(is_removed)
}

/// The same for the state behind a report.
pub(super) fn is_before(report: &Report, recovery: &Recovery) -> bool {
    precedes(recovery, |id| report.membership.as_ref().is_some_and(|it| it.removed.contains(id)))
}

/// The proofs of a member that has the recovered state, or is empty and waits for it.
pub(super) fn proofs_in(report: &Report) -> impl Iterator<Item = (&RecoveryProof, &Recovery)> {
    let proofs = report.recoveries.iter().flat_map(|recoveries| &recoveries.proofs);
    let proofs = proofs.filter_map(|proof| Some((proof, proof.recovery.as_ref()?)));
    proofs.filter(|(_, recovery)| report.last_index == 0 || !is_before(report, recovery))
}

/// Returns the first recovery in a report that has left this member behind.
pub(crate) fn later_recovery(node: &RaftNode, from: u64, report: &Report) -> Option<LaterRecovery> {
    // A member that was dropped before the recovery may return with its data, if that has nothing newer.
    if report.lists(node.id()) {
        return None;
    }
    // The connection has proved the key and the address of a listed member. A member without entries knows no
    // keys. It relies on the address, as it would for its first entries.
    let knows_sender = |recovery: &&Recovery| {
        node.state().incarnation_of(from) != 0
            || (node.has_empty_log() && node.is_member(from) && recovery.abandoned.contains(&node.id()))
    };
    let own = report.recoveries.iter().flat_map(|recoveries| &recoveries.own);
    let own = own.filter(knows_sender).map(|recovery| (from, recovery));
    let proved = proofs_in(report).filter(|(proof, _)| trusts(node, proof));
    let all = own.chain(proved.map(|(proof, recovery)| (proof.member, recovery)));
    let later = all.filter(|(_, recovery)| precedes(recovery, |id| node.state().removed.contains(id)));
    let (member, recovery) = later.min_by_key(|(_, recovery)| recovery.last_term)?;
    Some(LaterRecovery { member, recovery: recovery.clone(), report: report.clone() })
}

fn trusts(node: &RaftNode, proof: &RecoveryProof) -> bool {
    node.state().members.get(&proof.member).is_some_and(|info| {
        info.incarnation == proof.incarnation
            && info.peer_urls.iter().any(|url| proof.peer_urls.contains(url))
    })
}

#[cfg(test)]
#[test]
fn two_recoveries_are_rivals_only_if_neither_descends_from_the_other() {
    // Each recovery abandons one member, which has the id of the recovery.
    let later = |id: u64, removed: &[u64]| {
        let membership = crate::proto::state::Membership { removed: removed.to_vec(), ..Default::default() };
        let report = Report { membership: Some(membership), ..Report::default() };
        LaterRecovery {
            member: 9,
            recovery: Recovery { id, abandoned: vec![id], ..Recovery::default() },
            report,
        }
    };
    for (one, other, are_rivals) in [
        (later(1, &[1]), later(2, &[2]), true),
        (later(1, &[1]), later(2, &[1, 2]), false),
        // Empty members that wait for the data of the same recovery.
        (later(1, &[]), later(1, &[]), false),
    ] {
        assert_eq!([one.rivals(&other), other.rivals(&one)], [are_rivals; 2], "{one:?} {other:?}");
    }
}
