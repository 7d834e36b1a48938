//! Starts the runs of an admitted event: reads the PipelineRuns in the repository's files, selects
//! those that match the event, and submits them.

use std::collections::BTreeSet;

use tenon_checks::{Coverage, Head, Store, Verdict};
use tenon_engine::Time;
use tenon_engine::origin::DELIVERY_LABEL;
use tenon_forge::{
    CommentCommand, CommitState, Delivery, Event, EventKind, Forge, PullRequest, PushedCommit,
    Repository, TriggerResult, UserTrust, complete_payload,
};
use tenon_service::parser::NoQuestion;
use tenon_service::{ReadState as _, StepError, blocking, cpu_budget};
use tenon_tekton::load::MAX_YAML_SIZE;

use super::RepositoryWorker;
use super::annotation_event::AnnotationEvent;
use super::checkout::Checkout;
use super::comment_text::has_free_text;
use super::commit_parser::CommitParser;
use super::forge_requests::{can_write, fetch_pull_request};
use super::outcome::DeliveryOutcome;
use super::outdated_runs::NewerCommitCache;
use super::secrets::{describe_withheld_secrets, find_withheld_credentials};
use super::selection::{
    MatchRuns, NO_TRIGGERS, RunFilter, SelectRuns, SelectedRun, Selection, may_be_large,
};
use super::submit::{RunTrigger, to_label_value};
use super::unfiltered_runs::find_unfiltered_runs;
use super::verified_origin::is_main_branch;

/// The maximum number of statuses "skipped" for one event.
const MAX_SKIPPED_STATUSES: usize = 500;
/// The description of the status of a PipelineRun that path filters have skipped.
const SKIPPED_BY_PATHS: &str =
    "Skipped: no changed file matches the path filter, so nothing was run";
/// The remark about a run that a repeated event does not start again.
const STARTED_EARLIER: &str = "was started by an earlier delivery for the same event";
/// The message for a run whose files contain the params or text of a comment on a commit.
const HAS_PARAMS: &str = "uses the params or text of the comment, so it sets no commit status and gets no Secrets that are limited to a branch or tag";
/// The message for a commit without pipeline files.
pub(super) const NO_PIPELINE_FILES: &str = "this commit has no directory .tekton, which must contain the PipelineRuns; `tenon init` creates it";
/// The message for a pull request without pipeline files. Its branch may be older than they are.
const NO_PIPELINE_FILES_IN_REQUEST: &str = "this commit has no directory .tekton; if the target branch has one, update the branch by merging or rebasing, and otherwise run `tenon init`";

/// An event with its fetched commit.
#[derive(Clone, Copy)]
pub(super) struct FetchedEvent<'a> {
    pub repository: &'a Repository,
    pub delivery: &'a Delivery,
    pub event: &'a Event,
    pub checkout: &'a Checkout,
    /// The branch to which `HEAD` of the repository refers.
    pub main_branch: Option<&'a str>,
    /// A time at which the Git server has named the commit as the head of its source.
    pub latest_at: Option<Time>,
    /// The event's pull request, if the forge was asked for it.
    pub current: Option<&'a PullRequest>,
}

/// A form of an event against which the triggers are matched.
struct EventView {
    event: Event,
    /// Whether the payload looks like that of new commits in a pull request.
    as_push: bool,
    /// Whether errors and skipped runs count. Other views can only add runs.
    is_decisive: bool,
}

impl RepositoryWorker {
    /// Starts the runs of an admitted event, and adds their checks to `outcome`.
    pub(super) async fn start_admitted_event(
        &self,
        fetched: FetchedEvent<'_>,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let FetchedEvent { repository, delivery, event, checkout, .. } = fetched;
        let has_text = event.is_own_code() && has_free_text(event);
        let refuses_text = has_text
            && !can_write(&self.client, repository, delivery.forge, event.author()).await?;
        outcome.hides_errors = refuses_text || (has_text && event.kind == EventKind::Push);
        if event.selects_all() && !outcome.hides_errors {
            outcome.selection.coverage = Coverage::Complete;
            outcome.selection.pipelines = Some([].into());
        }
        let mut selected = BTreeSet::new();
        for view in self.list_views(repository, event).await? {
            match self.start_event(fetched, &view, refuses_text, &mut selected, outcome).await {
                Err(StepError::Permanent(why)) => {
                    outcome.hides_errors |= is_remark(event);
                    outcome.add_error(repository, event, why);
                    break;
                }
                started => started?,
            }
        }
        outcome.add_listed_bytes(checkout.listed_bytes());
        self.repeat_other_checks(fetched, &selected).await
    }

    /// Returns the forms in which an event is matched. A trigger may accept only new commits, so a
    /// command, an edit or a merge group is also matched as a push to its pull request.
    async fn list_views(
        &self,
        repository: &Repository,
        event: &Event,
    ) -> Result<Vec<EventView>, StepError> {
        let actual = |is_decisive| EventView { event: event.clone(), as_push: false, is_decisive };
        let as_push = |event| EventView { event, as_push: true, is_decisive: true };
        if let Some((_, number)) = event.merge_group() {
            let key = Event { number: Some(number), ..Event::default() }.source_key();
            let (head, _) =
                self.checks_of(repository).read::<Head>(&key).await?.unwrap_or_default();
            let request = event.merge_group_as_request(head.event.labels).map(as_push);
            return Ok(request.into_iter().chain([actual(false)]).collect());
        }
        if event.number.is_none() || !event.selects_all() || !(event.is_edit || event.anew) {
            return Ok(vec![actual(true)]);
        }
        let mut pushed = event.clone();
        if repository.forge == Some(Forge::GitLab) {
            "Merge Request".clone_into(&mut pushed.event_type);
        }
        Ok(vec![actual(false), as_push(pushed)])
    }

    /// Reads the files of an admitted event, and starts the runs that match a view of it. `selected`
    /// collects their names, and those in it do not start again.
    async fn start_event(
        &self,
        fetched: FetchedEvent<'_>,
        view: &EventView,
        refuses_comment_text: bool,
        selected: &mut BTreeSet<String>,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let FetchedEvent { repository, delivery, event, checkout, main_branch, current, .. } =
            fetched;
        let commit =
            PushedCommit { message: &checkout.message, author: &checkout.author, main_branch };
        let payload = complete_payload(
            delivery.payload.as_deref(),
            repository,
            &view.event,
            commit,
            current,
            view.as_push,
        );
        let delivery = &Delivery { payload, ..delivery.clone() };
        let command = CommentCommand::parse(&event.comment);
        outcome.check_file_bytes()?;
        let mut sources = checkout.read_pipeline_files().await?;
        if sources.is_empty() {
            if view.is_decisive {
                let is_request = event.number.is_some();
                let why = if is_request { NO_PIPELINE_FILES_IN_REQUEST } else { NO_PIPELINE_FILES };
                outcome.add_message(event, why);
            }
            return Ok(());
        }
        let file_bytes = sources.iter().map(|source| source.text.len()).sum();
        outcome.count_file_bytes(file_bytes)?;
        sources.iter().for_each(|source| outcome.selection.reads.add_file(&source.text));
        let annotation_event =
            AnnotationEvent::complete(repository, delivery, &view.event, &sources, checkout)
                .await?;
        outcome.check_operations()?;
        // Only large files need a slot, so that ordinary deliveries never wait for a slow server of
        // another repository. The files are not kept in memory during the wait.
        let (slots, mut slot) = (&self.handle.shared.delivery_slots, None);
        if may_be_large(&sources) {
            sources.clear();
            slot = Some(slots.acquire(&repository.namespace).await);
            sources = checkout.read_pipeline_files().await?;
        }
        let named = event.named_run();
        let filter = named.clone().map_or(RunFilter::Matching, RunFilter::Named);
        let load = SelectRuns { sources: sources.clone(), event: annotation_event, filter };
        cpu_budget::allow_parsing(file_bytes);
        let opened = CommitParser::open(&self.handle, load);
        if slot.is_some() {
            // Aliases can make the values much larger than their files.
            let size = opened
                .as_ref()
                .map_or(MAX_YAML_SIZE.as_usize(), |(_, selection)| selection.yaml_size);
            outcome.count_file_bytes(size)?;
        }
        let (mut parser, mut selection) = opened?;
        let mut filtered = std::mem::take(&mut selection.filtered);
        filtered.retain(|name| !selected.contains(name));
        let unfiltered = find_unfiltered_runs(fetched, &parser, filtered, outcome).await?;
        if !unfiltered.is_empty() {
            outcome.operations += selection.operations;
            cpu_budget::allow_parsing(file_bytes);
            (parser, selection) = parser.select_again(RunFilter::MatchingUnfiltered(unfiltered))?;
        }
        if named.is_none() && !is_remark(event) {
            outcome.selection.has_matches |=
                !selection.runs.is_empty() || view.is_decisive && !selection.skipped.is_empty();
        }
        selection.skipped.retain(|name| !selected.contains(name));
        selection.findings.retain(|found| view.is_decisive && !selected.contains(&found.name));
        if view.is_decisive && !is_remark(event) {
            add_checks_without_runs(repository, &selection, outcome);
        }
        let Selection { mut runs, findings, other_names, lacks_triggers, operations, .. } =
            selection;
        outcome.operations += operations;
        if let (Some(name), true) = (&named, runs.is_empty()) {
            let why = format!("the files contain no PipelineRun {name}");
            let choices = match other_names.is_empty() {
                true => String::new(),
                false => format!("; choose one of {}", other_names.join(", ")),
            };
            outcome.add_reply(event, &format!("{why}{choices}"));
            outcome.add_message(event, why);
        } else if lacks_triggers && view.is_decisive && runs.is_empty() {
            outcome.add_message(event, NO_TRIGGERS);
        }
        outcome.findings.extend(findings);
        runs.retain(|run| selected.insert(run.name.clone()));
        if runs.is_empty() {
            return Ok(());
        }
        let trigger = RunTrigger {
            repository: if event.is_own_code() { repository } else { &repository.for_fork() },
            delivery,
            event,
            parser: &parser,
            checkout,
            main_branch: main_branch.filter(|_| event.kind == EventKind::Push),
            request: None,
            refuses_comment_text,
            newer_commits: NewerCommitCache::new(fetched.latest_at),
            other_checkouts: Default::default(),
        };
        // The run of a pull request cannot replace that of the main branch.
        let is_main = is_main_branch(&event.full_ref(), main_branch);
        if !event.is_proposal() && !event.is_comment() && named.is_none() && !is_main {
            self.leave_runs_to_pull_request(&trigger, &mut runs, outcome).await?;
        }
        let skips_passed =
            matches!(command, Some(CommentCommand::Retest(_) | CommentCommand::OkToTest(_)));
        if skips_passed && named.is_none() {
            runs = self.drop_passed_runs(runs, outcome).await?;
        }
        outcome.count_runs(runs.len())?;
        runs.iter().try_for_each(|run| outcome.count_parsed_bytes(run.parsed_bytes))?;
        for remark in find_withheld_credentials(&self.handle, repository, event, &sources, &runs) {
            outcome.add_message(event, remark);
        }
        let _slot = match slot {
            None if runs.iter().any(|run| run.adds_files) => {
                Some(slots.acquire(&repository.namespace).await)
            }
            slot => slot,
        };
        for run in &runs {
            match self.start_run(&trigger, run, outcome).await {
                // A temporary failure must not prevent the start of the other runs.
                Err(StepError::Temporary(why)) => {
                    if !outcome.hides_errors {
                        let status = Verdict::new(CommitState::Running, &format!("Waiting: {why}"));
                        outcome.selection.add(&run.name, status);
                    }
                    outcome.waiting_reason.get_or_insert(why);
                }
                started => started?,
            }
            outcome.truncate();
        }
        Ok(())
    }

    /// Returns the runs whose checks have not passed yet.
    async fn drop_passed_runs(
        &self,
        runs: Vec<SelectedRun>,
        outcome: &DeliveryOutcome,
    ) -> Result<Vec<SelectedRun>, StepError> {
        let mut remaining = Vec::new();
        for run in runs {
            let owner = outcome.selection.earlier_run(&run.name).and_then(|id| id.parse().ok());
            let handle = self.handle.clone();
            let earlier =
                blocking(move || owner.map_or(Ok(None), |id| handle.state()?.get_run(id))).await?;
            if earlier.is_none_or(|earlier| earlier.status != "succeeded") {
                remaining.push(run);
            }
        }
        Ok(remaining)
    }

    async fn start_run(
        &self,
        trigger: &RunTrigger<'_>,
        run: &SelectedRun,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let RunTrigger { repository, delivery, event, .. } = *trigger;
        let mut finding = TriggerResult { name: run.name.clone(), ..TriggerResult::default() };
        if let Some(id) =
            outcome.selection.find_equivalent_run(&run.name).filter(|_| delivery.again == 0)
        {
            (finding.run, finding.why) = (Some(id.to_owned()), STARTED_EARLIER.to_owned());
            outcome.findings.push(finding);
            return Ok(());
        }
        let started = match self.handle.start_selected_run(trigger, run, outcome).await? {
            Ok(started) => started.run,
            Err(findings) => {
                if let Some(first) = findings.first()
                    && outcome.add_failed_check(repository, first)
                {
                    self.record_invalid_run(trigger, first).await?;
                }
                outcome.findings.extend(findings);
                return Ok(());
            }
        };
        finding.run = Some(started.id.clone());
        let is_new = started.labels.get(DELIVERY_LABEL) == Some(&to_label_value(&delivery.id));
        if !is_new {
            STARTED_EARLIER.clone_into(&mut finding.why);
        }
        outcome.findings.push(finding);
        // A submitter's params could make a failing check pass. Such a run therefore cancels no
        // other run, and sets no commit status.
        if started.origin.as_ref().is_some_and(|origin| origin.submitter_params) {
            outcome.add_message(event, format!("{} {HAS_PARAMS}", run.name));
            return Ok(());
        }
        if is_new {
            self.cancel_superseded_runs(trigger, run, &started, &outcome.selection.age).await?;
        }
        let check = outcome.selection.add_run(&run.name, started.id);
        check.keep = run.keep;
        check.secret_help = describe_withheld_secrets(repository, event).unwrap_or_default();
        Ok(())
    }

    /// Drops the runs of a push that also match an open pull request for the same commit. The pull
    /// request event will start those runs instead.
    async fn leave_runs_to_pull_request(
        &self,
        trigger: &RunTrigger<'_>,
        runs: &mut Vec<SelectedRun>,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(), StepError> {
        let RunTrigger { repository, delivery, event, checkout, parser, .. } = *trigger;
        if !runs.iter().any(|run| run.may_match_pull_request) {
            return Ok(());
        }
        let request = fetch_pull_request(&self.client, repository, delivery.forge, event).await;
        let Some(request) = request else { return Ok(()) };
        // Any reader can open a pull request between two branches, but it starts no runs.
        let author = self.check_users(repository, delivery, &request, checkout).await;
        if !matches!(author, Ok(UserTrust::Trusted)) || outcome.check_operations().is_err() {
            return Ok(());
        }
        let job = MatchRuns(AnnotationEvent::new(repository, &request));
        let matches = parser.run(&job, &mut NoQuestion::answer)?;
        outcome.operations += matches.operations;
        // A run that the push already has counts for the commit, so its repetition must replace it.
        let is_left = |run: &mut SelectedRun| {
            matches.positions.contains(&run.position)
                && outcome.selection.earlier_run(&run.name).is_none()
        };
        for run in runs.extract_if(.., is_left) {
            let why = format!("it is started by {}", request.what());
            outcome.findings.push(TriggerResult { name: run.name, why, ..Default::default() });
        }
        outcome.selection.request = Some(request);
        Ok(())
    }
}

/// Returns whether an event is a comment without a command. Errors in the files do not concern it.
fn is_remark(event: &Event) -> bool {
    event.is_comment() && CommentCommand::parse(&event.comment).is_none()
}

/// Adds the checks of skipped PipelineRuns and of invalid files, and the names of all valid runs.
fn add_checks_without_runs(
    repository: &Repository,
    selection: &Selection,
    outcome: &mut DeliveryOutcome,
) {
    if outcome.hides_errors {
        return;
    }
    for name in selection.skipped.iter().take(MAX_SKIPPED_STATUSES) {
        outcome.selection.add(name, Verdict::skipped(SKIPPED_BY_PATHS));
    }
    let (errors, unmatched): (Vec<_>, Vec<_>) =
        selection.findings.iter().partition(|found| found.failed);
    for error in errors {
        if outcome.add_failed_check(repository, error) {
            outcome.file_errors.push(error.why.clone());
        }
    }
    if let Some(pipelines) = &mut outcome.selection.pipelines {
        pipelines.extend(unmatched.into_iter().map(|found| found.name.clone()));
        pipelines.extend(selection.runs.iter().map(|run| run.name.clone()));
    }
}
