//! The VerificationPolicies that are stored in the cluster. They apply to all runs in their
//! namespace, however the runs were created.

use std::ops::ControlFlow;

use serde_json::{Value, json};
use tenon_fault::Result;
use tenon_intake::{RequestOrigin, flags};
use tenon_replica::replica::ObjectKey;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::Source;
use tenon_tekton::trusted::{self, VerificationPolicy};

use crate::{Handle, settings};

/// The kind under which the cluster stores policies that decide which signed Tasks and Pipelines
/// are trusted.
pub const POLICY_KIND: &str = "VerificationPolicy";
/// The annotation that marks a policy as inherited from the cluster, rather than defined in the
/// run's own files.
const CLUSTER_POLICY_ANNOTATION: &str = "tenon.dev/of-cluster";
/// The PEM header that identifies a public key. Secret values without it are never copied into a
/// run.
const PUBLIC_KEY_HEADER: &str = "-----BEGIN PUBLIC KEY-----";

fn to_source(object: &Value) -> Source {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    Source { name: name.to_owned(), text: object.to_string().into() }
}

/// Returns a VerificationPolicy with only those fields that are needed to verify signatures.
fn relevant_fields(object: &Value) -> Value {
    let metadata = &object["metadata"];
    let metadata = json!({"name": metadata["name"], "namespace": metadata["namespace"]});
    json!({"apiVersion": "tekton.dev/v1alpha1", "kind": POLICY_KIND, "metadata": metadata, "spec": object["spec"]})
}

/// Validates a VerificationPolicy. Returns the reason if it is invalid.
pub fn check(object: &Value) -> Result<(), String> {
    let sources = [to_source(&relevant_fields(object))];
    trusted::policies(&sources).map(drop)
}

/// Adds the current VerificationPolicies of a namespace and the cluster's settings to a run's
/// feature flags, replacing any that were added earlier. The run's own policies can only make
/// verification stricter. Blocks the thread while reading files.
pub fn add_cluster_policies(
    node: &Handle,
    namespace: &str,
    flags: &mut FeatureFlags,
) -> Result<()> {
    // Settings are validated before they are stored, but another version of Tenon may have stored
    // settings that this one does not know.
    let set = settings::stored_settings(node)?;
    let set =
        [settings::POLICIES_SETTING, settings::NO_MATCH_SETTING].map(|name| (name, set.get(name)));
    let set = set.into_iter().filter_map(|(name, value)| Some((name, value?.as_str())));
    let set = flags::parse(RequestOrigin::Api, set).unwrap_or_default().defaults;
    let mut ours = set.verification_policies.unwrap_or_default();
    ours.extend(stored_policies(node, namespace)?);

    let defaults = &mut flags.defaults;
    let mut all = defaults.verification_policies.take().unwrap_or_default();
    all.retain(|it| {
        !it.metadata.annotations.contains_key(CLUSTER_POLICY_ANNOTATION) && !ours.contains(it)
    });
    for mut policy in ours {
        policy.metadata.annotations.insert(CLUSTER_POLICY_ANNOTATION.to_owned(), String::new());
        all.push(policy);
    }
    defaults.verification_policies = (!all.is_empty()).then_some(all);
    let no_match = &mut defaults.trusted_resources_verification_no_match_policy;
    *no_match = set.trusted_resources_verification_no_match_policy.max(*no_match);
    Ok(())
}

/// Returns the VerificationPolicies that are stored in a namespace, with their public keys.
fn stored_policies(node: &Handle, namespace: &str) -> Result<Vec<VerificationPolicy>> {
    let mut stored = Vec::new();
    node.visit_stored_objects(POLICY_KIND, Some(namespace), &mut |object| {
        stored.push(relevant_fields(&object.content));
        ControlFlow::Continue(())
    })?;
    let mut all = Vec::new();
    for policy in &stored {
        let mut sources = vec![to_source(policy)];
        for authority in policy["spec"]["authorities"].as_array().into_iter().flatten() {
            let name = authority["key"]["secretRef"]["name"].as_str().unwrap_or_default();
            let key = ObjectKey::new("Secret", namespace, name);
            let secret = if key.is_sound() { node.stored_object(&key)? } else { None };
            sources.extend(secret.map(|secret| to_source(&secret.content)));
        }
        // An invalid policy, which an older release may have stored, has no effect.
        for mut policy in trusted::policies(&sources).unwrap_or_default() {
            let keys = policy.spec.authorities.iter_mut().filter_map(|it| it.key.as_mut());
            keys.filter(|key| !key.data.trim_start().starts_with(PUBLIC_KEY_HEADER))
                .for_each(|key| key.data.clear());
            all.push(policy);
        }
    }
    Ok(all)
}
