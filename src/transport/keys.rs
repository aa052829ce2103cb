//! The keys of a member. The documentation of the transport says what they protect.

use std::fmt;
use std::sync::Arc;

use prost::Message as _;
use ring::digest::{SHA256, digest};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};

use crate::proto::peer::{IdentifyResponse, Identity};

/// Random bytes that a member signs to prove that it has its key now.
pub(super) type Challenge = [u8; 16];

/// What a signature is for. It is not valid for another purpose.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Identify,
    Call,
    Recovery,
}

impl Purpose {
    fn message(self, content: &[u8]) -> Vec<u8> {
        let prefix: &[u8] = match self {
            Self::Identify => b"quorate identify\n",
            Self::Call => b"quorate call\n",
            Self::Recovery => b"quorate recovery\n",
        };
        [prefix, content].concat()
    }
}

/// A private key of a member (Ed25519): that of its data directory, or that of its process.
#[derive(Clone)]
pub struct MemberKey(Arc<Ed25519KeyPair>);

impl MemberKey {
    /// Computes the key from its random seed.
    pub fn new(seed: &[u8; 32]) -> Self {
        Self(Arc::new(Ed25519KeyPair::from_seed_unchecked(seed).expect("each seed of 32 bytes is valid")))
    }

    /// Creates a key for this process.
    pub fn random() -> Self {
        Self::new(&rand::random())
    }

    /// The fingerprint of the public key; never 0. Members record that of the data directory as the
    /// incarnation. That of the process is the ID of the process.
    pub fn fingerprint(&self) -> u64 {
        fingerprint(self.public())
    }

    pub(super) fn public(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    pub(super) fn sign(&self, purpose: Purpose, content: &[u8]) -> Vec<u8> {
        self.0.sign(&purpose.message(content)).as_ref().to_vec()
    }

    /// Signs the answer to `Identify`.
    pub fn sign_identity(&self, identity: &Identity) -> IdentifyResponse {
        let identity = identity.encode_to_vec();
        let signature = self.sign(Purpose::Identify, &identity).into();
        IdentifyResponse { identity: identity.into(), public_key: self.public().to_vec().into(), signature }
    }
}

impl fmt::Debug for MemberKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "MemberKey({:x})", self.fingerprint())
    }
}

/// Returns the fingerprint of the key that a signature belongs to, or `None` if the signature is wrong.
pub(super) fn signer(purpose: Purpose, public_key: &[u8], content: &[u8], signature: &[u8]) -> Option<u64> {
    let key = UnparsedPublicKey::new(&ED25519, public_key);
    key.verify(&purpose.message(content), signature).ok().map(|()| fingerprint(public_key))
}

/// The first 8 bytes of the SHA-256. To find another key with the same fingerprint takes 2^64 attempts.
fn fingerprint(public_key: &[u8]) -> u64 {
    let hash = digest(&SHA256, public_key);
    hash.as_ref().iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_valid_for_one_key_purpose_and_content() {
        let (key, other) = (MemberKey::new(&[1; 32]), MemberKey::new(&[2; 32]));
        let signature = key.sign(Purpose::Call, b"content");
        let signed_by =
            |purpose, key: &MemberKey, content| signer(purpose, key.public(), content, &signature);
        assert_eq!(signed_by(Purpose::Call, &key, b"content"), Some(key.fingerprint()));
        assert_eq!(signed_by(Purpose::Identify, &key, b"content"), None);
        assert_eq!(signed_by(Purpose::Call, &key, b"other"), None);
        assert_eq!(signed_by(Purpose::Call, &other, b"content"), None);
        assert_eq!(signer(Purpose::Call, b"", b"content", &signature), None);
        assert_eq!(signer(Purpose::Call, key.public(), b"content", b""), None);
        assert_ne!(key.fingerprint(), other.fingerprint());
        assert!(!format!("{key:?}").contains("1, 1"), "the seed is not printed");
    }
}
