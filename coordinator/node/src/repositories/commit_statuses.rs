//! Sends commit statuses to forges. Only the latest state of each run is sent, and failed requests
//! are repeated.

use std::sync::Arc;

use tenon_backoff::Backoff;
use tenon_builtin::approval::OpenApproval;
use tenon_engine::RunId;
use tenon_excerpt::FailureCause;
use tenon_fault::Result;
use tenon_forge::{
    CallOutcome, CommitState, CommitStatus, Delivery, Repository, RepositoryApi, Stage,
    StatusReport, build_status_calls, hide_approver_addresses, parse_check_run_id,
};
use tokio::time::{Duration, Instant};

use super::forge_requests::{accepts_skipped_state, read_outcome, send};
use super::main_statuses::current_status_name;
use super::{FORGE_BACKOFF, MAX_TOKEN_AGE, RepositoryWorker, StepError, lock};
use crate::object_keys::delivery_key;
use crate::run_records::find_failure_cause;
use crate::{Handle, blocking};

/// The upper limit on the delay that a forge (Git hosting service) can request before the next API
/// call.
const MAX_REQUESTED_PAUSE: Duration = Duration::from_secs(7_200);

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
fn describe_wait_for_person(handle: &Handle, id: RunId) -> Result<Option<String>> {
    let Some(run) = handle.get_run(id)?.filter(|run| run.ended_at.is_none()) else {
        return Ok(None);
    };
    if run.status == "pending" {
        let found = handle.run_objects_as_json(id, Some(&run.kind))?;
        let object = found.and_then(|found| found.objects.into_iter().next()).unwrap_or_default();
        let is_held = object["spec"]["status"].as_str().is_some_and(|it| it.ends_with("Pending"));
        return Ok(is_held.then(|| "Pending release by a submitter in Tenon".to_owned()));
    }
    let mut tasks = handle.explain_run(id)?.map(|it| it.tasks).unwrap_or_default();
    // Only custom tasks run without an agent.
    tasks.retain(|task| task.state == "running" && task.agent.is_empty());
    if tasks.is_empty() {
        return Ok(None);
    }
    let Some(found) = handle.run_objects_as_json(id, Some("CustomRun"))? else { return Ok(None) };
    Ok(tasks.iter().find_map(|task| {
        let object = found.objects.iter().find(|run| run["metadata"]["name"] == task.task_run)?;
        let approvers = OpenApproval::from_custom_run(object)?.approvers;
        let approvers = approvers.as_deref().unwrap_or("a submitter");
        Some(format!("Pending approval of {} by {approvers} in Tenon", task.task))
    }))
}

/// Returns whether a status "skipped" is withheld, because another event has given its commit a
/// status with the same name. It could otherwise hide a failure.
pub(super) fn is_withheld(deliveries: &[Delivery], report: &StatusReport) -> bool {
    report.is_skipped
        && deliveries.iter().flat_map(|delivery| &delivery.reports).any(|other| {
            !other.is_skipped && other.commit == report.commit && other.name == report.name
        })
}

/// Returns whether an event from the repository's current namespace has a status with the report's
/// name and commit. A run that stayed behind in another namespace must not replace it.
fn has_current_status(
    repository: &Repository,
    deliveries: &[Delivery],
    report: &StatusReport,
) -> bool {
    let current = deliveries.iter().filter(|delivery| repository.accepts(&delivery.registration));
    let mut reports = current.flat_map(|delivery| &delivery.reports);
    let name = current_status_name(deliveries, report);
    reports.any(|other| {
        !other.is_skipped
            && other.commit == report.commit
            && current_status_name(deliveries, other) == name
    })
}

/// The commit status that the forge should show.
struct ExpectedStatus {
    verdict: CommitState,
    text: String,
    page: String,
    /// Whether the run is in progress, but cannot continue until a person decides.
    waits_for_person: bool,
}

impl RepositoryWorker {
    pub(super) async fn send_all_statuses(
        &self,
        repository: &Repository,
        ids: Vec<String>,
    ) -> Result<()> {
        let _slot = self.slots.statuses.acquire(&repository.namespace).await?;
        for (at, id) in ids.iter().enumerate() {
            let key = delivery_key(&repository.name, id);
            let Some((before, version)) = self.read::<Delivery>(key.clone()).await? else {
                continue;
            };
            if before.stage == Stage::Done {
                continue;
            }
            let mut delivery = before.clone();
            let goes_on = self.send_statuses(repository, &mut delivery).await?;
            let is_over =
                |report: &StatusReport| report.told.is_some_and(|it| it != CommitState::Running);
            if goes_on && delivery.stage == Stage::Started && delivery.reports.iter().all(is_over) {
                delivery.stage = Stage::Done;
            }
            if delivery != before && !self.write(key, &delivery, version).await? {
                lock(&self.state).unsent.push((repository.name.clone(), id.clone()));
            }
            if !goes_on {
                let left = ids[at..].iter().map(|id| (repository.name.clone(), id.clone()));
                lock(&self.state).unsent.extend(left);
                return Ok(());
            }
        }
        Ok(())
    }

    /// Sends the changed commit statuses of a webhook delivery to the Git server. Returns `false`
    /// if the server asked to back off.
    async fn send_statuses(
        &self,
        repository: &Repository,
        delivery: &mut Delivery,
    ) -> Result<bool> {
        let forge = delivery.forge;
        let (repository, refused) = match self.with_token(repository, MAX_TOKEN_AGE).await {
            Ok(repository) => (repository, String::new()),
            Err(StepError::Permanent(why)) => (Arc::new(repository.clone()), why),
            Err(error) => {
                tracing::warn!(repository = repository.name, %error, "cannot send a commit status yet");
                self.pause(&repository.name, None);
                return Ok(false);
            }
        };
        // The deliveries are read at most once. The statuses of newer ones are sent later.
        let mut stored: Option<Vec<Delivery>> = None;
        let is_of_former_owner = !repository.accepts(&delivery.registration);
        for report in &mut delivery.reports {
            let expected = self.expected_status(&repository, report).await?;
            let waiting = if expected.waits_for_person { &*expected.text } else { "" };
            if report.told == Some(expected.verdict) && report.told_waiting == waiting {
                continue;
            }
            if !refused.is_empty() {
                report.refused.clone_from(&refused);
            }
            let may_be_hidden =
                is_of_former_owner || report.is_skipped || !report.is_of_main_branch;
            if stored.is_none() && may_be_hidden {
                stored = Some(self.deliveries_of(&repository.name).await?);
            }
            let deliveries: &[Delivery] = stored.as_deref().unwrap_or_default();
            let is_outdated = is_withheld(deliveries, report)
                || is_of_former_owner && has_current_status(&repository, deliveries, report);
            if report.refused.is_empty() && !is_outdated {
                let status_name = current_status_name(deliveries, report);
                let status = CommitStatus {
                    commit: &report.commit,
                    name: &status_name,
                    verdict: expected.verdict,
                    is_skipped: report.is_skipped,
                    text: &hide_approver_addresses(&expected.text),
                    page: &expected.page,
                    branch: &report.branch,
                    request: report.request,
                    source_project: &report.source_project,
                    known: &report.shown_as,
                };
                let mut name = None;
                let answer = match repository.forge_api(forge) {
                    // This forge has no commit statuses.
                    None => CallOutcome::Done,
                    Some(api) if !api.has_token() => CallOutcome::Refused(
                        "the repository has no access token; add one in its settings, or with \
                         tenon repos add"
                            .to_owned(),
                    ),
                    Some(api) => {
                        let (answer, shown) = self.send_status(&api, &status).await;
                        name = shown;
                        answer
                    }
                };
                // In a pull request from a fork, GitLab may reject the status "running". This is no
                // error, because a comment reports the result later.
                let is_optional =
                    expected.verdict == CommitState::Running && !status.source_project.is_empty();
                let answer = match answer {
                    CallOutcome::Refused(_) if is_optional => CallOutcome::Done,
                    answer => answer,
                };
                match answer {
                    CallOutcome::Done => {
                        lock(&self.state).paused.remove(&repository.name);
                        report.shown_as = name.unwrap_or_default();
                    }
                    CallOutcome::Refused(why) => report.refused = why,
                    CallOutcome::Later(after) => {
                        self.pause(&repository.name, after);
                        return Ok(false);
                    }
                }
            }
            report.told = Some(expected.verdict);
            waiting.clone_into(&mut report.told_waiting);
            if let Some(keep) = report.keep.filter(|_| expected.verdict != CommitState::Running)
                && let Some(run) = report.run.as_ref().and_then(|run| run.parse().ok())
                && let Err(error) = self.delete_older_runs(run, keep).await
            {
                tracing::warn!(repository = repository.name, %error, "cannot delete older runs");
            }
        }
        Ok(true)
    }

    /// Sends a commit status using the best method that the Git server permits. Returns the outcome
    /// and, if the server assigns one, the ID of the status.
    async fn send_status(
        &self,
        api: &RepositoryApi<'_>,
        status: &CommitStatus<'_>,
    ) -> (CallOutcome, Option<String>) {
        let is_skipped = status.is_skipped && accepts_skipped_state(&self.client, api).await;
        let mut refusal = CallOutcome::Done;
        for call in build_status_calls(api, &CommitStatus { is_skipped, ..*status }) {
            match send(&self.client, call).await {
                Ok(answer) => match read_outcome(&answer) {
                    // The first request is the preferred one, so its error message is the most
                    // useful.
                    refused @ CallOutcome::Refused(_) => {
                        if refusal == CallOutcome::Done {
                            refusal = refused;
                        }
                    }
                    other => return (other, parse_check_run_id(api, &answer.text())),
                },
                Err(why) => {
                    tracing::warn!(why, "cannot send a commit status yet");
                    return (CallOutcome::Later(None), None);
                }
            }
        }
        (refusal, None)
    }

    fn pause(&self, name: &str, after: Option<u64>) {
        let mut state = lock(&self.state);
        let (until, times) = state.paused.entry(name.to_owned()).or_insert((Instant::now(), 0));
        // If the forge rejects requests again after the requested pause, the next pause is longer.
        let requested = after.map(|it| Backoff::new(Duration::from_secs(it), MAX_REQUESTED_PAUSE));
        *until = Instant::now() + requested.unwrap_or(FORGE_BACKOFF).delay(*times);
        *times += 1;
    }

    async fn expected_status(
        &self,
        repository: &Repository,
        report: &StatusReport,
    ) -> Result<ExpectedStatus> {
        let base = self.handle.public_url();
        let Some(run) = &report.run else {
            let (verdict, text) =
                (report.verdict.unwrap_or(CommitState::Failed), report.text.clone());
            let page = match (verdict, report.request) {
                (CommitState::Held, Some(number)) => {
                    format!("{base}/waiting?repository={}&request={number}", repository.name)
                }
                // Forges shorten the text. The settings show all of it, but are never public.
                (CommitState::Failed, _) if !repository.is_public => {
                    format!("{base}/repositories/{}/settings", repository.name)
                }
                _ => format!("{base}/repositories/{}", repository.name),
            };
            return Ok(ExpectedStatus { verdict, text, page, waits_for_person: false });
        };
        let (handle, id) = (self.handle.clone(), run.parse().unwrap_or_default());
        if let Some(text) = blocking(move || describe_wait_for_person(&handle, id)).await? {
            // The state stays "running", because GitLab does not let a status return to "pending".
            let (verdict, page) = (CommitState::Running, format!("{base}/waiting?run={run}"));
            return Ok(ExpectedStatus { verdict, text, page, waits_for_person: true });
        }
        let (handle, page) = (self.handle.clone(), format!("{base}/runs/{run}"));
        let was_reported = report.told == Some(CommitState::Failed);
        let found = blocking(move || {
            let Some(mut run) = handle.get_run(id)? else { return Ok(None) };
            if matches!(&*run.status, "failed" | "infrafailed" | "timeout") && !was_reported {
                // If the log is unreadable, the message of the run is shown.
                if let Ok(Some(cause)) = find_failure_cause(handle.events(), id) {
                    run.message = describe(&cause);
                }
            }
            Ok(Some(run))
        })
        .await?;
        let (verdict, text) = match found {
            None => (CommitState::Cancelled, "the run was deleted".to_owned()),
            Some(run) => {
                // A forge would turn `#12` into a link to an issue.
                let name =
                    run.number.map_or("the run".to_owned(), |number| format!("run {number}"));
                match &*run.status {
                    "pending" | "running" => {
                        (CommitState::Running, format!("{name} is in progress"))
                    }
                    "succeeded" => (CommitState::Succeeded, format!("{name} was successful")),
                    "cancelled" => (CommitState::Cancelled, format!("{name} was cancelled")),
                    _ => (CommitState::Failed, report.describe_failure(run.message)),
                }
            }
        };
        Ok(ExpectedStatus { verdict, text, page, waits_for_person: false })
    }
}
