//! The cryptography provider that connects `jsonwebtoken` to `ring`. It has no algorithms with
//! shared secrets.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::jwk::{EllipticCurve, ThumbprintHash};
use jsonwebtoken::signature::{Error as SignatureError, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, KeyPair as _, RsaKeyPair, RsaPublicKeyComponents, UnparsedPublicKey,
    VerificationAlgorithm,
};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |algorithm, key| {
        Ok(Box::new(match algorithm {
            Algorithm::ES256 => PrivateKey::Es256(parse_p256_key(key.as_bytes())?),
            Algorithm::RS256 => PrivateKey::Rs256(parse_rsa_key(key.as_bytes())?),
            _ => return Err(ErrorKind::UnsupportedAlgorithm.into()),
        }))
    },
    verifier_factory: |&algorithm, key| {
        // `jsonwebtoken` leaves this check to the provider.
        if key.family() != algorithm.family() {
            return Err(ErrorKind::InvalidKeyFormat.into());
        }
        Ok(Box::new(PublicKey { algorithm, key: key.clone() }))
    },
    key_utils: KeyUtils {
        rsa_pub_components_from_private_key: |der| {
            let RsaPublicKeyComponents { n, e } = parse_rsa_key(der)?.public().into();
            Ok((n, e))
        },
        ec_pub_components_from_private_key: |der, _| {
            let pair = parse_p256_key(der)?;
            // The public key consists of a format byte and two coordinates of 32 bytes each.
            let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
            Ok((EllipticCurve::P256, x.to_vec(), y.to_vec()))
        },
        rsa_pub_components_from_public_key: |_| Err(ErrorKind::UnsupportedAlgorithm.into()),
        ed_pub_components_from_private_key: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
        compute_digest: |data, hash| match hash {
            ThumbprintHash::SHA256 => Ok(digest(&SHA256, data).as_ref().to_vec()),
            _ => Err(ErrorKind::UnsupportedAlgorithm.into()),
        },
    },
};

/// Selects the provider for this process.
pub(crate) fn install() {
    // An error means that an earlier call has installed it.
    let _ = PROVIDER.install_default();
}

fn parse_p256_key(der: &[u8]) -> Result<EcdsaKeyPair> {
    let algorithm = &signature::ECDSA_P256_SHA256_FIXED_SIGNING;
    let pair = EcdsaKeyPair::from_pkcs8(algorithm, der, &SystemRandom::new());
    pair.map_err(|_| ErrorKind::InvalidEcdsaKey.into())
}

/// Parses a private key in the format PKCS #8 or PKCS #1.
fn parse_rsa_key(der: &[u8]) -> Result<RsaKeyPair> {
    let pair = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der));
    pair.map_err(|error| ErrorKind::InvalidRsaKey(error.to_string()).into())
}

enum PrivateKey {
    Es256(EcdsaKeyPair),
    Rs256(RsaKeyPair),
}

impl Signer<Vec<u8>> for PrivateKey {
    fn try_sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, SignatureError> {
        let random = SystemRandom::new();
        let signed = match self {
            PrivateKey::Es256(pair) => {
                pair.sign(&random, message).map(|signature| signature.as_ref().to_vec())
            }
            PrivateKey::Rs256(pair) => {
                let mut bytes = vec![0; pair.public().modulus_len()];
                pair.sign(&signature::RSA_PKCS1_SHA256, &random, message, &mut bytes)
                    .map(|()| bytes)
            }
        };
        signed.map_err(|_| SignatureError::new())
    }
}

impl JwtSigner for PrivateKey {
    fn algorithm(&self) -> Algorithm {
        match self {
            PrivateKey::Es256(_) => Algorithm::ES256,
            PrivateKey::Rs256(_) => Algorithm::RS256,
        }
    }
}

struct PublicKey {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl Verifier<Vec<u8>> for PublicKey {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> std::result::Result<(), SignatureError> {
        let verified = match self.key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match self.algorithm {
                    Algorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
                    _ => return Err(SignatureError::new()),
                };
                // Some issuers encode the modulus with a leading zero byte, which ring rejects.
                let n = &n[n.iter().take_while(|byte| **byte == 0).count()..];
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signed)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                let curve: &dyn VerificationAlgorithm = match self.algorithm {
                    Algorithm::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
                    Algorithm::EdDSA => &signature::ED25519,
                    _ => return Err(SignatureError::new()),
                };
                UnparsedPublicKey::new(curve, point).verify(message, signed)
            }
        };
        verified.map_err(|_| SignatureError::new())
    }
}

impl JwtVerifier for PublicKey {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}
