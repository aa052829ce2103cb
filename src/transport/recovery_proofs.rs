//! Signs and checks the proofs of recoveries. `replica::participation::recovery_proofs` says what they are for.

use bytes::Bytes;
use prost::Message as _;

use super::keys::{MemberKey, Purpose, signer};
use crate::proto::peer::{RECOVERIES_MAX, Recoveries, RecoveryProof, Report};

/// Adds a proof of each recovery that this member has made itself.
///
/// It signs anew for each report, so that a copy of the data directory names its own address. A cloned machine
/// may still advertise the original's URLs, but machines can join it only when its member list has its real ones.
pub(super) fn sign_own(report: &mut Report, key: &MemberKey, member: u64, advertised: &[String]) {
    let Some(recoveries) = &mut report.recoveries else { return };
    let own = report.membership.iter().flat_map(|it| &it.members).filter(|it| it.id == member);
    let urls: Vec<_> =
        own.flat_map(|it| &it.peer_urls).filter(|url| advertised.contains(url)).cloned().collect();
    if !urls.is_empty() {
        sign(recoveries, key, member, &urls);
    }
}

pub(super) fn sign(recoveries: &mut Recoveries, key: &MemberKey, member: u64, peer_urls: &[String]) {
    for recovery in &recoveries.own {
        let mut proof = RecoveryProof {
            recovery: Some(recovery.clone()),
            member,
            incarnation: key.fingerprint(),
            peer_urls: peer_urls.to_vec(),
            public_key: key.public().to_vec().into(),
            signature: Bytes::new(),
        };
        proof.signature = key.sign(Purpose::Recovery, &proof.encode_to_vec()).into();
        if !recoveries.proofs.contains(&proof) {
            recoveries.proofs.push(proof);
        }
    }
}

/// Drops the proofs that the key of their incarnation has not signed.
pub(super) fn drop_invalid(recoveries: &mut Recoveries) {
    recoveries.proofs.truncate(2 * RECOVERIES_MAX);
    recoveries.proofs.retain(|proof| {
        let content = RecoveryProof { signature: Bytes::new(), ..proof.clone() }.encode_to_vec();
        signer(Purpose::Recovery, &proof.public_key, &content, &proof.signature) == Some(proof.incarnation)
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::peer::Recovery;

    fn signed_with(seed: u8) -> Recoveries {
        let recovery = Recovery { id: 7, abandoned: vec![1, 2], invites: true, ..Recovery::default() };
        let mut recoveries = Recoveries { own: vec![recovery], ..Recoveries::default() };
        sign(&mut recoveries, &MemberKey::new(&[seed; 32]), 4, &["http://a:7001".to_owned()]);
        recoveries
    }

    #[test]
    fn only_an_unchanged_proof_is_valid() {
        let [proof, by_other] = [1, 2].map(|seed| signed_with(seed).proofs.remove(0));
        let mut impostor =
            RecoveryProof { incarnation: proof.incarnation, signature: Bytes::new(), ..by_other };
        impostor.signature =
            MemberKey::new(&[2; 32]).sign(Purpose::Recovery, &impostor.encode_to_vec()).into();
        let proofs = vec![
            RecoveryProof { member: 5, ..proof.clone() },
            RecoveryProof { peer_urls: vec!["http://b:7001".to_owned()], ..proof.clone() },
            RecoveryProof { recovery: Some(Recovery::default()), ..proof.clone() },
            RecoveryProof::default(),
            impostor,
            proof.clone(),
        ];
        let mut recoveries = Recoveries { proofs, ..Recoveries::default() };
        drop_invalid(&mut recoveries);
        assert_eq!(recoveries.proofs, [proof]);
    }

    /// Members keep proofs on their disks, and nobody can sign one again after its member is gone.
    #[test]
    fn a_note_of_0_8_0_stays_valid() {
        use base64::Engine as _;
        const NOTE: &str = "\
            Ch0JBwAAAAAAAAAiEAEAAAAAAAAAAgAAAAAAAAAoARqkAQodCQcAAAAAAAAAIhABAAAAAAAAAAIAAAAAAAAAKAERBA\
            AAAAAAAAAZ/PxZvZgPdTQiDWh0dHA6Ly9hOjcwMDEqIIqI4910CfGV/VLbLTy6XXLKZwm/HZQSG/N0iAG0D29cMkAT\
            TARVvbZ74yhOPjv/xOH/q3tVpj8Eq75OmoTynNpzt6p8kgAd1LKLZwCApOcTes3v/L2o3Ep5UhoekmwBDnIF";
        let note = base64::prelude::BASE64_STANDARD.decode(NOTE).unwrap();
        let mut recoveries = Recoveries::decode(&note[..]).unwrap();
        drop_invalid(&mut recoveries);
        assert_eq!(recoveries, signed_with(1));
    }
}
