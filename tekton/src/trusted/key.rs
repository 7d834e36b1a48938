//! The public keys of a VerificationPolicy.

use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use webpki::{RawPublicKeyEntity, ring};

use super::policy::{Authority, KeyRef};

/// The encoded size of an RSA key with 4,096 bits.
const MAX_FAST_KEY_BYTES: usize = 550;

/// A public key that a VerificationPolicy accepts, and the signature algorithms for this key.
pub struct Key {
    der: SubjectPublicKeyInfoDer<'static>,
    algorithms: [&'static dyn SignatureVerificationAlgorithm; 4],
}

impl Key {
    /// Returns the public key of a signer in a VerificationPolicy, or an error message.
    pub fn from_authority(authority: &Authority) -> Result<Key, String> {
        let Authority { name, key } = authority;
        let KeyRef { secret_ref, data, kms, hash_algorithm } =
            key.as_ref().ok_or_else(|| format!("key is empty for authority {name:?}"))?;
        if !kms.is_empty() {
            return Err(format!(
                "failed to get verifier from kms: Tenon does not support {kms}; put the public key in `data` or in a Secret"
            ));
        }
        if let Some(secret) = secret_ref {
            return Err(format!(
                "failed to get verifier from secret: the files contain no Secret {:?} with exactly one value",
                secret.name
            ));
        }
        let algorithms = match hash_algorithm.to_lowercase().as_str() {
            "" | "sha256" => {
                [ring::ECDSA_P256_SHA256, ring::ECDSA_P384_SHA256, ring::RSA_PKCS1_2048_8192_SHA256]
            }
            "sha384" => {
                [ring::ECDSA_P256_SHA384, ring::ECDSA_P384_SHA384, ring::RSA_PKCS1_2048_8192_SHA384]
            }
            "sha512" => [ring::RSA_PKCS1_2048_8192_SHA512; 3],
            other => {
                return Err(format!(
                    "authority {name:?} contains an invalid hash algorithm: {other}; use sha256, sha384 or sha512"
                ));
            }
        };
        let wrong = |why: String| {
            format!(
                "failed to get verifier from data: failed to decode key of authority {name:?}: {why}"
            )
        };
        let der = SubjectPublicKeyInfoDer::from_pem_slice(data.as_bytes())
            .map_err(|error| wrong(format!("the key must start with BEGIN PUBLIC KEY: {error}")))?;
        RawPublicKeyEntity::try_from(&der).map_err(|error| wrong(error.to_string()))?;
        let [first, second, third] = algorithms;
        // Ed25519 does not depend on the configured hash algorithm.
        Ok(Key { der, algorithms: [first, second, third, ring::ED25519] })
    }

    /// Returns whether this is a P-384 key, or an RSA key with more than 4,096 bits. Checking a
    /// signature takes about ten times as long with these keys as with the others.
    pub fn is_slow(&self) -> bool {
        let p384 = ring::ECDSA_P384_SHA384.public_key_alg_id();
        self.der.len() > MAX_FAST_KEY_BYTES
            || self.der.windows(p384.len()).any(|bytes| bytes == &*p384)
    }

    /// Returns true if the signature of `message` was created with this key.
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        let Ok(key) = RawPublicKeyEntity::try_from(&self.der) else { return false };
        self.algorithms.iter().any(|it| key.verify_signature(*it, message, signature).is_ok())
    }
}
