//! Verifies the signature and the claims of an ID token.

use serde::Deserialize;
use serde_json::Value;
use tenon_jwt::{Algorithm, DecodingKey, ErrorKind};

use crate::error::{Error, Result};
use crate::profile::Claims;

/// The tolerated difference between the clocks of the coordinator and the provider, in seconds.
const CLOCK_SKEW_SECONDS: i64 = 60;
/// The accepted signature algorithms. All of them use public keys.
const ALGORITHMS: [Algorithm; 7] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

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
    let header = tenon_jwt::decode_header(token).map_err(|_| {
        format!(
            "it is not a JSON Web Token that is signed with one of the algorithms {ALGORITHMS:?}"
        )
    })?;
    if !ALGORITHMS.contains(&header.alg) {
        return Err(format!("the algorithm {:?} is not one of {ALGORITHMS:?}", header.alg));
    }
    let candidates = keys.keys.iter().filter(|key| {
        header.kid.as_deref().is_none_or(|id| text(key, "kid") == Some(id))
            && text(key, "use").is_none_or(|purpose| purpose == "sig")
    });
    for key in candidates.filter_map(parse_key) {
        match tenon_jwt::verify_signature(token, &key, header.alg)
            .map_err(tenon_jwt::Error::into_kind)
        {
            Ok(claims) => return Ok(claims),
            Err(ErrorKind::InvalidSignature | ErrorKind::InvalidKeyFormat) => {}
            Err(_) => return Err("it is not a valid JSON Web Token".to_owned()),
        }
    }
    Err("its signature matches none of the provider's keys".to_owned())
}

/// Parses a JSON Web Key. Returns `None` if it is invalid, or is not a public key.
fn parse_key(key: &Claims) -> Option<DecodingKey> {
    // Padding is tolerated, although the standard forbids it.
    let part = |name| Some(text(key, name)?.trim_end_matches('='));
    match text(key, "kty")? {
        "RSA" => DecodingKey::from_rsa_components(part("n")?, part("e")?).ok(),
        "EC" => DecodingKey::from_ec_components(part("x")?, part("y")?).ok(),
        "OKP" => DecodingKey::from_ed_components(part("x")?).ok(),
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

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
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

    /// The tokens were signed with the Python package `cryptography`. The modulus of the RSA key has
    /// a leading zero byte and padding.
    #[test]
    fn signatures_of_all_algorithms_are_verified() {
        let samples: Value = serde_json::from_str(include_str!("id_token_samples.json")).unwrap();
        let keys = KeySet::deserialize(&samples).unwrap();
        let mut encryption_keys = KeySet::deserialize(&samples).unwrap();
        for key in &mut encryption_keys.keys {
            key.insert("use".to_owned(), "enc".into());
        }
        for algorithm in ALGORITHMS {
            let token = samples["tokens"][format!("{algorithm:?}")].as_str().unwrap();
            assert_eq!(verify_signature(token, &keys).unwrap()["sub"], "ann", "{algorithm:?}");
            assert!(verify_signature(token, &encryption_keys).is_err(), "{algorithm:?}");
            let claims = |name| URL_SAFE_NO_PAD.encode(json!({"sub": name}).to_string());
            let changed = token.replace(&claims("ann"), &claims("bob"));
            let error = verify_signature(&changed, &keys).unwrap_err();
            assert!(error.contains("signature"), "{algorithm:?}: {error}");
        }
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
