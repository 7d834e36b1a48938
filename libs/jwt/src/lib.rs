//! Signs and verifies JSON Web Tokens with the crate `jsonwebtoken`, and with the cryptography of
//! `ring`.
//!
//! The providers that `jsonwebtoken` includes would add a second cryptography library to Tenon. Its
//! functions panic without a provider, so other crates use it only through this one.

#![forbid(unsafe_code)]

mod provider;

use jsonwebtoken::Validation;
use jsonwebtoken::errors::Result;
pub use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::{Jwk, PublicKeyUse, ThumbprintHash};
pub use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, decode_header};
use serde_json::{Map, Value};

/// Creates a token that is signed with ES256 or RS256.
pub fn sign(header: &Header, claims: &Value, key: &EncodingKey) -> Result<String> {
    provider::install();
    jsonwebtoken::encode(header, claims, key)
}

/// Verifies the signature of a token, and returns its claims. The caller must check all claims,
/// including the time of expiry.
pub fn verify_signature(
    token: &str,
    key: &DecodingKey,
    algorithm: Algorithm,
) -> Result<Map<String, Value>> {
    provider::install();
    let mut validation = Validation::new(algorithm);
    validation.required_spec_claims.clear();
    validation.validate_exp = false;
    validation.validate_aud = false;
    Ok(jsonwebtoken::decode(token, key, &validation)?.claims)
}

/// Returns the ID of a private key, which is its thumbprint (RFC 7638), and its public JSON Web Key.
pub fn describe_key(key: &EncodingKey, algorithm: Algorithm) -> Result<(String, Value)> {
    provider::install();
    let mut public = Jwk::from_encoding_key(key, algorithm)?;
    let id = public.thumbprint(ThumbprintHash::SHA256)?;
    public.common.key_id = Some(id.clone());
    public.common.public_key_use = Some(PublicKeyUse::Signature);
    Ok((id, serde_json::to_value(public)?))
}
