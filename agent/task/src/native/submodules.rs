//! Fetches the submodules of a repository that `git-clone` has checked out.
//!
//! `git submodule` is a shell script that needs more programs than the image of native steps has.
//! It would also use the settings of the repository, and send credentials to every server in
//! `.gitmodules`.

#![expect(clippy::disallowed_methods, reason = "runs inside of the container of a step")]

use std::os::fd::OwnedFd;
use std::path::Path;

use tenon_confined::ConfinedDir;
use tenon_steps::{Error, Result, TaskDirectories};

use super::git::{DENIED_HELP, configure, directory_path, git_error, local_git, run, run_checked};
use super::git_fetch::{FetchRequest, ObjectFormat, check_out, init_clone};
use super::git_lfs;
use super::git_remote::{host, is_on_server_of, remote_git};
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
    /// Whether to fetch the LFS files of each submodule.
    pub lfs: bool,
}

/// A Git submodule, as described in the file `.gitmodules`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Submodule {
    /// The section in Git's configuration, `submodule.NAME`.
    section: String,
    path: String,
    url: String,
    /// Whether the submodule has `update = none`.
    is_skipped: bool,
    /// Whether the submodule has `shallow = true`.
    is_shallow: bool,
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
            // The exit code is 1 if the file has no entries.
            if !matches!(said.status.code(), Some(0 | 1)) {
                return Err(git_error(&local_git(), "config", &said));
            }
            configure(&dir, "submodule", &[("active", ".")]).await?;
            for submodule in parse(&String::from_utf8_lossy(&said.stdout)) {
                let Submodule { section, path, url, is_shallow, .. } = submodule;
                let Some((commit, at)) = find_commit(&dir, &path).await? else { continue };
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
                let is_same_server = is_on_server_of(&url, main_url);
                let settings = Submodules {
                    secret: if is_same_server { self.secret } else { "" },
                    depth: if is_shallow { 1 } else { self.depth },
                    ..*self
                };
                let to = format!("{to}/{at}");
                let cloned = settings.clone_commit(&url, &commit, &to).await;
                cloned.map_err(|error| self.explain(&error, &at, is_same_server))?;
                configure(&dir, &section, &[("url", &url)]).await?;
                count += 1;
                repositories.push((to, url, depth - 1));
            }
        }
        Ok(count)
    }

    /// Checks out a commit of the repository at `url` in the empty directory `to`.
    async fn clone_commit(&self, url: &str, commit: &str, to: &str) -> Result<()> {
        let remote = remote_git(url, self.secret)?;
        let directory = self.place.directory(to)?;
        let dir = &directory_path(&directory);
        let format = ObjectFormat::of_id(commit);
        init_clone(dir, url, format).await?;
        if FetchRequest::new(commit, self.depth, format).fetch(&remote, dir).await.is_err() {
            // Some servers only allow clients to fetch branches and tags.
            FetchRequest::all_refs(format).fetch(&remote, dir).await?;
        }
        check_out(dir, commit).await?;
        if self.lfs {
            git_lfs::download(dir, url, self.secret).await?;
        }
        Ok(())
    }

    /// Adds the path of a submodule to its error, and the remedy that applies to it.
    fn explain(&self, error: &Error, path: &str, is_same_server: bool) -> Error {
        let remedy = if error.code != codes::STEP_DENIED {
            ""
        } else if !is_same_server {
            "add a Secret for this host to the ServiceAccount, or "
        } else if self.secret.is_empty() {
            "set secret: '{{ git_auth_secret }}' to use the token of a connected repository, ask \
             an operator to run tenon orgs update NAME --share PATTERN, or "
        } else {
            "give the credentials in the param secret access to it, or "
        };
        let cause = error.message.trim_end_matches(DENIED_HELP).trim_end_matches("; ");
        let message = format!(
            "the submodule {path}: {cause}; {remedy}skip submodules with submodules: \"false\""
        );
        Error { message, ..*error }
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
            found.push((name, Submodule { section: name.to_owned(), ..Submodule::default() }));
            found.len() - 1
        });
        match field {
            "path" => value.clone_into(&mut found[at].1.path),
            "url" => value.clone_into(&mut found[at].1.url),
            "update" => found[at].1.is_skipped = value == "none",
            "shallow" => found[at].1.is_shallow = value == "true",
            _ => {}
        }
    }
    let submodules = found.into_iter().map(|(_, submodule)| submodule);
    submodules
        .filter(|entry| !entry.is_skipped && !entry.path.is_empty() && !entry.url.is_empty())
        .collect()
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
    fn incomplete_submodule_entries_are_ignored() {
        let settings =
            "submodule.a.b.path\nvendor/a b\0submodule.a.b.url\n../a.git\0submodule.c.path\nc\0";
        let expected = Submodule {
            section: "submodule.a.b".to_owned(),
            path: "vendor/a b".to_owned(),
            url: "../a.git".to_owned(),
            ..Submodule::default()
        };
        assert_eq!(parse(settings), [expected]);
    }
}
