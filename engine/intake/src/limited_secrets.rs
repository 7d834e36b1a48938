//! Secrets of a repository that are limited to branches, tags or approved tasks.
//!
//! The documents of a run only contain an empty stand-in for such a Secret. Its values are stored in
//! [`RunMaterials::limited`], where resolvers and Kubernetes clusters do not look
//! for them. The leader passes them to a task when it starts the task.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_builtin::approval::{describe_approvers, is_approver};
use tenon_cel::{CostBudget, Meter};
use tenon_engine::custom::Decision;
use tenon_engine::task_cache::recipe::{IGNORE, MODE, OFF};
use tenon_engine::{RunObject, VerifiedOrigin};
use tenon_tekton::k8s::Secret;

use crate::as_code::AnnotationPattern;
use crate::{PreparedRun, RunMaterials, default_approvers};

/// The annotation that marks the stand-in for a limited Secret. It only restricts the run, so a user
/// gains nothing by forging it.
const STAND_IN_ANNOTATION: &str = "tenon.dev/limited-secret";

/// The conditions under which a task gets a Secret of its repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
// A limit that a later release adds must not be ignored.
#[serde(default, deny_unknown_fields)]
pub struct SecretLimits {
    /// Patterns for the names of branches. Without patterns for branches or tags, all are permitted.
    pub branches: Vec<String>,
    /// Patterns for the names of tags.
    pub tags: Vec<String>,
    /// The people and roles of whom one must have approved an earlier task. Empty if no approval is
    /// needed.
    pub approvers: Vec<String>,
}

/// A run's copy of a limited Secret.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct LimitedSecret {
    pub limits: SecretLimits,
    /// The Secret with its values, or `None` if no task of the run may get it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
}

impl SecretLimits {
    /// Returns whether the limits name branches or tags.
    fn has_refs(&self) -> bool {
        !self.branches.is_empty() || !self.tags.is_empty()
    }

    /// Describes the first pattern that is invalid or can never match.
    pub fn find_invalid_pattern(&self) -> Option<String> {
        self.branches.iter().chain(&self.tags).find_map(|pattern| {
            if pattern.starts_with("refs/") {
                return Some(format!("the pattern {pattern:?} must not begin with refs/"));
            }
            AnnotationPattern::new(pattern, &CostBudget::default().meter())
                .err()
                .map(|error| error.to_string())
        })
    }

    /// Returns whether a pattern of any of these limits matches a full name such as `refs/tags/v1`.
    /// Also returns `true` if the search exceeds its cost limit.
    pub fn may_name_ref<'a>(
        mut all: impl Iterator<Item = &'a SecretLimits>,
        git_ref: &str,
    ) -> bool {
        let meter = CostBudget::default().meter();
        all.any(|limits| limits.names_ref(git_ref, &meter) || meter.check().is_err())
    }

    /// Returns whether a pattern matches a full ref name. No pattern matches once `meter` has
    /// exceeded its limit.
    fn names_ref(&self, git_ref: &str, meter: &Meter) -> bool {
        let matches = |prefix: &str, pattern: &String| {
            let Ok(pattern) = AnnotationPattern::new(pattern, meter) else { return false };
            pattern.matches_any(git_ref.strip_prefix(prefix).into_iter(), meter).unwrap_or(false)
        };
        self.branches.iter().any(|pattern| matches("refs/heads/", pattern))
            || self.tags.iter().any(|pattern| matches("refs/tags/", pattern))
    }

    fn allows_origin(&self, origin: &VerifiedOrigin, meter: &Meter) -> bool {
        // A submitter's params can inject code, so such a run does not count as its branch or tag.
        let is_of_named_ref =
            || !origin.has_params_of_submitter && self.names_ref(&origin.git_ref, meter);
        origin.has_repository() && !origin.from_fork && (!self.has_refs() || is_of_named_ref())
    }

    fn is_approved(&self, approvals: &[&Decision]) -> bool {
        self.approvers.is_empty()
            || approvals
                .iter()
                .any(|approval| is_approver(&self.approvers, &approval.by, &approval.roles))
    }
}

impl std::fmt::Display for SecretLimits {
    /// Writes, for example, `branch main or tag v*, after an approval by any operator`.
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let branches = self.branches.iter().map(|pattern| format!("branch {pattern}"));
        let refs = branches.chain(self.tags.iter().map(|pattern| format!("tag {pattern}")));
        out.write_str(&refs.collect::<Vec<_>>().join(" or "))?;
        if self.approvers.is_empty() {
            return Ok(());
        }
        let start = if self.has_refs() { "," } else { "tasks" };
        write!(out, "{start} after an approval by {}", describe_approvers(&self.approvers))
    }
}

impl LimitedSecret {
    /// Returns the document that represents `secret` in a run: its metadata without its values.
    pub fn stand_in(secret: &Secret) -> Secret {
        let mut metadata = secret.metadata.clone();
        metadata.annotations.insert(STAND_IN_ANNOTATION.to_owned(), "true".to_owned());
        Secret {
            api_version: "v1".to_owned(),
            kind: "Secret".to_owned(),
            metadata,
            ..Secret::default()
        }
    }
}

pub(crate) fn is_stand_in(secret: &Secret) -> bool {
    secret.metadata.annotations.contains_key(STAND_IN_ANNOTATION)
}

impl RunMaterials {
    /// Returns the Secrets that a task may get after these approvals, by name.
    pub fn available_secrets(&self, approvals: &[&Decision]) -> BTreeMap<&str, &Secret> {
        let names = self.secrets.keys().map(String::as_str);
        names.filter_map(|name| Some((name, self.available_secret(name, approvals)?))).collect()
    }

    /// Returns one of the [`RunMaterials::available_secrets`].
    pub(crate) fn available_secret(&self, name: &str, approvals: &[&Decision]) -> Option<&Secret> {
        let secret = self.secrets.get(name)?;
        if !is_stand_in(secret) {
            return Some(secret);
        }
        self.limited.get(name).filter(|it| it.limits.is_approved(approvals))?.secret.as_ref()
    }

    /// Returns the Secrets of the run that tasks only get after an approval.
    pub fn secrets_behind_approval(&self) -> impl Iterator<Item = &Secret> {
        let limited = self.limited.values().filter(|limited| !limited.limits.approvers.is_empty());
        limited.filter_map(|limited| limited.secret.as_ref())
    }

    /// Returns whether these approvals give a task any further Secret.
    pub fn is_any_secret_approved(&self, approvals: &[&Decision]) -> bool {
        let mut all = self.limited.values().map(|limited| &limited.limits);
        all.any(|limits| !limits.approvers.is_empty() && limits.is_approved(approvals))
    }

    /// Describes a Secret of the run that the approval of this person would not give to later tasks.
    pub fn describe_withheld_secret(&self, person: &str, roles: &[String]) -> Option<String> {
        let (name, limited) = self.limited.iter().find(|(_, limited)| {
            let approvers = &limited.limits.approvers;
            limited.secret.is_some()
                && !approvers.is_empty()
                && !is_approver(approvers, person, roles)
        })?;
        let approvers = describe_approvers(&limited.limits.approvers);
        Some(format!(
            "your approval does not give the run the Secret {name}, which needs an approval by \
             {approvers}"
        ))
    }

    /// Applies new limits to the run's copy of a Secret. Values that the run was denied stay absent.
    pub fn limit_secret(&mut self, name: &str, limits: SecretLimits) {
        let Some(document) = self.secrets.get_mut(name) else { return };
        let secret = if is_stand_in(document) {
            self.limited.remove(name).and_then(|limited| limited.secret)
        } else {
            let stand_in = LimitedSecret::stand_in(document);
            Some(std::mem::replace(document, stand_in))
        };
        self.limited.insert(name.to_owned(), LimitedSecret { limits, secret });
    }

    /// Adds the limits of a Secret to an agent's message that this Secret is missing.
    pub fn explain_missing_secret(&self, message: &mut String) {
        let is_missing = |name: &str| message.contains(&format!("secret \"{name}\" not found"));
        if let Some((name, limited)) = self.limited.iter().find(|(name, _)| is_missing(name)) {
            // The cause comes first, because commit statuses show only the beginning.
            message.insert_str(0, &format!("the Secret {name} is limited to {}; ", limited.limits));
        }
    }
}

impl PreparedRun {
    /// Removes the limited Secrets that the run does not use or may not get. Keeps the effects of
    /// the others out of the task cache, and makes the run wait for their approvers.
    pub fn enforce_secret_limits(&mut self, origin: &VerifiedOrigin) {
        let PreparedRun { submission, materials } = self;
        if !submission.to_resolve {
            let secrets = &materials.secrets;
            materials.limited.retain(|name, _| secrets.get(name).is_some_and(is_stand_in));
        }
        let meter = CostBudget::default().meter();
        for limited in materials.limited.values_mut() {
            // On a Kubernetes cluster, the runs of all branches could mount the Secret.
            if submission.delegated || !limited.limits.allows_origin(origin, &meter) {
                limited.secret = None;
            }
        }
        if !submission.to_resolve {
            default_approvers::add(submission, &materials.limited);
        }
        // Other branches reuse the cached results of the main branch. A task with a Secret is only
        // cached if an annotation ignores the Secret.
        let has_values = materials.limited.values().any(|limited| limited.secret.is_some());
        if has_values
            && !submission.to_resolve
            && serde_json::to_string(submission).map_or(true, |json| json.contains(IGNORE))
        {
            submission.run.metadata_mut().annotations.insert(MODE.to_owned(), OFF.to_owned());
            if let RunObject::PipelineRun(run) = &mut submission.run {
                // These annotations would override those of the run.
                let settings = run.spec.task_run_specs.iter_mut();
                for metadata in settings.filter_map(|settings| settings.metadata.as_mut()) {
                    metadata.annotations.remove(MODE);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_patterns_of_all_secrets_share_one_cost_limit() {
        let limits = SecretLimits { branches: vec!["x".repeat(255); 100], ..Default::default() };
        let may_name_main = |secrets| {
            SecretLimits::may_name_ref(std::iter::repeat_n(&limits, secrets), "refs/heads/main")
        };
        assert!(!may_name_main(1));
        assert!(may_name_main(1_000));
    }

    #[test]
    fn a_run_with_the_params_of_a_submitter_does_not_count_as_its_branch() {
        let limits = SecretLimits { branches: vec!["main".into()], ..Default::default() };
        let allows = |has_params_of_submitter| {
            let (repository, git_ref) = ("app".into(), "refs/heads/main".into());
            let origin = VerifiedOrigin {
                repository,
                git_ref,
                has_params_of_submitter,
                ..Default::default()
            };
            limits.allows_origin(&origin, &CostBudget::default().meter())
        };
        assert!(allows(false) && !allows(true));
    }

    #[test]
    fn patterns_for_branches_and_tags_are_separate() {
        let limits = SecretLimits {
            branches: vec!["main".into(), "release/*".into()],
            tags: vec!["v*".into()],
            approvers: vec!["ann".into(), "role:operator".into()],
        };
        for (git_ref, is_named) in [
            ("refs/heads/main", true),
            ("refs/heads/release/1", true),
            ("refs/tags/v1", true),
            ("refs/heads/main2", false),
            ("refs/tags/main", false),
            ("refs/heads/v1", false),
            ("refs/heads/refs/tags/v1", false),
            ("", false),
        ] {
            assert_eq!(
                limits.names_ref(git_ref, &CostBudget::default().meter()),
                is_named,
                "{git_ref}"
            );
        }
        assert_eq!(
            limits.to_string(),
            "branch main or branch release/* or tag v*, after an approval by ann or any operator"
        );
    }
}
