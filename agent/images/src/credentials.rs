//! Finds the credentials for pulling images: first in the `imagePullSecrets`, then in the user's
//! logins of Docker and Podman, and their credential helpers.
//!
//! All functions expect the full name of an image, such as `docker.io/library/busybox:1`.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tenon_registry::RegistryCredentials;
use tenon_tekton::pod::image_matches;

use crate::credential_helper::{HelperError, ask_helper};

const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";
/// The environment variable that can contain the registry credentials instead of Docker's
/// configuration file.
const AUTH_CONFIG_VARIABLE: &str = "DOCKER_AUTH_CONFIG";

/// The credentials for one registry, as a Docker configuration or a credential helper provides
/// them.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The user name that belongs to `password`.
    pub username: Option<String>,
    /// The password of the user.
    pub password: Option<String>,
    /// A token that the authentication server of the registry exchanges for an access token.
    pub identity_token: Option<String>,
    /// An access token that the registry accepts directly.
    pub registry_token: Option<String>,
    /// The address of the registry, in the form that the Docker daemon expects.
    pub server_address: Option<String>,
    /// The source of the credentials for error messages, such as the path of a file.
    pub origin: String,
}

/// The result of a search for credentials.
#[derive(Default)]
pub struct FoundCredentials {
    /// The credentials, in the order in which they should be tried. The kubelet uses the same
    /// order.
    pub credentials: Vec<Credentials>,
    /// The credential helpers that have failed. They may explain why a registry denies access.
    pub failures: Vec<HelperError>,
}

impl Credentials {
    /// Selects the method of authentication. Tokens take precedence over a password. Returns `None`
    /// if the credentials are incomplete.
    pub fn into_login(self) -> Option<RegistryCredentials> {
        let token = self.registry_token.map(RegistryCredentials::Registry);
        token
            .or(self.identity_token.map(RegistryCredentials::Identity))
            .or_else(|| Some(RegistryCredentials::Password(self.username?, self.password?)))
    }
}

/// Returns all credentials for pulling an image, in the order in which they should be tried.
pub async fn all_credentials(image: &str, pull_configs: &[Vec<u8>]) -> Vec<Credentials> {
    find_credentials(image, pull_configs).await.credentials
}

/// Searches the image pull secrets and the user's logins for the credentials of an image.
pub async fn find_credentials(image: &str, pull_configs: &[Vec<u8>]) -> FoundCredentials {
    let credentials = credentials_in(image, pull_configs);
    let mut found = FoundCredentials { credentials, failures: Vec::new() };
    let from_variable = variable_credentials(image);
    if from_variable.is_empty() {
        for path in config_path().into_iter().chain(podman_auth_paths()) {
            found.add_file(&path, image).await;
        }
    }
    found.credentials.extend(from_variable);
    found
}

/// Returns the credentials for pulling an image that the given Docker configurations contain.
pub fn credentials_in(image: &str, pull_configs: &[Vec<u8>]) -> Vec<Credentials> {
    with_origin(from_auths(&parse_auths(pull_configs), image), "an image pull secret")
}

/// Returns the credentials for all registries that the given Docker configurations contain.
pub(crate) fn all_logins_in(pull_configs: &[Vec<u8>]) -> Vec<RegistryCredentials> {
    let auths = parse_auths(pull_configs);
    let entries = auths.iter().filter_map(Value::as_object).flatten();
    entries.filter_map(|(key, entry)| from_entry(entry, key)?.into_login()).collect()
}

/// Parses Docker configuration files. Returns one JSON object for each file, which maps registry
/// addresses to their credentials.
fn parse_auths(pull_configs: &[Vec<u8>]) -> Vec<Value> {
    let parse = |config: &Vec<u8>| {
        let mut config: Value = serde_json::from_slice(config).unwrap_or_default();
        if config["auths"].is_object() { config["auths"].take() } else { config }
    };
    pull_configs.iter().map(parse).collect()
}

/// Returns the credentials for an image in the variable `DOCKER_AUTH_CONFIG`.
fn variable_credentials(full: &str) -> Vec<Credentials> {
    let text = std::env::var(AUTH_CONFIG_VARIABLE).ok().filter(|text| !text.trim().is_empty());
    let Some(text) = text else { return Vec::new() };
    // The error message could contain a part of the credentials, so it is not used.
    let Ok(config) = serde_json::from_str::<Value>(&text) else {
        tracing::warn!("{AUTH_CONFIG_VARIABLE} is ignored, because it is not valid JSON");
        return Vec::new();
    };
    with_origin(from_auths([&config["auths"]], full), AUTH_CONFIG_VARIABLE)
}

impl FoundCredentials {
    /// Adds the credentials for an image from a file with logins, or from the helper that it names.
    async fn add_file(&mut self, path: &Path, full: &str) {
        let text = std::fs::read(path).unwrap_or_default();
        let config: Value = serde_json::from_slice(&text).unwrap_or_default();
        let registry = full.split('/').next().unwrap_or_default();
        let key = if registry == DOCKER_HUB { DOCKER_HUB_KEY } else { registry };
        let helper = config["credHelpers"][key]
            .as_str()
            .or_else(|| config["credHelpers"][registry].as_str())
            .or_else(|| config["credsStore"].as_str());
        if let Some(helper) = helper.filter(|helper| !helper.is_empty()) {
            match ask_helper(helper, key).await {
                Ok(Some(found)) => return self.credentials.push(found),
                Ok(None) => {}
                Err(error) => self.failures.push(error),
            }
        }
        let found = from_auths([&config["auths"]], full);
        self.credentials.extend(with_origin(found, &path.display().to_string()));
    }
}

fn with_origin(found: Vec<Credentials>, origin: &str) -> Vec<Credentials> {
    found.into_iter().map(|found| Credentials { origin: origin.to_owned(), ..found }).collect()
}

/// Returns the files in which Podman, Buildah and skopeo store the user's logins.
fn podman_auth_paths() -> Vec<PathBuf> {
    let path = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(selected) = path("REGISTRY_AUTH_FILE") {
        return vec![selected];
    }
    let runtime = path("XDG_RUNTIME_DIR").map_or_else(
        || format!("/run/containers/{}/auth.json", rustix::process::getuid().as_raw()).into(),
        |directory| directory.join("containers/auth.json"),
    );
    let config = path("XDG_CONFIG_HOME").or_else(|| Some(path("HOME")?.join(".config")));
    let config = config.map(|directory| directory.join("containers/auth.json"));
    [runtime].into_iter().chain(config).collect()
}

/// Returns the path of the user's Docker configuration file.
pub fn config_path() -> Option<PathBuf> {
    let dir = match std::env::var_os("DOCKER_CONFIG") {
        Some(dir) => PathBuf::from(dir),
        None => PathBuf::from(std::env::var_os("HOME")?).join(".docker"),
    };
    Some(dir.join("config.json"))
}

/// Returns the credentials of all entries in a Docker configuration that match an image, starting
/// with the most specific entry.
fn from_auths<'a>(auths: impl IntoIterator<Item = &'a Value>, full: &str) -> Vec<Credentials> {
    let entries = auths.into_iter().filter_map(Value::as_object).flatten();
    let keyed = entries.map(|(key, entry)| (normalize_key(key), entry));
    let mut fitting: Vec<(String, &Value)> =
        keyed.filter(|(key, _)| matches_image(key, full)).collect();
    // The kubelet uses the same order. Entries with equal keys remain in the order of their
    // Secrets.
    fitting.sort_by(|(one, _), (other, _)| other.cmp(one));
    let registry = full.split('/').next().unwrap_or_default();
    let address = if registry == DOCKER_HUB { DOCKER_HUB_KEY } else { registry };
    fitting.into_iter().filter_map(|(_, entry)| from_entry(entry, address)).collect()
}

fn from_entry(entry: &Value, address: &str) -> Option<Credentials> {
    let text = |name: &str| entry[name].as_str().filter(|t| !t.is_empty()).map(str::to_owned);
    let mut found = Credentials {
        username: text("username"),
        password: text("password"),
        identity_token: text("identitytoken"),
        registry_token: text("registrytoken"),
        server_address: Some(address.to_owned()),
        origin: String::new(),
    };
    if let Some(auth) = text("auth") {
        let decoded = String::from_utf8(STANDARD.decode(auth.trim()).ok()?).ok()?;
        let (username, password) = decoded.split_once(':')?;
        found.username = Some(username.to_owned());
        found.password = Some(password.trim_end_matches('\0').to_owned());
    }
    Some(found)
}

/// Removes the scheme and the API version from the registry address of an entry in a Docker
/// configuration.
fn normalize_key(key: &str) -> String {
    let bare = key.split_once("://").map_or(key, |(_, rest)| rest).trim_end_matches('/');
    let (host, path) = bare.split_once('/').unwrap_or((bare, ""));
    let path = match path.split_once('/') {
        Some(("v1" | "v2", rest)) => rest,
        None if matches!(path, "v1" | "v2") => "",
        _ => path,
    };
    let host = if host == "index.docker.io" { DOCKER_HUB } else { host };
    if path.is_empty() { host.to_owned() } else { format!("{host}/{path}") }
}

/// Returns whether the registry address `key` matches an image, by the kubelet's rules for
/// credentials. A `*` matches any text within one label of the host name. The ports must be equal,
/// and the path in `key` must be a prefix of the image's path.
fn matches_image(key: &str, full: &str) -> bool {
    let (host, path) = key.split_once('/').unwrap_or((key, ""));
    let (registry, name) = full.split_once('/').unwrap_or((full, ""));
    let ((host, port), (registry, registry_port)) = (split_port(host), split_port(registry));
    let (host, registry): (Vec<_>, Vec<_>) =
        (host.split('.').collect(), registry.split('.').collect());
    port == registry_port
        && name.starts_with(path)
        && host.len() == registry.len()
        && host.iter().zip(&registry).all(|(pattern, part)| image_matches(pattern, part))
}

fn split_port(host: &str) -> (&str, &str) {
    host.rsplit_once(':').unwrap_or((host, ""))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn registry_entries_are_sorted_by_specificity() {
        let auths = json!({
            "https://index.docker.io/v1/": {"auth": "aHViOnB3"},
            "r.io": {"username": "all", "password": "p"},
            "r.io/team": {"username": "team", "password": "p"},
            "https://r.io/v2/team/x": {"username": "x", "password": "p"},
            "*.r.io": {"username": "any", "password": "p"},
            "eu-*.r.io:5000": {"username": "port", "password": "p"},
            "localhost:5000": {"auth": "bG9jYWw6YTpi"},
            "broken.io": {"auth": "?"},
        });
        for (image, usernames) in [
            ("docker.io/library/busybox", &["hub"][..]),
            ("r.io/other/x", &["all"]),
            ("r.io/team/x:1", &["x", "team", "all"]),
            ("r.io/teams/x", &["team", "all"]),
            ("eu.r.io/x", &["any"]),
            ("a.eu.r.io/x", &[]),
            ("eu-1.r.io:5000/x", &["port"]),
            ("localhost:5000/x", &["local"]),
            ("localhost/x", &[]),
            ("q.io/x", &[]),
            ("broken.io/x", &[]),
        ] {
            let found = from_auths([&auths], image);
            let found: Vec<String> = found.into_iter().filter_map(|found| found.username).collect();
            assert_eq!(found, usernames, "{image}");
        }
        let local = from_auths([&auths], "localhost:5000/x").remove(0);
        assert_eq!(local.password.as_deref(), Some("a:b"));
        let other = json!({"r.io": {"username": "second", "password": "p"}});
        let found = from_auths([&auths, &other], "r.io/x");
        assert_eq!(found.len(), 2);
        assert_eq!(found[1].username.as_deref(), Some("second"));
    }
}
