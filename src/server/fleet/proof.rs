//! The messages with which a machine joins on the peer port, and proves that it knows the discovery token.
//!
//! ```text
//!  machine                                           member
//!     GET /join  ------------------------------------>
//!                <------------------------------------  a challenge, valid for a minute
//!     POST /join: request with the challenge, proof ->
//!                <------------------------------------  answer, proof
//! ```
//!
//! A proof is an HMAC with the token as its key, so the token itself is never sent. The proof of an answer
//! also covers the proof of its request. So a host without the token can neither join, nor lure a machine
//! into another cluster. A repeated request changes nothing, because the machine chooses its id.

use crate::discovery::DiscoveryService;
use crate::replica::MemberInfo;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) const PATH: &str = "/join";

/// The header with the proof of a request or of an answer.
pub(crate) const PROOF_HEADER: &str = "quorate-proof";

/// The question of a machine that has no data, or that may have been dropped.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub challenge: String,
    /// Random, so that an earlier answer does not fit.
    pub nonce: u64,
    /// The id of the cluster, if the machine knows it.
    pub cluster: Option<u64>,
    pub id: u64,
    /// The data directory of the machine; 0 if it has none.
    pub incarnation: u64,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub command_version: u32,
    pub declines_vote: bool,
    /// If not, the machine only takes a place that waits for it.
    pub may_be_standby: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JoinAnswer {
    pub cluster: u64,
    /// Whether self-healing is on, as far as the member knows.
    pub heals: bool,
    pub members: Vec<AnsweredMember>,
    pub verdict: Verdict,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AnsweredMember {
    pub id: u64,
    pub name: String,
    pub peer_urls: Vec<String>,
    /// Empty if the member stops.
    pub client_urls: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    /// The cluster lists the machine with this id.
    Admitted { id: u64 },
    /// The cluster has no place. The machine may ask again after this time.
    Full { sync_interval_ms: u64 },
    /// This member cannot decide now.
    Wait { reason: String },
    /// The cluster has users, and the token alone is not enough.
    NotCertified,
    /// The cluster lists this member with another data directory, and only an operator may replace it.
    Replaced { id: u64 },
    /// An operator must change something first.
    Refused { reason: String },
}

impl JoinAnswer {
    pub(crate) fn member_infos(&self) -> BTreeMap<u64, MemberInfo> {
        let info = |member: &AnsweredMember| {
            let AnsweredMember { id, name, peer_urls, client_urls } = member.clone();
            (id, MemberInfo { name, peer_urls, client_urls, ..MemberInfo::default() })
        };
        self.members.iter().map(info).collect()
    }

    pub(crate) fn peer_urls(&self) -> Vec<String> {
        self.members.iter().flat_map(|member| member.peer_urls.clone()).collect()
    }
}

/// What a proof covers.
#[derive(Clone, Copy)]
pub(crate) enum Proved<'a> {
    /// The time at which a member has made a challenge.
    Challenge(&'a str),
    Request(&'a [u8]),
    Answer {
        request_proof: &'a str,
        body: &'a [u8],
    },
}

impl Proved<'_> {
    fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::Challenge(time) => [b"quorate challenge\n", time.as_bytes()].concat(),
            Self::Request(body) => [b"quorate join request\n", body].concat(),
            Self::Answer { request_proof, body } => {
                [b"quorate join answer\n", request_proof.as_bytes(), b"\n", body].concat()
            }
        }
    }
}

/// The key of the proofs.
#[derive(Clone)]
pub(crate) struct Secret(hmac::Key);

impl Secret {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    pub(crate) fn of(service: &DiscoveryService) -> Self {
        Self::new(service.secret().as_bytes())
    }

    pub(crate) fn prove(&self, proved: Proved) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&self.0, &proved.to_bytes()))
    }

    pub(crate) fn accepts(&self, proved: Proved, proof: &str) -> bool {
        let tag = BASE64_URL_SAFE_NO_PAD.decode(proof);
        tag.is_ok_and(|tag| hmac::verify(&self.0, &proved.to_bytes(), &tag).is_ok())
    }
}

#[cfg(test)]
#[test]
fn a_proof_fits_one_token_and_one_message() {
    let secret = |url: &str| Secret::of(&DiscoveryService::at_url(url, &crate::tls::TlsFiles::default()));
    let proof = secret("http://a:4001/token").prove(Proved::Request(b"body"));
    assert!(secret("https://b/v2/keys/_etcd/registry/token/").accepts(Proved::Request(b"body"), &proof));
    assert!(!secret("http://a:4001/other").accepts(Proved::Request(b"body"), &proof));

    let secret = secret("http://a:4001/token");
    assert!(!secret.accepts(Proved::Request(b"other"), &proof));
    assert!(!secret.accepts(Proved::Answer { request_proof: "", body: b"body" }, &proof));
    assert!(!secret.accepts(Proved::Request(b"body"), ""));
}
