//! The identity of a pipeline: its namespace, repository, branch and name.
//!
//! The identity is derived from the labels and the branch of a run, which earlier releases have
//! stored too. Anyone who submits a run can set these values, so they must not be used to grant
//! access.

use std::collections::BTreeMap;
use std::fmt;

/// The label that says whether a run is for the main branch of its repository: `true` or `false`.
pub const MAIN_BRANCH_LABEL: &str = "tenon.dev/main-branch";

const REPOSITORY_LABEL: &str = "pipelinesascode.tekton.dev/repository";
const SOURCE_BRANCH_LABEL: &str = "pipelinesascode.tekton.dev/source-branch";
const TARGET_BRANCH_LABEL: &str = "pipelinesascode.tekton.dev/branch";
const PULL_REQUEST_LABEL: &str = "pipelinesascode.tekton.dev/pull-request";
const EVENT_TYPE_LABEL: &str = "pipelinesascode.tekton.dev/event-type";
const ORIGINAL_NAME_LABEL: &str = "pipelinesascode.tekton.dev/original-prname";

/// The names that count as the main branch if a run does not have the [`MAIN_BRANCH_LABEL`].
const USUAL_MAIN_BRANCHES: [&str; 2] = ["main", "master"];

/// Identifies a pipeline. Two runs belong to the same pipeline if their keys are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PipelineKey {
    /// The namespace of the runs.
    pub namespace: String,
    /// The name of the repository in the cluster. Empty for runs without a repository.
    pub repository: String,
    /// The branch, a tag in the form `refs/tags/NAME`, or the source branch of a pull request.
    /// Empty for runs without a branch.
    pub branch: String,
    /// The number of the pull request. It separates a pull request from pushes to a branch with the
    /// same name, such as `main` in a fork.
    pub pull_request: Option<u64>,
    /// The name of the PipelineRun in the repository's files. For other runs, the name that
    /// [`crate::event::pipeline_name`] returns.
    pub name: String,
}

impl PipelineKey {
    /// Derives the key of a run. `pipeline` is the result of [`crate::event::pipeline_name`].
    ///
    /// `branch` is the exact name of the branch from the run's annotations. If it is `None`, the
    /// branch is read from a label, in which characters such as `/` are replaced by `-`.
    pub fn new(
        namespace: &str,
        pipeline: &str,
        labels: &BTreeMap<String, String>,
        branch: Option<&str>,
    ) -> PipelineKey {
        let label = |key: &str| labels.get(key).map(String::as_str).filter(|it| !it.is_empty());
        let branch = branch
            .filter(|branch| !branch.is_empty())
            .or_else(|| label(SOURCE_BRANCH_LABEL))
            .or_else(|| label(TARGET_BRANCH_LABEL));
        // Pipelines-as-Code also sets the number on the push that merges a pull request.
        let is_push = label(EVENT_TYPE_LABEL).is_some_and(|it| it.eq_ignore_ascii_case("push"));
        let pull_request = label(PULL_REQUEST_LABEL).filter(|_| !is_push);
        PipelineKey {
            namespace: namespace.to_owned(),
            repository: label(REPOSITORY_LABEL).unwrap_or_default().to_owned(),
            branch: branch.unwrap_or_default().to_owned(),
            pull_request: pull_request.and_then(|number| number.parse().ok()),
            name: label(ORIGINAL_NAME_LABEL).unwrap_or(pipeline).to_owned(),
        }
    }

    /// Returns whether a run with this key and these labels is for the main branch of its
    /// repository. A pull request never is. A run without a branch always is.
    pub fn is_main_branch(&self, labels: &BTreeMap<String, String>) -> bool {
        if self.pull_request.is_some() {
            return false;
        }
        match labels.get(MAIN_BRANCH_LABEL) {
            Some(value) => value == "true",
            None => self.branch.is_empty() || USUAL_MAIN_BRANCHES.contains(&self.branch.as_str()),
        }
    }

    /// Returns the branch for display, such as `main`, `tag v1.2` or `pull request 7`. The text is
    /// empty for runs without a branch.
    pub fn describe_branch(&self) -> String {
        match (self.pull_request, self.branch.strip_prefix("refs/tags/")) {
            (Some(number), _) => format!("pull request {number}"),
            (None, Some(tag)) => format!("tag {tag}"),
            (None, None) => self.branch.clone(),
        }
    }
}

/// Formats the key as `team/build (shop, main)`, or as `team/build` if it has neither a repository
/// nor a branch. Sinks store this text, so the format must not change.
impl fmt::Display for PipelineKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)?;
        match (self.repository.as_str(), self.describe_branch().as_str()) {
            ("", "") => Ok(()),
            (only, "") | ("", only) => write!(f, " ({only})"),
            (repository, branch) => write!(f, " ({repository}, {branch})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the key of a run as text, and whether the run is for the main branch.
    fn identify(labels: &[(&str, &str)], branch: Option<&str>) -> (String, bool) {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let labels = labels.collect();
        let key = PipelineKey::new("team", "build", &labels, branch);
        (key.to_string(), key.is_main_branch(&labels))
    }

    const SHOP: (&str, &str) = (REPOSITORY_LABEL, "shop");

    #[test]
    fn a_run_without_a_repository_counts_as_a_run_of_the_main_branch() {
        assert_eq!(identify(&[], None), ("team/build".into(), true));
    }

    #[test]
    fn the_exact_branch_has_priority_over_the_label() {
        let labels = [SHOP, (SOURCE_BRANCH_LABEL, "fix-cart"), (ORIGINAL_NAME_LABEL, "ci")];
        assert_eq!(identify(&labels, Some("fix/cart")), ("team/ci (shop, fix/cart)".into(), false));
        assert_eq!(identify(&labels, None), ("team/ci (shop, fix-cart)".into(), false));
        assert_eq!(identify(&labels, Some("refs/tags/v1")).0, "team/ci (shop, tag v1)");
    }

    #[test]
    fn a_pull_request_from_the_main_branch_of_a_fork_is_not_the_main_branch() {
        let request = [SHOP, (TARGET_BRANCH_LABEL, "main"), (PULL_REQUEST_LABEL, "7")];
        let expected = ("team/build (shop, pull request 7)".into(), false);
        assert_eq!(identify(&request, Some("main")), expected);
        let merge = [SHOP, (PULL_REQUEST_LABEL, "7"), (EVENT_TYPE_LABEL, "push")];
        assert_eq!(identify(&merge, Some("main")), ("team/build (shop, main)".into(), true));
    }

    #[test]
    fn the_name_of_the_branch_only_decides_if_the_main_branch_label_is_missing() {
        assert!(identify(&[SHOP], Some("master")).1);
        assert!(!identify(&[SHOP], Some("trunk")).1);
        assert!(identify(&[SHOP, (MAIN_BRANCH_LABEL, "true")], Some("trunk")).1);
        assert!(!identify(&[SHOP, (MAIN_BRANCH_LABEL, "false")], Some("master")).1);
    }
}
