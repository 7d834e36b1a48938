//! VerificationPolicies, which define the keys that must sign the objects from a source.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::budget::Budget;
use crate::k8s::ObjectMeta;
use crate::load::{Node, Source, parse_values};
use crate::object::{Absent, object};
use crate::signed::json;

object! {
    /// A Tekton VerificationPolicy, which defines the keys that must sign Tasks and Pipelines from
    /// certain sources.
    pub struct VerificationPolicy {
        metadata: ObjectMeta,
        spec: VerificationPolicySpec,
    }
}

object! {
    /// The specification of a VerificationPolicy: the sources that it applies to, and the accepted
    /// keys.
    pub struct VerificationPolicySpec {
        resources: Vec<ResourcePattern>,
        authorities: Vec<Authority>,
        /// The effect of an invalid signature: `enforce` prevents the run, and `warn` only shows a
        /// warning. The default is `enforce`.
        mode: String,
    }
}

object! {
    /// A regular expression for the URLs of Tasks and Pipelines to which a VerificationPolicy
    /// applies.
    pub struct ResourcePattern {
        pattern: String,
    }
}

object! {
    /// A signer whose signatures a VerificationPolicy accepts, with the public key.
    pub struct Authority {
        name: String,
        key: Option<KeyRef>,
    }
}

object! {
    /// The public key of a signer, or a reference to a Secret that contains it.
    pub struct KeyRef {
        secret_ref: Option<KeySecret>,
        data: String,
        kms: String,
        hash_algorithm: String,
    }
}

object! {
    /// A reference to a Secret that contains a public key as its only value.
    pub struct KeySecret {
        name: String,
        namespace: String,
    }
}

impl Absent for VerificationPolicySpec {
    fn is_absent(&self) -> bool {
        false
    }
}

/// Reads the VerificationPolicies from files. Their public keys can be in Secrets in the same
/// files. Returns an error message if a policy is invalid.
pub fn policies(sources: &[Source]) -> Result<Vec<VerificationPolicy>, String> {
    let budget = Budget::new();
    let has_any = sources.iter().any(|source| source.text.contains("VerificationPolicy"));
    let texts = sources.iter().filter(|_| has_any);
    // Files with syntax errors are skipped, because other code reports these errors.
    let documents = texts.flat_map(|source| {
        let documents = parse_values(&source.text).unwrap_or_default().into_iter();
        documents.map(|document| (source.name.as_str(), document))
    });
    let (mut found, mut secrets) = (Vec::new(), BTreeMap::new());
    for (source, document) in documents {
        let text = |key: &str| document.get(key).and_then(Node::as_str).unwrap_or_default();
        match (text("apiVersion"), text("kind")) {
            ("tekton.dev/v1alpha1", "VerificationPolicy") => {
                let policy: VerificationPolicy = crate::json::from_value(&json(&document))
                    .map_err(|error| format!("{source}: VerificationPolicy: {error}"))?;
                if let Some(why) = find_error(&policy.spec, &budget) {
                    let name = &policy.metadata.name;
                    return Err(format!("{source}: VerificationPolicy {name:?}: {why}"));
                }
                found.push(policy);
            }
            ("v1", "Secret") => {
                let secret = json(&document);
                let name = secret["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                secrets.insert(name, secret);
            }
            _ => {}
        }
    }
    let authorities = found.iter_mut().flat_map(|policy| &mut policy.spec.authorities);
    for key in authorities.filter_map(|authority| authority.key.as_mut()) {
        let secret = key.secret_ref.as_ref().and_then(|secret| secrets.get(&secret.name));
        if let Some(data) = secret.and_then(only_value) {
            (key.data, key.secret_ref) = (data, None);
        }
    }
    Ok(found)
}

/// Returns the value in a Secret, or `None` if the Secret does not contain exactly one value.
fn only_value(secret: &Value) -> Option<String> {
    let values = |key: &str| secret[key].as_object().into_iter().flatten();
    let decoded = values("data").filter_map(|(_, value)| {
        let bytes = STANDARD.decode(value.as_str()?.trim()).ok()?;
        String::from_utf8(bytes).ok()
    });
    let plain = values("stringData").filter_map(|(_, value)| value.as_str().map(str::to_owned));
    let mut all = decoded.chain(plain);
    all.next().filter(|_| all.next().is_none())
}

/// Returns the error that Tekton's webhook reports for an invalid VerificationPolicy, or `None` if
/// the policy is valid.
fn find_error(spec: &VerificationPolicySpec, budget: &Budget) -> Option<String> {
    if spec.resources.is_empty() {
        return Some("missing field(s): resources".to_owned());
    }
    if spec.authorities.is_empty() {
        return Some("missing field(s): authorities".to_owned());
    }
    if let Some(pattern) = spec
        .resources
        .iter()
        .map(|it| &it.pattern)
        .find(|pattern| super::pattern::is_match(pattern, "", budget).is_err())
    {
        return Some(format!("invalid value: {pattern}: ResourcePattern"));
    }
    for (index, key) in spec.authorities.iter().map(|it| it.key.as_ref()).enumerate() {
        let Some(key) = key else { continue };
        let given = [!key.data.is_empty(), !key.kms.is_empty(), key.secret_ref.is_some()];
        let number = match given.into_iter().filter(|it| *it).count() {
            0 => "neither",
            1 => continue,
            _ => "both",
        };
        let fields = ["data", "kms", "secretref"].map(|field| format!("key[{index}].{field}"));
        return Some(format!("expected exactly one, got {number}: {}", fields.join(", ")));
    }
    (!matches!(&*spec.mode, "" | "enforce" | "warn")).then(|| {
        format!("invalid value: available values are: enforce, warn, but got: {}: mode", spec.mode)
    })
}
