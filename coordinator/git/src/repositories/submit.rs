//! Submits a selected PipelineRun from a repository's files.

use std::collections::BTreeSet;
use std::time::Duration;

use tenon_engine::origin::DELIVERY_LABEL;
use tenon_engine::{RunObject, VerifiedOrigin};
use tenon_fault::{Fault, codes};
use tenon_forge::{
    Delivery, Event, EventKind, Forge, Repository, TriggerResult, split_owner_and_name, to_web_url,
};
use tenon_history::CommitDetails;
use tenon_intake::as_code::PlaceholderValues;
use tenon_intake::{PreparedRun, RequestDraft, RequestOrigin, RunRequest};
use tenon_proto::control::v1::Detail;
use tenon_replica::command::IdempotencyKey;
use tenon_replica::wall_clock::now;
use tenon_service::parser::NoQuestion;
use tenon_service::run_secrets::{check_no_placeholders, is_of_repository};
use tenon_service::{StartedRun, StepError, blocking, cpu_budget, parser};
use tenon_tekton::codes::VALIDATE_FEATURE_FLAG;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::load::{PIPELINES_AS_CODE_PREFIX, Source};
use tenon_tekton::names::{child_name, generated_name, is_valid_prefix};
use tokio::task::block_in_place;

use super::annotation_files::{AnnotationFiles, FETCH_TIMEOUT, OtherCheckouts};
use super::checkout::Checkout;
use super::comment_text::{
    COMMENT_PLACEHOLDER, NEEDS_WRITE_PERMISSION, event_params, has_params_of_comment,
};
use super::commit_parser::CommitParser;
use super::expansion::{ExpandRun, ExpandedFiles, ExpansionError};
use super::forge_requests::fetch_merged_request;
use super::manual_start::{StartRequest, to_fault};
use super::outcome::DeliveryOutcome;
use super::outdated_runs::NewerCommitCache;
use super::pull_request_text::AUTHOR_NEEDS_WRITE_PERMISSION;
use super::run_metadata::{commit_details, run_context, scope_concurrency_key};
use super::run_repository::run_repository;
use super::secret_references::CanSelectToken;
use super::secrets::{GIT_SECRET_NAME, RunSecrets, check_needs_no_token, create_git_secret};
use super::selection::SelectedRun;
use super::verified_origin::verified_origin;
use crate::GitService;

/// The fixed string used instead of a request hash in the idempotency keys of runs started by a
/// repository. It must never change, because reusing a key with a different request is an error.
pub(super) const IDEMPOTENCY_REQUEST: &str = "started by a repository";
/// The template variable with the number of the pull request.
const NUMBER_PLACEHOLDER: &str = "pull_request_number";

/// The event that starts a run, with its repository, delivery and commit.
pub struct RunTrigger<'a> {
    /// The settings of the repository. For a fork, they contain only the token for forks.
    pub repository: &'a Repository,
    pub delivery: &'a Delivery,
    pub event: &'a Event,
    pub parser: &'a CommitParser,
    pub checkout: &'a Checkout,
    /// The main branch of the repository. `None` if it is unknown, or if the event is not a push.
    pub main_branch: Option<&'a str>,
    /// The request of a person or a schedule, if it starts the run instead of a Git event.
    pub request: Option<&'a StartRequest>,
    /// Whether the event is a comment whose params and text must not reach the run.
    pub refuses_comment_text: bool,
    pub newer_commits: NewerCommitCache,
    pub other_checkouts: OtherCheckouts,
}

/// The YAML files of one run, after their template variables were replaced.
pub(super) struct RunFiles {
    sources: Vec<Source>,
    /// Whether the files contain values from a comment. The comment's author may have no right to
    /// push to the branch or tag.
    has_params_of_comment: bool,
    /// Whether the files contain text of a pull request that only a trusted author may supply.
    has_unsafe_text: bool,
    /// Whether the run checks out the merge of a pull request.
    requests_merge: bool,
    /// Whether the run gets the Secret with the Git credentials of its repository.
    needs_git_secret: bool,
    /// Whether the files contain the template variable with the number of the pull request.
    uses_request_number: bool,
}

impl GitService {
    /// Submits a run. If a run with the same idempotency key exists, returns that run. The inner
    /// error lists the errors in the repository's files.
    pub(super) async fn start_selected_run(
        &self,
        trigger: &RunTrigger<'_>,
        selected_run: &SelectedRun,
        outcome: &mut DeliveryOutcome,
    ) -> Result<Result<StartedRun, Vec<TriggerResult>>, StepError> {
        outcome.check_oversized_runs()?;
        if let Some(timeout) = &outcome.timeout_error {
            return Err(StepError::Temporary(timeout.clone()));
        }
        let files = match self.expand_files_of_event(trigger, selected_run, outcome).await? {
            Ok(files) => files,
            Err(findings) => return Ok(Err(findings)),
        };
        if files.has_unsafe_text && !self.can_authors_write(trigger).await? {
            return Ok(Err(vec![failed_result(&selected_run.name, AUTHOR_NEEDS_WRITE_PERMISSION)]));
        }
        let details = commit_details(trigger.checkout, trigger.event);
        let started = self.submit_files(trigger, selected_run, &files, details).await;
        let is_oversized = match &started {
            Ok(started) => started.run.reason == tenon_tekton::budget::LIMIT_EXCEEDED,
            Err(fault) => fault.code() == tenon_tekton::codes::TOO_LARGE_EXPANSION,
        };
        outcome.oversized_runs += usize::from(is_oversized);
        match started {
            Ok(started) => Ok(Ok(started)),
            Err(fault) if is_rejection(&fault) => {
                Ok(Err(explain_rejection(&selected_run.name, &fault)))
            }
            Err(fault) => {
                if fault.code().starts_with("deadline/") {
                    outcome.timeout_error = Some(fault.to_string());
                }
                Err(StepError::Temporary(fault.to_string()))
            }
        }
    }

    /// Like [`GitService::expand_files`], but a push gets the number of the pull request that it merges.
    /// A run for both kinds of events does not, because it can use the number to tell them apart.
    async fn expand_files_of_event(
        &self,
        trigger: &RunTrigger<'_>,
        run: &SelectedRun,
        outcome: &mut DeliveryOutcome,
    ) -> Result<Result<RunFiles, Vec<TriggerResult>>, StepError> {
        let RunTrigger { repository, delivery, event, .. } = *trigger;
        let files = self.expand_files(trigger, run, FETCH_TIMEOUT, outcome)?;
        let is_only_for_pushes = event.kind == EventKind::Push && !run.may_match_pull_request;
        if !is_only_for_pushes || !files.as_ref().is_ok_and(|files| files.uses_request_number) {
            return Ok(files);
        }
        let client = self.create_forge_client(repository)?;
        let merged = fetch_merged_request(&client, repository, delivery.forge, event).await?;
        if merged.is_none() {
            return Ok(files);
        }
        self.expand_with_number(trigger, run, merged, FETCH_TIMEOUT, outcome)
    }

    /// Submits the run in `files`.
    pub(super) async fn submit_files(
        &self,
        trigger: &RunTrigger<'_>,
        selected_run: &SelectedRun,
        files: &RunFiles,
        details: CommitDetails,
    ) -> Result<StartedRun, Fault> {
        let RunTrigger { repository, delivery, event, .. } = *trigger;
        let (mut prepared, mut origin) = self.prepare_files(trigger, selected_run, files).await?;
        details.write_annotations(&mut prepared.submission.run.metadata_mut().annotations);
        check_no_placeholders(&prepared.submission)?;
        let mut context = run_context(trigger.checkout, repository);
        context.defined_claims = prepared.submission.defined_claims();
        context.warnings = prepared.submission.take_warnings();
        prepared.submission.context = Some(Box::new(context));
        let marked = self.mark_late_run(trigger, &mut origin).await;
        marked.map_err(to_fault(codes::INVALID_REPOSITORY_FILES))?;
        let key = delivery.idempotency_key(repository, event, &selected_run.name);
        let key = IdempotencyKey { key, request: IDEMPOTENCY_REQUEST.to_owned() };
        let key = trigger.request.map_or(Some(key), |request| request.key.clone());
        self.cluster
            .submit_run(Box::new(prepared), origin, key, false, super::change_deadline())
            .await
    }

    /// Validates the run in `files`, and adds its Secrets and metadata. Stores nothing.
    /// Also fails if the starter may not set the params.
    pub(super) async fn prepare_files(
        &self,
        trigger: &RunTrigger<'_>,
        selected_run: &SelectedRun,
        files: &RunFiles,
    ) -> Result<(PreparedRun, VerifiedOrigin), Fault> {
        let repository = trigger.repository;
        let mut sources = files.sources.clone();
        if files.needs_git_secret {
            // The token in `repository` is that of the coordinator, and can write checks.
            let for_run = self.with_token_for_submission(repository).await;
            let for_run = for_run.map_err(to_fault(codes::INVALID_RUN_PERMISSION))?;
            sources.push(create_git_secret(&for_run)?);
        }
        // The files only contain this run. Errors in objects that it does not use are ignored.
        let request = RunRequest { sources, run: Some(0), ..RunRequest::default() };
        // A repository cannot set flags. This one only lets a file restrict the values of a param.
        let flags = FeatureFlags { enable_param_enum: true, ..FeatureFlags::default() };
        let params = trigger.request.map(|request| request.params.clone()).unwrap_or_default();
        let source = run_repository(trigger, files.requests_merge).await?;
        let request = RunRequest { repository: Some(source), params, flags, ..request };
        let secrets = self.secrets_for_event(repository, trigger.event).await?;
        let has_secrets = !secrets.of_repository.is_empty();
        let mut prepared = self
            .prepare_single_run(request, &repository.namespace, secrets, BTreeSet::new())
            .await?;
        if files.needs_git_secret {
            check_needs_no_token(repository, &prepared)?;
        }
        let can_select_token = || {
            self.cluster.parsers().run(&CanSelectToken(prepared.clone()), &mut NoQuestion::answer)
        };
        // Remote Tasks are fetched later, and can refer to any Secret of the repository.
        if let Some(request) = trigger.request
            && ((has_secrets && prepared.submission.to_resolve)
                || prepared.materials.secrets.values().any(is_of_repository)
                || (repository.token.is_some() && block_in_place(can_select_token)?))
        {
            request.check_may_reach_credentials()?;
        }
        let origin = verified_origin(trigger, &selected_run.name, files.has_params_of_comment);
        self.set_metadata(&mut prepared, trigger, selected_run, &origin)?;
        Ok((prepared, origin))
    }

    /// Replaces the template variables in the files, and adds the Tasks and Pipelines that
    /// annotations refer to. The inner error lists the errors in the repository's files.
    /// Adds the work that this takes to `outcome`, even if it fails.
    pub(super) fn expand_files(
        &self,
        trigger: &RunTrigger<'_>,
        selected_run: &SelectedRun,
        fetch_timeout: Duration,
        outcome: &mut DeliveryOutcome,
    ) -> Result<Result<RunFiles, Vec<TriggerResult>>, StepError> {
        self.expand_with_number(trigger, selected_run, trigger.event.number, fetch_timeout, outcome)
    }

    fn expand_with_number(
        &self,
        trigger: &RunTrigger<'_>,
        selected_run: &SelectedRun,
        request_number: Option<u64>,
        fetch_timeout: Duration,
        outcome: &mut DeliveryOutcome,
    ) -> Result<Result<RunFiles, Vec<TriggerResult>>, StepError> {
        let RunTrigger { repository, event, parser, .. } = *trigger;
        let failed = |why: String| failed_result(&selected_run.name, why);
        cpu_budget::remaining_seconds()?;
        let library = AnnotationFiles::new(self, trigger, fetch_timeout);
        let values = template_values(trigger, request_number);
        let job = ExpandRun { position: selected_run.position, values };
        let expansion = match parser.run(&job, &mut |question| library.answer(question)) {
            Err(StepError::Permanent(why)) => {
                outcome.oversized_runs += 1;
                return Ok(Err(vec![failed(why)]));
            }
            expansion => expansion?,
        };
        outcome.operations += expansion.operations;
        // Annotations, placeholders and aliases add to the files that were counted before.
        let bytes = expansion.parsed_bytes.max(expansion.own_bytes + library.read_bytes());
        outcome.count_parsed_bytes(bytes.saturating_sub(selected_run.parsed_bytes))?;
        cpu_budget::allow_parsing(expansion.parsed_bytes.max(selected_run.parsed_bytes));
        let has_params_of_comment =
            has_params_of_comment(repository, event, &expansion.placeholders);
        if has_params_of_comment && trigger.refuses_comment_text {
            return Ok(Err(vec![failed(NEEDS_WRITE_PERMISSION.to_owned())]));
        }
        let ExpandedFiles { sources, uses_git_clone, has_unsafe_text, requests_merge } =
            match expansion.files {
                Ok(files) => files,
                Err(ExpansionError::Unavailable(why)) => return Err(StepError::Temporary(why)),
                Err(ExpansionError::Invalid(reasons)) => {
                    return Ok(Err(reasons.into_iter().map(failed).collect()));
                }
            };
        Ok(Ok(RunFiles {
            sources,
            has_params_of_comment,
            has_unsafe_text,
            requests_merge,
            needs_git_secret: uses_git_clone || expansion.placeholders.contains("git_auth_secret"),
            uses_request_number: expansion.placeholders.contains(NUMBER_PLACEHOLDER),
        }))
    }

    /// Prepares the only run of a request. Its remote references are resolved later, after the run
    /// was accepted.
    pub(crate) async fn prepare_single_run(
        &self,
        request: RunRequest,
        namespace: &str,
        secrets: RunSecrets,
        task_namespaces: BTreeSet<String>,
    ) -> Result<PreparedRun, Fault> {
        let mut flags = tenon_service::settings::stored_flags(self.cluster.clone()).await?;
        flags.enable_param_enum |= request.flags.enable_param_enum;
        let front = RequestOrigin::Api;
        let request = RunRequest { namespace: namespace.to_owned(), front, flags, ..request };
        let mut draft = RequestDraft::new(request, now());
        draft.secret_access = secrets.of_namespace;
        for (name, secret) in secrets.of_repository {
            draft.add(namespace, "Secret", &name, secret);
        }
        let (draft, mut runs) =
            parser::prepare(self.cluster.clone(), draft, namespace.to_owned(), task_namespaces)
                .await?;
        let mut run = runs.pop().ok_or(tenon_intake::Error::NothingToRun)?;
        run.materials.limited = secrets.limited;
        blocking(move || {
            draft.leave_to_cluster(&mut run);
            Ok(run)
        })
        .await
    }

    /// Sets the name, labels and annotations of a run.
    fn set_metadata(
        &self,
        prepared: &mut PreparedRun,
        trigger: &RunTrigger<'_>,
        selected_run: &SelectedRun,
        origin: &VerifiedOrigin,
    ) -> Result<(), Fault> {
        let submission = &mut prepared.submission;
        let id = submission.run_id;
        let kind = match submission.run {
            RunObject::PipelineRun(_) => "PipelineRun",
            RunObject::TaskRun(_) => "TaskRun",
        };
        if origin.from_fork {
            // The steps of a fork could otherwise add spans to any trace.
            tenon_engine::trace::start_own_trace(&mut submission.run);
        }
        let metadata = submission.run.metadata_mut();
        add_annotations(
            metadata,
            trigger,
            selected_run,
            &format!("{}/runs/{id}", self.cluster.public_url()),
        );
        scope_concurrency_key(metadata, origin)?;
        super::activity::annotate_event(&mut metadata.annotations, trigger.event);
        if !is_valid_prefix(&metadata.generate_name) {
            metadata.generate_name = format!("{}-", selected_run.name);
        }
        // The name always gets a random suffix. Otherwise, a fork could take the name of another run.
        metadata.name = generated_name(&metadata.generate_name, self.cluster.entropy());
        metadata.uid = id.object_uid(kind, &metadata.name);
        Ok(())
    }
}

fn failed_result(name: &str, why: impl Into<String>) -> TriggerResult {
    TriggerResult { name: name.to_owned(), why: why.into(), failed: true, run: None }
}

/// Returns whether an error means that the cluster refuses a run, so that a retry cannot succeed.
pub fn is_rejection(fault: &Fault) -> bool {
    matches!(
        fault.code().split('/').next(),
        Some("invalid" | "too-large" | "unsupported" | "gone" | "conflict" | "denied")
    )
}

/// Converts a run's rejection error into trigger results that point to the file and line.
pub fn explain_rejection(name: &str, fault: &Fault) -> Vec<TriggerResult> {
    let details = fault.0.details.iter().filter(|it| it.severity == "error" && !it.file.is_empty());
    let help = |hint: &str| if hint.is_empty() { String::new() } else { format!("; {hint}") };
    let explain = |detail: &Detail| {
        let Detail { file, line, message, .. } = detail;
        let hint = match &*detail.code {
            VALIDATE_FEATURE_FLAG => {
                "the runs of a repository cannot set flags; remove the field, or ask an operator to \
                 set the flag in the ConfigMap feature-flags"
            }
            _ => &detail.hint,
        };
        failed_result(name, format!("{file}:{line}: {message}{}", help(hint)))
    };
    let found: Vec<TriggerResult> = details.map(explain).collect();
    match found.is_empty() {
        true => vec![failed_result(name, format!("{}{}", fault.0.message, help(&fault.0.hint)))],
        false => found,
    }
}

/// Returns the values of the template variables that the event alone does not provide.
fn template_values(trigger: &RunTrigger<'_>, request_number: Option<u64>) -> PlaceholderValues {
    let RunTrigger { repository, event, checkout, .. } = *trigger;
    let mut values = PlaceholderValues::new();
    let (target, source) = repository_urls(repository, trigger.delivery.forge, event);
    let (repo_owner, repo_name) = split_owner_and_name(&target).unwrap_or_default();
    for (name, value) in [
        ("revision", checkout.commit.clone()),
        ("repo_url", target),
        ("source_url", source),
        ("repo_owner", repo_owner),
        ("repo_name", repo_name),
        ("sender", event.sender.to_lowercase()),
        ("target_namespace", repository.namespace.clone()),
        ("git_auth_secret", GIT_SECRET_NAME.to_owned()),
        (NUMBER_PLACEHOLDER, request_number.map(|it| it.to_string()).unwrap_or_default()),
        (COMMENT_PLACEHOLDER, event.comment.trim().lines().collect::<Vec<_>>().join("\\n")),
    ] {
        values.insert(name.to_owned(), value);
    }
    values.extend(event_params(repository, event));
    values
}

/// Returns the URLs of an event's target repository and source repository, in that order.
pub fn repository_urls(
    repository: &Repository,
    forge: Option<Forge>,
    event: &Event,
) -> (String, String) {
    let own = match repository.forge.or(forge) {
        // The web pages of Bitbucket Data Center have other URLs than its Git repositories.
        Some(Forge::BitbucketServer) if repository.url.starts_with("http") => {
            repository.url.clone()
        }
        _ => to_web_url(&repository.url),
    };
    // Some events only contain `PROJECT/NAME`. This repository is on the same server.
    let beside = |name: &str| {
        let start = own.rmatch_indices('/').nth(1).map_or("", |(at, _)| &own[..at]);
        format!("{start}/{}.git", name.to_lowercase())
    };
    let address = |stated_url: &str, own: &str| match stated_url.contains("://") {
        true => stated_url.to_owned(),
        false if stated_url.is_empty() || stated_url == event.target_url => own.to_owned(),
        false => beside(stated_url),
    };
    let target = address(&event.target_url, &own);
    let source = address(&event.source_url, &target);
    (target, source)
}

/// Sets the same labels and annotations on a run as Pipelines-as-Code. Other tools read them.
fn add_annotations(
    metadata: &mut ObjectMeta,
    trigger: &RunTrigger<'_>,
    selected_run: &SelectedRun,
    log: &str,
) {
    let RunTrigger { repository, event, checkout, .. } = *trigger;
    let (url, _) = repository_urls(repository, trigger.delivery.forge, event);
    let (organisation, name) = split_owner_and_name(&url).unwrap_or_default();
    if trigger.request.is_none() {
        metadata.labels.insert(DELIVERY_LABEL.to_owned(), to_label_value(&trigger.delivery.id));
    }
    let title = if event.title.is_empty() { &checkout.title } else { &event.title };
    let sender = if event.sender.is_empty() { &checkout.author } else { &event.sender };
    let number = event.number.map(|it| it.to_string()).unwrap_or_default();
    let name_label = run_name_label(&selected_run.name);
    metadata.labels.insert(format!("{PIPELINES_AS_CODE_PREFIX}original-prname"), name_label);
    for (key, value, is_label) in [
        ("original-prname", &*selected_run.name, false),
        ("repository", &repository.name, true),
        ("sha", &checkout.commit, true),
        ("event-type", &event.event_type, true),
        ("branch", &event.target_branch, true),
        ("source-branch", &event.source_branch, true),
        ("pull-request", &number, true),
        ("sender", sender, true),
        ("url-org", &organisation, true),
        ("url-repository", &name, true),
        ("sha-title", title, false),
        ("sha-url", &event.page, false),
        ("repo-url", &url, false),
        ("log-url", log, false),
    ] {
        if value.is_empty() {
            continue;
        }
        let key = format!("{PIPELINES_AS_CODE_PREFIX}{key}");
        if is_label {
            metadata.labels.insert(key.clone(), to_label_value(value));
        }
        metadata.annotations.insert(key, value.to_owned());
    }
}

/// Converts a PipelineRun's name to a label value. Names that are too long are shortened with a
/// hash, so that different names stay distinct.
pub fn run_name_label(name: &str) -> String {
    to_label_value(&child_name(name, ""))
}

/// Converts a text to a valid value of a Kubernetes label.
pub fn to_label_value(text: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '-' };
    let text: String = text.chars().take(63).map(plain).collect();
    text.trim_matches(|c: char| !c.is_ascii_alphanumeric()).to_owned()
}
