//! Reads Tekton's settings from the stored ConfigMaps that Tekton also uses.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_fault::{Fault, Result};
use tenon_intake::{RequestOrigin, flags};
use tenon_proto::control::v1::Error;
use tenon_replica::replica::ObjectKey;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::ignored;

use crate::parser::{Job, JobLimits, NoQuestion, ParserPool, SMALL_JOB, Worker};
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

/// The parser job that converts a request's settings, given as texts, to feature flags.
#[derive(Serialize, Deserialize)]
pub(crate) struct ParseFlags(BTreeMap<String, String>);

impl Job for ParseFlags {
    const NAME: &str = "parse-flags";
    const INPUT: &str = "the feature flags";
    const LIMITS: JobLimits = SMALL_JOB;
    type Question = NoQuestion;
    type Output = Result<FeatureFlags, Box<Error>>;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, _: &Worker) -> Self::Output {
        to_flags(&self.0).map_err(|error| Fault::from(error).0)
    }
}

/// Returns Tekton's defaults with the stored settings.
pub async fn stored_flags(cluster: Arc<dyn Cluster>) -> Result<FeatureFlags> {
    blocking(move || cluster.parsers().parse_flags(stored_settings(&*cluster)?)).await
}

impl ParserPool {
    /// Applies a request's settings to Tekton's defaults in a parser. Blocks the thread.
    pub fn parse_flags(&self, settings: BTreeMap<String, String>) -> Result<FeatureFlags> {
        if settings.is_empty() {
            return Ok(FeatureFlags::default());
        }
        self.run(&ParseFlags(settings), &mut NoQuestion::answer)?.map_err(Fault)
    }
}
