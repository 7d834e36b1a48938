//! Starts a PipelineRun of a repository at the request of a person or a schedule.
//!
//! The run is prepared like that of a push of the latest commit, but has its own event type. It sets
//! no commit status, because its params could make a required check pass.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tenon_engine::origin::{Starter, StarterKind};
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Delivery, Event, Repository, compare_refs};
use tenon_intake::as_code::{MANUAL_EVENT, SCHEDULE_EVENT};
use tenon_intake::{SecretLimits, did_you_mean};
use tenon_limits::Permit;
use tenon_proto::control::v1::RepositoryPipeline;
use tenon_replica::command::IdempotencyKey;
use tenon_service::parser::NoQuestion;
use tenon_service::{StartedRun, StepError, cpu_budget};
use tenon_tekton::load::Source;
use tokio::task::block_in_place;

use super::annotation_event::AnnotationEvent;
use super::annotation_files::FETCH_TIMEOUT;
use super::checkout::{Checkout, Revision};
use super::commit_parser::CommitParser;
use super::outcome::{DeliveryOutcome, shorten};
use super::pipeline_params::{ListPipelines, create_sample_params, suggest_pipelines};
use super::run_metadata::commit_details;
use super::selection::{RunFilter, SelectRuns, SelectedRun};
use super::submit::{RunFiles, RunTrigger};
use crate::GitService;

/// The maximum length of the name of a branch or tag, in bytes.
const MAX_REF_BYTES: usize = 255;
/// The time after which no further pipeline of a list is checked for the right to set its params.
const REFUSAL_SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
const PARAMS_HINT: &str = "ask an operator of the namespace to start it, or list the permitted \
    values in the param's `enum`, from which every submitter can choose";

/// A request to start a PipelineRun of a repository.
#[derive(Clone)]
pub struct StartRequest {
    /// The name of the PipelineRun. Can be empty if the files contain only one.
    pub pipeline: String,
    /// The values that replace those in the files.
    pub params: Vec<(String, String)>,
    /// Whether the starter has the role operator, and may therefore set params for any branch or tag.
    pub is_operator: bool,
    pub starter: Starter,
    pub key: Option<IdempotencyKey>,
}

impl StartRequest {
    /// Returns whether a starter who is no operator sets params.
    pub(super) fn has_params_of_submitter(&self) -> bool {
        !self.is_operator && !self.params.is_empty()
    }

    /// Fails if the params could reveal the credentials of a run to a starter who is no operator. As
    /// for shells, the right to start runs does not include the right to read these credentials.
    pub(super) fn check_may_reach_credentials(&self) -> Result<()> {
        if !self.has_params_of_submitter() {
            return Ok(());
        }
        let message = "the run can use Secrets or the token of its repository, so only an \
                       operator can set its params";
        Err(Fault::new(codes::DENIED_PARAMS, message).hint(PARAMS_HINT).field("params"))
    }
}

/// The latest commit of a branch or tag, with its pipeline files.
pub struct RepositoryRevision {
    handle: GitService,
    /// The settings of the repository, with its current access token.
    repository: Repository,
    checkout: Checkout,
    /// A push of the commit to the branch or tag.
    push: Event,
    main_branch: Option<String>,
    sources: Vec<Source>,
    /// Whether only operators may set params.
    is_protected: bool,
    /// Whether the repository is a member of a connection, and archived or marked for deletion.
    pub(crate) is_archived: bool,
    /// The slot is kept while the files are parsed, which limits the memory for them.
    _slot: Permit,
}

impl RepositoryRevision {
    /// Returns the full name of the branch or tag.
    pub fn git_ref(&self) -> String {
        self.push.full_ref()
    }

    /// Returns the pipeline files of the commit.
    pub(crate) fn sources(&self) -> &[Source] {
        &self.sources
    }

    /// Returns the event that the run of a request sees.
    fn to_event(&self, request: &StartRequest) -> Event {
        let is_scheduled = request.starter.kind == StarterKind::Schedule;
        let event_type = if is_scheduled { SCHEDULE_EVENT } else { MANUAL_EVENT };
        Event { event_type: event_type.to_owned(), ..self.push.clone() }
    }

    fn to_trigger<'a>(
        &'a self,
        event: &'a Event,
        delivery: &'a Delivery,
        parser: &'a CommitParser,
        request: &'a StartRequest,
    ) -> RunTrigger<'a> {
        RunTrigger {
            repository: &self.repository,
            delivery,
            event,
            parser,
            checkout: &self.checkout,
            main_branch: self.main_branch.as_deref(),
            request: Some(request),
            refuses_comment_text: false,
            newer_commits: Default::default(),
            other_checkouts: Default::default(),
        }
    }

    /// Returns the ID of the commit and the first line of its message.
    pub fn commit(&self) -> (&str, &str) {
        (&self.checkout.commit, &self.checkout.title)
    }

    /// Fails if a starter with or without the role operator may not set params.
    pub fn check_may_set_params(&self, is_operator: bool) -> Result<()> {
        if is_operator || !self.is_protected {
            return Ok(());
        }
        let message = format!(
            "params can reach scripts, so only an operator can set them for {}",
            self.push.target_branch
        );
        Err(Fault::new(codes::DENIED_PARAMS, message).hint(PARAMS_HINT).field("params"))
    }

    /// Returns all PipelineRuns of the commit, or only those with the name `only`. Fails if there are
    /// none.
    pub fn list_pipelines(&self, only: Option<&str>) -> Result<Vec<RepositoryPipeline>> {
        let job = ListPipelines { sources: self.sources.clone(), only: only.map(str::to_owned) };
        let parsers = self.handle.cluster.parsers();
        block_in_place(|| parsers.run(&job, &mut NoQuestion::answer))?.map_err(|hint| {
            let message = format!(
                "{} has no PipelineRun{} in .tekton",
                self.push.target_branch,
                only.map(|name| format!(" {name:?}")).unwrap_or_default()
            );
            Fault::new(codes::INVALID_REPOSITORY_FILES, message).hint(hint).field("pipeline")
        })
    }

    /// Checks the pipeline and the params of a request, and returns the name of the pipeline.
    pub fn check_request(&self, request: &StartRequest) -> Result<String> {
        let pipeline = self.find_pipeline(&request.pipeline)?;
        if !have_enums(&pipeline, &request.params) {
            self.check_may_set_params(request.is_operator)
                .map_err(|fault| self.name_refused_param(fault, request))?;
        }
        check_params(&pipeline, &request.params)?;
        Ok(pipeline.name)
    }

    /// Adds the first param of a request that has no `enum` to a refusal of its params.
    fn name_refused_param(&self, mut fault: Fault, request: &StartRequest) -> Fault {
        if fault.0.code == codes::DENIED_PARAMS
            && let Ok(pipeline) = self.find_pipeline(&request.pipeline)
            && let Some(name) = find_free_param(&pipeline, &request.params)
        {
            fault.0.message += &format!("; the param {:?} has no `enum`", shorten(name));
        }
        fault
    }

    /// Gives a request the rights of an operator's if it only selects values that the files list.
    fn trust_listed_values(&self, request: &StartRequest) -> Result<StartRequest> {
        let mut request = request.clone();
        if request.has_params_of_submitter() {
            let pipeline = self.find_pipeline(&request.pipeline)?;
            check_params(&pipeline, &request.params)?;
            request.is_operator = have_enums(&pipeline, &request.params);
        }
        Ok(request)
    }

    /// Returns the pipeline with a name, or the only one if the name is empty.
    fn find_pipeline(&self, name: &str) -> Result<RepositoryPipeline> {
        let pipelines = self.list_pipelines(Some(name).filter(|name| !name.is_empty()))?;
        let [pipeline] = &pipelines[..] else {
            let message = format!("{} has several PipelineRuns", self.push.target_branch);
            return Err(Fault::new(codes::INVALID_REPOSITORY_FILES, message)
                .hint(suggest_pipelines(&pipelines))
                .field("pipeline"));
        };
        Ok(pipeline.clone())
    }
}

/// Returns whether the pipeline declares an `enum` for each of the given params.
fn have_enums(pipeline: &RepositoryPipeline, given: &[(String, String)]) -> bool {
    find_free_param(pipeline, given).is_none()
}

/// Returns the first of the given params for which the pipeline declares no `enum`.
fn find_free_param<'a>(
    pipeline: &RepositoryPipeline,
    given: &'a [(String, String)],
) -> Option<&'a str> {
    let has_enum: BTreeMap<&str, bool> =
        pipeline.params.iter().map(|param| (&*param.name, !param.choices.is_empty())).collect();
    given.iter().map(|(name, _)| name.as_str()).find(|name| has_enum.get(name) != Some(&true))
}

/// Fails if a param is unknown or has a value outside its `enum`, or if a required param is missing.
fn check_params(pipeline: &RepositoryPipeline, given: &[(String, String)]) -> Result<()> {
    let invalid = |problem: String| {
        Fault::new(codes::INVALID_PARAM, format!("the pipeline {} {problem}", pipeline.name))
            .field("params")
    };
    let known: BTreeSet<&str> = pipeline.params.iter().map(|param| &*param.name).collect();
    let unknown =
        given.iter().find(|(name, _)| !pipeline.incomplete && !known.contains(name.as_str()));
    if let Some((name, _)) = unknown {
        let known = Vec::from_iter(known);
        let hint =
            did_you_mean(name, &known).unwrap_or_else(|| "declare it in the Pipeline".to_owned());
        return Err(invalid(format!("has no param {name:?}")).hint(hint));
    }
    let choices: BTreeMap<&str, &[String]> =
        pipeline.params.iter().map(|param| (&*param.name, &param.choices[..])).collect();
    for (name, value) in given {
        let choices = choices.get(name.as_str()).copied().unwrap_or_default();
        if !choices.is_empty() && !choices.contains(value) {
            let hint = shorten(&format!("choose one of {}", choices.join(", ")));
            return Err(
                invalid(format!("does not permit this value for the param {name}")).hint(hint)
            );
        }
    }
    let given: BTreeSet<&str> = given.iter().map(|(name, _)| name.as_str()).collect();
    let mut required = pipeline.params.iter().filter(|param| param.value.is_none());
    match required.find(|param| !given.contains(param.name.as_str())) {
        Some(param) => Err(invalid(format!("needs the param {}", param.name))
            .hint(format!("set it with -p {}=VALUE", param.name))),
        None => Ok(()),
    }
}

/// Returns the full names that the name of a branch or tag can stand for, in order of preference.
fn to_full_names(name: &str) -> Result<Vec<String>> {
    let is_special = |c: char| c.is_whitespace() || c.is_control() || r":*?[\^~".contains(c);
    if name.len() > MAX_REF_BYTES || name.contains(is_special) || name.contains("..") {
        let message = format!("{:?} is not a valid name of a branch or tag", shorten(name));
        return Err(Fault::new(codes::INVALID_GIT_REF, message).field("gitRef"));
    }
    if name.starts_with("refs/heads/") || name.starts_with("refs/tags/") {
        return Ok(vec![name.to_owned()]);
    }
    Ok(vec![format!("refs/heads/{name}"), format!("refs/tags/{name}")])
}

/// Converts an error to a fault. A permanent error gets the code `code`.
pub(super) fn to_fault(code: &'static str) -> impl Fn(StepError) -> Fault {
    move |error| match error {
        StepError::Permanent(why) => Fault::new(code, why),
        other => Fault::new(codes::UNAVAILABLE_REPOSITORY, other.to_string()),
    }
}

impl GitService {
    /// Fetches the latest commit of a branch or tag. An empty name stands for the main branch.
    pub async fn fetch_revision(
        &self,
        repository: &Repository,
        name: &str,
    ) -> Result<RepositoryRevision> {
        let mut names = to_full_names(name)?;
        let unreadable = to_fault(codes::INVALID_REPOSITORY_FILES);
        let slot = self.shared.fetch_slots.acquire(&repository.namespace).await;
        let repository = self.with_current_token(repository).await.map_err(&unreadable)?;
        let repository = Repository::clone(&repository);
        let revision = Revision::named(if name.is_empty() { "HEAD" } else { name });
        let checkout = Checkout::fetch(self, &repository, &revision, None).await;
        let checkout = checkout.map_err(to_fault(codes::INVALID_GIT_REF))?;
        let main_branch = checkout.find_default_branch().await.map_err(&unreadable)?;
        let main_refs = match &main_branch {
            Some(branch) => vec![format!("refs/heads/{branch}")],
            None => vec!["refs/heads/main".to_owned(), "refs/heads/master".to_owned()],
        };
        if name.is_empty() {
            names.clone_from(&main_refs);
        }
        let found = checkout.find_exact_ref(&names).await.map_err(&unreadable)?;
        let heads = found.map(|name| (name, checkout.commit.clone())).into_iter().collect();
        let push = compare_refs(&BTreeMap::new(), &heads).pop().ok_or_else(|| {
            let message = format!("the repository has no branch or tag {}", names.join(" or "));
            Fault::new(codes::INVALID_GIT_REF, message).field("gitRef")
        })?;
        let sources = checkout.read_pipeline_files().await.map_err(&unreadable)?;
        let member = self.confirm_member(&repository).await;
        let member = member.map_err(to_fault(codes::INVALID_REPOSITORY_ACCESS))?;
        let git_ref = push.full_ref();
        let limits = self.read_secret_limits(&repository.name).await?;
        let limits = limits.iter().map(|(_, limits)| limits);
        let is_protected = git_ref.starts_with("refs/tags/")
            || main_refs.contains(&git_ref)
            || block_in_place(|| SecretLimits::may_name_ref(limits, &git_ref));
        Ok(RepositoryRevision {
            handle: self.clone(),
            repository,
            checkout,
            push,
            main_branch,
            sources,
            is_protected,
            is_archived: member.is_some_and(|member| member.is_archived),
            _slot: slot,
        })
    }

    /// Starts a PipelineRun of a commit, regardless of its triggers.
    pub async fn start_revision(
        &self,
        revision: &RepositoryRevision,
        request: &StartRequest,
    ) -> Result<StartedRun> {
        let request = &revision.trust_listed_values(request)?;
        let (selected, parser, files) = self.expand_revision(revision, request).await?;
        let delivery = Delivery::default();
        let event = revision.to_event(request);
        let trigger = revision.to_trigger(&event, &delivery, &parser, request);
        let details = commit_details(&revision.checkout, &event);
        let started = self.submit_files(&trigger, &selected, &files, details).await;
        started.map_err(|fault| revision.name_refused_param(fault, request))
    }

    /// Fails if the starter may not set the params of a request. Starts no run.
    pub async fn check_params_of_submitter(
        &self,
        revision: &RepositoryRevision,
        request: &StartRequest,
    ) -> Result<()> {
        let request = &revision.trust_listed_values(request)?;
        if request.has_params_of_submitter() {
            let (selected, parser, files) = self.expand_revision(revision, request).await?;
            let delivery = Delivery::default();
            let event = revision.to_event(request);
            let trigger = revision.to_trigger(&event, &delivery, &parser, request);
            self.prepare_files(&trigger, &selected, &files).await?;
        }
        Ok(())
    }

    /// Marks the pipelines whose params a submitter may not set, because their runs get credentials.
    /// The result is only advice, because each start is checked again.
    pub async fn add_params_refusals(
        &self,
        revision: &RepositoryRevision,
        pipelines: &mut [RepositoryPipeline],
    ) {
        let deadline = Instant::now() + REFUSAL_SEARCH_TIMEOUT;
        for pipeline in pipelines {
            if Instant::now() > deadline {
                return;
            }
            if pipeline.params.iter().any(|param| !param.choices.is_empty()) {
                continue;
            }
            let request = StartRequest {
                pipeline: pipeline.name.clone(),
                params: create_sample_params(pipeline),
                is_operator: false,
                starter: Starter::default(),
                key: None,
            };
            if let Err(fault) = self.check_params_of_submitter(revision, &request).await
                && fault.code() == codes::DENIED_PARAMS
            {
                pipeline.params_refusal = fault.0.message;
            }
        }
    }

    /// Returns the requested PipelineRun, the parser of the commit, and the expanded files.
    async fn expand_revision(
        &self,
        revision: &RepositoryRevision,
        request: &StartRequest,
    ) -> Result<(SelectedRun, CommitParser, RunFiles)> {
        let name = revision.check_request(request)?;
        let RepositoryRevision { repository, checkout, sources, .. } = revision;
        let start = &revision.to_event(request);
        let unreadable = to_fault(codes::INVALID_REPOSITORY_FILES);
        let invalid = |why: String| Fault::new(codes::INVALID_REPOSITORY_FILES, shorten(&why));
        let delivery = &Delivery::default();
        let event = AnnotationEvent::complete(repository, delivery, start, sources, checkout).await;
        let event = event.map_err(&unreadable)?;
        let filter = RunFilter::Named(name.clone());
        let load = SelectRuns { sources: sources.clone(), event, filter };
        let (parser, mut selection) = CommitParser::open(self, load).map_err(&unreadable)?;
        let selected = selection.runs.pop();
        let selected =
            selected.ok_or_else(|| invalid(format!("the files define {name} several times")))?;
        let trigger = revision.to_trigger(start, delivery, &parser, request);
        let outcome = &mut DeliveryOutcome::default();
        let expand = async { self.expand_files(&trigger, &selected, FETCH_TIMEOUT, outcome) };
        let files = cpu_budget::scope(cpu_budget::TRUSTED, expand).await.map_err(&unreadable)?;
        let files = files.map_err(|errors| {
            invalid(errors.into_iter().map(|error| error.why).collect::<Vec<_>>().join("; "))
        })?;
        Ok((selected, parser, files))
    }
}
