//! Runs that only record why a pipeline could not start.
//!
//! Such a run refers to a remote Pipeline, and contains the error of fetching it. The engine
//! therefore rejects the run and its reruns when they are submitted, without a rule of their own.

use std::collections::BTreeMap;

use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::v1::{PipelineRef, PipelineRun, PipelineRunSpec};

use crate::origin::StarterKind;
use crate::resolved::ResolvedReference;
use crate::{Rules, RunId, RunObject, Submission};

/// The name of a resolver that does not exist.
const RESOLVER: &str = "failed-start";
/// The beginning of the message that users see. Stored runs are recognised by it.
pub const MESSAGE_PREFIX: &str = "could not start: ";

impl Submission {
    /// Creates a PipelineRun that fails immediately. Variables in `problem` are not substituted.
    pub fn for_failed_start(run_id: RunId, metadata: ObjectMeta, problem: &str) -> Submission {
        let reference = PipelineRef { resolver: RESOLVER.to_owned(), ..PipelineRef::default() };
        let spec = PipelineRunSpec { pipeline_ref: Some(reference), ..PipelineRunSpec::default() };
        let run = PipelineRun { metadata, spec, ..PipelineRun::default() };
        let mut submission = Submission {
            run_id,
            run: RunObject::PipelineRun(Box::new(run)),
            tasks: BTreeMap::new(),
            pipelines: BTreeMap::new(),
            step_actions: BTreeMap::new(),
            service_accounts: BTreeMap::new(),
            flags: FeatureFlags::default(),
            parallel: None,
            rerun: None,
            can_be_released: false,
            host_limits: Default::default(),
            resolved: BTreeMap::new(),
            to_resolve: false,
            delegated: false,
            origin: None,
            materials_size: None,
            context: None,
        };
        if let Some(reference) = submission.run_reference() {
            let error = Some(format!("{MESSAGE_PREFIX}{problem}"));
            let failure = ResolvedReference { error, ..ResolvedReference::default() };
            submission.resolved.insert(reference.key(), failure);
        }
        submission
    }

    /// Returns whether the run only records that a schedule could not start. Quotas do not refuse
    /// it: it ends at once, and a full quota is one of the failures that it reports.
    pub fn is_failed_schedule_start(&self) -> bool {
        let reference = self.run_reference().filter(|reference| reference.resolver == RESOLVER);
        let resolved = reference.and_then(|reference| self.resolved.get(&reference.key()));
        self.rules() == Rules::Current
            && resolved.is_some_and(|resolved| resolved.error.is_some())
            && self
                .origin
                .as_ref()
                .is_some_and(|origin| origin.starter.kind == StarterKind::Schedule)
    }
}

/// Returns the final message of a failed start without Tekton's text about resolvers, or `None` for
/// the message of any other run.
pub fn parse_message(message: &str) -> Option<&str> {
    let rest = message.strip_prefix("Error retrieving pipeline for pipelinerun ")?;
    let (_name, rest) = rest.split_once(": ")?;
    rest.strip_prefix("resolver failed to get Pipeline : error requesting remote resource: ")
        .filter(|rest| rest.starts_with(MESSAGE_PREFIX))
}

/// Returns the final message of any run as it is shown to users.
pub fn display_message(message: &str) -> &str {
    parse_message(message).unwrap_or(message)
}
