//! Fetches the submodules of a repository that `git-clone` has checked out.
//!
//! `git submodule` is a shell script that needs more programs than the image of native steps has.
//! It would also use the settings of the repository, and send credentials to every server in
//! `.gitmodules`.

#![expect(clippy::disallowed_methods, reason = "runs inside of the container of a step")]

use std::os::fd::OwnedFd;
use std::path::Path;

use percent_encoding::percent_decode_str;
use tenon_confined::ConfinedDir;
use tenon_steps::{Error, Result, TaskDirectories};
use url::Url;

use super::git::{directory_path, fetch_commit, local_git, run, run_checked};
use super::git_remote::remote_git;
use crate::codes;

/// The maximum nesting depth of Git submodules that are fetched.
const MAX_DEPTH: usize = 8;

/// The settings for fetching the Git submodules of a repository.
pub(super) struct Submodules<'a> {
    /// The directories that the task can access. Submodules cannot be created elsewhere.
    pub place: &'a TaskDirectories,
    /// The name of the Secret with the Git credentials. It is only used for the server of the main
    /// repository.
    pub secret: &'a str,
    /// The number of commits to fetch from each submodule. 0 fetches the whole history.
    pub depth: u32,
}

/// A Git submodule, as described in the file `.gitmodules`.
#[derive(Debug, PartialEq, Eq)]
struct Submodule {
    path: String,
    url: String,
}

impl Submodules<'_> {
    /// Fetches all Git submodules of the repository in the directory `to`, including nested ones.
    /// `url` is the URL of the repository. Returns the number of submodules.
    pub async fn fetch(&self, to: &str, url: &str) -> Result<usize> {
        let mut count = 0;
        let main_url = url;
        let mut repositories = vec![(to.to_owned(), url.to_owned(), MAX_DEPTH)];
        while let Some((to, parent, depth)) = repositories.pop() {
            let directory: OwnedFd = self.place.existing(&to)?;
            let dir = directory_path(&directory);
            let has_list = dir.join(".gitmodules").symlink_metadata().is_ok_and(|it| it.is_file());
            if !has_list {
                continue;
            }
            let list = ["config", "--null", "--file=.gitmodules", "--get-regexp", r"^submodule\."];
            let said = run(&local_git(), &dir, &list).await?;
            // The command fails if the file has no entries. Then the output is empty.
            for Submodule { path: at, url } in parse(&String::from_utf8_lossy(&said.stdout)) {
                let Some((commit, at)) = find_commit(&dir, &at).await? else { continue };
                if depth == 0 {
                    let message =
                        format!("the submodule {at} is nested more than {MAX_DEPTH} levels deep");
                    return Err(Error::new(codes::STEP_SUBMODULE, message));
                }
                let url = resolve(&parent, &url).ok_or_else(|| {
                    let message = format!(
                        "the submodule {at} has the address {url}, which is a directory on another \
                         machine; skip submodules with submodules: \"false\""
                    );
                    Error::new(codes::STEP_SUBMODULE, message)
                })?;
                let secret = if is_on_server_of(&url, main_url) { self.secret } else { "" };
                let to = format!("{to}/{at}");
                let opened = self.place.directory(&to)?;
                let (remote, inner) = (remote_git(&url, secret)?, directory_path(&opened));
                fetch_commit(&remote, &inner, &commit, self.depth).await.map_err(|error| {
                    let help = "skip submodules with submodules: \"false\"";
                    Error { message: format!("the submodule {at}: {error}; {help}"), ..error }
                })?;
                count += 1;
                repositories.push((to, url, depth - 1));
            }
        }
        Ok(count)
    }
}

/// Returns the commit and the path of the submodule at `path`, as the checked-out commit records them.
/// Returns `None` if the submodule was removed, or has already been fetched.
async fn find_commit(repository: &Path, path: &str) -> Result<Option<(String, String)>> {
    let list = ["ls-tree", "-z", "HEAD", "--", &format!(":(literal){path}")];
    let entries = run_checked(&local_git(), repository, &list).await?;
    let entry = entries.split('\0').next().and_then(|entry| entry.strip_prefix("160000 commit "));
    let Some((commit, path)) = entry.and_then(|entry| entry.split_once('\t')) else {
        return Ok(None);
    };
    // Through a link or existing files, a commit could configure Git, and thereby run its programs.
    let mut files = ConfinedDir::open(repository)
        .and_then(|root| root.find_without_links(path)?.into_directory()?.entries())
        .map_err(|error| {
            Error::new(codes::STEP_SUBMODULE, format!("cannot open the submodule {path}: {error}"))
        })?;
    Ok(files.next().is_none().then(|| (commit.to_owned(), path.to_owned())))
}

/// Parses the list of submodules that `git config --null --get-regexp` has read from `.gitmodules`.
fn parse(settings: &str) -> Vec<Submodule> {
    let mut found: Vec<(&str, Submodule)> = Vec::new();
    for setting in settings.split('\0') {
        let Some((key, value)) = setting.split_once('\n') else { continue };
        let Some((name, field)) = key.rsplit_once('.') else { continue };
        let at = found.iter().position(|(known, _)| *known == name).unwrap_or_else(|| {
            found.push((name, Submodule { path: String::new(), url: String::new() }));
            found.len() - 1
        });
        match field {
            "path" => value.clone_into(&mut found[at].1.path),
            "url" => value.clone_into(&mut found[at].1.url),
            _ => {}
        }
    }
    let submodules = found.into_iter().map(|(_, submodule)| submodule);
    submodules.filter(|it| !it.path.is_empty() && !it.url.is_empty()).collect()
}

/// Resolves the `url` from `.gitmodules` to the URL from which the submodule is fetched.
///
/// Relative URLs are resolved against the parent repository's URL. If the parent was fetched over
/// HTTP, SSH URLs on the same server are converted to HTTP. Returns `None` for a local path, unless
/// the parent's URL is a local path too.
fn resolve(parent: &str, url: &str) -> Option<String> {
    let is_local = |url: &str| url.starts_with('/') || url.starts_with("file://");
    if !url.starts_with("./") && !url.starts_with("../") {
        if is_local(url) && !is_local(parent) {
            return None;
        }
        let is_same_server = !is_local(url) && host(url) == host(parent);
        let by_http = ["http://", "https://"].iter().any(|it| parent.starts_with(it));
        let by_ssh = !url.contains("://") || url.starts_with("ssh://");
        if is_same_server && by_http && by_ssh {
            let after_scheme = url.split_once("://").map_or(url, |(_, rest)| rest);
            let border = if url.contains("://") { '/' } else { ':' };
            let path = after_scheme.split_once(border)?.1.trim_start_matches('/');
            let server = parent.splitn(4, '/').take(3).collect::<Vec<_>>().join("/");
            return Some(format!("{server}/{path}"));
        }
        return Some(url.to_owned());
    }
    let mut base = parent.trim_end_matches('/');
    let mut rest = url;
    loop {
        if let Some(after) = rest.strip_prefix("../") {
            let end = base.rfind(['/', ':'])?;
            // In addresses like `host:path`, a colon separates the host from the path.
            base = if base[end..].starts_with(':') { &base[..=end] } else { &base[..end] };
            rest = after;
        } else if let Some(after) = rest.strip_prefix("./") {
            rest = after;
        } else {
            break;
        }
    }
    let border = if base.ends_with(':') { "" } else { "/" };
    Some(format!("{base}{border}{rest}"))
}

/// Returns whether a submodule's URL is on the server of the main repository. An HTTP URL is parsed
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
fn host(url: &str) -> &str {
    let host = server(url).rsplit('@').next().unwrap_or_default();
    host.split(':').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn submodule_addresses_are_resolved() {
        for (parent, url, expected) in [
            ("https://a.example/g/app.git", "../lib.git", Some("https://a.example/g/lib.git")),
            ("https://a.example/g/app.git/", "../../h/lib", Some("https://a.example/h/lib")),
            ("https://a.example/g/app", "./lib", Some("https://a.example/g/app/lib")),
            ("git@a.example:g/app.git", "../lib.git", Some("git@a.example:g/lib.git")),
            ("git@a.example:app.git", "../lib.git", Some("git@a.example:lib.git")),
            ("/srv/app.git", "../lib.git", Some("/srv/lib.git")),
            ("/srv/app.git", "/srv/lib.git", Some("/srv/lib.git")),
            ("https://a.example/app", "/srv/lib.git", None),
            ("https://a.example/app", "file:///srv/lib.git", None),
            (
                "https://a.example:8443/app",
                "git@a.example:g/lib",
                Some("https://a.example:8443/g/lib"),
            ),
            (
                "https://a.example/app",
                "ssh://git@a.example:22/g/lib",
                Some("https://a.example/g/lib"),
            ),
            ("https://a.example/app", "git@b.example:g/lib", Some("git@b.example:g/lib")),
            ("https://a.example/app", "https://b.example/lib", Some("https://b.example/lib")),
        ] {
            assert_eq!(resolve(parent, url).as_deref(), expected, "{url} of {parent}");
        }
    }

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
    fn incomplete_submodule_entries_are_ignored() {
        let settings =
            "submodule.a.b.path\nvendor/a b\0submodule.a.b.url\n../a.git\0submodule.c.path\nc\0";
        let expected = Submodule { path: "vendor/a b".to_owned(), url: "../a.git".to_owned() };
        assert_eq!(parse(settings), [expected]);
    }
}
