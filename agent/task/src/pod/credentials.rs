//! Creates the Git and registry credentials of steps from the Secrets of the ServiceAccount. The
//! files are the same as those from Tekton's `creds-init`. Contains only pure functions.
//!
//! Missing or unusable Secrets cause warnings, but no errors.
//!
//! Any submitter can change the ServiceAccount that a main branch uses. Its Secrets must therefore
//! never add settings to these files, because Git and SSH have settings that start programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json};
use tenon_entrypoint::CredentialFile;
use tenon_tekton::budget::OBJECT_SIZE;

use super::{Materials, SecretValues};

/// The directory in containers that contains the files with Git and registry credentials.
const CREDENTIALS_DIR: &str = "/tekton/creds";

/// Creates the files with Git and registry credentials from the named Secrets. Also returns
/// warnings about Secrets that cannot be used.
pub fn credential_files(
    names: &[String],
    materials: &Materials,
) -> (Vec<CredentialFile>, Vec<String>) {
    let mut warnings = Vec::new();
    let mut seen = BTreeSet::new();
    let mut secrets = Vec::new();
    let mut missing = Vec::new();
    for name in names.iter().filter(|name| !name.is_empty()) {
        if !seen.insert(name) {
            continue;
        }
        match materials.secrets.get(name) {
            Some(secret) => match find_unsafe_text(secret) {
                Some(problem) => warnings.push(format!("secret \"{name}\" is ignored: {problem}")),
                None => secrets.push((name.as_str(), secret)),
            },
            None => missing.push(name.as_str()),
        }
    }
    if !missing.is_empty() {
        warnings.push(format!(
            "Unable to retrieve some secrets ({}); attempting to use them may not succeed.",
            missing.join(", ")
        ));
    }
    let mut git_config = String::new();
    let mut files = Vec::new();
    git_basic(&secrets, &mut git_config, &mut files);
    git_ssh(&secrets, &mut git_config, &mut files);
    if !git_config.is_empty() {
        files.push(file(".gitconfig", git_config));
    }
    docker(&secrets, &mut files, &mut warnings);
    (files, warnings)
}

/// Describes the text of a Secret that Git or SSH would not read as one value, if there is one.
fn find_unsafe_text(secret: &SecretValues) -> Option<&'static str> {
    let addresses = annotation_values(secret, "tekton.dev/git-");
    let is_in_address = |c: char| c.is_alphanumeric() || "-._~:/@[]%+*?=&".contains(c);
    let is_syntax = |c: char| c.is_control() || c == '"';
    match secret.kind.as_str() {
        "kubernetes.io/basic-auth" | "kubernetes.io/ssh-auth"
            if !addresses.iter().all(|address| address.chars().all(is_in_address)) =>
        {
            Some("an annotation tekton.dev/git-* is not an address; remove its spaces and quotes")
        }
        "kubernetes.io/basic-auth"
            if !addresses.is_empty() && secret.text("username").contains(is_syntax) =>
        {
            Some("its username contains a quote or a control character, such as a line break")
        }
        _ => None,
    }
}

/// Filters the given Secret names down to the Secrets that hold Git or registry credentials. The
/// values of these Secrets are also mounted as files.
pub fn secrets_with_credentials<'a>(
    names: &'a [String],
    materials: &Materials,
) -> BTreeSet<&'a str> {
    let is_used = |secret: &SecretValues| match secret.kind.as_str() {
        "kubernetes.io/basic-auth" => {
            !annotation_values(secret, "tekton.dev/git-").is_empty()
                || !annotation_values(secret, "tekton.dev/docker-").is_empty()
        }
        "kubernetes.io/ssh-auth" => !annotation_values(secret, "tekton.dev/git-").is_empty(),
        "kubernetes.io/dockerconfigjson" | "kubernetes.io/dockercfg" => true,
        _ => false,
    };
    let there = names.iter().filter(|name| materials.secrets.get(*name).is_some_and(is_used));
    there.map(String::as_str).collect()
}

/// Estimates the size in bytes of [`credential_files`] without creating them. The files can repeat
/// the values of a Secret for each address in its annotations.
pub fn estimate_size(names: &[String], materials: &Materials) -> usize {
    let size = |name: &str| {
        let secret = &materials.secrets[name];
        let values: usize = secret.values.values().map(Vec::len).sum();
        let addresses = annotation_values(secret, "tekton.dev/");
        let entries = addresses.iter().map(|address| OBJECT_SIZE + address.len() + values);
        entries.fold(values, usize::saturating_add)
    };
    secrets_with_credentials(names, materials).into_iter().map(size).fold(0, usize::saturating_add)
}

fn file(path: &str, contents: impl Into<Vec<u8>>) -> CredentialFile {
    CredentialFile { path: path.to_owned(), contents: contents.into() }
}

/// Returns the values of all annotations of a Secret whose names start with `prefix`, sorted.
fn annotation_values(secret: &SecretValues, prefix: &str) -> Vec<String> {
    let mut urls: Vec<String> = secret
        .metadata
        .annotations
        .iter()
        .filter(|(key, _)| key.starts_with(prefix))
        .map(|(_, url)| url.clone())
        .collect();
    urls.sort();
    urls
}

/// Returns the path in a URL, or an empty string if the path is `/`.
fn url_path(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let path = rest.find('/').map_or("", |at| &rest[at..]);
    let path = path.split(['?', '#']).next().unwrap_or_default();
    if path == "/" { "" } else { path }
}

fn git_basic(
    secrets: &[(&str, &SecretValues)],
    git_config: &mut String,
    files: &mut Vec<CredentialFile>,
) {
    let mut lines: Vec<(bool, String)> = Vec::new();
    for (_, secret) in secrets {
        if secret.kind != "kubernetes.io/basic-auth" {
            continue;
        }
        let (username, password) = (secret.text("username"), secret.text("password"));
        for url in annotation_values(secret, "tekton.dev/git-") {
            if git_config.is_empty() {
                git_config.push_str("[credential]\n\thelper = store\n");
            }
            let has_path = !url_path(&url).is_empty();
            let escaped = username.replace('\\', "\\\\");
            let _ = write!(git_config, "[credential {url:?}]\n\tusername = {escaped}\n");
            if has_path {
                git_config.push_str("\tuseHttpPath = true\n");
            }
            let (scheme, rest) = url.split_once("://").unwrap_or(("https", &url));
            let line = format!(
                "{scheme}://{}:{}@{rest}",
                escape_user_info(&username),
                escape_user_info(&password)
            );
            lines.push((has_path, line));
        }
    }
    if lines.is_empty() {
        return;
    }
    // Entries for a whole host come first. The sort preserves the order of the others.
    lines.sort_by_key(|(has_path, _)| *has_path);
    let mut text = String::new();
    for (_, line) in lines {
        text.push_str(&line);
        text.push('\n');
    }
    files.push(file(".git-credentials", text));
}

/// Percent-encodes a user name or password, so that it can be part of a URL.
fn escape_user_info(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'~')
        .remove(b'$')
        .remove(b'&')
        .remove(b'+')
        .remove(b',')
        .remove(b';')
        .remove(b'=');
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn git_ssh(
    secrets: &[(&str, &SecretValues)],
    git_config: &mut String,
    files: &mut Vec<CredentialFile>,
) {
    // Each address gets one `Host` block with the keys of all Secrets for this address.
    let mut addresses: Vec<String> = Vec::new();
    let mut keys: BTreeMap<String, Vec<(&str, &SecretValues)>> = BTreeMap::new();
    for (name, secret) in secrets {
        if secret.kind != "kubernetes.io/ssh-auth" {
            continue;
        }
        for address in annotation_values(secret, "tekton.dev/git-") {
            if !keys.contains_key(&address) {
                addresses.push(address.clone());
            }
            keys.entry(address).or_default().push((name, secret));
        }
    }
    if addresses.is_empty() {
        return;
    }
    addresses.sort_by_key(|address| address.contains('/'));
    let mut config = String::new();
    let mut known_hosts = Vec::new();
    let mut written = BTreeSet::new();
    for address in &addresses {
        let (host, port, path) = ssh_address(address);
        let alias = if path.is_empty() {
            host.to_owned()
        } else {
            format!("{host}--{}", path.replace('/', "--"))
        };
        if !path.is_empty() {
            let authority = if port == "22" { host.to_owned() } else { format!("{host}:{port}") };
            let _ = write!(
                git_config,
                "[url \"git@{alias}:{path}.git\"]\n\tinsteadOf = git@{host}:{path}.git\n\
                 [url \"ssh://{alias}/{path}.git\"]\n\tinsteadOf = ssh://{authority}/{path}.git\n"
            );
        }
        let _ = write!(config, "Host {alias}\n    HostName {host}\n    Port {port}\n");
        for (name, secret) in &keys[address] {
            let _ = writeln!(config, "    IdentityFile {CREDENTIALS_DIR}/.ssh/id_{name}");
            if written.insert(*name) {
                files.push(file(&format!(".ssh/id_{name}"), secret.text("ssh-privatekey")));
            }
            let hosts = secret.text("known_hosts");
            if !hosts.is_empty() {
                known_hosts.push(hosts);
            }
        }
    }
    files.push(file(".ssh/config", config));
    if !known_hosts.is_empty() {
        files.push(file(".ssh/known_hosts", known_hosts.join("\n")));
    }
}

/// Splits the address of an SSH server, `host[:port][/path]`, into host, port and path. The path
/// has no leading slash.
fn ssh_address(address: &str) -> (&str, &str, &str) {
    let (authority, path) = address.split_once('/').unwrap_or((address, ""));
    match authority.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.starts_with('[') => {
            (host.trim_matches(['[', ']']), port, path)
        }
        _ => (authority, "22", path),
    }
}

fn docker(
    secrets: &[(&str, &SecretValues)],
    files: &mut Vec<CredentialFile>,
    warnings: &mut Vec<String>,
) {
    let mut auths = Map::new();
    let parse = |name: &str, text: String, warnings: &mut Vec<String>| -> Map<String, Value> {
        match serde_json::from_str::<Value>(&text) {
            Ok(Value::Object(map)) => map,
            _ => {
                warnings.push(format!("secret \"{name}\" is not a valid Docker configuration"));
                Map::new()
            }
        }
    };
    for (name, secret) in secrets {
        if secret.kind == "kubernetes.io/dockercfg" {
            auths.extend(parse(name, secret.text(".dockercfg"), warnings));
        }
    }
    for (name, secret) in secrets {
        if secret.kind == "kubernetes.io/dockerconfigjson" {
            let mut config = parse(name, secret.text(".dockerconfigjson"), warnings);
            if let Some(Value::Object(map)) = config.remove("auths") {
                auths.extend(map);
            }
        }
    }
    for (_, secret) in secrets {
        if secret.kind == "kubernetes.io/basic-auth" {
            let (username, password) = (secret.text("username"), secret.text("password"));
            for url in annotation_values(secret, "tekton.dev/docker-") {
                let auth = STANDARD.encode(format!("{username}:{password}"));
                let entry = json!({
                    "username": username, "password": password, "auth": auth,
                    "email": "not@val.id",
                });
                auths.insert(url, entry);
            }
        }
    }
    if !auths.is_empty() {
        let config = json!({ "auths": auths });
        files.push(file(".docker/config.json", config.to_string()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(kind: &str, annotations: &[(&str, &str)], values: &[(&str, &str)]) -> SecretValues {
        let mut secret =
            SecretValues { kind: format!("kubernetes.io/{kind}"), ..SecretValues::default() };
        for (key, url) in annotations {
            let key = format!("tekton.dev/{key}");
            secret.metadata.annotations.insert(key, (*url).to_owned());
        }
        for (key, value) in values {
            secret.values.insert((*key).to_owned(), value.as_bytes().to_vec());
        }
        secret
    }

    fn made(secrets: Vec<(&str, SecretValues)>) -> BTreeMap<String, String> {
        let names: Vec<String> = secrets.iter().map(|(name, _)| (*name).to_owned()).collect();
        let materials = Materials {
            secrets: secrets.into_iter().map(|(name, secret)| (name.to_owned(), secret)).collect(),
            ..Materials::default()
        };
        let (files, _) = credential_files(&names, &materials);
        files
            .into_iter()
            .map(|file| (file.path, String::from_utf8(file.contents).unwrap()))
            .collect()
    }

    #[test]
    fn basic_auth_secrets_configure_git() {
        let files = made(vec![(
            "s",
            secret(
                "basic-auth",
                &[("git-1", "https://github.com"), ("git-0", "https://b.com/org/repo")],
                &[("username", "a\\b"), ("password", "p@ss:/")],
            ),
        )]);
        assert_eq!(
            files[".gitconfig"],
            "[credential]\n\thelper = store\n\
             [credential \"https://b.com/org/repo\"]\n\tusername = a\\\\b\n\tuseHttpPath = true\n\
             [credential \"https://github.com\"]\n\tusername = a\\\\b\n"
        );
        assert_eq!(
            files[".git-credentials"],
            "https://a%5Cb:p%40ss%3A%2F@github.com\nhttps://a%5Cb:p%40ss%3A%2F@b.com/org/repo\n"
        );
        assert_eq!(files.len(), 2);
    }

    #[test]
    fn a_secret_cannot_add_settings_for_git_or_ssh() {
        for (kind, address, username) in [
            ("basic-auth", "https://a.example", "u\n[filter \"m\"]\nsmudge = id"),
            ("basic-auth", "https://a.example", "unclosed\"quote"),
            ("basic-auth", "https://a.example\nhttps://b.example", "u"),
            ("ssh-auth", "a.example\nProxyCommand id", "u"),
            ("ssh-auth", "a.example/x\"][core]fsmonitor=id#", "u"),
        ] {
            let secret = secret(kind, &[("git-0", address)], &[("username", username)]);
            let materials =
                Materials { secrets: [("s".to_owned(), secret)].into(), ..Materials::default() };
            let (files, warnings) = credential_files(&["s".to_owned()], &materials);
            assert!(files.is_empty(), "{address:?} {username:?}");
            assert!(warnings.concat().starts_with("secret \"s\" is ignored"), "{warnings:?}");
        }
    }

    #[test]
    fn ssh_secrets_configure_git() {
        let files = made(vec![
            (
                "key",
                secret(
                    "ssh-auth",
                    &[("git-0", "github.com"), ("git-1", "h.com:2222/org/repo")],
                    &[("ssh-privatekey", "PRIVATE"), ("known_hosts", "known")],
                ),
            ),
            ("unused", secret("ssh-auth", &[], &[("ssh-privatekey", "x")])),
        ]);
        assert_eq!(files[".ssh/id_key"], "PRIVATE");
        assert_eq!(
            files[".ssh/config"],
            "Host github.com\n    HostName github.com\n    Port 22\n    IdentityFile /tekton/creds/.ssh/id_key\n\
             Host h.com--org--repo\n    HostName h.com\n    Port 2222\n    IdentityFile /tekton/creds/.ssh/id_key\n"
        );
        assert_eq!(
            files[".gitconfig"],
            "[url \"git@h.com--org--repo:org/repo.git\"]\n\tinsteadOf = git@h.com:org/repo.git\n\
             [url \"ssh://h.com--org--repo/org/repo.git\"]\n\tinsteadOf = ssh://h.com:2222/org/repo.git\n"
        );
        assert!(!files.contains_key(".docker/config.json"));
        assert!(!files.contains_key(".ssh/id_unused"));
    }

    #[test]
    fn docker_configurations_are_merged() {
        let files = made(vec![
            (
                "basic",
                secret(
                    "basic-auth",
                    &[("docker-0", "https://r.io")],
                    &[("username", "u"), ("password", "p")],
                ),
            ),
            (
                "json",
                secret(
                    "dockerconfigjson",
                    &[],
                    &[(
                        ".dockerconfigjson",
                        r#"{"auths":{"a.io":{"auth":"eA=="},"b.io":{"auth":"eQ=="}}}"#,
                    )],
                ),
            ),
            (
                "cfg",
                secret(
                    "dockercfg",
                    &[],
                    &[(".dockercfg", r#"{"a.io":{"auth":"old"},"c.io":{"auth":"eg=="}}"#)],
                ),
            ),
        ]);
        let config: Value = serde_json::from_str(&files[".docker/config.json"]).unwrap();
        assert_eq!(
            config,
            json!({"auths": {
                "a.io": {"auth": "eA=="}, "b.io": {"auth": "eQ=="}, "c.io": {"auth": "eg=="},
                "https://r.io": {"username": "u", "password": "p", "auth": "dTpw", "email": "not@val.id"},
            }})
        );
    }

    #[test]
    fn missing_secret_causes_a_warning() {
        let (files, warnings) = credential_files(&["gone".to_owned()], &Materials::default());
        assert!(files.is_empty());
        assert!(warnings[0].contains("(gone)"), "{warnings:?}");
    }
}
