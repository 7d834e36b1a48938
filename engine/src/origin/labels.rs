//! Estimates the origin of a run that has no stored origin, from the labels of Pipelines-as-Code.
//!
//! The estimate keeps such runs in the history of their pipelines. It must not grant access, because
//! anyone who submits a run can set these labels.

use std::collections::BTreeMap;

use super::{BRANCH_PREFIX, StarterKind, VerifiedOrigin};

/// The label that tells other programs whether a run is for the main branch: `true` or `false`.
pub const MAIN_BRANCH_LABEL: &str = "tenon.dev/main-branch";
/// The label that tells other programs the name of a run's repository.
pub const REPOSITORY_LABEL: &str = "pipelinesascode.tekton.dev/repository";
/// The label with the login name of the user whose push or comment started a run.
pub const SENDER_LABEL: &str = "pipelinesascode.tekton.dev/sender";
/// The label with the ID of the webhook delivery that started a run.
pub const DELIVERY_LABEL: &str = "tenon.dev/delivery";
/// The label of a child run with the ID of the run whose task started it.
pub const PARENT_RUN_LABEL: &str = "tenon.dev/parent-run";

const SOURCE_BRANCH_LABEL: &str = "pipelinesascode.tekton.dev/source-branch";
const TARGET_BRANCH_LABEL: &str = "pipelinesascode.tekton.dev/branch";
const PULL_REQUEST_LABEL: &str = "pipelinesascode.tekton.dev/pull-request";
const EVENT_TYPE_LABEL: &str = "pipelinesascode.tekton.dev/event-type";
const ORIGINAL_NAME_LABEL: &str = "pipelinesascode.tekton.dev/original-prname";
const COMMIT_LABEL: &str = "pipelinesascode.tekton.dev/sha";

impl VerifiedOrigin {
    /// Estimates the origin of a run from its labels.
    ///
    /// `branch` is the exact name of the branch from the run's annotations. If it is `None`, the
    /// branch is read from a label, in which characters such as `/` are replaced by `-`.
    pub fn estimate_from_labels(
        namespace: &str,
        labels: &BTreeMap<String, String>,
        branch: Option<&str>,
    ) -> VerifiedOrigin {
        let label = |key: &str| labels.get(key).map(String::as_str).filter(|text| !text.is_empty());
        let text = |key: &str| label(key).unwrap_or_default().to_owned();
        let branch = branch
            .filter(|branch| !branch.is_empty())
            .or_else(|| label(SOURCE_BRANCH_LABEL))
            .or_else(|| label(TARGET_BRANCH_LABEL))
            .unwrap_or_default();
        // Pipelines-as-Code also sets the number on the push that merges a pull request.
        let is_push = label(EVENT_TYPE_LABEL).is_some_and(|kind| kind.eq_ignore_ascii_case("push"));
        let pull_request = label(PULL_REQUEST_LABEL).filter(|_| !is_push);
        let mut origin = VerifiedOrigin {
            namespace: namespace.to_owned(),
            repository: text(REPOSITORY_LABEL),
            commit: text(COMMIT_LABEL),
            pull_request: pull_request.and_then(|number| number.parse().ok()),
            actor: text(SENDER_LABEL),
            pipeline: text(ORIGINAL_NAME_LABEL),
            ..VerifiedOrigin::default()
        };
        if origin.pull_request.is_some() {
            branch.clone_into(&mut origin.source_branch);
        } else if !branch.is_empty() {
            let prefix = if branch.starts_with("refs/") { "" } else { BRANCH_PREFIX };
            origin.git_ref = format!("{prefix}{branch}");
            origin.is_main_branch = match label(MAIN_BRANCH_LABEL) {
                Some(value) => value == "true",
                None => origin.has_usual_main_branch_name(),
            };
        }
        origin
    }

    /// Returns the correct value of [`MAIN_BRANCH_LABEL`] for a run with these labels. A manual run
    /// only has this label if its files or a patch have set it.
    pub fn main_branch_label(&self, labels: &BTreeMap<String, String>) -> Option<&'static str> {
        let value = if self.is_main_branch { "true" } else { "false" };
        (self.has_repository() || labels.contains_key(MAIN_BRANCH_LABEL)).then_some(value)
    }

    /// Returns whether the run belongs to a main branch, or `None` if its origin is only an estimate.
    pub fn verified_main_branch(&self) -> Option<bool> {
        (self.starter.kind != StarterKind::Unknown).then_some(self.is_main_branch)
    }

    /// Sets or corrects [`MAIN_BRANCH_LABEL`] in the labels of a run.
    pub fn correct_labels(&self, labels: &mut BTreeMap<String, String>) {
        if let Some(value) = self.main_branch_label(labels) {
            labels.insert(MAIN_BRANCH_LABEL.to_owned(), value.to_owned());
        }
    }

    /// Returns whether the pushed branch is `main` or `master`. These count as the main branch if the
    /// default branch of the repository is unknown.
    pub fn has_usual_main_branch_name(&self) -> bool {
        matches!(self.git_ref.as_str(), "refs/heads/main" | "refs/heads/master")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PipelineKey;

    /// Returns the pipeline of a run as text, and whether the run is reported by default.
    fn identify(labels: &[(&str, &str)], branch: Option<&str>) -> (String, bool) {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let origin = VerifiedOrigin::estimate_from_labels("team", &labels.collect(), branch);
        (PipelineKey::new(&origin, "build").to_string(), origin.is_reported_by_default())
    }

    const SHOP: (&str, &str) = (REPOSITORY_LABEL, "shop");

    #[test]
    fn a_run_without_a_repository_is_reported_like_a_main_branch() {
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
