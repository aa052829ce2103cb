//! `-auth-token jwt`: signed tokens with the claims of etcd, which the operator can also create.

mod es512;
mod signatures;

use crate::text::user_input;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation};
use openssl::bn::BigNumContext;
use openssl::ec::{EcKey, PointConversionForm};
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private, Public};
use openssl::rsa::Rsa;
use openssl::x509::X509;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// As in etcd.
const DEFAULT_TTL: Duration = Duration::from_secs(300);

const METHODS: &str = "sign-method must be RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512, EdDSA, HS256, HS384 or HS512";

/// The keys that sign and verify tokens.
pub struct Jwt {
    keys: Keys,
    pub(super) ttl: Duration,
}

/// `private` is `None` if only others sign tokens.
enum Keys {
    Library { private: Option<EncodingKey>, public: DecodingKey, validation: Box<Validation> },
    Es512 { private: Option<EcKey<Private>>, public: EcKey<Public> },
}

impl fmt::Debug for Jwt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Jwt").field("ttl", &self.ttl).finish_non_exhaustive()
    }
}

/// What a valid token says.
#[derive(Deserialize)]
pub(super) struct Claims {
    pub(super) username: String,
    /// The revision of the users, as `AuthStatus` reports it.
    pub(super) revision: f64,
}

impl Jwt {
    /// Reads the options after `jwt,`, and the files that they name.
    pub(crate) fn load(options: &str) -> Result<Self, String> {
        let options: BTreeMap<&str, &str> =
            options.split(',').filter_map(|option| option.split_once('=')).collect();
        let option = |name| options.get(name).copied().filter(|value| !value.is_empty());
        let read = |name| {
            let read = |path| std::fs::read(path).map_err(|error| format!("cannot read {path}: {error}"));
            option(name).map(read).transpose()
        };
        let ttl = option("ttl")
            .map_or(Ok(DEFAULT_TTL), user_input::duration)
            .map_err(|cause| format!("ttl: {cause}"))?;
        let (private, public) = (read("priv-key")?, read("pub-key")?);
        let signs = private.is_some();
        let keys = match option("sign-method").unwrap_or_default() {
            "ES512" => es512_keys(private, public)?,
            name => {
                let algorithm: Algorithm = name.parse().map_err(|_| METHODS)?;
                let (private, public) = keys(algorithm, private, public)?;
                let mut validation = Box::new(Validation::new(algorithm));
                validation.required_spec_claims.clear();
                (validation.leeway, validation.validate_nbf, validation.validate_aud) = (0, true, false);
                signatures::install();
                Keys::Library { private, public, validation }
            }
        };
        let jwt = Self { keys, ttl };
        let probe = jwt.encode(&json!({"username": "", "revision": 0}));
        if signs && probe.is_none_or(|token| jwt.verify(token.as_bytes()).is_none()) {
            return Err(
                "the keys must fit each other and sign-method, and RSA needs 2048 to 4096 bits".to_owned()
            );
        }
        Ok(jwt)
    }

    /// Returns a token, or `None` without a private key.
    pub(super) fn sign(&self, user: &str, auth_revision: u64) -> Option<String> {
        let exp = jsonwebtoken::get_current_timestamp().saturating_add(self.ttl.as_secs());
        self.encode(&json!({"username": user, "revision": auth_revision, "exp": exp}))
    }

    fn encode(&self, claims: &serde_json::Value) -> Option<String> {
        match &self.keys {
            Keys::Library { private, validation, .. } => {
                jsonwebtoken::encode(&Header::new(validation.algorithms[0]), claims, private.as_ref()?).ok()
            }
            Keys::Es512 { private, .. } => es512::encode(claims, private.as_ref()?),
        }
    }

    /// Returns the claims if the signature is right and the token has not expired.
    pub(super) fn verify(&self, token: &[u8]) -> Option<Claims> {
        match &self.keys {
            Keys::Library { public, validation, .. } => {
                jsonwebtoken::decode(token, public, validation).ok().map(|token| token.claims)
            }
            Keys::Es512 { public, .. } => serde_json::from_value(es512::decode(token, public)?).ok(),
        }
    }
}

/// Converts the files to the forms that [`signatures`] needs.
fn keys(
    algorithm: Algorithm,
    private: Option<Vec<u8>>,
    public: Option<Vec<u8>>,
) -> Result<(Option<EncodingKey>, DecodingKey), String> {
    let families = [AlgorithmFamily::Rsa, AlgorithmFamily::Ec, AlgorithmFamily::Ed];
    let Some(family) = families.into_iter().find(|family| family.algorithms().contains(&algorithm)) else {
        let secret = private.unwrap_or_default();
        let keys = EncodingKey::from_secret(&secret).ok().zip(DecodingKey::from_secret(&secret).ok());
        let (encoding, decoding) = keys.ok_or("priv-key is missing")?;
        return Ok((Some(encoding), decoding));
    };
    let (private, public) = read_pem(private, public)?;
    let public = decoding_key(family, &public).map_err(invalid)?;
    let private = private.map(|key| key.private_key_to_pkcs8()).transpose().map_err(invalid)?;
    let private = private.map(|der| match family {
        AlgorithmFamily::Rsa => EncodingKey::from_rsa_der(&der),
        AlgorithmFamily::Ec => EncodingKey::from_ec_der(&der),
        _ => EncodingKey::from_ed_der(&der),
    });
    Ok((private, public))
}

fn es512_keys(private: Option<Vec<u8>>, public: Option<Vec<u8>>) -> Result<Keys, String> {
    let (private, public) = read_pem(private, public)?;
    let public = public.ec_key().ok().filter(|key| key.group().curve_name() == Some(Nid::SECP521R1));
    let public = public.ok_or("ES512 needs keys with the curve P-521")?;
    Ok(Keys::Es512 { private: private.map(|key| key.ec_key()).transpose().map_err(invalid)?, public })
}

fn invalid(_: ErrorStack) -> &'static str {
    "priv-key and pub-key must be unencrypted keys in PEM that fit sign-method"
}

fn read_pem(
    private: Option<Vec<u8>>,
    public: Option<Vec<u8>>,
) -> Result<(Option<PKey<Private>>, PKey<Public>), String> {
    // Without a passphrase, OpenSSL would ask for one at the terminal.
    let private =
        private.map(|pem| PKey::private_key_from_pem_passphrase(&pem, b"")).transpose().map_err(invalid)?;
    let public = match (public, &private) {
        (Some(pem), _) => public_key(&pem),
        (None, Some(private)) => private.public_key_to_der().and_then(|der| PKey::public_key_from_der(&der)),
        (None, None) => return Err("priv-key or pub-key is missing".to_owned()),
    };
    Ok((private, public.map_err(invalid)?))
}

/// Accepts a certificate too, as etcd does.
fn public_key(pem: &[u8]) -> Result<PKey<Public>, ErrorStack> {
    X509::from_pem(pem)
        .and_then(|certificate| certificate.public_key())
        .or_else(|_| PKey::public_key_from_pem_passphrase(pem, b""))
        .or_else(|_| Rsa::public_key_from_pem_pkcs1(pem).and_then(PKey::from_rsa))
}

fn decoding_key(family: AlgorithmFamily, key: &PKey<Public>) -> Result<DecodingKey, ErrorStack> {
    Ok(match family {
        AlgorithmFamily::Rsa => DecodingKey::from_rsa_der(&key.rsa()?.public_key_to_der_pkcs1()?),
        AlgorithmFamily::Ec => {
            let (key, mut context) = (key.ec_key()?, BigNumContext::new()?);
            let form = PointConversionForm::UNCOMPRESSED;
            DecodingKey::from_ec_der(&key.public_key().to_bytes(key.group(), form, &mut context)?)
        }
        _ => DecodingKey::from_ed_der(&key.raw_public_key()?),
    })
}
