//! Lets `jsonwebtoken` sign and verify with `ring`. Its own choices would add another library for
//! cryptography to the program.

use jsonwebtoken::Algorithm::{
    self, ES256, ES384, EdDSA, HS256, HS384, HS512, PS256, PS384, PS512, RS256, RS384, RS512,
};
use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::signature::{Error, Signer, Verifier};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{self as schemes, EcdsaKeyPair, Ed25519KeyPair, RsaKeyPair, UnparsedPublicKey};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |algorithm, key| Ok(Box::new(Key(*algorithm, key.as_bytes().to_vec()))),
    verifier_factory: |algorithm, key| Ok(Box::new(Key(*algorithm, key.try_get_as_bytes()?.to_vec()))),
    key_utils: KeyUtils::new_unimplemented(),
};

pub(super) fn install() {
    _ = PROVIDER.install_default(); // fails the second time
}

/// A secret, a private key in PKCS #8, or a public key in the form of `ring`.
struct Key(Algorithm, Vec<u8>);

impl Key {
    fn hmac(&self, algorithm: hmac::Algorithm) -> hmac::Key {
        hmac::Key::new(algorithm, &self.1)
    }

    fn signature(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        let hmac = |algorithm| Some(hmac::sign(&self.hmac(algorithm), message).as_ref().to_vec());
        let rsa = |padding: &'static dyn schemes::RsaEncoding| {
            let key = RsaKeyPair::from_pkcs8(&self.1).ok()?;
            let mut signature = vec![0; key.public().modulus_len()];
            key.sign(padding, &random, message, &mut signature).ok().map(|()| signature)
        };
        let ecdsa = |scheme| {
            let key = EcdsaKeyPair::from_pkcs8(scheme, &self.1, &random).ok()?;
            Some(key.sign(&random, message).ok()?.as_ref().to_vec())
        };
        match self.0 {
            HS256 => hmac(hmac::HMAC_SHA256),
            HS384 => hmac(hmac::HMAC_SHA384),
            HS512 => hmac(hmac::HMAC_SHA512),
            RS256 => rsa(&schemes::RSA_PKCS1_SHA256),
            RS384 => rsa(&schemes::RSA_PKCS1_SHA384),
            RS512 => rsa(&schemes::RSA_PKCS1_SHA512),
            PS256 => rsa(&schemes::RSA_PSS_SHA256),
            PS384 => rsa(&schemes::RSA_PSS_SHA384),
            PS512 => rsa(&schemes::RSA_PSS_SHA512),
            ES256 => ecdsa(&schemes::ECDSA_P256_SHA256_FIXED_SIGNING),
            ES384 => ecdsa(&schemes::ECDSA_P384_SHA384_FIXED_SIGNING),
            EdDSA => Some(
                Ed25519KeyPair::from_pkcs8_maybe_unchecked(&self.1).ok()?.sign(message).as_ref().to_vec(),
            ),
            _ => None,
        }
    }
}

impl Signer<Vec<u8>> for Key {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.signature(message).ok_or_else(Error::new)
    }
}

impl Verifier<Vec<u8>> for Key {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), Error> {
        let hmac = |algorithm| hmac::verify(&self.hmac(algorithm), message, signature);
        let public = |scheme: &'static dyn schemes::VerificationAlgorithm| {
            UnparsedPublicKey::new(scheme, &self.1).verify(message, signature)
        };
        let verified = match self.0 {
            HS256 => hmac(hmac::HMAC_SHA256),
            HS384 => hmac(hmac::HMAC_SHA384),
            HS512 => hmac(hmac::HMAC_SHA512),
            RS256 => public(&schemes::RSA_PKCS1_2048_8192_SHA256),
            RS384 => public(&schemes::RSA_PKCS1_2048_8192_SHA384),
            RS512 => public(&schemes::RSA_PKCS1_2048_8192_SHA512),
            PS256 => public(&schemes::RSA_PSS_2048_8192_SHA256),
            PS384 => public(&schemes::RSA_PSS_2048_8192_SHA384),
            PS512 => public(&schemes::RSA_PSS_2048_8192_SHA512),
            ES256 => public(&schemes::ECDSA_P256_SHA256_FIXED),
            ES384 => public(&schemes::ECDSA_P384_SHA384_FIXED),
            EdDSA => public(&schemes::ED25519),
            _ => return Err(Error::new()),
        };
        verified.map_err(|_| Error::new())
    }
}

impl JwtSigner for Key {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl JwtVerifier for Key {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}
