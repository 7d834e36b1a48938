//! Reads Tekton's settings from the stored ConfigMaps that Tekton also uses. They apply to all runs
//! of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_fault::{Fault, Result};
use tenon_intake::{RequestOrigin, flags};
use tenon_proto::control::v1::Error;
use tenon_replica::replica::ObjectKey;
use tenon_tekton::flags::{Coschedule, FeatureFlags};
use tenon_tekton::ignored;
use tenon_tekton::taskrun::merge_pod_templates;

use crate::parser::{Job, JobLimits, NoQuestion, SMALL_JOB, Worker};
use crate::{Cluster, ReadState, blocking};

/// The namespace in which Tekton is normally installed, and which contains its settings.
pub const TEKTON_NAMESPACE: &str = "tekton-pipelines";
/// The name of the ConfigMap with Tekton's default values for runs.
pub const DEFAULTS_CONFIG_MAP: &str = "config-defaults";
/// The name of the ConfigMap with Tekton's feature flags.
pub const FLAGS_CONFIG_MAP: &str = "feature-flags";
/// The name of the setting that contains VerificationPolicies.
pub const POLICIES_SETTING: &str = "verification-policies";
/// The name of the setting that decides what happens to Tasks and Pipelines without a matching
/// VerificationPolicy.
pub const NO_MATCH_SETTING: &str = "trusted-resources-verification-no-match-policy";
/// The flags that only restrict runs. They are omitted from the JSON of flags while they are off.
const RESTRICTING_SWITCHES: [&str; 3] =
    ["disable-creds-init", "enforce-nonfalsifiability", "require-git-ssh-secret-known-hosts"];

/// Returns the values of all Tekton settings that users have stored, by the name of the setting.
/// Blocks the thread while it reads files.
pub fn stored_settings(node: &dyn ReadState) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for name in [DEFAULTS_CONFIG_MAP, FLAGS_CONFIG_MAP] {
        if let Some(map) =
            node.state()?.stored_object(&ObjectKey::new("ConfigMap", TEKTON_NAMESPACE, name))?
        {
            all.extend(parse_settings(&map.content));
        }
    }
    Ok(all)
}

/// Returns the settings in one of Tekton's ConfigMaps. Like Tekton, skips unknown keys, such as
/// `_example` or the flags of older releases.
pub fn parse_settings(map: &Value) -> BTreeMap<String, String> {
    let data = map["data"].as_object().into_iter().flatten();
    let data = data.filter(|(name, _)| ignored::is_setting(name));
    data.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
}

/// Applies settings to Tekton's defaults. Only a parser may call this, because values can be YAML.
#[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
pub fn to_flags(settings: &BTreeMap<String, String>) -> Result<FeatureFlags, tenon_intake::Error> {
    flags::parse(RequestOrigin::Api, settings.iter().map(|(name, value)| (&**name, &**value)))
}

/// The parser job that applies a request's settings, given as texts, to the stored settings.
#[derive(Serialize, Deserialize)]
pub(crate) struct ParseFlags {
    stored: BTreeMap<String, String>,
    requested: BTreeMap<String, String>,
}

impl Job for ParseFlags {
    const NAME: &str = "parse-flags";
    const INPUT: &str = "the feature flags";
    const LIMITS: JobLimits = SMALL_JOB;
    type Question = NoQuestion;
    type Output = Result<FeatureFlags, Box<Error>>;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, _: &Worker) -> Self::Output {
        let ParseFlags { stored: mut settings, requested } = self;
        let hint = "an operator must correct the ConfigMap config-defaults or feature-flags in the \
                    namespace tekton-pipelines";
        let stored = to_flags(&settings).map_err(|error| Fault::from(error).hint(hint).0)?;
        settings.extend(requested);
        let mut flags = to_flags(&settings).map_err(|error| Fault::from(error).0)?;
        keep_restrictions(&mut flags, stored).map_err(|fault| fault.0)?;
        Ok(flags)
    }
}

/// Returns the settings for a new run of a cluster: the stored ones, with the changes that its
/// request may make. Blocks the thread.
pub fn flags_for_run(
    cluster: &dyn Cluster,
    requested: BTreeMap<String, String>,
) -> Result<FeatureFlags> {
    let stored = stored_settings(cluster)?;
    if stored.is_empty() && requested.is_empty() {
        return Ok(FeatureFlags::default());
    }
    cluster
        .parsers()
        .run(&ParseFlags { stored, requested }, &mut NoQuestion::answer)?
        .map_err(Fault)
}

/// Returns the settings for a new run whose request has no settings.
pub async fn stored_flags(cluster: Arc<dyn Cluster>) -> Result<FeatureFlags> {
    blocking(move || flags_for_run(&*cluster, BTreeMap::new())).await
}

/// Adds the stored defaults for containers to the flags of a run, and the stored settings that are
/// stricter than Tekton's defaults. A run cannot lift these.
pub fn keep_restrictions(flags: &mut FeatureFlags, stored: FeatureFlags) -> Result<()> {
    let (mut own, switches) = (json!(flags), json!(stored));
    for name in RESTRICTING_SWITCHES {
        if let Some(value) = switches.get(name) {
            own[name] = value.clone();
        }
    }
    *flags = tenon_tekton::json::from_value(&own).map_err(Fault::internal)?;
    if stored.coschedule == Coschedule::IsolatePipelinerun {
        flags.coschedule = stored.coschedule;
    }
    let usual = FeatureFlags::default();
    keep_lower(&mut flags.enable_api_fields, stored.enable_api_fields, usual.enable_api_fields);
    keep_lower(&mut flags.max_result_size, stored.max_result_size, usual.max_result_size);
    keep_lower(
        &mut flags.default_max_matrix_combinations_count,
        stored.default_max_matrix_combinations_count,
        usual.default_max_matrix_combinations_count,
    );
    keep_names(&mut flags.disable_inline_spec, &stored.disable_inline_spec);
    let (defaults, stored) = (&mut flags.defaults, stored.defaults);
    keep_names(&mut defaults.default_forbidden_env, &stored.default_forbidden_env);
    defaults.default_pod_template =
        merge_pod_templates(defaults.default_pod_template.take(), stored.default_pod_template);
    for (container, resources) in stored.default_container_resource_requirements {
        defaults.default_container_resource_requirements.entry(container).or_insert(resources);
    }
    Ok(())
}

fn keep_lower<T: Copy + Ord>(own: &mut T, stored: T, usual: T) {
    if stored < usual {
        *own = stored.min(*own);
    }
}

/// Adds the stored names to a list that is separated by commas.
fn keep_names(own: &mut String, stored: &str) {
    let names = own.split(',').chain(stored.split(',')).filter(|name| !name.is_empty());
    *own = Vec::from_iter(BTreeSet::from_iter(names)).join(",");
}
