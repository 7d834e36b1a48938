//! The settings with which the native Git steps access a remote repository: the allowed transports
//! and the credentials.

#![expect(clippy::disallowed_methods, reason = "runs inside of the container of a step")]

use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use tenon_resolve::git::GitConfig;
use tenon_steps::{Error, Result};
use tenon_tekton::pod::NATIVE_SECRET;

use super::PRIVATE_DIR;
use super::git::local_git;
use crate::codes;

/// Returns the settings for Git commands that access the remote repository at `url`. The
/// credentials come from the Secret `secret`, or from the ServiceAccount if `secret` is empty.
pub(super) fn remote_git(url: &str, secret: &str) -> Result<GitConfig> {
    let protocols = allowed_protocols(url)?;
    let mut git = GitConfig { url: url.to_owned(), protocols: protocols.to_owned(), ..local_git() };
    let home = Path::new(PRIVATE_DIR);
    let mut ssh = "ssh -o BatchMode=yes -o StrictHostKeyChecking=accept-new".to_owned();
    let mut known_hosts = home.join(".ssh/known_hosts");
    if home.join(".ssh/config").exists() {
        ssh += &format!(" -F {PRIVATE_DIR}/.ssh/config");
    }
    if !secret.is_empty() {
        let value = |key: &str| std::env::var(format!("{NATIVE_SECRET}{key}")).ok();
        let password = value("password").or_else(|| value("token"));
        let key = value("ssh-privatekey");
        match (password, &key) {
            (Some(password), _) => {
                git.login = Some((value("username").unwrap_or_else(|| "git".to_owned()), password));
            }
            (None, Some(_)) => {}
            (None, None) => {
                let message = format!(
                    "the Secret {secret} contains neither password nor token nor ssh-privatekey"
                );
                return Err(Error::new(codes::STEP_SECRET, message));
            }
        }
        if let Some(key) = key {
            private_file("step-key", &(key.trim_end().to_owned() + "\n"))?;
            ssh += &format!(" -i {PRIVATE_DIR}/step-key -o IdentitiesOnly=yes");
        }
        if let Some(hosts) = value("known_hosts") {
            private_file("step-hosts", &hosts)?;
            known_hosts = home.join("step-hosts");
        }
    }
    ssh += &format!(" -o UserKnownHostsFile={}", known_hosts.display());
    git.environment.push(("GIT_SSH_COMMAND".to_owned(), ssh));
    git.environment.push(("HOME".to_owned(), PRIVATE_DIR.to_owned()));
    Ok(git)
}

/// Returns the protocols that Git may use for a URL, in the format of `GIT_ALLOW_PROTOCOL`.
fn allowed_protocols(url: &str) -> Result<&'static str> {
    // Git reads a transport from `NAME://ADDRESS` and from `NAME::ADDRESS`.
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    let has_transport = |rest: &str| rest.starts_with("//") || rest.starts_with(':');
    match url.split_once(':').filter(|(name, rest)| is_name(name) && has_transport(rest)) {
        Some(("http" | "https", _)) => Ok("http:https"),
        Some(("ssh" | "git+ssh" | "ssh+git", _)) => Ok("ssh"),
        Some(("file", _)) => Ok("file"),
        None if url.starts_with('/') => Ok("file"),
        None => Ok("ssh"),
        Some((name, _)) => {
            let url = tenon_resolve::redact(url);
            let message = format!(
                "the transport {name:?} of {url} is not allowed; use https, http, ssh or file"
            );
            Err(Error::new(codes::STEP_CONFIG, message))
        }
    }
}

fn private_file(name: &str, contents: &str) -> Result<()> {
    use std::io::Write as _;
    let path = Path::new(PRIVATE_DIR).join(name);
    let mut options = std::fs::OpenOptions::new();
    let written = options.write(true).create(true).truncate(true).mode(0o600).open(&path);
    let written = written.and_then(|mut file| file.write_all(contents.as_bytes()));
    written.map_err(|error| Error::new(codes::STEP_FILE, format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_selects_the_transport() {
        for (url, expected) in [
            ("https://example.com/app", Some("http:https")),
            ("git@example.com:app.git", Some("ssh")),
            ("example.com:app.git", Some("ssh")),
            ("git@[::1]:app.git", Some("ssh")),
            ("git+ssh://example.com/app", Some("ssh")),
            ("/workspace/a::b", Some("file")),
            ("git://example.com/app", None),
            ("ftp://example.com/app", None),
            ("hg::https://example.com/app", None),
        ] {
            assert_eq!(allowed_protocols(url).ok(), expected, "{url}");
        }
    }
}
