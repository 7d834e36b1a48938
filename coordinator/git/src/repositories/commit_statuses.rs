//! Sends one commit status to a forge, and works around the differences between forges.

use tenon_checks::{Check, Inbox, SendOutcome, ShownStatus, Status, StatusHost, Verdict};
use tenon_forge::{
    ApiCall, CallOutcome, CommitState, CommitStatus, Forge, RepositoryApi, RunDetails,
    build_annotation_calls, build_status_calls, hide_approver_addresses, parse_check_run_id,
};
use tenon_service::StepError;
use tenon_webclient::HttpResponse;

use super::check_details::read_details;
use super::check_store::CheckStore;
use super::forge_requests::{accepts_skipped_state, read_outcome, send_query, send_required};
use super::run_verdicts::read_verdict;
use super::status_queue::StatusQueue;
use super::verified_origin::find_id;

const NO_TOKEN: &str =
    "the repository has no access token; add one in its settings, or with tenon repos add";
/// Replaces a description that the forge does not accept.
const PLAIN_TEXT: &str = "See the details in Tenon";

impl StatusHost for CheckStore<'_> {
    fn inbox(&self, commit: &str) -> Inbox {
        self.with_queue(|queue| queue.inbox(commit))
    }

    fn is_paused(&self) -> bool {
        self.with_queue(|queue| queue.is_paused())
    }

    async fn read_verdict(&self, check: &Check) -> Result<Verdict, StepError> {
        let id = check.runs.last().and_then(|run| run.parse().ok()).unwrap_or_default();
        Ok(read_verdict(self.worker.handle.clone(), id, check.secret_help.clone()).await?)
    }

    async fn send_status(
        &self,
        commit: &str,
        forge: Option<Forge>,
        status: &Status,
        previous: Option<&ShownStatus>,
    ) -> SendOutcome {
        if self.repository.forge_api(forge).is_none() {
            // This server has no commit statuses.
            return SendOutcome::Accepted(String::new());
        }
        if !self.has_credentials() {
            return SendOutcome::Rejected(NO_TOKEN.to_owned());
        }
        let inbox = self.inbox(commit);
        let details = if self.repository.app.is_some() {
            read_details(&self.worker.handle, status).await
        } else {
            None
        };
        // Reading a long log takes time, in which the commit may have got further checks.
        let is_outdated = status.verdict.is_green() && self.inbox(commit) != inbox;
        if is_outdated || !self.worker.is_leader() || self.is_paused() {
            return SendOutcome::Postponed;
        }
        let sent = self.try_to_send(commit, forge, status, previous, details.as_ref()).await;
        let (label, outcome) = match sent {
            Ok(id) => {
                self.with_queue(StatusQueue::end_pause);
                ("accepted", SendOutcome::Accepted(id))
            }
            Err(StepError::Permanent(why)) => ("rejected", SendOutcome::Rejected(why)),
            Err(error) => {
                tracing::warn!(repository = self.repository.name, %error, "cannot send a commit status yet");
                let seconds = match error {
                    StepError::RateLimited(_, seconds) => Some(seconds),
                    _ => None,
                };
                self.with_queue(|queue| queue.pause(seconds));
                ("postponed", SendOutcome::Postponed)
            }
        };
        self.worker.handle.cluster.metrics().commit_status(label);
        // A new leader may have sent another status meanwhile, and must then send it again.
        if self.worker.is_leader() { outcome } else { SendOutcome::Postponed }
    }
}

impl CheckStore<'_> {
    pub(super) fn has_credentials(&self) -> bool {
        self.repository.token.is_some() || self.repository.app.is_some()
    }

    /// Sends a status, and returns the ID of its check run, if it has one.
    async fn try_to_send(
        &self,
        commit: &str,
        forge: Option<Forge>,
        status: &Status,
        previous: Option<&ShownStatus>,
        details: Option<&RunDetails>,
    ) -> Result<String, StepError> {
        let repository = self.worker.handle.with_current_token(self.repository).await;
        let repository = repository.inspect_err(|_| self.with_queue(|queue| queue.pause(None)))?;
        let Some(mut api) = repository.forge_api(forge) else { return Ok(String::new()) };
        if let Some(id) = self.with_queue(|queue| queue.project_id) {
            api = api.with_project_id(id);
        }
        let Status { name, place, verdict, .. } = status;
        let base = self.worker.handle.cluster.public_url();
        let of_repository = format!("{base}/repositories/{}", repository.name);
        let page = match (&*verdict.page, place.request) {
            (_, Some(number)) if status.is_summary => {
                format!("{of_repository}/pulls/{number}?commit={commit}")
            }
            _ if status.is_summary => format!("{of_repository}/commits/{commit}"),
            ("", _) => of_repository,
            (path, _) => format!("{base}{path}"),
        };
        // A check run that may be completed cannot become unfinished again.
        let updated = previous.filter(|previous| previous.state.is_some() || verdict.is_final());
        let mut request = CommitStatus {
            commit,
            name,
            verdict: verdict.state,
            is_skipped: verdict.is_skipped && self.can_skip(&api, previous).await,
            text: &hide_approver_addresses(&verdict.text),
            page: &page,
            branch: &place.branch,
            request: place.request,
            source_project: &place.source_project,
            known: updated.map_or("", |previous| &previous.id),
            details,
        };
        let mut response = self.send_calls(build_status_calls(&api, &request)).await?;
        match response.status {
            401 => self.with_queue(|queue| queue.pause(None)),
            // GitLab redirects only GET requests for a project that has moved.
            405 if api.forge == Forge::GitLab => {
                let project = send_query(&self.worker.client, api.build_repository_call()).await?;
                if let Ok(id) = find_id(&project.text(), &["/id"]).parse() {
                    self.with_queue(|queue| queue.project_id = Some(id));
                    api = api.with_project_id(id);
                    response = self.send_calls(build_status_calls(&api, &request)).await?;
                }
            }
            // The forge refuses the text, or the check run belongs to another App.
            code if code == 422 || matches!(code, 403 | 404) && !request.known.is_empty() => {
                request.known = "";
                if code == 422 {
                    (request.text, request.details) = (PLAIN_TEXT, None);
                }
                response = self.send_calls(build_status_calls(&api, &request)).await?;
            }
            _ => {}
        }
        // GitLab may refuse every status of a fork. A comment then reports only results.
        let is_optional = !place.source_project.is_empty()
            && response.status != 401
            && (verdict.state == CommitState::Running || request.is_skipped);
        if let (CallOutcome::Refused(why), false) = (read_outcome(&response), is_optional) {
            return Err(StepError::Permanent(why));
        }
        let id = parse_check_run_id(&api, &response.text()).unwrap_or_default();
        self.send_annotations(&api, &CommitStatus { known: &id, ..request }).await;
        Ok(id)
    }

    /// Annotates a check run that has its conclusion. A failure is only logged, because a repetition
    /// would add the accepted annotations again.
    async fn send_annotations(&self, api: &RepositoryApi<'_>, status: &CommitStatus<'_>) {
        for call in build_annotation_calls(api, status) {
            if let Err(error) = send_required(&self.worker.client, call).await {
                tracing::warn!(repository = self.repository.name, %error, "cannot annotate the failed tests of a check");
                return;
            }
        }
    }

    /// Sends the first call and, if the forge refuses it, all others. Returns a successful response,
    /// or else the last one.
    async fn send_calls(&self, calls: Vec<ApiCall>) -> Result<HttpResponse, StepError> {
        let is_done = |response: &HttpResponse| read_outcome(response) == CallOutcome::Done;
        let mut result = None;
        for call in calls {
            let response = send_query(&self.worker.client, call).await?;
            if result.is_none() && is_done(&response) {
                return Ok(response);
            }
            result = result.filter(is_done).or(Some(response));
        }
        result.ok_or_else(|| StepError::Permanent("the forge has no commit statuses".to_owned()))
    }

    /// Returns whether the forge accepts the state `skipped`. Otherwise, it gets `success`.
    async fn can_skip(&self, api: &RepositoryApi<'_>, previous: Option<&ShownStatus>) -> bool {
        if api.forge == Forge::GitLab {
            // GitLab cannot skip a status that is running.
            return previous
                .is_none_or(|previous| previous.state.is_some_and(CommitState::is_final));
        }
        let accepts = self.with_queue(|queue| queue.accepts_skipped)
            || accepts_skipped_state(&self.worker.client, api).await;
        self.with_queue(|queue| queue.accepts_skipped = accepts);
        accepts
    }
}
