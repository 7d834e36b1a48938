//! Reads from environment variables which branch a CI job has checked out.
//!
//! CI systems often check out a commit without its branch, but set variables that name it.

/// The names of the environment variables that one CI system sets. If a field lists several names,
/// the first variable that is set is used.
struct CiSystem {
    /// Variables that contain the branch of the checked-out commit.
    branch: &'static [&'static str],
    tag: &'static str,
    commit: &'static str,
    /// Variables that contain the branch that a pull request targets.
    target: &'static [&'static str],
}

const CI_SYSTEMS: [CiSystem; 10] = [
    // GitHub, Gitea and Forgejo
    CiSystem {
        branch: &["GITHUB_HEAD_REF", "GITHUB_REF", "GITHUB_REF_NAME"],
        tag: "",
        commit: "GITHUB_SHA",
        target: &["GITHUB_BASE_REF"],
    },
    // GitLab and Woodpecker
    CiSystem {
        branch: &[
            "CI_MERGE_REQUEST_SOURCE_BRANCH_NAME",
            "CI_COMMIT_SOURCE_BRANCH",
            "CI_COMMIT_BRANCH",
            "CI_COMMIT_REF_NAME",
        ],
        tag: "CI_COMMIT_TAG",
        commit: "CI_COMMIT_SHA",
        target: &["CI_MERGE_REQUEST_TARGET_BRANCH_NAME", "CI_COMMIT_TARGET_BRANCH"],
    },
    // Jenkins
    CiSystem {
        branch: &["CHANGE_BRANCH", "BRANCH_NAME", "GIT_BRANCH"],
        tag: "TAG_NAME",
        commit: "GIT_COMMIT",
        target: &["CHANGE_TARGET"],
    },
    CiSystem {
        branch: &["BUILDKITE_BRANCH"],
        tag: "BUILDKITE_TAG",
        commit: "BUILDKITE_COMMIT",
        target: &["BUILDKITE_PULL_REQUEST_BASE_BRANCH"],
    },
    CiSystem { branch: &["CIRCLE_BRANCH"], tag: "CIRCLE_TAG", commit: "CIRCLE_SHA1", target: &[] },
    // Azure Pipelines
    CiSystem {
        branch: &["SYSTEM_PULLREQUEST_SOURCEBRANCH", "BUILD_SOURCEBRANCH"],
        tag: "",
        commit: "BUILD_SOURCEVERSION",
        target: &["SYSTEM_PULLREQUEST_TARGETBRANCH"],
    },
    CiSystem {
        branch: &["BITBUCKET_BRANCH"],
        tag: "BITBUCKET_TAG",
        commit: "BITBUCKET_COMMIT",
        target: &["BITBUCKET_PR_DESTINATION_BRANCH"],
    },
    CiSystem {
        branch: &["DRONE_SOURCE_BRANCH", "DRONE_BRANCH"],
        tag: "DRONE_TAG",
        commit: "DRONE_COMMIT_SHA",
        target: &["DRONE_TARGET_BRANCH"],
    },
    CiSystem {
        branch: &["TRAVIS_PULL_REQUEST_BRANCH", "TRAVIS_BRANCH"],
        tag: "TRAVIS_TAG",
        commit: "TRAVIS_COMMIT",
        target: &[],
    },
    CiSystem {
        branch: &["SEMAPHORE_GIT_PR_BRANCH", "SEMAPHORE_GIT_BRANCH"],
        tag: "SEMAPHORE_GIT_TAG_NAME",
        commit: "SEMAPHORE_GIT_SHA",
        target: &[],
    },
];

/// The commit and branch of the current CI job, according to the environment variables of the CI
/// system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CiJob {
    /// The branch of the commit, or `refs/tags/NAME` if the job is for a tag.
    pub branch: String,
    /// The branch that the pull request targets. `None` if the job is not for a pull request.
    pub target: Option<String>,
    /// Whether the CI system also provides the commit ID, which confirms that its variables
    /// describe this checkout.
    pub names_commit: bool,
}

/// Detects the current CI job from environment variables. Returns `None` if they refer to a commit
/// other than `head`, because they then describe a different checkout.
pub fn find_job(variable: &dyn Fn(&str) -> Option<String>, head: &str) -> Option<CiJob> {
    let variable = |name: &&str| variable(name).filter(|value| !value.is_empty());
    CI_SYSTEMS.iter().find_map(|system| {
        // Buildkite sets this variable to `HEAD` until it knows the commit.
        let commit = variable(&system.commit).filter(|commit| commit != "HEAD");
        if commit.as_ref().is_some_and(|commit| commit != head) {
            return None;
        }
        let tag = variable(&system.tag).map(|tag| format!("refs/tags/{tag}"));
        let mut branches = system.branch.iter().filter_map(variable);
        let branch = tag.or_else(|| branches.find_map(|name| branch_name(&name)))?;
        let target = system.target.iter().find_map(variable);
        let target = target.and_then(|name| branch_name(&name));
        Some(CiJob { branch, target, names_commit: commit.is_some() })
    })
}

/// Removes a prefix such as `refs/heads/` from the name of a branch. Returns `None` for names that
/// are not branches, such as the refs of pull requests.
fn branch_name(name: &str) -> Option<String> {
    let short = name.strip_prefix("refs/heads/").or_else(|| name.strip_prefix("origin/"));
    let is_other = name.starts_with("refs/") && !name.starts_with("refs/tags/");
    match short {
        Some(short) => Some(short.to_owned()),
        None => (!is_other && name != "HEAD" && name != "detached").then(|| name.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_branch_is_read_from_variables_for_the_current_commit() {
        let found = |variables: &[(&str, &str)]| {
            let variable = |name: &str| {
                variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
            };
            find_job(&variable, "abc").map(|job| (job.branch, job.target, job.names_commit))
        };
        let main = |names_commit| Some(("main".to_owned(), None, names_commit));
        assert_eq!(found(&[]), None);
        assert_eq!(found(&[("GITHUB_REF_NAME", "main")]), main(false));
        assert_eq!(found(&[("GITHUB_REF", "refs/heads/main"), ("GITHUB_SHA", "abc")]), main(true));
        assert_eq!(found(&[("GITHUB_REF", "refs/heads/main"), ("GITHUB_SHA", "def")]), None);
        assert_eq!(found(&[("GIT_BRANCH", "origin/main"), ("GIT_COMMIT", "abc")]), main(true));
        assert_eq!(
            found(&[("BUILDKITE_BRANCH", "main"), ("BUILDKITE_COMMIT", "HEAD")]),
            main(false)
        );
        let request = [
            ("GITHUB_HEAD_REF", ""),
            ("GITHUB_REF", "refs/pull/7/merge"),
            ("CI_MERGE_REQUEST_SOURCE_BRANCH_NAME", "fix/a"),
            ("CI_MERGE_REQUEST_TARGET_BRANCH_NAME", "main"),
            ("CI_COMMIT_SHA", "abc"),
        ];
        assert_eq!(found(&request), Some(("fix/a".to_owned(), Some("main".to_owned()), true)));
        let tag = [("CI_COMMIT_TAG", "v1"), ("CI_COMMIT_REF_NAME", "v1")];
        assert_eq!(found(&tag), Some(("refs/tags/v1".to_owned(), None, false)));
    }
}
