//! The settings of resolvers. Their names are the name of the resolver, followed by the key of
//! Tekton's ConfigMap.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::{Error, Result};

/// The names and descriptions of all settings. Default values are in brackets.
pub const SETTINGS: [(&str, &str); 27] = [
    ("git.default-url", "default repository"),
    ("git.default-revision", "default revision [main]"),
    ("git.fetch-timeout", "timeout for fetching a file [1m]"),
    ("git.default-org", "default owner for references with `repo`"),
    (
        "git.scm-type",
        "type of the Git server for references with `repo`: github, gitlab, gitea or bitbucketserver [github]",
    ),
    ("git.server-url", "URL of the Git server for references with `repo`"),
    ("git.api-token-secret-name", "name of the Secret with the token for the Git server"),
    ("git.api-token-secret-key", "key of the token in the Secret [token]"),
    (
        "hub.artifact-hub-urls",
        "URLs of Artifact Hubs, separated by commas; they are tried in this order",
    ),
    (
        "hub.tekton-hub-urls",
        "URLs of Tekton Hubs, separated by commas; they are tried in this order",
    ),
    ("hub.default-type", "default type of the hub: artifact or tekton [artifact]"),
    ("hub.default-kind", "default kind: task, pipeline or stepaction [task]"),
    (
        "hub.default-artifact-hub-task-catalog",
        "default catalog for tasks in Artifact Hub [tekton-catalog-tasks]",
    ),
    (
        "hub.default-artifact-hub-pipeline-catalog",
        "default catalog for pipelines in Artifact Hub [tekton-catalog-pipelines]",
    ),
    ("hub.default-tekton-hub-catalog", "default catalog in Tekton Hub [Tekton]"),
    ("hub.fetch-timeout", "timeout for fetching a file [1m]"),
    ("http.fetch-timeout", "timeout for fetching a file [1m]"),
    ("bundles.default-kind", "default kind: task, pipeline or stepaction [task]"),
    (
        "bundles.default-service-account",
        "service account whose image pull secrets are used [default]",
    ),
    ("bundles.fetch-timeout", "timeout for fetching an object [1m]"),
    ("cluster.context", "context of the kubeconfig; the resolver is disabled without it"),
    ("cluster.default-kind", "default kind: task, pipeline or stepaction [task]"),
    ("cluster.default-namespace", "default namespace"),
    ("cluster.allowed-namespaces", "allowed namespaces, separated by commas"),
    (
        "cluster.blocked-namespaces",
        "blocked namespaces, separated by commas; with *, only the allowed ones can be used",
    ),
    ("cluster.fetch-timeout", "timeout for fetching an object [1m]"),
    (
        "custom.fetch-timeout",
        "timeout for the command of a resolver that the user has defined [1m]",
    ),
];

/// Default timeout for fetching a reference.
const DEFAULT_FETCH_TIMEOUT: Duration = Duration::from_secs(60);

/// The values of the resolver settings, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolverSettings {
    values: BTreeMap<String, String>,
}

impl ResolverSettings {
    /// Sets the value of a resolver setting. The name `git.KEY.NAME` sets the value of `git.NAME`
    /// for references with `configKey: KEY`.
    pub fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let parts: Vec<&str> = name.split('.').collect();
        let general = match parts[..] {
            ["git", _, name] => format!("git.{name}"),
            _ => name.to_owned(),
        };
        if !SETTINGS.iter().any(|(known, _)| *known == general) {
            let resolver = parts[0];
            let similar: Vec<&str> = SETTINGS
                .iter()
                .map(|(known, _)| *known)
                .filter(|known| known.starts_with(resolver))
                .collect();
            let known = if similar.is_empty() {
                SETTINGS.iter().map(|(known, _)| *known).collect()
            } else {
                similar
            };
            return Err(Error::invalid(format!("unknown resolver setting \"{name}\""))
                .help(format!("available settings: {}", known.join(", "))));
        }
        if general.ends_with(".fetch-timeout") && parse_duration(value).is_none() {
            return Err(Error::invalid(format!(
                "{name}: \"{value}\" is not a valid duration; use for example 90s or 2m"
            )));
        }
        self.values.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(crate) fn list(&self, name: &str) -> Vec<&str> {
        let items = self.get(name).unwrap_or_default().split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).collect()
    }

    /// Whether the Git resolver has settings for a `configKey`.
    pub(crate) fn has_git_key(&self, key: &str) -> bool {
        let prefix = format!("git.{key}.");
        self.values.keys().any(|name| name.starts_with(&prefix))
    }

    /// The timeout for fetching a reference with this resolver.
    pub(crate) fn fetch_timeout(&self, resolver: &str) -> Duration {
        let timeout = self.get(&format!("{resolver}.fetch-timeout")).and_then(parse_duration);
        timeout.unwrap_or(DEFAULT_FETCH_TIMEOUT)
    }
}

/// Parses a duration such as `90s`, `2m`, `1m30s` or `500ms`. The maximum is one day.
fn parse_duration(text: &str) -> Option<Duration> {
    let millis = tenon_duration::parse_millis(text).ok()?;
    (1..=86_400_000).contains(&millis).then(|| Duration::from_millis(millis.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_settings_and_invalid_values_are_rejected() {
        let mut settings = ResolverSettings::default();
        settings.set("git.default-url", "https://h/r").unwrap();
        settings.set("git.mirror.default-url", "https://m/r").unwrap();
        settings.set("http.fetch-timeout", "1m30s").unwrap();
        assert!(settings.has_git_key("mirror") && !settings.has_git_key("default"));
        assert_eq!(settings.fetch_timeout("http"), Duration::from_secs(90));
        assert_eq!(settings.fetch_timeout("git"), DEFAULT_FETCH_TIMEOUT);
        settings.set("http.fetch-timeout", "1d").unwrap();
        let error = settings.set("git.defaulturl", "x").unwrap_err();
        assert!(error.help.unwrap().contains("git.default-url"));
        for bad in ["", "0s", "5", "5x", "-1s", "99999999999999999999s", "25h", "2d"] {
            assert!(settings.set("git.fetch-timeout", bad).is_err(), "{bad}");
        }
    }
}
