//! Makes an Approval task without approvers wait for the people who can unlock the Secrets of its
//! run. Any submitter could otherwise approve it, and the next task would fail without its Secret.
//!
//! This only applies to a run with one Approval task. Of several, some may guard other tasks.

use std::collections::BTreeMap;

use tenon_engine::{RunObject, Submission};
use tenon_tekton::pipelinerun::TENON_API_VERSION;
use tenon_tekton::v1::{Param, ParamValue, PipelineSpec, PipelineTask};

use crate::LimitedSecret;

const APPROVERS: &str = "approvers";
/// The fields with which a task decides for itself whose answers count.
const OWN_RULES: [&str; 2] = [APPROVERS, "approvals"];

/// Adds the approvers that all of the run's limited Secrets accept to its only Approval task.
pub(crate) fn add(submission: &mut Submission, limited: &BTreeMap<String, LimitedSecret>) {
    let lists = limited.values().filter(|limited| limited.secret.is_some());
    let lists = lists.map(|limited| limited.limits.approvers.clone());
    let common = lists.filter(|list| !list.is_empty()).reduce(|mut common, list| {
        common.retain(|approver| list.contains(approver));
        common
    });
    let Some(approvers) = common.filter(|common| !common.is_empty()) else { return };
    let RunObject::PipelineRun(run) = &mut submission.run else { return };
    let referenced = submission.pipelines.values_mut().map(|pipeline| &mut pipeline.spec);
    let mut tasks = Vec::new();
    for spec in run.spec.pipeline_spec.iter_mut().chain(referenced) {
        collect_approvals(spec, &mut tasks);
    }
    let [task] = &mut tasks[..] else { return };
    if task.matrix.is_some() || task.params.iter().any(|param| OWN_RULES.contains(&&*param.name)) {
        return;
    }
    match task.task_spec.as_mut().and_then(|embedded| embedded.spec.as_object_mut()) {
        Some(fields) if OWN_RULES.iter().any(|name| fields.contains_key(*name)) => {}
        Some(fields) => {
            fields.insert(APPROVERS.to_owned(), approvers.into());
        }
        None => {
            let value = ParamValue::Array(approvers);
            task.params.push(Param { name: APPROVERS.to_owned(), value });
        }
    }
}

fn collect_approvals<'a>(spec: &'a mut PipelineSpec, found: &mut Vec<&'a mut PipelineTask>) {
    for task in spec.tasks.iter_mut().chain(&mut spec.finally) {
        if is_approval(task) {
            found.push(task);
        } else if let Some(inner) = &mut task.pipeline_spec {
            collect_approvals(inner, found);
        }
    }
}

fn is_approval(task: &PipelineTask) -> bool {
    let referenced = task.task_ref.iter().map(|task| (&*task.api_version, &*task.kind));
    let embedded = task.task_spec.iter().map(|task| (&*task.api_version, &*task.kind));
    referenced.chain(embedded).any(|kind| kind == (TENON_API_VERSION, "Approval"))
}
