//! The private keys that sign ID tokens.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_jwt::{EncodingKey, Header};

use crate::Error;

/// The signature algorithm of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    /// ECDSA with the curve P-256 and SHA-256.
    Es256,
    /// RSA with PKCS #1 v1.5 padding and SHA-256.
    Rs256,
}

impl Algorithm {
    /// Returns the name of the algorithm in JSON Web Tokens.
    pub fn name(self) -> &'static str {
        match self {
            Algorithm::Es256 => "ES256",
            Algorithm::Rs256 => "RS256",
        }
    }

    /// Returns the arguments with which `tenon_jwt` uses a private key in DER format.
    fn with_key(self, der: &[u8]) -> (tenon_jwt::Algorithm, EncodingKey) {
        match self {
            Algorithm::Es256 => (tenon_jwt::Algorithm::ES256, EncodingKey::from_ec_der(der)),
            Algorithm::Rs256 => (tenon_jwt::Algorithm::RS256, EncodingKey::from_rsa_der(der)),
        }
    }
}

/// A private key that signs ID tokens. The type does not implement `Debug`, so that the key cannot
/// be logged by accident.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    /// The ID of the key, which is the thumbprint of its public key (RFC 7638).
    pub id: String,
    /// The signature algorithm.
    pub algorithm: Algorithm,
    /// The time from which the key signs tokens.
    pub signs_from: i64,
    /// The public key as a JSON Web Key.
    pub(crate) public: Value,
    /// The private key in DER format, encoded in base64.
    private: String,
}

impl SigningKey {
    /// Generates a random ES256 key.
    pub fn generate() -> Result<SigningKey, Error> {
        let der = EcdsaKeyPair::generate_pkcs8(&P256, &SystemRandom::new());
        SigningKey::from_der(der.map_err(|_| Error::Cryptography)?.as_ref())
    }

    /// Parses an RSA or P-256 private key in PEM format.
    pub fn from_pem(pem: &str) -> Result<SigningKey, Error> {
        let der = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| Error::InvalidKey)?;
        SigningKey::from_der(der.secret_der())
    }

    fn from_der(der: &[u8]) -> Result<SigningKey, Error> {
        let parse = |algorithm: Algorithm| {
            let (name, key) = algorithm.with_key(der);
            let (id, public) = tenon_jwt::describe_key(&key, name).ok()?;
            Some(SigningKey { id, algorithm, signs_from: 0, public, private: BASE64.encode(der) })
        };
        let key = parse(Algorithm::Es256).or_else(|| parse(Algorithm::Rs256));
        // Some inconsistent RSA keys can be parsed, and only fail when they sign.
        key.filter(|key| key.sign(&Value::Null).is_ok()).ok_or(Error::InvalidKey)
    }

    /// Creates a signed JSON Web Token with the given claims.
    pub(crate) fn sign(&self, claims: &Value) -> Result<String, Error> {
        let der = BASE64.decode(&self.private).map_err(|_| Error::InvalidKey)?;
        let (algorithm, key) = self.algorithm.with_key(&der);
        let header = Header { kid: Some(self.id.clone()), ..Header::new(algorithm) };
        tenon_jwt::sign(&header, claims, &key).map_err(|_| Error::Cryptography)
    }
}

#[cfg(test)]
mod tests {
    use ring::digest::{SHA256, digest};
    use serde_json::json;
    use tenon_jwt::DecodingKey;

    use super::*;

    #[test]
    fn the_published_key_has_its_thumbprint_as_id_and_verifies_tokens() {
        let key = SigningKey::generate().unwrap();
        let [x, y] = ["x", "y"].map(|name| key.public[name].as_str().unwrap());
        let required = json!({"crv": "P-256", "kty": "EC", "x": x, "y": y});
        assert_eq!(key.id, BASE64.encode(digest(&SHA256, required.to_string().as_bytes())));
        assert_eq!(
            key.public,
            json!({"alg": "ES256", "crv": "P-256", "kid": key.id, "kty": "EC", "use": "sig", "x": x, "y": y})
        );

        let token = key.sign(&json!({"sub": "a"})).unwrap();
        let header = tenon_jwt::decode_header(&token).unwrap();
        assert_eq!(header.kid.as_ref(), Some(&key.id));
        let public = DecodingKey::from_ec_components(x, y).unwrap();
        assert_eq!(tenon_jwt::verify_signature(&token, &public, header.alg).unwrap()["sub"], "a");
    }
}
