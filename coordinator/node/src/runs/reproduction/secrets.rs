//! Describes the Secrets that a reproduced task needs, without their values.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tenon_engine::RunObject;
use tenon_fault::{Fault, Result};
use tenon_intake::RunMaterials;
use tenon_proto::control::v1::{ReproductionPlaceholder, ReproductionSecret};
use tenon_replica::masking::{placeholder_values, placeholders_by_value};
use tenon_tekton::external_secret::ExternalSecret;
use tenon_tekton::k8s::Secret;
use tenon_tekton::pod::Pod;
use tenon_tekton::secrets::values;
use tenon_tekton::v1::{ParamValue, TaskRun};

use super::not_reproducible;

/// The minimum length of a secret value that is searched in params. Shorter ones, such as the names
/// of users, often occur there by chance.
const MIN_PARAM_SECRET_BYTES: usize = 8;

/// How a task uses a Secret.
#[derive(Default)]
struct SecretUse<'a> {
    keys: BTreeSet<&'a str>,
    reads_all_keys: bool,
    is_required: bool,
}

/// The Secrets to which a task refers, by name.
#[derive(Default)]
struct SecretUses<'a>(BTreeMap<&'a str, SecretUse<'a>>);

impl<'a> SecretUses<'a> {
    fn add(&mut self, name: &'a str, key: Option<&'a str>, is_optional: Option<bool>) {
        let used = self.0.entry(name).or_default();
        used.keys.extend(key);
        used.reads_all_keys |= key.is_none();
        used.is_required |= is_optional != Some(true);
    }

    fn add_pod(&mut self, pod: &'a Pod) {
        let steps = pod.steps.iter().map(|step| (&step.env, &step.env_from));
        let sidecars = pod.sidecars.iter().map(|sidecar| (&sidecar.env, &sidecar.env_from));
        for (env, env_from) in steps.chain(sidecars) {
            let sources = env.iter().filter_map(|variable| variable.value_from.as_ref());
            for selector in sources.filter_map(|source| source.secret_key_ref.as_ref()) {
                self.add(&selector.name, Some(&selector.key), selector.optional);
            }
            for secret in env_from.iter().filter_map(|source| source.secret_ref.as_ref()) {
                self.add(&secret.name, None, secret.optional);
            }
        }
        for volume in &pod.volumes {
            if let Some(secret) = &volume.secret {
                self.add(&secret.secret_name, None, secret.optional);
            }
            let sources = volume.projected.iter().flat_map(|projected| &projected.sources);
            for secret in sources.filter_map(|source| source.secret.as_ref()) {
                self.add(&secret.name, None, secret.optional);
            }
        }
        let of_images = pod.image_pull_secrets.iter().map(|secret| &secret.name);
        for name in pod.credential_secrets.iter().chain(of_images) {
            self.add(name, None, Some(true));
        }
    }
}

/// Describes the Secrets of the run that a task uses, directly or through results. Omits Secrets
/// that the run did not have.
pub(super) fn describe_secrets(
    pod: &Pod,
    materials: &RunMaterials,
    placeholders: &[ReproductionPlaceholder],
) -> Vec<ReproductionSecret> {
    let mut uses = SecretUses::default();
    uses.add_pod(pod);
    for placeholder in placeholders {
        uses.add(&placeholder.secret, Some(&placeholder.key), None);
    }
    let described = uses.0.into_iter().filter_map(|(name, used)| {
        let secret = match materials.limited.get(name) {
            Some(limited) => limited.secret.as_ref()?,
            None => materials.secrets.get(name)?,
        };
        let mut keys = keys_of(secret);
        keys.retain(|key| used.reads_all_keys || used.keys.contains(key.as_str()));
        let mut annotations = secret.metadata.annotations.clone();
        annotations.retain(|key, _| {
            key.starts_with("tekton.dev/git-") || key.starts_with("tekton.dev/docker-")
        });
        let (name, secret_type) = (name.to_owned(), secret.r#type.clone());
        Some(ReproductionSecret {
            name,
            keys,
            required: used.is_required,
            secret_type,
            annotations,
        })
    });
    described.collect()
}

fn keys_of(secret: &Secret) -> Vec<String> {
    let external = ExternalSecret::from_placeholder(secret).unwrap_or_default();
    let keys = secret.data.keys().chain(secret.string_data.keys()).chain(external.data.keys());
    keys.cloned().collect::<BTreeSet<_>>().into_iter().collect()
}

/// Serializes a TaskRun. The secret values in its params and in those that its run propagates,
/// which a submitter has passed as text, become placeholders like those in results.
pub(super) fn to_json_without_secrets(
    task_run: &TaskRun,
    run: &RunObject,
    materials: &RunMaterials,
) -> Result<String> {
    let mut json = serde_json::to_value(task_run).map_err(Fault::internal)?;
    let of_run = match run {
        RunObject::PipelineRun(run) => &run.spec.params,
        RunObject::TaskRun(run) => &run.spec.params,
    };
    let params = task_run.spec.params.iter().chain(of_run).flat_map(|param| match &param.value {
        ParamValue::String(text) => vec![text],
        ParamValue::Array(items) => items.iter().collect(),
        ParamValue::Object(entries) => entries.values().collect(),
    });
    let params: Vec<&String> = params.collect();
    let mut hidden = placeholders_by_value(materials.values_to_mask());
    hidden.retain(|(value, _)| {
        value.len() >= MIN_PARAM_SECRET_BYTES && params.iter().any(|text| text.contains(value))
    });
    hide_values(&mut json["spec"], &hidden);
    Ok(json.to_string())
}

fn hide_values(json: &mut Value, hidden: &[(String, String)]) {
    match json {
        Value::String(text) => {
            for (value, placeholder) in hidden {
                *text = text.replace(value, placeholder);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| hide_values(item, hidden)),
        Value::Object(fields) => {
            // Names must stay valid, and the agent has recorded the IDs of images by their names.
            let texts =
                fields.iter_mut().filter(|(key, _)| !matches!(key.as_str(), "name" | "image"));
            texts.for_each(|(_, field)| hide_values(field, hidden));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Names the Secret behind each placeholder in a TaskRun. Fails for a placeholder that stands for
/// an encoding or a part of a value, because the client could not create it from its own value.
pub(super) fn describe_placeholders(
    task: &str,
    task_run_json: &str,
    materials: &RunMaterials,
) -> Result<Vec<ReproductionPlaceholder>> {
    let hidden = placeholder_values(task_run_json, materials.values_to_mask());
    let mut sources = BTreeMap::new();
    for (name, secret) in materials.available_secrets(&[]) {
        for (key, value) in values(secret).unwrap_or_default() {
            let value = String::from_utf8_lossy(&value).into_owned();
            sources.entry(value.trim().to_owned()).or_insert((name, key.clone(), true));
            sources.insert(value, (name, key, false));
        }
    }
    let describe = |(id, value): (String, Option<String>)| {
        let Some((secret, key, trimmed)) = value.and_then(|value| sources.get(&value)) else {
            let why = "it gets a part or an encoding of a Secret from the result of another task";
            return Err(not_reproducible(task, why)
                .hint("let the task read the Secret itself, or use `tenon shell` on the cluster"));
        };
        let (secret, key) = ((*secret).to_owned(), key.clone());
        Ok(ReproductionPlaceholder { id, secret, key, trimmed: *trimmed })
    };
    hidden.into_iter().map(describe).collect()
}
