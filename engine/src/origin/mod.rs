//! The verified origin of a run: who or what started it, and for which commit.
//!
//! The coordinator determines the origin when it accepts a run. No request, label or annotation can
//! set or change it. [`rights`] defines what a run may do to others (invariant 15).

mod labels;
mod overtaking;
mod pool;
mod rights;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::RunId;

pub use labels::{
    DELIVERY_LABEL, MAIN_BRANCH_LABEL, PARENT_RUN_LABEL, REPOSITORY_LABEL, SENDER_LABEL,
};
pub use pool::{OriginClass, RunPool};
pub(crate) use rights::ClaimAccess;

pub(crate) const BRANCH_PREFIX: &str = "refs/heads/";

/// The namespace, the starter and the Git event of a run.
///
/// A run without a repository is called a *manual run*, even if a schedule has started it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VerifiedOrigin {
    /// The only namespace in which the starter may start this run.
    pub namespace: String,
    pub starter: Starter,
    /// Whether a task of another run has started this run, or the run that it repeats.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_nested: bool,
    /// For a nested run, the outermost run above it. `None` for the runs of older releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root: Option<RunId>,
    /// The name of the EventListener that has started the run, the run above it, or the run that it
    /// repeats. It has the form `NAMESPACE/NAME` if the listener is in another namespace.
    ///
    /// The pull request and the `path` of such a run come from a payload. They only restrict the run.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub listener: String,
    /// The trigger of the listener, if an operator lets it give Secrets to this run of a fork.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trigger_with_secrets: String,
    /// The name of the repository in the cluster. Empty for a manual run.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub repository: String,
    /// A time at which the repository had this name, in milliseconds since 1970. A repository that
    /// was added later is another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registered_ms: Option<i64>,
    /// The address of the repository without the protocol, such as `github.com/acme/app`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The ID that the forge has assigned to the repository. Empty if the event contains no ID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub repository_id: String,
    /// The full name of the pushed branch or tag, such as `refs/heads/main`. Empty for a pull
    /// request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub git_ref: String,
    /// Whether `git_ref` was the default branch on the Git server when the run started.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_main_branch: bool,
    /// The ID of the commit that contains the run's definition.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The number of the pull request, or `None` for a push.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_request: Option<u64>,
    /// The source branch of the pull request. Its author chooses this name, so it is only displayed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source_branch: String,
    /// Whether the run's definition comes from a fork.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub from_fork: bool,
    /// Whether a comment, or somebody who is no operator, has set params for the run of a branch or
    /// tag. Params can reach scripts, and their author may have no right to push there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_params_of_submitter: bool,
    /// Whether the run's pipeline had already started for a newer commit, or a user has repeated an
    /// older push. Its result says nothing about the current state of the branch.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
    /// Whether any pipeline is known to have started for a newer commit. Its result counts,
    /// but it must not cancel current runs, or get them rejected.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_overtaken: bool,
    /// The login name of the user who triggered the Git event. Empty if it is unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub actor: String,
    /// The name of the PipelineRun in the repository's files. A nested run has the
    /// [name](VerifiedOrigin::pipeline_name) of the outermost run here.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pipeline: String,
    /// The URL of the commit's web page. Empty if the Git server has none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit_url: String,
    /// The number of the run among the runs of its pipeline. Coordinators assign it when they apply
    /// the submission. `None` for local runs and for the runs of older releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
}

/// Who or what started a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Starter {
    pub kind: StarterKind,
    /// The name of the person, token, schedule or listener, or the ID of the parent run. Empty if
    /// it is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
}

/// The ways in which a run can start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StarterKind {
    /// The run was stored by a release that did not record this.
    #[default]
    Unknown,
    /// A person who has signed in.
    Person,
    /// An API token that belongs to no person, or a request to an EventListener.
    Token,
    /// A client of an open cluster, or `tenon run` without a cluster.
    Anonymous,
    /// A push to a branch or tag.
    Push,
    /// A change of a pull request, or a comment on it.
    PullRequest,
    /// A schedule.
    Schedule,
    /// A request to an EventListener. Events show `Token`, because released clients refuse new values.
    #[schemars(skip)]
    Listener,
    /// A task of another run.
    ParentRun,
    /// A request to repeat an earlier run.
    Rerun,
}

impl StarterKind {
    /// The ways in which a submitter can start a run of a main branch. Limits on the number of a
    /// pipeline's runs count these runs separately, so that they do not displace those of pushes.
    pub const REQUESTED: [StarterKind; 5] = [
        StarterKind::Schedule,
        StarterKind::Person,
        StarterKind::Token,
        StarterKind::Anonymous,
        StarterKind::Rerun,
    ];

    /// Returns the name of this kind in the API, such as `pull-request`.
    pub fn as_str(self) -> &'static str {
        match self {
            StarterKind::Unknown => "unknown",
            StarterKind::Person => "person",
            StarterKind::Token => "token",
            StarterKind::Anonymous => "anonymous",
            StarterKind::Push => "push",
            StarterKind::PullRequest => "pull-request",
            StarterKind::Schedule => "schedule",
            StarterKind::Listener => "listener",
            StarterKind::ParentRun => "parent-run",
            StarterKind::Rerun => "rerun",
        }
    }
}

impl Starter {
    pub fn new(kind: StarterKind, name: impl Into<String>) -> Starter {
        Starter { kind, name: name.into() }
    }
}

impl VerifiedOrigin {
    /// Returns the origin of a run whose definition does not come from a repository.
    pub fn manual(namespace: &str, starter: Starter) -> VerifiedOrigin {
        VerifiedOrigin { namespace: namespace.to_owned(), starter, ..VerifiedOrigin::default() }
    }

    /// Returns the origin of a run that a task of the run `parent` starts. `self` is the origin of
    /// the parent.
    #[must_use]
    pub fn for_nested_run(&self, parent: RunId) -> VerifiedOrigin {
        let starter = Starter::new(StarterKind::ParentRun, parent.to_string());
        let root = self.root.or(Some(parent));
        VerifiedOrigin { starter, is_nested: true, root, number: None, ..self.clone() }
    }

    /// Returns the origin of an unchanged rerun that the user `by` starts.
    #[must_use]
    pub fn for_rerun(&self, by: &str) -> VerifiedOrigin {
        let starter = Starter::new(StarterKind::Rerun, by);
        VerifiedOrigin { starter, number: None, ..self.clone() }
    }

    /// Returns the origin of a rerun with other files, which is a manual run. The definition of a
    /// fork keeps the restrictions of a fork.
    #[must_use]
    pub fn for_changed_rerun(&self, by: &str) -> VerifiedOrigin {
        let manual = VerifiedOrigin::manual(&self.namespace, Starter::new(StarterKind::Rerun, by));
        VerifiedOrigin { from_fork: self.from_fork, ..manual }
    }

    /// Returns the run whose task has started this run.
    pub fn parent(&self) -> Option<RunId> {
        (self.starter.kind == StarterKind::ParentRun).then(|| self.starter.name.parse().ok())?
    }

    pub fn has_listener(&self) -> bool {
        !self.listener.is_empty()
    }

    pub fn has_repository(&self) -> bool {
        !self.repository.is_empty()
    }

    /// Returns the name of the branch, a tag in the form `refs/tags/NAME`, or the source branch of a
    /// pull request. A branch whose own name starts with `refs/` keeps its full name, so that it
    /// differs from all tags.
    pub fn branch(&self) -> &str {
        if self.pull_request.is_some() {
            return &self.source_branch;
        }
        let short_name = self.git_ref.strip_prefix(BRANCH_PREFIX);
        short_name.filter(|name| !name.starts_with("refs/")).unwrap_or(&self.git_ref)
    }

    /// Returns the name of the run's PipelineRun in the repository's files. `None` for manual runs,
    /// and for nested runs, which are pipelines of their own.
    pub fn pipeline_in_repository(&self) -> Option<&str> {
        Some(self.pipeline.as_str()).filter(|name| !name.is_empty() && !self.is_nested)
    }

    /// Returns the name under which the run is counted. `own_name` is the result of
    /// [`crate::event::pipeline_name`].
    ///
    /// A nested run gets a suffix if it could hide the result of the outermost run, or of another
    /// PipelineRun of its repository.
    pub fn pipeline_name(&self, own_name: &str) -> String {
        // An embedded Pipeline is already named after the outermost run and its task.
        let is_qualified =
            own_name.strip_prefix(&self.pipeline).is_some_and(|rest| rest.starts_with('-'));
        let can_collide = own_name == self.pipeline || (self.has_repository() && !is_qualified);
        match self.pipeline_in_repository() {
            Some(name) => name.to_owned(),
            None if self.is_nested && can_collide => format!("{own_name}-nested"),
            None => own_name.to_owned(),
        }
    }

    /// Returns whether chats and dashboards report the run by default. They report main branches and
    /// manual runs.
    pub fn is_reported_by_default(&self) -> bool {
        self.is_main_branch || (self.git_ref.is_empty() && !self.is_proposal())
    }

    /// Returns whether the result of the run shows the current state of its branch.
    pub fn is_representative(&self) -> bool {
        !self.is_outdated && !self.has_params_of_submitter
    }

    /// Returns whether the run executes a pull request, or other code of a fork.
    pub fn is_proposal(&self) -> bool {
        self.pull_request.is_some() || self.from_fork
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(git_ref: &str) -> VerifiedOrigin {
        VerifiedOrigin { repository: "app".into(), git_ref: git_ref.into(), ..Default::default() }
    }

    #[test]
    fn a_branch_cannot_have_the_name_of_a_tag() {
        assert_eq!(push("refs/heads/fix/cart").branch(), "fix/cart");
        assert_eq!(push("refs/tags/v1").branch(), "refs/tags/v1");
        assert_eq!(push("refs/heads/refs/tags/v1").branch(), "refs/heads/refs/tags/v1");
    }

    #[test]
    fn a_rerun_with_other_files_loses_its_repository_but_stays_a_fork() {
        let main = VerifiedOrigin { is_main_branch: true, ..push("refs/heads/main") };
        assert!(main.for_rerun("ann").is_main_branch);
        let manual = VerifiedOrigin::manual("", Starter::new(StarterKind::Rerun, "ann"));
        assert_eq!(main.for_changed_rerun("ann"), manual);
        let fork = VerifiedOrigin { from_fork: true, pull_request: Some(7), ..push("") };
        assert_eq!(fork.for_changed_rerun("ann"), VerifiedOrigin { from_fork: true, ..manual });
    }

    #[test]
    fn the_origin_of_format_3_can_be_read() {
        let stored = r#"{"repository":"app","path":"host/app","repository_id":"4","git_ref":"",
            "commit":"c0","pull_request":7,"from_fork":true,"actor":"eve","pipeline":"ci"}"#;
        let origin: VerifiedOrigin = serde_json::from_str(stored).unwrap();
        assert_eq!((origin.pull_request, origin.from_fork), (Some(7), true));
        assert_eq!(origin.starter.kind, StarterKind::Unknown);
    }
}
