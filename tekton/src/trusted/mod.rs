//! Trusted resources: checks that fetched Tasks and Pipelines have the signatures that
//! VerificationPolicies require. The rules and messages are the same as in Tekton.
//!
//! A signature covers the original document, which is no longer available when it is verified.
//! Therefore the loader stores the checksums of the document in an annotation (see
//! [`store_checksums`]).

mod key;
mod pattern;
mod policy;

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::budget::Budget;
use crate::flags::FeatureFlags;
use crate::k8s::ObjectMeta;
use crate::load::Node;
use crate::object::Object;
use crate::signed::{SIGNATURE, checksums};
pub use policy::{
    Authority, KeyRef, KeySecret, ResourcePattern, VerificationPolicy, VerificationPolicySpec,
    policies,
};

/// The annotation in which the loader stores the checksums of a signed document, so that the
/// signature can be verified later.
const CHECKSUMS_ANNOTATION: &str = "tenon.dev/signed-sums";

/// Whether a fetched Task or Pipeline can run if no VerificationPolicy applies to it
/// (`trusted-resources-verification-no-match-policy`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NoMatchPolicy {
    /// A Task or Pipeline to which no policy applies can run.
    #[default]
    Ignore,
    /// A Task or Pipeline to which no policy applies can run, but the run shows a warning.
    Warn,
    /// A Task or Pipeline to which no policy applies cannot run.
    Fail,
}

/// The result of verifying the signature of a fetched Task or Pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerificationResult {
    /// The signature is valid for all policies that apply.
    Passed,
    /// The verification failed, but the policy only requires a warning. Contains the reason.
    Warned(String),
    /// The verification failed, and the Task or Pipeline must not run. Contains the reason.
    Failed(String),
}

/// Stores the checksums of a signed document in an annotation of its object, so that [`verify`] can
/// check the signature later. An annotation of this name in the document itself is not trusted, and
/// is removed.
pub(crate) fn store_checksums(root: &Node, object: &mut Object) {
    let annotations = match object {
        Object::Task(task) => &mut task.metadata.annotations,
        Object::Pipeline(pipeline) => &mut pipeline.metadata.annotations,
        _ => return,
    };
    annotations.remove(CHECKSUMS_ANNOTATION);
    if annotations.contains_key(SIGNATURE) {
        let sums = match checksums(root) {
            Ok(sums) => sums.map(|sum| STANDARD.encode(sum)).join(" "),
            Err(why) => format!("! {why}"),
        };
        annotations.insert(CHECKSUMS_ANNOTATION.to_owned(), sums);
    }
}

/// The number of operations that reading a key or checking a signature is charged as.
const SIGNATURE_OPERATIONS: usize = 200_000;
/// The additional operations for checking a signature with a [slow](key::Key::is_slow) key.
const SLOW_KEY_OPERATIONS: usize = 9 * SIGNATURE_OPERATIONS;

/// Returns true for the annotation with checksums that the loader adds to signed objects.
pub fn is_own_annotation(key: &str) -> bool {
    key == CHECKSUMS_ANNOTATION
}

/// Verifies the signature of a Task or Pipeline fetched from `uri` for a run in `namespace`.
/// Returns `None` if no policy applies and the settings allow unverified resources. If the budget is
/// exceeded, the verification fails.
pub fn verify(
    metadata: &ObjectMeta,
    uri: &str,
    namespace: &str,
    flags: &FeatureFlags,
    budget: &Budget,
) -> Option<VerificationResult> {
    if let Err(exceeded) = budget.check() {
        return Some(VerificationResult::Failed(exceeded.to_string()));
    }
    let settings = &flags.defaults;
    let policies = settings.verification_policies.iter().flatten().filter(|policy| {
        let own = &policy.metadata.namespace;
        own.is_empty() || own == namespace
    });
    let matched = match matching_policies(policies, uri, budget) {
        Ok(matched) => matched,
        Err(why) => {
            return Some(VerificationResult::Failed(format!(
                "failed to get matched policies: {why}"
            )));
        }
    };
    if matched.is_empty() {
        let why = format!(
            "failed to get matched policies: no policies are matched: no matching policies are found for resource: {} against source: {uri}",
            metadata.name
        );
        return match settings.trusted_resources_verification_no_match_policy {
            NoMatchPolicy::Ignore => None,
            NoMatchPolicy::Warn => Some(VerificationResult::Warned(why)),
            NoMatchPolicy::Fail => Some(VerificationResult::Failed(why)),
        };
    }
    let (warning, enforced): (Vec<_>, Vec<_>) =
        matched.into_iter().partition(|policy| policy.spec.mode == "warn");
    let failed = |policies: &[&VerificationPolicy]| {
        policies.iter().find_map(|policy| verify_signature(policy, metadata, budget).err())
    };
    Some(match (failed(&enforced), failed(&warning)) {
        (Some(why), _) => VerificationResult::Failed(why),
        (None, Some(why)) => VerificationResult::Warned(why),
        (None, None) => VerificationResult::Passed,
    })
}

fn matching_policies<'p>(
    policies: impl Iterator<Item = &'p VerificationPolicy>,
    uri: &str,
    budget: &Budget,
) -> Result<Vec<&'p VerificationPolicy>, String> {
    // The git resolver adds this prefix to its URLs.
    let uri = uri.trim();
    let uri = uri.strip_prefix("git+").unwrap_or(uri);
    let mut matched = Vec::new();
    for policy in policies {
        for resource in &policy.spec.resources {
            let is_match = pattern::is_match(&match_whole_url(&resource.pattern), uri, budget)
                .map_err(|error| format!("regex failed to match: {error}"))?;
            if is_match {
                matched.push(policy);
                break;
            }
        }
    }
    Ok(matched)
}

/// Anchors a regular expression so that it must match the entire URL. This stops an attacker from
/// embedding a trusted URL in a malicious one.
fn match_whole_url(pattern: &str) -> String {
    let inner = pattern.strip_prefix('^').unwrap_or(pattern);
    let inner = inner.strip_suffix('$').unwrap_or(inner);
    match pattern.starts_with('^') && pattern.ends_with('$') {
        true => pattern.to_owned(),
        false => format!("^(?:{inner})$"),
    }
}

/// Returns an error unless the signature was created with one of the policy's keys.
fn verify_signature(
    policy: &VerificationPolicy,
    metadata: &ObjectMeta,
    budget: &Budget,
) -> Result<(), String> {
    let annotation = |key: &str| metadata.annotations.get(key).map(String::as_str);
    let signature = STANDARD.decode(annotation(SIGNATURE).unwrap_or_default());
    let signature =
        signature.map_err(|error| format!("the signature is not valid base64: {error}"))?;
    let sums = annotation(CHECKSUMS_ANNOTATION).unwrap_or_default();
    if let Some(why) = sums.strip_prefix("! ") {
        return Err(why.to_owned());
    }
    let sums: Vec<Vec<u8>> = sums.split(' ').flat_map(|sum| STANDARD.decode(sum)).collect();
    let checks = policy.spec.authorities.len().saturating_mul(sums.len().max(1));
    let charged = budget.charge_reading(&(policy, metadata));
    charged
        .and_then(|_| budget.charge_operations(checks.saturating_mul(SIGNATURE_OPERATIONS)))
        .map_err(|exceeded| exceeded.to_string())?;
    let mut fits = false;
    for authority in &policy.spec.authorities {
        let key = key::Key::from_authority(authority)
            .map_err(|why| format!("failed to get verifiers from policy: {why}"))?;
        if fits {
            continue;
        }
        if key.is_slow() {
            let operations = sums.len().saturating_mul(SLOW_KEY_OPERATIONS);
            budget.charge_operations(operations).map_err(|exceeded| exceeded.to_string())?;
        }
        fits = sums.iter().any(|sum| key.verifies(sum, &signature));
    }
    fits.then_some(()).ok_or_else(|| {
        format!(
            "resource verification failed: resource {} in namespace {} fails verification",
            metadata.name, metadata.namespace
        )
    })
}

/// The results of verifying all fetched Tasks and Pipelines of a run. The key identifies the
/// reference to the Task or Pipeline.
pub type VerificationResults = BTreeMap<String, VerificationResult>;

#[cfg(test)]
mod tests;
