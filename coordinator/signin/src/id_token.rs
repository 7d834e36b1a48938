//! Verifies the signature and the claims of an ID token.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;

use crate::error::{Error, Result};
use crate::profile::Claims;

/// The tolerated difference between the clocks of the coordinator and the provider, in seconds.
const CLOCK_SKEW_SECONDS: i64 = 60;
/// The accepted signature algorithms. All of them use public keys.
const ALGORITHMS: [&str; 7] = ["RS256", "RS384", "RS512", "PS256", "ES256", "ES384", "EdDSA"];

/// The public keys of a provider, as a JSON Web Key Set.
#[derive(Deserialize)]
pub(crate) struct KeySet {
    keys: Vec<Claims>,
}

/// The values that an ID token must contain.
pub(crate) struct ExpectedClaims<'a> {
    pub issuer: &'a str,
    pub client_id: &'a str,
    /// The nonce of the authorization request. `None` for a refresh, which has no nonce.
    pub nonce: Option<&'a str>,
    /// The current time in seconds since the Unix epoch.
    pub now: i64,
}

/// Verifies the signature, issuer, audience, nonce and validity period of an ID token, and returns
/// the token's claims.
pub(crate) fn verify(token: &str, keys: &KeySet, expected: &ExpectedClaims<'_>) -> Result<Claims> {
    let claims = verify_signature(token, keys).map_err(Error::IdToken)?;
    check_identity(&claims, expected)
        .and_then(|()| check_times(&claims, expected.now))
        .map_err(Error::IdToken)?;
    Ok(claims)
}

fn verify_signature(token: &str, keys: &KeySet) -> Result<Claims, String> {
    let malformed = || "it is not a signed JSON Web Token".to_owned();
    let (signed, signature) = token.rsplit_once('.').ok_or_else(malformed)?;
    let (header, claims) = signed.split_once('.').ok_or_else(malformed)?;
    let parse = |part| serde_json::from_slice::<Claims>(&decode(part)?).ok();
    let (header, claims) = parse(header).zip(parse(claims)).ok_or_else(malformed)?;
    let signature = decode(signature).ok_or_else(malformed)?;
    let algorithm = text(&header, "alg").unwrap_or_default();
    if !ALGORITHMS.contains(&algorithm) {
        return Err(format!("the algorithm {algorithm:?} is not one of {}", ALGORITHMS.join(", ")));
    }
    let mut candidates = keys.keys.iter().filter(|key| {
        text(&header, "kid").is_none_or(|id| text(key, "kid") == Some(id))
            && text(key, "use").is_none_or(|purpose| purpose == "sig")
    });
    match candidates
        .any(|key| verify_with_key(key, algorithm, signed.as_bytes(), &signature).is_some())
    {
        true => Ok(claims),
        false => Err("its signature matches none of the provider's keys".to_owned()),
    }
}

/// Verifies a signature with one JSON Web Key. Returns `None` if the signature is wrong, or if the
/// key is not suitable for the algorithm.
fn verify_with_key(key: &Claims, algorithm: &str, message: &[u8], signature: &[u8]) -> Option<()> {
    let part = |name| decode(text(key, name)?);
    let rsa = |parameters| {
        // Some providers encode the modulus with a leading zero byte, which ring rejects.
        let n: Vec<u8> = part("n")?.into_iter().skip_while(|byte| *byte == 0).collect();
        RsaPublicKeyComponents { n, e: part("e")? }.verify(parameters, message, signature).ok()
    };
    let ecdsa = |curve| {
        let uncompressed_point = [vec![4], part("x")?, part("y")?].concat();
        UnparsedPublicKey::new(curve, uncompressed_point).verify(message, signature).ok()
    };
    match (text(key, "kty")?, algorithm) {
        ("RSA", "RS256") => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        ("RSA", "RS384") => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        ("RSA", "RS512") => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        ("RSA", "PS256") => rsa(&signature::RSA_PSS_2048_8192_SHA256),
        ("EC", "ES256") => ecdsa(&signature::ECDSA_P256_SHA256_FIXED),
        ("EC", "ES384") => ecdsa(&signature::ECDSA_P384_SHA384_FIXED),
        ("OKP", "EdDSA") => {
            UnparsedPublicKey::new(&signature::ED25519, part("x")?).verify(message, signature).ok()
        }
        _ => None,
    }
}

/// Checks that the expected provider issued the token, for this client and this sign-in.
fn check_identity(claims: &Claims, expected: &ExpectedClaims<'_>) -> Result<(), String> {
    let issuer = text(claims, "iss").unwrap_or_default();
    if issuer != expected.issuer {
        return Err(format!("its issuer is {issuer:?} instead of {:?}", expected.issuer));
    }
    let is_audience = match claims.get("aud") {
        Some(Value::Array(all)) => all.iter().any(|audience| audience == expected.client_id),
        audience => audience.is_some_and(|audience| audience == expected.client_id),
    };
    if !is_audience || claims.get("azp").is_some_and(|party| party != expected.client_id) {
        return Err(format!("it was not issued for the client {:?}", expected.client_id));
    }
    if expected.nonce.is_some_and(|nonce| text(claims, "nonce") != Some(nonce)) {
        return Err("its nonce belongs to another sign-in".to_owned());
    }
    Ok(())
}

fn check_times(claims: &Claims, now: i64) -> Result<(), String> {
    let time = |name: &str| claims.get(name)?.as_f64().map(|seconds| seconds as i64);
    let describe = |what: &str, time: i64| {
        format!(
            "it {what} Unix time {time}, but the coordinator's clock shows {now}; the difference of {} s exceeds the tolerance of {CLOCK_SKEW_SECONDS} s",
            time.abs_diff(now)
        )
    };
    let expires = time("exp").ok_or("the claim \"exp\" is missing")?;
    if expires < now - CLOCK_SKEW_SECONDS {
        return Err(describe("expired at", expires));
    }
    match time("iat").max(time("nbf")) {
        Some(start) if start > now + CLOCK_SKEW_SECONDS => Err(describe("is valid from", start)),
        _ => Ok(()),
    }
}

fn text<'a>(object: &'a Claims, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use serde_json::json;

    use super::*;

    const NOW: i64 = 1_000_000;

    /// Signs valid claims with some changes, and verifies them with the key that has the seed 1.
    fn verify_token(seed: u8, algorithm: &str, changes: &Value) -> Result<Claims> {
        let key = |seed| Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let mut claims = json!({"iss": "https://a.example/", "aud": "tenon", "nonce": "n", "iat": NOW, "exp": NOW + 300});
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let encode = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", encode(json!({"alg": algorithm})), encode(claims));
        let signature = URL_SAFE_NO_PAD.encode(key(seed).sign(signed.as_bytes()));
        let keys =
            json!({"keys": [{"kty": "OKP", "x": URL_SAFE_NO_PAD.encode(key(1).public_key())}]});
        let expected = ExpectedClaims {
            issuer: "https://a.example/",
            client_id: "tenon",
            nonce: Some("n"),
            now: NOW,
        };
        verify(&format!("{signed}.{signature}"), &serde_json::from_value(keys).unwrap(), &expected)
    }

    #[test]
    fn clocks_may_differ_by_60_seconds() {
        for changes in
            [json!({"iat": NOW + 60}), json!({"exp": NOW - 60}), json!({"aud": ["x", "tenon"]})]
        {
            verify_token(1, "EdDSA", &changes).unwrap();
        }
    }

    #[test]
    fn tokens_with_a_wrong_signature_or_wrong_claims_are_rejected() {
        for (seed, algorithm, changes, expected) in [
            (2, "EdDSA", json!({}), "signature"),
            (1, "RS256", json!({}), "signature"),
            (1, "none", json!({}), "algorithm"),
            (1, "HS256", json!({}), "algorithm"),
            (1, "EdDSA", json!({"iss": "https://a.example"}), "issuer"),
            (1, "EdDSA", json!({"aud": "other"}), "client"),
            (1, "EdDSA", json!({"azp": "other"}), "client"),
            (1, "EdDSA", json!({"nonce": null}), "nonce"),
            (1, "EdDSA", json!({"exp": null}), "exp"),
            (1, "EdDSA", json!({"exp": NOW - 61}), "difference of 61 s"),
            (1, "EdDSA", json!({"nbf": NOW + 61}), "difference of 61 s"),
        ] {
            let error = verify_token(seed, algorithm, &changes).unwrap_err().to_string();
            assert!(error.contains(expected), "{changes}: {error}");
        }
    }
}
