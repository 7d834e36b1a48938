//! The flag `--feature-flag`, with which users change settings of Tekton. Its value is a single
//! setting, or a file with Tekton's ConfigMaps.

use std::path::Path;

use tenon_intake::{RequestOrigin, flags};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Severity, Source, load, parse_tree};
use tenon_tekton::trusted::{VerificationPolicy, policies};
use tenon_tekton::{Object, ignored};

/// The names and values of the Tekton settings from one `--feature-flag`.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    values: Vec<(String, String)>,
    /// The warnings about settings that have no effect.
    warnings: Vec<String>,
}

/// The name of the setting that contains VerificationPolicies as JSON. They define which Tasks and
/// Pipelines must be signed.
const VERIFICATION_POLICIES: &str = "verification-policies";
/// The maximum size in bytes of a file with settings.
const MAX_FILE_BYTES: usize = 128 << 10;

/// Parses the value of `--feature-flag`.
///
/// This is either `NAME=VALUE`, or the path of a file with the ConfigMaps `feature-flags` and
/// `config-defaults`, and with VerificationPolicies.
pub fn parse_settings(text: &str) -> Result<Settings, String> {
    if let Some((name, value)) = text.split_once('=') {
        // An unknown name causes an error later.
        let warning = ignored::setting_warning(name, value).filter(|_| ignored::is_setting(name));
        let values = vec![(name.to_owned(), value.to_owned())];
        return Ok(Settings { values, warnings: Vec::from_iter(warning) });
    }
    let read = crate::read_text(Path::new(&crate::expand_home(text)))
        .map_err(|error| format!("this is neither NAME=VALUE nor a readable file: {error}"))?;
    if read.len() > MAX_FILE_BYTES {
        return Err(format!("the file is larger than {} KiB", MAX_FILE_BYTES >> 10));
    }
    let source = [Source { name: text.to_owned(), text: read.into() }];
    let loaded = load(&source, &FeatureFlags::default());
    let mut settings = Settings::default();
    for document in &loaded.bundle.documents {
        let Object::ConfigMap(map) = &document.object else { continue };
        if ignored::is_for_other_component(map) {
            if let Some(error) = ignored::find_unsupported(document).pop() {
                return Err(format!("line {}: {}", error.span.line, error.message));
            }
            let warnings = ignored::check_document(document).into_iter();
            settings.warnings.extend(warnings.map(|warning| warning.message));
            continue;
        }
        for (name, value) in &map.data {
            settings.warnings.extend(ignored::setting_warning(name, value));
            if ignored::is_setting(name) {
                settings.values.push((name.clone(), value.clone()));
            }
        }
    }
    // The settings of a ConfigMap with an error would otherwise be missing without notice.
    if let Some(error) = loaded.diagnostics.iter().find(|found| found.severity == Severity::Error) {
        return Err(format!("line {}: {}", error.span.line, error.text()));
    }
    settings.values.extend(policies_setting(&policies(&source)?));
    if settings.values.is_empty() && settings.warnings.is_empty() {
        return Err("the file contains no ConfigMap with settings".to_owned());
    }
    Ok(settings)
}

fn policies_setting(policies: &[VerificationPolicy]) -> Option<(String, String)> {
    let json = serde_json::to_string(policies)
        .expect("a Kubernetes object has only string keys, so it is always valid JSON");
    (!policies.is_empty()).then(|| (VERIFICATION_POLICIES.to_owned(), json))
}

/// Returns the VerificationPolicies in the pipeline files. They define which Tasks and Pipelines
/// must be signed.
pub fn read_policies(sources: &[Source]) -> Result<Vec<VerificationPolicy>, Failure> {
    policies(sources).map_err(|why| Failure::new(Exit::Validation, why))
}

/// Adds the VerificationPolicies in the pipeline files to those from `--feature-flag`.
pub fn add_policies(changes: &mut Vec<Settings>, sources: &[Source]) -> Result<(), Failure> {
    let mut all = read_policies(sources)?;
    if all.is_empty() {
        return Ok(());
    }
    let set = all_settings(changes).filter(|(name, _)| *name == VERIFICATION_POLICIES);
    for (_, text) in set {
        let set: Vec<VerificationPolicy> = parse_tree(text)
            .and_then(|tree| {
                tenon_tekton::json::from_value(&tree).map_err(|error| error.to_string())
            })
            .map_err(|why| {
                Failure::new(Exit::Usage, format!("--feature-flag: {VERIFICATION_POLICIES}: {why}"))
            })?;
        all.extend(set);
    }
    changes.push(Settings { values: Vec::from_iter(policies_setting(&all)), warnings: Vec::new() });
    Ok(())
}

/// Returns the names and values of all settings from `--feature-flag`, in the order of the command
/// line.
pub fn all_settings(changes: &[Settings]) -> impl Iterator<Item = (&str, &str)> {
    changes.iter().flat_map(|settings| &settings.values).map(|(name, value)| (&**name, &**value))
}

/// Returns Tekton's default settings with the changes from `--feature-flag`. Prints a warning for
/// each change that has no effect.
pub fn parse_flags(changes: &[Settings]) -> Result<FeatureFlags, Failure> {
    for warning in changes.iter().flat_map(|settings| &settings.warnings) {
        terminal::wrapped_note(&format!("warning: --feature-flag: {warning}"));
    }
    Ok(flags::parse(RequestOrigin::CommandLine, all_settings(changes))?)
}
