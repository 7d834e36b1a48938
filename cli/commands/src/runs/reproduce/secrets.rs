//! Gives a reproduced task the user's own values for its Secrets.

use std::collections::BTreeMap;

use tenon_intake::RunMaterials;
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{Reproduction, ReproductionSecret};
use tenon_replica::masking::translate_placeholders;
use tenon_tekton::Object;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::secrets::values;

use crate::args::SecretArgs;
use crate::codes;

/// The Secrets from `--secret`.
#[derive(Default)]
pub struct GivenSecrets {
    pub materials: RunMaterials,
    /// The option that has created each Secret, by the name of the Secret.
    pub sources: BTreeMap<String, String>,
}

impl GivenSecrets {
    /// Reads the values. Fails if the task cannot start with them, and adds the other missing
    /// Secrets to `differences`.
    pub fn read(
        args: &SecretArgs,
        reproduction: &Reproduction,
        differences: &mut Vec<String>,
    ) -> Result<GivenSecrets, Failure> {
        let sources = tenon_input::secrets::add_secrets(Vec::new(), &args.secret)?;
        let mut given = GivenSecrets::default();
        for document in &tenon_intake::check(&sources, &FeatureFlags::default()).bundle.documents {
            let Object::Secret(secret) = &document.object else { continue };
            let (name, mut secret) = (secret.metadata.name.clone(), (**secret).clone());
            if let Some(needed) = reproduction.secrets.iter().find(|needed| needed.name == name) {
                secret.r#type.clone_from(&needed.secret_type);
                secret.metadata.annotations.clone_from(&needed.annotations);
            }
            given.sources.insert(name.clone(), document.source.name.clone());
            given.materials.secrets.insert(name, secret);
        }
        let (mut names, mut options) = (Vec::new(), Vec::new());
        for needed in &reproduction.secrets {
            let (name, missing) = (&needed.name, given.options_for_missing_keys(needed));
            if needed.required && needed.keys.is_empty() {
                // A Secret without keys has nothing that the user could give.
                let secret = given.materials.secrets.entry(name.clone()).or_default();
                secret.metadata.name.clone_from(name);
            } else if missing.is_empty() {
                differences.extend(
                    (!needed.keys.is_empty()).then(|| format!("the Secret {name} has your values")),
                );
            } else if needed.required {
                names.push(name.as_str());
                options.push(missing);
            } else {
                differences.push(format!("the Secret {name} is missing; give it with {missing}"));
            }
        }
        if names.is_empty() {
            return Ok(given);
        }
        let noun = if names.len() == 1 { "Secret" } else { "Secrets" };
        let (task, names) = (&reproduction.task, names.join(", "));
        let message =
            format!("task {task} needs the {noun} {names}, whose values never leave the cluster");
        Err(Failure::new(Exit::Usage, message)
            .code(codes::REPRODUCE_SECRET)
            .hint(format!("add your own values: {}", options.join(" "))))
    }

    fn value(&self, secret: &str, key: &str) -> Option<String> {
        let value = values(self.materials.secrets.get(secret)?).ok()?.remove(key)?;
        Some(String::from_utf8_lossy(&value).into_owned())
    }

    fn options_for_missing_keys(&self, needed: &ReproductionSecret) -> String {
        let missing = needed.keys.iter().filter(|key| self.value(&needed.name, key).is_none());
        let options = missing.map(|key| format!("--secret {}:{key}=VARIABLE", needed.name));
        options.collect::<Vec<_>>().join(" ")
    }

    /// Replaces the cluster's placeholders for Secrets in the JSON of a TaskRun with placeholders
    /// for the user's values, so that these values are not stored with the run.
    pub fn fill_placeholders(&self, json: &str, reproduction: &Reproduction) -> String {
        let wanted = reproduction.placeholders.iter().filter_map(|placeholder| {
            let value = self.value(&placeholder.secret, &placeholder.key)?;
            let value = if placeholder.trimmed { value.trim().to_owned() } else { value };
            Some((placeholder.id.clone(), value))
        });
        translate_placeholders(json, &wanted.collect(), self.materials.values_to_mask())
    }
}
