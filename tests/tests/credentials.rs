//! Tests of ID tokens, external secrets, and values that steps mask themselves.

mod external_secrets;
mod id_tokens;

use std::process::Command;

use serde_json::Value;

/// Verifies a token with the library PyJWT, which finds the key through the discovery document.
const VERIFY: &str = "
import json, sys, urllib.request, jwt
token, issuer, audience = sys.argv[1:]
get = lambda url: json.load(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url))
discovery = get(issuer + '/.well-known/openid-configuration')
header = jwt.get_unverified_header(token)
[key] = [key for key in get(discovery['jwks_uri'])['keys'] if key['kid'] == header['kid']]
claims = jwt.decode(token, jwt.PyJWK(key).key, [key['alg']], audience=audience,
                    issuer=discovery['issuer'], leeway=600)
print(json.dumps({**claims, 'alg': key['alg']}))
";

/// Returns the claims of a token and its algorithm as `alg`, or `None` if the token is invalid.
fn verify(token: &str, issuer: &str, audience: &str) -> Option<Value> {
    // Only Debian's own interpreter finds the package python3-jwt.
    let mut python = Command::new("/usr/bin/python3");
    let output = python.args(["-c", VERIFY, token, issuer, audience]).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!errors.contains("ModuleNotFoundError"), "install python3-jwt: {errors}");
    eprint!("{errors}");
    serde_json::from_slice(&output.stdout).ok()
}
