//! Detects Secrets from `--secret` that no run uses. Their names are probably misspelt, and the run
//! could use a placeholder from a file instead.

use serde_json::Value;
use tenon_intake::{PreparedRun, did_you_mean};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;

/// Fails if a Secret given on the command line is not used by any run, because its name is probably
/// misspelt.
///
/// Unused Secrets from environment variables or config files only print a note, because they may be
/// meant for other pipelines.
pub fn check_unused_secrets(
    flags: &[String],
    is_typed: bool,
    prepared: &[PreparedRun],
) -> Result<(), Failure> {
    if flags.is_empty() {
        return Ok(());
    }
    let mut taken = SecretReferences::default();
    for run in prepared {
        // An unresolved reference could use any Secret.
        if run.submission.resolved.values().any(|found| found.error.is_some()) {
            return Ok(());
        }
        let parts = serde_json::to_value(&run.submission);
        parts.iter().for_each(|parts| taken.collect("", parts));
    }
    // The name of a Secret contains a variable whose value may only be known during the run.
    if taken.secrets.iter().any(|name| name.contains("$(")) {
        return Ok(());
    }
    let names = flags.iter().map(|flag| flag.split([':', '=']).next().unwrap_or_default());
    let spare = names.filter(|name| !taken.texts.iter().any(|text| text == name));
    let known: Vec<&str> = taken.secrets.iter().map(String::as_str).collect();
    let mut told: Vec<String> = spare
        .map(|name| {
            let help = did_you_mean(name, &known).map(|help| format!("; {help}"));
            format!(
                "--secret {name}: the run does not use a Secret of that name{}",
                help.unwrap_or_default()
            )
        })
        .collect();
    told.dedup();
    if is_typed && !told.is_empty() {
        return Err(Failure::new(Exit::Usage, told.join("\n")));
    }
    told.iter().for_each(|told| terminal::note(told));
    Ok(())
}

/// The strings in a run's definition that may refer to a Secret by name.
#[derive(Default)]
struct SecretReferences {
    /// The values of fields that always contain the name of a Secret.
    secrets: Vec<String>,
    /// Every string in the run's definition. Needed if the run uses resolvers, because any resolver
    /// param can name a Secret.
    texts: Vec<String>,
}

impl SecretReferences {
    fn collect(&mut self, key: &str, value: &Value) {
        match value {
            Value::String(text) => {
                if matches!(key, "secretName" | "secretKeyRef.name" | "secretRef.name") {
                    self.secrets.push(text.clone());
                }
                self.texts.push(text.clone());
            }
            Value::Array(items) => items.iter().for_each(|item| self.collect(key, item)),
            Value::Object(entries) => {
                for (inner, value) in entries {
                    match (key, &**inner) {
                        ("secretKeyRef" | "secretRef", "name") => {
                            self.collect(&format!("{key}.name"), value);
                        }
                        _ => self.collect(inner, value),
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_secrets_are_found_in_the_specification() {
        let mut taken = SecretReferences::default();
        taken.collect(
            "",
            &serde_json::json!({"steps": [{"name": "s", "env": [{"valueFrom": {"secretKeyRef": {"name": "deploy", "key": "token"}}}]}],
                "volumes": [{"secret": {"secretName": "kube"}}]}),
        );
        taken.secrets.sort();
        assert_eq!(taken.secrets, ["deploy", "kube"]);
        assert!(taken.texts.contains(&"s".to_owned()));
    }
}
