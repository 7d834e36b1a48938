//! Reads Tekton's settings from the stored ConfigMaps that Tekton also uses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_engine::Submission;
use tenon_fault::{Fault, Result};
use tenon_intake::{RequestOrigin, flags};
use tenon_proto::control::v1::Error;
use tenon_replica::command::CLAIM_COPIES;
use tenon_replica::replica::ObjectKey;
use tenon_tekton::flags::{Coschedule, FeatureFlags, parse_bool};
use tenon_tekton::ignored;

use crate::Handle;
use crate::parser::{Job, JobLimits, NoQuestion, SMALL_JOB, Worker};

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
pub fn stored_settings(node: &Handle) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for name in [DEFAULTS_CONFIG_MAP, FLAGS_CONFIG_MAP] {
        if let Some(map) =
            node.stored_object(&ObjectKey::new("ConfigMap", TEKTON_NAMESPACE, name))?
        {
            all.extend(parse_settings(&map.content));
        }
    }
    Ok(all)
}

/// Returns the settings in one of Tekton's ConfigMaps. Like Tekton, skips unknown keys, such as
/// `_example` or the flags of older releases.
pub(crate) fn parse_settings(map: &Value) -> BTreeMap<String, String> {
    let data = map["data"].as_object().into_iter().flatten();
    let data = data.filter(|(name, _)| ignored::is_setting(name));
    data.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
}

/// Applies settings to Tekton's defaults. Only a parser may call this, because values can be YAML.
#[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
pub(crate) fn to_flags(
    settings: &BTreeMap<String, String>,
) -> Result<FeatureFlags, tenon_intake::Error> {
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

impl Handle {
    /// Returns Tekton's defaults with the stored settings.
    pub(crate) async fn stored_flags(&self) -> Result<FeatureFlags> {
        let handle = self.clone();
        crate::blocking(move || handle.parse_flags(stored_settings(&handle)?)).await
    }

    /// Sets the stored flags that apply to all runs: `disable-creds-init`, because it withholds
    /// credentials, and `coschedule`, because the runs of repositories cannot set it.
    pub(crate) async fn enforce_stored_flags(&self, submission: &mut Submission) -> Result<()> {
        let knows_coschedule = submission.generation() >= Some(CLAIM_COPIES);
        let flags = &mut submission.flags;
        let handle = self.clone();
        let settings = crate::blocking(move || stored_settings(&handle)).await?;
        let stored = settings.get("disable-creds-init").and_then(|text| parse_bool(text.trim()));
        flags.disable_creds_init |= stored == Some(true);
        if !knows_coschedule {
            // Older coordinators cannot read this flag.
            flags.coschedule = Coschedule::default();
        } else if flags.coschedule.allows_only_one_claim() {
            let stored = settings.get("coschedule").and_then(|text| Coschedule::parse(text));
            flags.coschedule = stored.unwrap_or_default();
        }
        Ok(())
    }

    /// Applies a request's settings to Tekton's defaults in a parser. Blocks the thread.
    pub fn parse_flags(&self, settings: BTreeMap<String, String>) -> Result<FeatureFlags> {
        if settings.is_empty() {
            return Ok(FeatureFlags::default());
        }
        self.shared.parsers.run(&ParseFlags(settings), &mut NoQuestion::answer)?.map_err(Fault)
    }
}
