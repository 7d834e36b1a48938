//! The rights of the tokens that a GitHub App creates for runs.
//!
//! A token has the same permissions on all its repositories. A token with further permissions
//! therefore never includes the shared repositories.

use std::fmt;

use serde_json::{Value, json};

use crate::repository::Repository;

/// The permissions that an operator can give to runs, as GitHub's API names them.
const GRANTABLE: [&str; 11] = [
    "actions",
    "attestations",
    "contents",
    "deployments",
    "discussions",
    "issues",
    "packages",
    "pages",
    "pull_requests",
    "security_events",
    "workflows",
];
/// The permissions that runs only get for reading, because they could forge their own results.
const READ_ONLY: [&str; 2] = ["checks", "statuses"];
/// The number of repositories that GitHub accepts for one token.
const MAX_REPOSITORIES: usize = 500;

/// The purpose of a token, which determines its rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TokenScope {
    /// All permissions of the App on the repository. A run must never get this token.
    Coordinator,
    /// Reading the contents of the repository and of the shared repositories.
    Read,
    /// Reading the contents of the repository, and [`Repository::run_permissions`] on it.
    Granted,
}

impl TokenScope {
    /// Returns the scope of the token that the tasks of a repository get, unless they are a fork's.
    pub fn of_runs(repository: &Repository) -> TokenScope {
        if repository.run_permissions.is_empty() { TokenScope::Read } else { TokenScope::Granted }
    }

    /// Adds the rights to the body of a request for a token. It already names the repository itself.
    pub(crate) fn add_rights(self, repository: &Repository, body: &mut Value) {
        if self == TokenScope::Coordinator {
            return;
        }
        body["permissions"] = json!({"contents": "read"});
        if self == TokenScope::Granted {
            for (name, level) in &repository.run_permissions {
                body["permissions"][name] = level.as_str().into();
            }
            return;
        }
        let mut names = body["repositories"].as_array().cloned().unwrap_or_default();
        for name in repository.shared.iter().take(MAX_REPOSITORIES - 1) {
            let is_same = |known: &str| known.eq_ignore_ascii_case(name);
            if !names.iter().filter_map(Value::as_str).any(is_same) {
                names.push(name.as_str().into());
            }
        }
        if !names.is_empty() {
            body["repositories"] = names.into();
        }
    }
}

/// The reason why runs cannot get a permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunPermissionError {
    Malformed,
    UnknownName,
    ForgesResults,
    NoApp,
}

impl fmt::Display for RunPermissionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => f.write_str("write NAME=read, NAME=write or NAME=none"),
            Self::UnknownName => write!(f, "use one of {}", GRANTABLE.join(", ")),
            Self::ForgesResults => f.write_str(
                "a run could then mark its own checks as passed; to set other statuses, store a \
                 separate token in a Secret",
            ),
            Self::NoApp => f.write_str(
                "only the tokens of a GitHub App can be restricted; other runs get the token of \
                 the repository",
            ),
        }
    }
}

impl std::error::Error for RunPermissionError {}

impl Repository {
    /// Applies a setting such as `pull_requests=write`. The level `none` removes the permission.
    pub fn set_run_permission(&mut self, setting: &str) -> Result<(), RunPermissionError> {
        let (name, level) = setting.split_once('=').ok_or(RunPermissionError::Malformed)?;
        if !GRANTABLE.contains(&name) && !READ_ONLY.contains(&name) {
            return Err(RunPermissionError::UnknownName);
        }
        match level {
            "none" => _ = self.run_permissions.remove(name),
            "write" if READ_ONLY.contains(&name) => return Err(RunPermissionError::ForgesResults),
            "read" | "write" if self.app.is_none() => return Err(RunPermissionError::NoApp),
            "read" | "write" => _ = self.run_permissions.insert(name.to_owned(), level.to_owned()),
            _ => return Err(RunPermissionError::Malformed),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::App;

    #[test]
    fn further_permissions_never_reach_shared_repositories_or_checks() {
        let shared = ["App", "tasks"].map(str::to_owned).into();
        let mut repository = Repository { app: Some(App::default()), shared, ..Default::default() };
        let request = |repository: &Repository| {
            let mut body = json!({"repositories": ["app"]});
            TokenScope::of_runs(repository).add_rights(repository, &mut body);
            body
        };
        let reading =
            json!({"repositories": ["app", "tasks"], "permissions": {"contents": "read"}});
        assert_eq!(request(&repository), reading);

        repository.set_run_permission("issues=write").unwrap();
        let permissions = json!({"contents": "read", "issues": "write"});
        let granted = json!({"repositories": ["app"], "permissions": permissions});
        assert_eq!(request(&repository), granted);

        for (setting, error) in [
            ("checks=write", RunPermissionError::ForgesResults),
            ("statuses=write", RunPermissionError::ForgesResults),
            ("administration=write", RunPermissionError::UnknownName),
            ("issues=admin", RunPermissionError::Malformed),
        ] {
            assert_eq!(repository.set_run_permission(setting), Err(error));
        }
        repository.set_run_permission("issues=none").unwrap();
        assert_eq!(request(&repository), reading);
    }
}
