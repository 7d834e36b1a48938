//! Tekton's feature flags and default values, with the names that Tekton uses.

use serde_json::Value;
use tenon_tekton::flags::{Coschedule, FeatureFlags, Nonfalsifiability, ResultsFrom, parse_bool};
use tenon_tekton::k8s::use_stored_spelling;
use tenon_tekton::load::{Bundle, Diagnostic, Severity, nearest, parse_embedded_tree};
use tenon_tekton::settings::Defaults;
use tenon_tekton::{Object, ignored};

use super::error::{Error, Result};
use super::{RequestOrigin, RunRequest};
use crate::codes;

/// The exclusive upper bound that Tekton enforces for `max-result-size`, in bytes.
const RESULT_SIZE_LIMIT: u32 = 1_572_864;
/// Maximum length in bytes of a setting that is a text. Defaults are copied into many objects.
const MAX_TEXT_BYTES: usize = 1 << 10;
/// The Tekton feature flag that compresses termination messages, so that more results fit in them.
const COMPRESSION_FLAG: &str = "enable-termination-message-compression";
/// The settings for which an empty value selects the default.
const OPTIONAL: [&str; 3] =
    ["coschedule", "enforce-nonfalsifiability", "require-git-ssh-secret-known-hosts"];
/// The settings whose values Tekton converts to lower case.
const CASE_INSENSITIVE: [&str; 5] = [
    "coschedule",
    "enable-api-fields",
    "enforce-nonfalsifiability",
    "results-from",
    "trusted-resources-verification-no-match-policy",
];

/// Returns Tekton's default settings with some changes. `changes` contains the names of the changed
/// flags and their new values.
pub fn parse<'a>(
    front: RequestOrigin,
    changes: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<FeatureFlags> {
    let to_value = |value: Result<Value, serde_json::Error>| {
        value.expect("flags have text keys, so they are always valid JSON")
    };
    let mut flags = to_value(serde_json::to_value(FeatureFlags::default()));
    flags["results-from"] = to_value(serde_json::to_value(ResultsFrom::default()));
    flags["coschedule"] = to_value(serde_json::to_value(Coschedule::default()));
    flags["disable-creds-init"] = false.into();
    flags["require-git-ssh-secret-known-hosts"] = false.into();
    flags["enforce-nonfalsifiability"] = to_value(serde_json::to_value(Nonfalsifiability::None));
    let mut defaults = to_value(serde_json::to_value(Defaults::default()));
    let flag_error = |problem: String| {
        let message = format!("{}: {problem}", front.feature_flag());
        Error::request("featureFlags", codes::INVALID_FEATURE_FLAG, message)
    };
    let mut compresses = false;
    for (name, text) in changes {
        let to_bool = || {
            parse_bool(text.trim()).ok_or_else(|| {
                flag_error(format!(
                    "{text:?} is not a valid value for {name}; use for example false"
                ))
            })
        };
        if name == COMPRESSION_FLAG {
            compresses = to_bool()?;
            continue;
        }
        if ignored::is_ignored_setting(name) || (OPTIONAL.contains(&name) && text.is_empty()) {
            continue;
        }
        let names: Vec<String> = [&flags, &defaults]
            .into_iter()
            .filter_map(Value::as_object)
            .flat_map(|all| all.keys().cloned())
            .collect();
        let Some(flag) = flags.get_mut(name).or_else(|| defaults.get_mut(name)) else {
            let error =
                flag_error(format!("unknown flag {name:?}; use one of {}", names.join(", ")));
            return Err(match nearest(name, names.iter().map(String::as_str)) {
                Some(suggestion) => error.hint(format!("did you mean `{suggestion}`?")),
                None => error,
            });
        };
        *flag = match flag {
            Value::String(_) if text.len() > MAX_TEXT_BYTES => {
                return Err(flag_error(format!(
                    "the value of {name} is longer than the limit of {MAX_TEXT_BYTES} bytes"
                )));
            }
            Value::String(_) if CASE_INSENSITIVE.contains(&name) => text.to_lowercase().into(),
            Value::String(_) => Value::from(text),
            Value::Bool(_) => to_bool()?.into(),
            Value::Object(_) if text.trim().is_empty() => serde_json::Map::new().into(),
            // As in Tekton's ConfigMap, the value of an object is a text with YAML.
            Value::Null | Value::Object(_) => parse_embedded_tree(text).map_err(|error| {
                flag_error(format!("the value of {name} is not valid YAML: {error}"))
            })?,
            _ => serde_json::from_str(text).map_err(|_| {
                flag_error(format!(
                    "{text:?} is not a valid value for {name}; use for example {flag}"
                ))
            })?,
        };
        use_stored_spelling(flag);
        // Validate each change separately, so that the error message can name it.
        let to_flag_error = |error: serde_json::Error| {
            flag_error(format!("{:?}: {error}", format!("{name}={text}")))
        };
        let flags: FeatureFlags = tenon_tekton::json::from_value(&flags).map_err(to_flag_error)?;
        tenon_tekton::json::from_value::<Defaults>(&defaults).map_err(to_flag_error)?;
        if flags.max_result_size >= RESULT_SIZE_LIMIT {
            let max = RESULT_SIZE_LIMIT - 1;
            return Err(flag_error(format!("{name}={text}: the maximum is {max}, as in Tekton")));
        }
    }
    flags["defaults"] = defaults;
    let mut flags: FeatureFlags = tenon_tekton::json::from_value(&flags)
        .map_err(|error| Error::Internal(format!("{}: {error}", front.feature_flag())))?;
    if compresses && flags.results_from == ResultsFrom::TerminationMessage {
        // The limit would depend on the content of the results. Tenon has no such limit.
        flags.max_result_size = RESULT_SIZE_LIMIT - 1;
    }
    Ok(flags)
}

/// Returns a warning for each ConfigMap among the documents whose settings differ from those of the
/// request. The files of a run cannot change its settings.
pub(super) fn find_unapplied(request: &RunRequest, bundle: &Bundle) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    for name in ["config-defaults", "feature-flags"] {
        let Some(document) = bundle.find("ConfigMap", name) else { continue };
        let Object::ConfigMap(map) = &document.object else { continue };
        let mut settings = map.data.iter().filter(|(key, _)| ignored::is_setting(key));
        let unapplied = settings.find(|(key, value)| !is_applied(request, key, value));
        let Some((key, _)) = unapplied else { continue };
        let message = format!(
            "the setting {key} has no effect, because the files of a run cannot change its \
             settings: pass the ConfigMap with {}",
            request.front.feature_flag()
        );
        let code = tenon_tekton::codes::IGNORED_SETTING;
        let warning = document.diagnostic(code, message, "metadata.name");
        warnings.push(Diagnostic { severity: Severity::Warning, ..warning });
    }
    warnings
}

/// Returns whether the request has all values that a setting would change.
fn is_applied(request: &RunRequest, name: &str, value: &str) -> bool {
    let Ok(wanted) = parse(request.front, [(name, value)]) else { return false };
    let flatten = |flags: &FeatureFlags| {
        let objects = [serde_json::json!(flags), serde_json::json!(flags.defaults)];
        let entries = objects.iter().filter_map(Value::as_object).flat_map(|all| all.clone());
        entries.filter(|(key, _)| key != "defaults").collect::<serde_json::Map<_, _>>()
    };
    let (default, actual) = (flatten(&FeatureFlags::default()), flatten(&request.flags));
    let is_set = |(key, value): (&String, &Value)| {
        [default.get(key), actual.get(key)].contains(&Some(value))
    };
    flatten(&wanted).iter().all(is_set)
}

#[cfg(test)]
mod tests {
    use tenon_tekton::flags::ApiFields;

    use super::*;

    fn parsed(name: &str, value: &str) -> Result<FeatureFlags> {
        parse(RequestOrigin::CommandLine, [(name, value)])
    }

    #[test]
    fn values_of_all_types_are_parsed() {
        let alpha = parsed("enable-api-fields", "alpha").unwrap();
        assert_eq!(alpha.enable_api_fields, ApiFields::Alpha);
        assert!(parsed("enable-param-enum", "true").unwrap().enable_param_enum);
        assert!(parsed("disable-creds-init", "True").unwrap().disable_creds_init);
        assert_eq!(parsed("enable-api-fields", "Alpha").unwrap(), alpha);
        assert_eq!(parsed("default-timeout-minutes", "5").unwrap().default_timeout_minutes, 5);
        assert_eq!(
            parsed("disable-inline-spec", "taskrun").unwrap().disable_inline_spec,
            "taskrun"
        );
        let logs = parsed("results-from", "sidecar-logs").unwrap();
        assert_eq!(logs.results_from, ResultsFrom::SidecarLogs);
        let account = parsed("default-service-account", "builder").unwrap();
        assert_eq!(account.defaults.default_service_account, "builder");
        assert!(parsed("default-service-account", &"x".repeat(MAX_TEXT_BYTES + 1)).is_err());
        let template = parsed("default-pod-template", "nodeSelector:\n  disk: ssd\n").unwrap();
        let template = template.defaults.default_pod_template.unwrap();
        assert_eq!(template.node_selector["disk"], "ssd");
        assert_eq!(parsed("coschedule", "Disabled").unwrap().coschedule, Coschedule::Disabled);
        assert_eq!(parsed("keep-pod-on-cancel", "true").unwrap(), FeatureFlags::default());
        assert_eq!(parsed(COMPRESSION_FLAG, "false").unwrap(), FeatureFlags::default());
        assert_eq!(
            parsed(COMPRESSION_FLAG, "true").unwrap().max_result_size,
            RESULT_SIZE_LIMIT - 1
        );
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (name, value) in [
            ("no-such", "1"),
            ("enable-param-enum", "maybe"),
            ("enable-api-fields", "gamma"),
            ("coschedule", "never"),
            ("max-result-size", "1572864"),
            (COMPRESSION_FLAG, "zlib"),
            ("default-pod-template", "[1]"),
        ] {
            assert!(parsed(name, value).is_err(), "{name}");
        }
    }
}
