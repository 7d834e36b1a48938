//! Describes the state of a run for its commit status.

use tenon_builtin::approval::OpenApproval;
use tenon_checks::Verdict;
use tenon_engine::RunId;
use tenon_engine::wording::{self, MissingSecret};
use tenon_excerpt::FailureCause;
use tenon_fault::Result;
use tenon_forge::CommitState;
use tenon_proto::control::v1::Run;
use tenon_proto::run_name::RunName;
use tenon_service::run_records::find_failure_cause;
use tenon_service::{ReadState as _, blocking, to_api_run};
use tokio::time::{Duration, Instant, sleep, timeout_at};

use crate::GitService;

/// The longest time to wait until the last events of an ended run can be read.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which an ended run is read again until its last events are recorded.
const RECORD_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the status of a run. If the run lacks a Secret, a non-empty `secret_help` replaces the
/// command that stores one.
pub(super) async fn read_verdict(
    handle: GitService,
    id: RunId,
    secret_help: String,
) -> Result<Verdict> {
    // A result is stored only once, and its description needs the events of the failed step. A run
    // has its status a moment before they are recorded, and they become visible still later.
    let deadline = Instant::now() + EVENTS_TIMEOUT;
    let record = loop {
        let index = handle.state()?.index.clone();
        let Some(record) = blocking(move || Ok(index.get(id)?)).await? else {
            return Ok(Verdict::new(CommitState::Cancelled, "the run was deleted"));
        };
        if record.summary.ended.is_none() || record.objects.is_some() || Instant::now() >= deadline
        {
            break record;
        }
        sleep(RECORD_INTERVAL).await;
    };
    if let Some(last) = record.objects {
        let mut visible = handle.state()?.events().visible();
        let _ = timeout_at(deadline, visible.wait_for(|newest| *newest >= last)).await;
    }
    blocking(move || describe_run(&handle, id, &to_api_run(&record), &secret_help)).await
}

/// Blocks the thread.
fn describe_run(handle: &GitService, id: RunId, run: &Run, secret_help: &str) -> Result<Verdict> {
    if let Some(text) = describe_wait_for_person(handle, id)? {
        // The state stays "running", because GitLab does not let a status return to "pending".
        return Ok(
            Verdict::new(CommitState::Running, &text).with_page(format!("/waiting?run={id}"))
        );
    }
    let name = RunName::of(run).map_or("the run".to_owned(), |name| name.to_string());
    let (state, text) = match &*run.status {
        "pending" | "running" => (CommitState::Running, format!("{name} is in progress")),
        "succeeded" => (CommitState::Succeeded, format!("{name} was successful")),
        "cancelled" => (CommitState::Cancelled, format!("{name} was cancelled")),
        _ => {
            // If the log is unreadable, the message of the run is shown.
            let cause = find_failure_cause(handle.state()?.events(), id).ok().flatten();
            let cause = cause.unwrap_or_else(|| FailureCause {
                title: wording::describe("", &run.message),
                excerpt: Vec::new(),
            });
            // A title with an excerpt quotes the output of a step.
            let missing = MissingSecret::find(&cause.title).filter(|_| cause.excerpt.is_empty());
            let help = match missing {
                Some(secret) if secret_help.is_empty() => secret.advice(&run.namespace),
                Some(_) => secret_help.to_owned(),
                None => String::new(),
            };
            (CommitState::Failed, format!("{help}\n\n{}", describe(&cause)))
        }
    };
    Ok(Verdict::new(state, text.trim_start()).with_page(format!("/runs/{id}")))
}

/// Returns the commit status description for a failed run. Git servers that limit its length show
/// only the first line.
fn describe(cause: &FailureCause) -> String {
    match cause.excerpt.is_empty() {
        true => cause.title.clone(),
        false => format!("{}\n\n```\n{}\n```", cause.title, cause.excerpt.join("\n")),
    }
}

/// Returns the commit status description for a run that waits for its release or for an approval.
/// Returns `None` for other runs. Blocks the thread.
fn describe_wait_for_person(handle: &GitService, id: RunId) -> Result<Option<String>> {
    let Some(run) = handle.state()?.get_run(id)?.filter(|run| run.ended_at.is_none()) else {
        return Ok(None);
    };
    if run.status == "pending" {
        let found = handle.cluster.run_objects_as_json(id, Some(&run.kind))?;
        let object = found.and_then(|found| found.objects.into_iter().next()).unwrap_or_default();
        let is_held = object["spec"]["status"].as_str().is_some_and(|it| it.ends_with("Pending"));
        return Ok(is_held.then(|| "Pending release by a submitter in Tenon".to_owned()));
    }
    let mut tasks = handle.cluster.explain_run(id)?.map(|it| it.tasks).unwrap_or_default();
    // Only custom tasks run without an agent.
    tasks.retain(|task| task.state == "running" && task.agent.is_empty());
    if tasks.is_empty() {
        return Ok(None);
    }
    let Some(found) = handle.cluster.run_objects_as_json(id, Some("CustomRun"))? else {
        return Ok(None);
    };
    Ok(tasks.iter().find_map(|task| {
        let object = found.objects.iter().find(|run| run["metadata"]["name"] == task.task_run)?;
        let approvers = OpenApproval::from_custom_run(object)?.approvers;
        let approvers = approvers.as_deref().unwrap_or("a submitter");
        Some(format!("Pending approval of {} by {approvers} in Tenon", task.task))
    }))
}
