//! Reads the name and the default branch of a project's repository from its `.git` directory.

use crate::project::Project;

/// Maximum length in bytes of the path of a repository, and of the name of a branch.
const MAX_NAME_LENGTH: usize = 255;

/// The values contain no characters that a shell interprets.
#[derive(Default)]
pub struct Repository {
    /// The path in the URL of the remote `origin`, such as `team/app`.
    pub path: Option<String>,
    pub default_branch: Option<String>,
}

impl Repository {
    pub fn read(project: &Project<'_>) -> Repository {
        Repository {
            path: find_origin_path(&project.text(".git/config")).map(str::to_owned),
            default_branch: find_default_branch(project),
        }
    }

    pub fn owner(&self) -> Option<&str> {
        Some(self.path.as_ref()?.rsplit_once('/')?.0)
    }

    pub fn name(&self) -> Option<&str> {
        self.path.as_ref()?.rsplit('/').next()
    }
}

fn find_origin_path(config: &str) -> Option<&str> {
    let section = config.lines().map(str::trim).skip_while(|line| *line != "[remote \"origin\"]");
    let mut settings = section.skip(1).take_while(|line| !line.starts_with('['));
    let url = settings.find_map(|line| line.strip_prefix("url")?.trim_start().strip_prefix('='))?;
    let (_, path) = match url.trim().split_once("://") {
        Some(("file", _)) => return None,
        Some((_, address)) => address.split_once('/')?,
        None => url.split_once(':')?,
    };
    let path = path.trim_matches('/').trim_end_matches(".git");
    (path.contains('/') && is_plain(path)).then_some(path)
}

fn find_default_branch(project: &Project<'_>) -> Option<String> {
    let head = project.text(".git/refs/remotes/origin/HEAD");
    if let Some(name) = head.trim().strip_prefix("ref: refs/remotes/origin/") {
        return is_plain(name).then(|| name.to_owned());
    }
    let (packed, current) = (project.text(".git/packed-refs"), project.text(".git/HEAD"));
    let mut existing = ["main", "master"].into_iter().filter(|name| {
        let line_end = format!(" refs/heads/{name}\n");
        packed.contains(&line_end)
            || current.ends_with(&line_end)
            || !project.text(&format!(".git/refs/heads/{name}")).is_empty()
    });
    existing.next().filter(|_| existing.next().is_none()).map(str::to_owned)
}

pub fn is_plain(name: &str) -> bool {
    name.len() <= MAX_NAME_LENGTH
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_path_of_a_remote_url_is_used() {
        for (url, expected) in [
            ("https://me:password@example.com:8443/team/app.git/", Some("team/app")),
            ("git@example.com:group/team/app.git", Some("group/team/app")),
            ("https://me:pass/word@example.com/team/app", None),
            ("https://example.com/team/$(id)", None),
            ("file:///srv/team/app", None),
            ("/srv/team/app", None),
        ] {
            let config = format!("[remote \"a\"]\nurl = a:b/c\n[remote \"origin\"]\n\turl = {url}");
            assert_eq!(find_origin_path(&config), expected, "{url}");
        }
    }
}
