//! The private keys that sign ID tokens.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256,
    RsaKeyPair, RsaPublicKeyComponents,
};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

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

enum ParsedKey {
    Ecdsa(Box<EcdsaKeyPair>),
    Rsa(Box<RsaKeyPair>),
}

impl ParsedKey {
    fn from_der(der: &[u8]) -> Result<ParsedKey, Error> {
        if let Ok(pair) = EcdsaKeyPair::from_pkcs8(&P256, der, &SystemRandom::new()) {
            return Ok(ParsedKey::Ecdsa(Box::new(pair)));
        }
        let pair = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der));
        pair.map(|pair| ParsedKey::Rsa(Box::new(pair))).map_err(|_| Error::InvalidKey)
    }

    /// Returns the required fields of the public JSON Web Key, in the alphabetical order that the
    /// thumbprint requires.
    fn public_fields(&self) -> (Algorithm, Value) {
        match self {
            ParsedKey::Ecdsa(pair) => {
                // The public key consists of a format byte and two coordinates of 32 bytes each.
                let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
                let (x, y) = (BASE64.encode(x), BASE64.encode(y));
                (Algorithm::Es256, json!({"crv": "P-256", "kty": "EC", "x": x, "y": y}))
            }
            ParsedKey::Rsa(pair) => {
                let parts = RsaPublicKeyComponents::<Vec<u8>>::from(pair.public());
                let (e, n) = (BASE64.encode(parts.e), BASE64.encode(parts.n));
                (Algorithm::Rs256, json!({"e": e, "kty": "RSA", "n": n}))
            }
        }
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, ring::error::Unspecified> {
        let random = SystemRandom::new();
        match self {
            ParsedKey::Ecdsa(pair) => Ok(pair.sign(&random, message)?.as_ref().to_vec()),
            ParsedKey::Rsa(pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature)?;
                Ok(signature)
            }
        }
    }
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
        let key = ParsedKey::from_der(der)?;
        // Some inconsistent RSA keys can be parsed, and only fail when they sign.
        key.sign(b"test").map_err(|_| Error::InvalidKey)?;
        let (algorithm, mut public) = key.public_fields();
        let id = BASE64.encode(digest(&SHA256, public.to_string().as_bytes()));
        public["kid"] = id.clone().into();
        public["alg"] = algorithm.name().into();
        public["use"] = "sig".into();
        Ok(SigningKey { id, algorithm, signs_from: 0, public, private: BASE64.encode(der) })
    }

    /// Creates a signed JSON Web Token with the given claims.
    pub(crate) fn sign(&self, claims: &Value) -> Result<String, Error> {
        let der = BASE64.decode(&self.private).map_err(|_| Error::InvalidKey)?;
        let header = json!({"alg": self.algorithm.name(), "kid": self.id, "typ": "JWT"});
        let content = [&header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = ParsedKey::from_der(&der)?.sign(content.as_bytes());
        Ok(format!("{content}.{}", BASE64.encode(signature.map_err(|_| Error::Cryptography)?)))
    }
}
