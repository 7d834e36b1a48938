//! Plans for the resolver `git` with the param `url`, which fetches a file with the program `git`.

use url::Url;

use crate::error::{Error, Result};
use crate::secrets::SecretKey;
use crate::{Reference, ResolverSettings};

/// A file in a Git repository.
#[derive(Clone, PartialEq, Eq)]
pub struct GitFile {
    /// The URL of the repository without credentials.
    pub url: String,
    /// The branch, tag or complete commit ID from which the file is read.
    pub revision: String,
    /// The path of the file in the repository.
    pub path: String,
    /// The user name and password in the original URL.
    pub login: Option<(String, String)>,
    /// The Secret with the access token for the repository, or `None` if there is none.
    pub token: Option<SecretKey>,
}

impl std::fmt::Debug for GitFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} {}", self.url, self.revision, self.path)
    }
}

const SCHEMES: [&str; 6] = ["git", "ssh", "http", "https", "ftp", "ftps"];

pub(super) fn plan(reference: &Reference, settings: &ResolverSettings) -> Result<GitFile> {
    let setting = settings_for(reference, settings)?;
    let Some(url) = reference.get("url").or_else(|| setting("default-url")) else {
        return Err(Error::invalid("missing required git resolver params: url").help(
            "set the param url, or a default for all references with --resolver-setting git.default-url=URL",
        ));
    };
    let (url, login) = repository(url)?;
    let token = reference.get("gitToken").map(|secret| SecretKey {
        secret: secret.to_owned(),
        key: reference.get("gitTokenKey").unwrap_or("token").to_owned(),
    });
    if token.is_some() && !url.starts_with("http") {
        return Err(Error::invalid(format!(
            "gitToken is for http and https, but the URL of the repository is {url}"
        )));
    }
    let revision = revision(reference, setting("default-revision"))?;
    Ok(GitFile { url, revision, path: path(reference)?, login, token })
}

/// Returns a lookup function for the Git resolver's settings. The reference's `configKey` param
/// selects which set of settings is used.
pub(super) fn settings_for<'a>(
    reference: &Reference,
    settings: &'a ResolverSettings,
) -> Result<impl Fn(&str) -> Option<&'a str>> {
    let key = reference.get("configKey").filter(|key| *key != "default").map(str::to_owned);
    if let Some(key) = &key
        && !settings.has_git_key(key)
    {
        return Err(Error::invalid(format!(
            "no git resolver configuration found for configKey {key}"
        ))
        .help(format!("add it with --resolver-setting git.{key}.default-url=URL")));
    }
    Ok(move |name: &str| match &key {
        Some(key) => settings.get(&format!("git.{key}.{name}")),
        None => settings.get(&format!("git.{name}")),
    })
}

pub(super) fn revision(reference: &Reference, default: Option<&str>) -> Result<String> {
    let revision = reference.get("revision").or(default).unwrap_or("main");
    if revision.starts_with('-') {
        return Err(Error::invalid(format!(
            "invalid revision \"{revision}\": must not begin with '-'"
        )));
    }
    // In a refspec, a colon separates the name of a local branch, and a plus sign forces an update.
    if revision.contains(|c: char| c.is_control() || " :+*?[\\".contains(c)) {
        return Err(Error::invalid(format!("invalid revision \"{}\"", revision.escape_debug())));
    }
    Ok(revision.to_owned())
}

pub(super) fn path(reference: &Reference) -> Result<String> {
    let param = reference.get("pathInRepo").unwrap_or_default();
    let path = param.trim_start_matches('/');
    if path.is_empty() {
        return Err(Error::invalid("missing required git resolver params: pathInRepo"));
    }
    if path.split('/').any(|part| part == "..") {
        return Err(Error::invalid(format!(
            "invalid path \"{path}\": must not contain '..' components"
        )));
    }
    if path.contains(char::is_control) {
        return Err(Error::invalid(format!("invalid path \"{}\"", path.escape_debug())));
    }
    Ok(path.to_owned())
}

/// Separates the credentials from a repository URL. Returns the bare URL, and the user name and
/// password if present.
fn repository(text: &str) -> Result<(String, Option<(String, String)>)> {
    let invalid = || Error::invalid(format!("invalid git repository url: {text}"));
    if !text.contains("://") {
        return if is_scp(text) { Ok((text.to_owned(), None)) } else { Err(invalid()) };
    }
    let mut url = Url::parse(text).map_err(|_| invalid())?;
    if !SCHEMES.contains(&url.scheme()) || url.host_str().is_none_or(|host| host.starts_with('-')) {
        return Err(invalid());
    }
    if !url.scheme().starts_with("http") {
        // The user name in an SSH URL is part of the address. SSH ignores passwords in URLs.
        url.set_password(None).map_err(|()| invalid())?;
        return Ok((url.to_string(), None));
    }
    if url.username().is_empty() && url.password().is_none() {
        return Ok((text.to_owned(), None));
    }
    let decode = |text| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
    let login = (decode(url.username()), decode(url.password().unwrap_or_default()));
    if login.0.contains(char::is_control) || login.1.contains(char::is_control) {
        return Err(invalid());
    }
    url.set_username("").and_then(|()| url.set_password(None)).map_err(|()| invalid())?;
    Ok((url.to_string(), Some(login)))
}

/// Returns whether `text` is an scp-style Git URL, such as `user@host:path`.
fn is_scp(text: &str) -> bool {
    let Some((user, rest)) = text.split_once('@') else { return false };
    let Some((host, path)) = rest.split_once(':') else { return false };
    let plain = |text: &str| {
        !text.is_empty()
            && !text.starts_with('-')
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    plain(user) && plain(host) && !path.is_empty() && !path.contains(char::is_control)
}
