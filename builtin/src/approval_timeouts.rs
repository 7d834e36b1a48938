//! Warns about `Approval` tasks that a timeout would stop before their deadline.

use std::collections::BTreeMap;

use tenon_tekton::duration::GoDuration;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Diagnostic, Document, Severity};
use tenon_tekton::object::Object;
use tenon_tekton::taskrun::{default_timeout, finally_timeout, tasks_timeout};
use tenon_tekton::v1::{PipelineRun, PipelineSpec, PipelineTask};

use crate::approval::ApprovalConditions;
use crate::check::task_fields;
use crate::ignored_rejections::is_approval;
use crate::{TaskTime, codes};

/// The maximum number of warnings, and of approvals that are compared with each run.
const MAX_CHECKED: usize = 100;

/// An `Approval` task whose deadline is a duration.
struct TimedApproval<'a> {
    task: &'a PipelineTask,
    deadline: GoDuration,
    is_finally: bool,
}

/// Returns a warning for each PipelineRun in which a timeout is shorter than a deadline.
pub(crate) fn check(documents: &[Document], flags: &FeatureFlags) -> Vec<Diagnostic> {
    let mut of_pipelines = BTreeMap::new();
    for document in documents {
        if let Object::Pipeline(pipeline) = &document.object {
            of_pipelines.insert(document.name(), find_approvals(&pipeline.spec));
        }
    }
    let check_run = |document: &Document| {
        let Object::PipelineRun(run) = &document.object else { return None };
        let embedded = run.spec.pipeline_spec.as_ref().map(find_approvals);
        let referenced = || of_pipelines.get(&*run.spec.pipeline_ref.as_ref()?.name);
        embedded.as_ref().or_else(referenced)?.iter().find_map(|approval| {
            let (timeout, setting) = find_timeout(run, approval, flags)?;
            (timeout.0 < approval.deadline.0).then(|| warn(document, approval, timeout, setting))
        })
    };
    documents.iter().filter_map(check_run).take(MAX_CHECKED).collect()
}

fn find_approvals(spec: &PipelineSpec) -> Vec<TimedApproval<'_>> {
    let tasks = spec.tasks.iter().map(|task| (task, false));
    let tasks = tasks.chain(spec.finally.iter().map(|task| (task, true)));
    tasks
        .filter_map(|(task, is_finally)| {
            Some(TimedApproval { task, deadline: read_deadline(task)?, is_finally })
        })
        .take(MAX_CHECKED)
        .collect()
}

/// Returns the deadline of an `Approval` task, if it is a duration without variables.
fn read_deadline(task: &PipelineTask) -> Option<GoDuration> {
    if !is_approval(task) {
        return None;
    }
    let fields = task_fields(task, task.task_spec.as_ref().map(|embedded| &embedded.spec));
    match ApprovalConditions::parse(&fields).ok()?.deadline()? {
        TaskTime::After(millis) => Some(GoDuration(millis.saturating_mul(1_000_000))),
        TaskTime::At(_) => None,
    }
}

/// Returns the shortest timeout that applies to a task, with the name of its setting.
fn find_timeout(
    run: &PipelineRun,
    approval: &TimedApproval<'_>,
    flags: &FeatureFlags,
) -> Option<(GoDuration, &'static str)> {
    let timeouts = run.spec.timeouts.clone().unwrap_or_default();
    let of_section = if approval.is_finally {
        (finally_timeout(&timeouts), "timeouts.finally")
    } else {
        (tasks_timeout(&timeouts), "timeouts.tasks")
    };
    let of_run = timeouts.pipeline.unwrap_or_else(|| default_timeout(flags));
    [(Some(of_run), "timeouts.pipeline"), of_section, (approval.task.timeout, "the task's timeout")]
        .into_iter()
        .filter_map(|(timeout, setting)| Some((timeout.filter(|timeout| timeout.0 > 0)?, setting)))
        .min_by_key(|(timeout, _)| timeout.0)
}

fn warn(
    document: &Document,
    approval: &TimedApproval<'_>,
    timeout: GoDuration,
    setting: &str,
) -> Diagnostic {
    let TimedApproval { task, deadline, .. } = approval;
    let message = format!(
        "{setting} stops the approval {} after {timeout}, before its deadline of {deadline}",
        task.name
    );
    Diagnostic {
        severity: Severity::Warning,
        help: Some(format!("set {setting} to more than {deadline}, or shorten the deadline")),
        ..document.diagnostic(codes::VALIDATE_APPROVAL_TIMEOUT, message, "spec.timeouts")
    }
}

#[cfg(test)]
mod tests {
    use tenon_tekton::load::{Source, load};

    use super::*;

    fn warnings(timeouts: &str, task_timeout: &str) -> Vec<String> {
        let text = format!(
            "apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {{name: release}}
spec:
  tasks:
  - name: go-live
    taskRef: {{apiVersion: tenon.dev/v1, kind: Approval}}
    params: [{{name: deadline, value: 24h}}]
    {task_timeout}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {{name: release}}
spec: {{pipelineRef: {{name: release}}, {timeouts}}}
"
        );
        let flags = FeatureFlags::default();
        let loaded = load(&[Source { name: "run.yaml".to_owned(), text: text.into() }], &flags);
        assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
        check(&loaded.bundle.documents, &flags).into_iter().map(|found| found.message).collect()
    }

    #[test]
    fn the_shortest_timeout_is_compared_with_the_deadline() {
        for (timeouts, task_timeout, setting, after) in [
            ("", "", "timeouts.pipeline", "1h0m0s"),
            ("timeouts: {pipeline: 48h, tasks: 2h}", "", "timeouts.tasks", "2h0m0s"),
            ("timeouts: {pipeline: 48h}", "timeout: 3h", "the task's timeout", "3h0m0s"),
        ] {
            let expected = format!(
                "{setting} stops the approval go-live after {after}, before its deadline of 24h0m0s"
            );
            assert_eq!(warnings(timeouts, task_timeout), [expected]);
        }
        for timeouts in ["timeouts: {pipeline: 25h}", "timeouts: {pipeline: '0'}"] {
            assert_eq!(warnings(timeouts, ""), [""; 0]);
        }
    }
}
