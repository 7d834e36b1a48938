//! The identity of a pipeline: its namespace, repository, branch and name.

use std::fmt;

use tenon_tekton::budget::Budget;
use tenon_tekton::v1::Pipeline;

use crate::command::RunObject;
use crate::event::pipeline_name;
use crate::resolved::pipeline_run_reference;
use crate::{Submission, VerifiedOrigin};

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
    /// See [`VerifiedOrigin::pipeline_name`].
    pub name: String,
}

impl PipelineKey {
    /// Derives the key of a run. `pipeline` is the result of [`crate::event::pipeline_name`].
    pub fn new(origin: &VerifiedOrigin, pipeline: &str) -> PipelineKey {
        PipelineKey {
            namespace: origin.namespace.clone(),
            repository: origin.repository.clone(),
            branch: origin.branch().to_owned(),
            pull_request: origin.pull_request,
            name: origin.pipeline_name(pipeline),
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

impl Submission {
    /// Returns the [`PipelineKey::name`] that the run will have after its start. Returns `None` if it
    /// depends on a remote Pipeline that was not fetched yet.
    pub fn pipeline_name(&self) -> Option<String> {
        let origin = self.origin.as_deref();
        if let Some(name) = origin.and_then(VerifiedOrigin::pipeline_in_repository) {
            return Some(name.to_owned());
        }
        if let RunObject::PipelineRun(run) = &self.run
            && run.spec.pipeline_ref.as_ref().is_some_and(|it| !it.resolver.is_empty())
            && self.to_resolve
        {
            return None;
        }
        let own_name = self.referenced_pipeline().map(|pipeline| pipeline.metadata.name.as_str());
        let own_name = own_name.or_else(|| self.context.as_ref()?.inline_name.as_deref());
        let own_name = pipeline_name(own_name, self.run.name());
        Some(origin.map_or_else(|| own_name.to_owned(), |origin| origin.pipeline_name(own_name)))
    }

    /// Returns the Pipeline that the run refers to, if the submission contains it.
    pub fn referenced_pipeline(&self) -> Option<&Pipeline> {
        let RunObject::PipelineRun(run) = &self.run else { return None };
        let reference = run.spec.pipeline_ref.as_ref()?;
        if reference.resolver.is_empty() {
            return self.pipelines.get(&reference.name);
        }
        self.pipelines.get(&pipeline_run_reference(run, reference, &Budget::default()).key())
    }
}

/// Formats the key as `team/build (shop, main)`, or as `team/build` if it has neither a repository
/// nor a branch. Sinks store this text, so the format must not change.
impl fmt::Display for PipelineKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Escape spaces, so that a manual run named "ci (app, main)" does not get the key of `main`.
        write!(f, "{}/{}", self.namespace, self.name.replace(' ', "%20"))?;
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

    #[test]
    fn the_name_of_a_manual_run_cannot_imitate_a_branch() {
        let manual = VerifiedOrigin { namespace: "web".into(), ..VerifiedOrigin::default() };
        let (repository, git_ref) = ("app".into(), "refs/heads/main".into());
        let main = VerifiedOrigin { repository, git_ref, ..manual.clone() };
        let key = PipelineKey::new(&main, "ci").to_string();
        assert_eq!(key, "web/ci (app, main)");
        assert_ne!(PipelineKey::new(&manual, "ci (app, main)").to_string(), key);
    }

    #[test]
    fn a_nested_run_never_counts_as_the_pipeline_that_has_started_it() {
        let parent = VerifiedOrigin { pipeline: "deploy".into(), ..VerifiedOrigin::default() };
        let nested = VerifiedOrigin { is_nested: true, ..parent.clone() };
        assert_eq!(PipelineKey::new(&parent, "deploy-x7k2p").name, "deploy");
        assert_eq!(PipelineKey::new(&nested, "deploy").name, "deploy-nested");
        assert_eq!(PipelineKey::new(&nested, "smoke").name, "smoke");
        let of_repository = VerifiedOrigin { repository: "app".into(), ..nested };
        assert_eq!(PipelineKey::new(&of_repository, "smoke").name, "smoke-nested");
    }
}
