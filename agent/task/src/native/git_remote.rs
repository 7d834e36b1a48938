//! The settings with which the native Git steps access a remote repository: the allowed transports
//! and the credentials.

#![expect(clippy::disallowed_methods, reason = "runs inside of the container of a step")]

use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use percent_encoding::percent_decode_str;
use tenon_resolve::git::GitConfig;
use tenon_steps::config::{
    CREDENTIALS_KEY, REPOSITORY_CREDENTIALS_VARIABLE, REPOSITORY_URL_VARIABLE, SHARED_URLS_PREFIX,
};
use tenon_steps::{Error, Result};
use tenon_tekton::pod::NATIVE_SECRET;
use url::Url;

use super::PRIVATE_DIR;
use super::git::local_git;
use crate::codes;

/// Returns the settings for Git commands that access the remote repository at `url`. The
/// credentials come from the Secret `secret`. If it is empty, they are the token of the run's own
/// repository, or come from the ServiceAccount.
pub(super) fn remote_git(url: &str, secret: &str) -> Result<GitConfig> {
    let protocols = allowed_protocols(url)?;
    let mut git = GitConfig { url: url.to_owned(), protocols: protocols.to_owned(), ..local_git() };
    let home = Path::new(PRIVATE_DIR);
    let mut ssh = "ssh -o BatchMode=yes -o StrictHostKeyChecking=accept-new".to_owned();
    let mut known_hosts = home.join(".ssh/known_hosts");
    if home.join(".ssh/config").exists() {
        ssh += &format!(" -F {PRIVATE_DIR}/.ssh/config");
    } else if holds_secret() {
        // SSH ignores `HOME`, and would read the user's configuration, which can be in a workspace.
        let system = Some("/etc/ssh/ssh_config").filter(|file| Path::new(file).exists());
        ssh += &format!(" -F {}", system.unwrap_or("/dev/null"));
    }
    if secret.is_empty() {
        git.login = find_repository_login(url);
    } else {
        let value = |key: &str| std::env::var(format!("{NATIVE_SECRET}{key}")).ok();
        let password = value("password").or_else(|| value("token"));
        let key = value("ssh-privatekey");
        match (password, value(CREDENTIALS_KEY), &key) {
            (Some(password), _, _) => {
                git.login = Some((value("username").unwrap_or_else(|| "git".to_owned()), password));
            }
            (None, Some(credentials), _) => git.login = find_login(&credentials, url),
            (None, None, Some(_)) => {}
            (None, None, None) => {
                let message = format!(
                    "the Secret {secret} contains neither password nor token nor ssh-privatekey \
                     nor {CREDENTIALS_KEY}"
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
    Ok(git)
}

/// Returns whether this step has any credentials: a Secret, a token or those of a ServiceAccount.
fn holds_secret() -> bool {
    let mut names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.any(|name| name.starts_with(NATIVE_SECRET) || name == REPOSITORY_CREDENTIALS_VARIABLE)
        || std::fs::read_dir(PRIVATE_DIR).is_ok_and(|mut files| files.next().is_some())
}

/// Returns the user name and token of the run's own repository, if `url` refers to this repository
/// or to one that is shared with it.
fn find_repository_login(url: &str) -> Option<(String, String)> {
    let own = std::env::var(REPOSITORY_URL_VARIABLE).ok()?;
    let credentials = std::env::var(REPOSITORY_CREDENTIALS_VARIABLE).ok()?;
    let mut lists = std::env::vars().filter(|(name, _)| name.starts_with(SHARED_URLS_PREFIX));
    let is_allowed = is_same_repository(&own, url)
        || lists.any(|(_, list)| list.split(' ').any(|shared| is_same_repository(shared, url)));
    find_login(&credentials, url).filter(|_| is_allowed)
}

/// Compares two URLs, ignoring the case and the endings `.git` and `/`.
fn is_same_repository(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|url| {
        let url = url.trim_end_matches('/');
        url.strip_suffix(".git").unwrap_or(url)
    });
    one.eq_ignore_ascii_case(other)
}

/// Returns the user name and password for the protocol, host and port of `url`. `credentials` has
/// the format of the file `.git-credentials`.
fn find_login(credentials: &str, url: &str) -> Option<(String, String)> {
    let server = Url::parse(url).ok()?.origin();
    let mut entries = credentials.lines().filter_map(|line| Url::parse(line).ok());
    let entry = entries.find(|entry| entry.origin() == server)?;
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    Some((decode(entry.username()), decode(entry.password()?)))
}

/// Returns whether a URL refers to a repository that Git reaches through the network.
pub(super) fn is_on_a_server(url: &str) -> bool {
    allowed_protocols(url).is_ok_and(|protocols| protocols != "file")
}

/// Returns the protocols that Git may use for a URL, in the format of `GIT_ALLOW_PROTOCOL`.
fn allowed_protocols(url: &str) -> Result<&'static str> {
    // Git reads a transport from `NAME://ADDRESS` and from `NAME::ADDRESS`.
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    let has_transport = |rest: &str| rest.starts_with("//") || rest.starts_with(':');
    let refuse = |name: &str| {
        let url = tenon_resolve::redact(url);
        let message =
            format!("the transport {name:?} of {url} is not allowed; use https, http, ssh or file");
        Err(Error::new(codes::STEP_CONFIG, message))
    };
    match url.split_once(':').filter(|(name, rest)| is_name(name) && has_transport(rest)) {
        // With `NAME::ADDRESS`, Git would contact another server than the URL seems to name.
        Some((name, rest)) if rest.starts_with(':') => refuse(&format!("{name}::")),
        Some(("http" | "https", _)) => Ok("http:https"),
        Some(("ssh" | "git+ssh" | "ssh+git", _)) => Ok("ssh"),
        Some(("file", _)) => Ok("file"),
        None if url.starts_with('/') => Ok("file"),
        None => Ok("ssh"),
        Some((name, _)) => refuse(name),
    }
}

/// Returns whether a URL is on the server of the main repository. An HTTP URL is parsed
/// completely, because `https://a.example?@b.example/` refers to the server `a.example`.
pub(super) fn is_on_server_of(url: &str, main_url: &str) -> bool {
    let is_http = |url: &str| url.starts_with("http://") || url.starts_with("https://");
    if !is_http(url) {
        // Git decodes `%`, and takes the host from brackets, even if they are in the path.
        let brackets = |text: &str| percent_decode_str(text).filter(|byte| *byte == b'[').count();
        if server(url) == server(main_url) {
            return brackets(url) == brackets(server(url));
        }
        return host(url) == host(main_url) && brackets(url) == 0 && !server(url).contains('%');
    }
    let origin = |url: &str| Url::parse(url).ok().map(|url| url.origin());
    let main = if is_http(main_url) {
        origin(main_url)
    } else {
        origin(&format!("https://{}", host(main_url)))
    };
    main.is_some() && origin(url) == main
}

/// Returns the user, host and port in the URL of a Git repository. In an address like `host:path`,
/// the path begins after the first colon outside of brackets, and can contain `@`.
fn server(url: &str) -> &str {
    if let Some((_, rest)) = url.split_once("://") {
        return rest.split('/').next().unwrap_or_default();
    }
    let end = url.find([':', '/']).unwrap_or(url.len());
    let bracket = url.find(']').filter(|_| url[..end].contains('['));
    &url[..bracket.map_or(end, |bracket| end.max(bracket + 1))]
}

/// Returns the host name in the URL of a Git repository, without user and port.
pub(super) fn host(url: &str) -> &str {
    let host = server(url).rsplit('@').next().unwrap_or_default();
    host.split(':').next().unwrap_or_default()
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
    fn only_submodules_on_the_server_of_the_main_repository_get_its_secret() {
        for main_url in ["https://a.example/app", "git@a.example:app.git"] {
            for (url, expected) in [
                ("https://a.example/g/lib", true),
                ("git@a.example:g/lib", true),
                ("https://b.example/lib", false),
                ("https://b.example?@a.example/lib", false),
                ("https://b.example#@a.example/lib", false),
                ("b.example:x@a.example", false),
                ("git@a.example:x@[b.example]:lib", false),
                ("ssh://a.example/x%40%5Bb.example%5D/lib", false),
                ("[b.example]:x@a.example", false),
                ("ssh://b.example%2F@a.example/lib", false),
                ("ssh://[b.example]@a.example/lib", false),
                ("https://a.example:8443/lib", false),
                ("http://a.example/lib", false),
            ] {
                assert_eq!(is_on_server_of(url, main_url), expected, "{url} of {main_url}");
            }
        }
    }

    #[test]
    fn stored_credentials_only_apply_to_their_server() {
        let credentials = "https://ann:other@b.example\nhttps://git:tok%2Fen@a.example\n";
        let login = find_login(credentials, "https://a.example/team/app.git");
        assert_eq!(login, Some(("git".to_owned(), "tok/en".to_owned())));
        for url in [
            "http://a.example/team/app",
            "https://a.example:8443/team/app",
            "https://a.example@c.example/team/app",
            "ssh://git@a.example/team/app",
        ] {
            assert_eq!(find_login(credentials, url), None, "{url}");
        }
    }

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
            ("https::https://other.example?@example.com/app", None),
        ] {
            assert_eq!(allowed_protocols(url).ok(), expected, "{url}");
        }
    }
}
