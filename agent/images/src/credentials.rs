//! Finds the credentials for pulling images: first in the `imagePullSecrets`, then in the user's
//! Docker configuration and its credential helpers.
//!
//! All functions expect the full name of an image, such as `docker.io/library/busybox:1`.

use std::path::PathBuf;
use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tenon_registry::RegistryCredentials;
use tenon_tekton::pod::image_matches;
use tokio::io::AsyncWriteExt as _;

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

/// Returns all credentials for pulling an image, in the order in which they should be tried. The
/// kubelet uses the same order.
pub async fn all_credentials(image: &str, pull_configs: &[Vec<u8>]) -> Vec<Credentials> {
    let mut found = credentials_in(image, pull_configs);
    found.extend(user_credentials(image).await);
    found
}

/// Returns the credentials for pulling an image that the given Docker configurations contain.
pub fn credentials_in(image: &str, pull_configs: &[Vec<u8>]) -> Vec<Credentials> {
    from_auths(&parse_auths(pull_configs), image)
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

/// Returns the credentials that the user's Docker client would use to pull an image.
async fn user_credentials(full: &str) -> Vec<Credentials> {
    if let Some(text) =
        std::env::var(AUTH_CONFIG_VARIABLE).ok().filter(|text| !text.trim().is_empty())
    {
        match serde_json::from_str::<Value>(&text) {
            Ok(config) => {
                let found = from_auths([&config["auths"]], full);
                if !found.is_empty() {
                    return found;
                }
            }
            // The error message could contain a part of the credentials, so it is not used.
            Err(_) => {
                tracing::warn!("{AUTH_CONFIG_VARIABLE} is ignored, because it is not valid JSON");
            }
        }
    }
    let text = config_path().and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
    let config: Value = serde_json::from_slice(&text).unwrap_or_default();
    let registry = full.split('/').next().unwrap_or_default();
    let key = if registry == DOCKER_HUB { DOCKER_HUB_KEY } else { registry };
    let helper = config["credHelpers"][key]
        .as_str()
        .or_else(|| config["credHelpers"][registry].as_str())
        .or_else(|| config["credsStore"].as_str());
    if let Some(helper) = helper
        && let Some(found) = from_helper(helper, key).await
    {
        return vec![found];
    }
    from_auths([&config["auths"]], full)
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

/// Requests registry credentials from the program `docker-credential-<helper>`, like the Docker
/// client.
async fn from_helper(helper: &str, key: &str) -> Option<Credentials> {
    let mut child = tokio::process::Command::new(format!("docker-credential-{helper}"))
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .ok()?;
    let mut stdin = child.stdin.take()?;
    stdin.write_all(key.as_bytes()).await.ok()?;
    drop(stdin);
    let output = child.wait_with_output().await.ok()?;
    if !output.status.success() {
        return None;
    }
    let answer: Value = serde_json::from_slice(&output.stdout).ok()?;
    let username = answer["Username"].as_str()?.to_owned();
    let secret = answer["Secret"].as_str()?.to_owned();
    let mut found = Credentials { server_address: Some(key.to_owned()), ..Credentials::default() };
    if username == "<token>" {
        found.identity_token = Some(secret);
    } else {
        found.username = Some(username);
        found.password = Some(secret);
    }
    Some(found)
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
