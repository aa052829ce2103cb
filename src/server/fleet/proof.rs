//! How a machine and a member prove to each other that they know the discovery token.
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
//! into another cluster.
//!
//! With a list, the key is `-initial-cluster-token`. It only tells clusters apart: TLS has proved the secret.

use crate::discovery::DiscoveryService;
use crate::server::config::Config;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::hmac;

pub(crate) const PATH: &str = "/join";

/// The status with which a machine says that it has no cluster. The body describes it as a
/// [`Founder`](super::founder::Founder).
pub(crate) const NO_CLUSTER: StatusCode = StatusCode::CONFLICT;

/// The header with the proof of a request or of an answer.
pub(crate) const PROOF_HEADER: &str = "quorate-proof";

/// The header with which a leader tells an empty machine of its list where it runs.
pub(crate) const CALLER_HEADER: &str = "quorate-caller";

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
pub(crate) struct ProofKey(hmac::Key);

impl ProofKey {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    /// `None` if the machine cannot join by itself.
    pub(crate) fn of_machine(config: &Config) -> Option<Self> {
        let of_list =
            || config.has_list_for_token().then(|| Self::new(config.initial_cluster_token.as_bytes()));
        config.discovery_service().as_ref().map(Self::of).or_else(of_list)
    }

    fn of(service: &DiscoveryService) -> Self {
        Self::new(service.bare_token().as_bytes())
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
    let key = |url: &str| ProofKey::of(&DiscoveryService::at_url(url, &crate::tls::TlsFiles::default()));
    let proof = key("http://a:4001/token").prove(Proved::Request(b"body"));
    assert!(key("https://b/v2/keys/_etcd/registry/token/").accepts(Proved::Request(b"body"), &proof));
    assert!(!key("http://a:4001/other").accepts(Proved::Request(b"body"), &proof));

    let key = key("http://a:4001/token");
    assert!(!key.accepts(Proved::Request(b"other"), &proof));
    assert!(!key.accepts(Proved::Answer { request_proof: "", body: b"body" }, &proof));
    assert!(!key.accepts(Proved::Request(b"body"), ""));
}
