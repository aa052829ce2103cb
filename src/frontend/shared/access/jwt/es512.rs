//! Tokens with `sign-method=ES512`. `jsonwebtoken` and `ring` lack its curve P-521, so OpenSSL signs them.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openssl::bn::BigNum;
use openssl::ec::EcKey;
use openssl::ecdsa::EcdsaSig;
use openssl::pkey::{Private, Public};
use openssl::sha::sha512;
use serde_json::Value;

/// Size of each of the two numbers in a signature, in bytes.
const NUMBER_BYTES: u8 = 66;

pub(super) fn encode(claims: &Value, key: &EcKey<Private>) -> Option<String> {
    let parts = [r#"{"alg":"ES512","typ":"JWT"}"#, &claims.to_string()];
    let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = EcdsaSig::sign(&sha512(message.as_bytes()), key).ok()?;
    let [r, s] = [signature.r(), signature.s()].map(|number| number.to_vec_padded(NUMBER_BYTES.into()).ok());
    Some(format!("{message}.{}", URL_SAFE_NO_PAD.encode([r?, s?].concat())))
}

/// Returns the claims if the signature is right, and the token is valid now.
pub(super) fn decode(token: &[u8], key: &EcKey<Public>) -> Option<Value> {
    let (message, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    let (r, s) = signature.split_at_checked(NUMBER_BYTES.into()).filter(|(r, s)| r.len() == s.len())?;
    let signature =
        EcdsaSig::from_private_components(BigNum::from_slice(r).ok()?, BigNum::from_slice(s).ok()?).ok()?;
    signature.verify(&sha512(message.as_bytes()), key).ok()?.then_some(())?;

    let json = |part: &str| serde_json::from_slice::<Value>(&URL_SAFE_NO_PAD.decode(part).ok()?).ok();
    let (header, claims) = message.split_once('.')?;
    let (header, claims, now) = (json(header)?, json(claims)?, jsonwebtoken::get_current_timestamp() as f64);
    let time = |name| claims.get(name).map_or(Some(now), Value::as_f64);
    let is_valid = header["alg"] == "ES512" && (time("nbf")?..=time("exp")?).contains(&now);
    is_valid.then_some(claims)
}
