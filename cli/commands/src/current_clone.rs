//! Finds the Git clone that contains the working directory, and its repository on a cluster.

use std::path::{Path, PathBuf};

use tenon_forge::{hide_possible_credentials, remove_credentials, to_web_url};
use tenon_input::pipelines_as_code::{CheckoutChanges, ProjectGit, find_working_tree};
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::Repository;

use crate::codes;

/// The maximum number of remotes that are examined.
const MAX_REMOTES: usize = 20;

/// The clone that contains the working directory.
pub struct CurrentClone {
    root: PathBuf,
    git: ProjectGit,
    /// The current branch. `None` if `HEAD` is detached.
    pub branch: Option<String>,
    /// The URLs of the remotes without credentials: that of the branch, `origin`, `upstream`, and
    /// then the others.
    remotes: Vec<String>,
}

impl CurrentClone {
    /// Returns `None` outside of a clone, and fails if Git cannot read the clone.
    pub fn open() -> Result<Option<CurrentClone>, Failure> {
        let Some(root) = find_working_tree(Path::new(".")) else { return Ok(None) };
        let git = ProjectGit::open(&root);
        if let Some(problem) = git.find_problem() {
            return Err(Failure::new(Exit::Environment, problem).code(codes::CLONE_UNREADABLE));
        }
        let branch = git.read_history(&["symbolic-ref", "-q", "HEAD"]);
        let branch = branch.and_then(|name| Some(name.strip_prefix("refs/heads/")?.to_owned()));
        let own = branch.as_ref().and_then(|name| git.setting(&format!("branch.{name}.remote")));
        let mut names = git.remote_names();
        names
            .sort_by_key(|name| (Some(name) != own.as_ref(), name != "origin", name != "upstream"));
        // The setting `insteadOf` can expand an abbreviation, or redirect to a mirror.
        let read_urls =
            |name: &String| [git.remote_url(name), git.setting(&format!("remote.{name}.url"))];
        let urls = names.iter().take(MAX_REMOTES).flat_map(read_urls).flatten();
        let mut remotes: Vec<String> = urls.map(|url| remove_credentials(&url)).collect();
        remotes.dedup();
        Ok(Some(CurrentClone { root, git, branch, remotes }))
    }

    /// Returns the connected repository of the first remote that has one. Fails if the cluster has
    /// several repositories for this remote.
    pub fn find_repository<'a>(
        &self,
        all: &'a [Repository],
    ) -> Result<Option<&'a Repository>, Failure> {
        match find_matches(&self.remotes, all)[..] {
            [] => Ok(None),
            [only] => Ok(Some(only)),
            ref several => {
                let names: Vec<&str> = several.iter().map(|found| &*found.name).collect();
                let message = format!("this clone matches the repositories {}", names.join(", "));
                Err(Failure::new(Exit::Usage, message)
                    .code(codes::CLONE_AMBIGUOUS)
                    .hint(format!("select one, as in `tenon status --repository {}`", names[0])))
            }
        }
    }

    /// Returns the URL of the most important remote, for messages.
    pub fn main_remote(&self) -> Option<String> {
        self.remotes.first().map(|url| hide_possible_credentials(url))
    }

    /// Returns the URLs of the remotes that can be forks of a repository.
    pub fn list_forks(&self, repository: &Repository) -> Vec<String> {
        let is_other = |url: &&String| compare_urls(url, &repository.url).is_none();
        self.remotes.iter().filter(is_other).map(|url| hide_possible_credentials(url)).collect()
    }

    /// Returns the ID of the commit that a revision such as `HEAD~1` names.
    pub fn resolve(&self, revision: &str) -> Option<String> {
        let commit = format!("{revision}^{{commit}}");
        self.git.read_history(&["rev-parse", "--verify", "-q", "--end-of-options", &commit])
    }

    /// Returns whether the clone or one of its remotes has a branch with this name.
    pub fn has_branch(&self, name: &str) -> bool {
        let (local, remote) = (format!("refs/heads/{name}"), format!("refs/remotes/*/{name}"));
        name != "HEAD" && self.has_output(&["for-each-ref", "--count=1", &local, &remote])
    }

    /// Returns whether a remote has a commit, in `branch` or else in any branch.
    pub fn is_pushed(&self, commit: &str, branch: Option<&str>) -> bool {
        let refs =
            branch.map_or("refs/remotes".to_owned(), |name| format!("refs/remotes/*/{name}"));
        self.has_output(&["for-each-ref", "--count=1", &format!("--contains={commit}"), &refs])
    }

    /// Returns the name that the current branch has on its remote.
    pub fn upstream(&self) -> Option<String> {
        let name = self.git.setting(&format!("branch.{}.merge", self.branch.as_ref()?))?;
        name.strip_prefix("refs/heads/").map(str::to_owned)
    }

    /// Returns whether Git does not record the pushes of the current branch, as in a shallow clone.
    pub fn has_untracked_upstream(&self) -> bool {
        let Some(branch) = self.branch.as_ref().filter(|_| self.upstream().is_some()) else {
            return false;
        };
        !self.has_output(&["for-each-ref", "--format=%(upstream)", &format!("refs/heads/{branch}")])
    }

    pub fn is_ancestor(&self, commit: &str, descendant: &str) -> bool {
        self.git.read_history(&["merge-base", "--is-ancestor", "--", commit, descendant]).is_some()
    }

    /// Returns whether files differ from a commit, apart from those that Git ignores. `None` if Git
    /// cannot compare them.
    pub fn has_changes_since(&self, commit: &str) -> Option<bool> {
        let changes = CheckoutChanges::find(&self.root, commit).ok()?;
        Some(!changes.files.is_empty() || !changes.repositories.is_empty())
    }

    fn has_output(&self, args: &[&str]) -> bool {
        self.git.read_history(args).is_some_and(|output| !output.is_empty())
    }
}

/// How closely the URL of a remote resembles that of a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UrlMatch {
    SameServer,
    /// The path is the same, but belongs to a directory, or to an SSH host that can be an alias.
    SamePath,
}

/// Returns the repositories that match the first remote with the closest kind of match.
fn find_matches<'a>(remotes: &[String], all: &'a [Repository]) -> Vec<&'a Repository> {
    for wanted in [UrlMatch::SameServer, UrlMatch::SamePath] {
        for remote in remotes {
            let matches = |found: &&Repository| compare_urls(remote, &found.url) == Some(wanted);
            let found: Vec<&Repository> = all.iter().filter(matches).collect();
            if !found.is_empty() {
                return found;
            }
        }
    }
    Vec::new()
}

fn compare_urls(remote: &str, repository: &str) -> Option<UrlMatch> {
    let (remote, repository) = (GitUrl::parse(remote), GitUrl::parse(repository));
    if remote.server.is_empty() && !repository.server.is_empty() {
        return remote
            .path
            .ends_with(&format!("/{}", repository.path))
            .then_some(UrlMatch::SamePath);
    }
    if !remote.is_ssh && !repository.is_ssh {
        let is_same = remote.server == repository.server && remote.path == repository.path;
        return is_same.then_some(UrlMatch::SameServer);
    }
    // SSH has another port, and its paths lack the directory under which a forge is served.
    let (ssh, other) = if remote.is_ssh { (remote, repository) } else { (repository, remote) };
    let has_path = other.path == ssh.path
        || !other.is_ssh
            && ssh.path.contains('/')
            && other.path.ends_with(&format!("/{}", ssh.path));
    let is_same_host = other.server.split(':').next() == Some(&ssh.server);
    (has_path && !other.server.is_empty()).then_some(if is_same_host {
        UrlMatch::SameServer
    } else {
        UrlMatch::SamePath
    })
}

/// The parts of a Git URL that identify a repository.
struct GitUrl {
    /// The host and, for HTTP, the port. Empty for a directory.
    server: String,
    path: String,
    is_ssh: bool,
}

impl GitUrl {
    fn parse(url: &str) -> GitUrl {
        let web = to_web_url(&remove_credentials(url));
        let address = web.strip_prefix("https://").or_else(|| web.strip_prefix("http://"));
        let Some((server, path)) = address.and_then(|address| address.split_once('/')) else {
            let path = web.strip_prefix("file://").unwrap_or(&web).trim_end_matches('/');
            let path = path.trim_end_matches(".git").trim_end_matches('/').to_owned();
            return GitUrl { server: String::new(), path, is_ssh: false };
        };
        GitUrl {
            server: server.trim_end_matches(":443").to_ascii_lowercase(),
            path: path.to_ascii_lowercase(),
            is_ssh: !url.starts_with("https://") && !url.starts_with("http://"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(remotes: &[&str]) -> Vec<String> {
        let all = [
            ("shop", "https://git.example.com:3000/acme/shop.git"),
            ("mirror", "https://mirror.example.com/acme/shop"),
            ("blog", "https://example.com/gitea/acme/blog"),
            ("notes", "file:///srv/notes.git"),
        ];
        let all = all.map(|(name, url)| Repository {
            name: name.to_owned(),
            url: url.to_owned(),
            ..Repository::default()
        });
        let remotes: Vec<String> = remotes.iter().map(ToString::to_string).collect();
        find_matches(&remotes, &all).iter().map(|found| found.name.clone()).collect()
    }

    #[test]
    fn each_form_of_a_url_finds_its_repository() {
        for url in [
            "https://ann:secret@git.example.com:3000/Acme/shop/",
            "ssh://git@git.example.com:2222/acme/shop.git",
            "git@git.example.com:acme/shop.git",
        ] {
            assert_eq!(find(&[url]), ["shop"], "{url}");
        }
        assert_eq!(find(&["git@example.com:acme/blog.git"]), ["blog"]);
        assert_eq!(find(&["work:acme/blog"]), ["blog"]);
        assert_eq!(find(&["/srv/notes.git"]), ["notes"]);
        assert_eq!(find(&["/srv/gitea/acme/blog.git"]), ["blog"]);
    }

    #[test]
    fn a_fork_is_passed_over_and_other_servers_do_not_match() {
        let fork = "git@git.example.com:ann/shop.git";
        assert_eq!(find(&[fork, "https://git.example.com:3000/acme/shop"]), ["shop"]);
        assert_eq!(find(&["work:acme/shop"]), ["shop", "mirror"]);
        for url in [fork, "https://git.example.com:4000/acme/shop", "git@example.com:shop", "shop"]
        {
            assert!(find(&[url]).is_empty(), "{url}");
        }
    }
}
