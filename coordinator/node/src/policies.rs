//! The VerificationPolicies that are stored in the cluster. They apply to all runs in their
//! namespace, however the runs were created.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_fault::Result;
use tenon_replica::replica::ObjectKey;
use tenon_service::parser::{Job, JobLimits, SMALL_JOB, Worker};
use tenon_service::settings;
use tenon_service::settings::{NO_MATCH_SETTING, POLICIES_SETTING};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::Source;
use tenon_tekton::settings::Defaults;
use tenon_tekton::trusted;

use crate::Handle;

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
#[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
pub(crate) fn check(object: &Value) -> Result<(), String> {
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
    let set = read_policies(node, namespace)?;
    let ours = set.verification_policies.unwrap_or_default();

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

/// Returns the cluster's settings for verification, with the policies of a namespace added.
fn read_policies(node: &Handle, namespace: &str) -> Result<Defaults> {
    let mut settings = settings::stored_settings(node)?;
    settings.retain(|name, _| [POLICIES_SETTING, NO_MATCH_SETTING].contains(&&**name));
    let mut policies = Vec::new();
    node.visit_stored_objects(POLICY_KIND, Some(namespace), &mut |object| {
        policies.push(to_source(&relevant_fields(&object.content)));
        ControlFlow::Continue(())
    })?;
    if settings.is_empty() && policies.is_empty() {
        return Ok(Defaults::default());
    }
    let mut failure = None;
    let mut read_secret = |name: String| {
        let key = ObjectKey::new("Secret", namespace, &name);
        let secret = if key.is_sound() { node.stored_object(&key) } else { Ok(None) };
        let secret = secret.map_err(|fault| failure = Some(fault)).unwrap_or_default();
        json!(secret.map(|secret| to_source(&secret.content)))
    };
    let defaults = node.shared.parsers.run(&ReadPolicies { settings, policies }, &mut read_secret);
    failure.map_or(defaults, Err)
}

/// The job that decodes stored policies, and inserts the public keys from their Secrets.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadPolicies {
    settings: BTreeMap<String, String>,
    policies: Vec<Source>,
}

impl Job for ReadPolicies {
    const NAME: &str = "read-policies";
    const INPUT: &str = "the VerificationPolicies";
    const LIMITS: JobLimits = SMALL_JOB;
    /// The name of a Secret.
    type Question = String;
    type Output = Defaults;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, worker: &Worker) -> Defaults {
        // Another version of Tenon may have stored settings that this one does not know.
        let mut defaults = settings::to_flags(&self.settings).unwrap_or_default().defaults;
        for policy in self.policies {
            let names = secret_names(&policy);
            let secrets = names.iter().filter_map(|name| worker.ask::<Option<Source>>(name)?);
            let sources: Vec<Source> = [policy].into_iter().chain(secrets).collect();
            // An invalid policy, which an older release may have stored, has no effect.
            for mut policy in trusted::policies(&sources).unwrap_or_default() {
                let keys = policy.spec.authorities.iter_mut().filter_map(|it| it.key.as_mut());
                keys.filter(|key| !key.data.trim_start().starts_with(PUBLIC_KEY_HEADER))
                    .for_each(|key| key.data.clear());
                defaults.verification_policies.get_or_insert_default().push(policy);
            }
        }
        defaults
    }
}

/// Returns the names of the Secrets that contain the keys of a policy.
fn secret_names(policy: &Source) -> BTreeSet<String> {
    let policy: Value = serde_json::from_str(&policy.text).unwrap_or_default();
    let authorities = policy["spec"]["authorities"].as_array().into_iter().flatten();
    let names = authorities.filter_map(|authority| authority["key"]["secretRef"]["name"].as_str());
    names.map(str::to_owned).collect()
}
