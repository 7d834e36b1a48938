//! Checks for `tenon repos add` and `tenon repos test`: whether the cluster can read a repository,
//! and whether its files start runs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tenon_engine::failed_start;
use tenon_engine::origin::Starter;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Event, EventKind, Repository, compare_refs, parse_ref_name};
use tenon_proto::control::v1::RepositoryCheck;
use tenon_resolve::git::ProgramOutput;
use tenon_schedule::Schedule;
use tenon_service::object_keys::SCHEDULE;
use tenon_service::{StepError, stored};
use tenon_tekton::codes::TOO_LARGE_EXPANSION;
use tenon_tekton::load::Source;
use tenon_webclient::{Url, is_loopback};

use super::CheckRecords;
use super::annotation_event::AnnotationEvent;
use super::checkout::{Checkout, Revision};
use super::commit_parser::CommitParser;
use super::forge_checks::{UNKNOWN_TOKEN, check_forge, is_token_rejected};
use super::forge_requests::with_token;
use super::fork_token::check_fork_token;
use super::git_commands::run_with_credentials;
use super::manual_start::StartRequest;
use super::outcome::shorten;
use super::pattern_warnings::PatternWarnings;
use super::secret_references::SecretReference;
use super::selection::{NO_TRIGGERS, RunFilter, SelectRuns};
use super::suggested_pipeline::suggest_pipeline;
use crate::GitService;
use crate::schedules::failures::describe_problem;

/// The message for a repository without pipeline files.
const NO_PIPELINE_FILES: &str = "the default branch has no directory .tekton, which must contain \
    the PipelineRuns; run `tenon init` in a clone, and push the files that it writes";

/// The message for a repository that can be read, but has no commits on its default branch.
const NO_COMMITS: &str = "the default branch has no commits yet; run `tenon init` in your project, \
    and push it";

/// The warning for a repository whose URL has a loopback address.
const LOOPBACK_URL: &str = "the URL has a loopback address, so a task in a container would connect \
    to itself and cannot clone; use an address of the Git server that containers can reach, or \
    give the task `hostNetwork: true` and its agents --allow-host-network";

/// The maximum number of missing Secrets and keys that are reported.
const MAX_MISSING_SECRETS: usize = 100;
/// The maximum number of a repository's schedules that are checked.
const MAX_CHECKED_SCHEDULES: usize = 50;
/// The time after which no further schedule is checked.
const SCHEDULES_TIMEOUT: Duration = Duration::from_secs(10);

/// The optional parts of an inspection.
#[derive(Clone, Copy)]
pub struct InspectionOptions {
    /// Whether to send an invalid commit status, which reveals missing scopes of the token.
    pub probes_statuses: bool,
    /// Whether to generate a pipeline for a repository that has none.
    pub suggests_pipeline: bool,
}

/// The problems that prevent storing the settings of a repository.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AccessCheck {
    /// Everything that keeps the cluster from reading the repository.
    Full,
    /// Only credentials that the server refuses.
    Credentials,
}

/// The results of all checks of a repository.
#[derive(Default)]
pub struct Inspection {
    /// The result of each check.
    pub checks: Vec<RepositoryCheck>,
    /// A push of the latest commit of the main branch. `None` if the branch cannot be read.
    pub latest_push: Option<Event>,
    /// Whether a push to the main branch starts a run.
    pub has_run_for_pushes: bool,
    /// The pipeline that `tenon init` would write, if the repository has no pipeline files.
    pub suggested_pipeline: Option<String>,
}

/// Creates the result of a check.
pub fn check(what: &str, good: bool, message: impl Into<String>) -> RepositoryCheck {
    RepositoryCheck { what: what.to_owned(), good, message: message.into(), ..Default::default() }
}

/// Creates the result of a check that has neither found nor excluded a problem.
pub fn unchecked(what: &str, message: impl Into<String>) -> RepositoryCheck {
    RepositoryCheck { unchecked: true, ..check(what, true, message) }
}

/// Returns the command that changes the settings of a repository with `options`. It has a placeholder
/// for the URL, which could contain shell syntax.
pub fn repository_command(repository: &Repository, options: &str) -> String {
    format!("tenon repos add URL --name {} {options}", repository.name)
}

impl Inspection {
    /// Replaces the successful check of the files with their problems, if there are any.
    fn add_file_problems(&mut self, problems: Vec<RepositoryCheck>) {
        let position = self.checks.iter().position(|check| check.what == "files");
        if let Some(position) = position.filter(|_| !problems.is_empty()) {
            self.checks.splice(position..=position, problems);
        }
    }

    /// Checks that the pipeline files are valid, that an event starts one of their runs, and that
    /// their path filters match files.
    async fn check_files(
        &mut self,
        handle: &GitService,
        repository: &Repository,
        checkout: &Checkout,
        files: &[Source],
        branch: &str,
    ) {
        let push = Event {
            kind: EventKind::Push,
            event_type: "push".to_owned(),
            target_branch: branch.to_owned(),
            source_branch: branch.to_owned(),
            ..Event::default()
        };
        let event = AnnotationEvent::new(repository, &push);
        let load = SelectRuns { sources: files.to_vec(), event, filter: RunFilter::Matching };
        let (parser, selection) = match CommitParser::open(handle, load) {
            Ok(opened) => opened,
            Err(error) => return self.checks.push(check("files", false, error.to_string())),
        };
        self.has_run_for_pushes = !selection.runs.is_empty();
        if let Some(error) = selection.findings.iter().find(|finding| finding.failed) {
            return self.checks.push(check("files", false, &error.why));
        }
        self.checks.push(check("files", true, format!("{} files can be read", files.len())));
        let message = if selection.lacks_triggers {
            NO_TRIGGERS.to_owned()
        } else if self.has_run_for_pushes {
            let names: Vec<&str> = selection.runs.iter().map(|run| run.name.as_str()).collect();
            format!("a push to {branch} starts {}", names.join(", "))
        } else {
            let reasons = selection.findings.iter();
            let reasons = reasons.map(|finding| format!("; {}: {}", finding.name, finding.why));
            format!("not every push to {branch} starts a run{}", reasons.collect::<String>())
        };
        self.checks.push(check("triggers", !selection.lacks_triggers, shorten(&message)));
        if selection.has_path_filters {
            self.checks.extend(PatternWarnings::check_all_runs(&parser, checkout).await);
        }
    }
}

impl GitService {
    /// Checks whether the cluster has all the access to a Git repository that it needs, and whether
    /// the repository's files start runs.
    pub async fn inspect_repository(
        &self,
        repository: &Repository,
        options: InspectionOptions,
    ) -> Result<Inspection> {
        let slot = self.shared.fetch_slots.acquire(&repository.namespace).await;
        let (handle, name) = (self.clone(), repository.name.clone());
        let rejection =
            tenon_service::blocking(move || CheckRecords(&handle).read_status_rejection(&name))
                .await?;
        let rejection =
            rejection.filter(|rejection| rejection.access == repository.access_digest());
        let mut inspection = Inspection::default();
        let client = self.create_forge_client(repository)?;
        let repository = &match with_token(&client, repository).await {
            Ok(repository) => repository,
            Err(error) => {
                inspection.checks.push(check("app", false, error.to_string()));
                return Ok(inspection);
            }
        };
        match self.fetch_main_branch(repository).await {
            Err(StepError::Permanent(_)) if self.is_empty_repository(repository).await => {
                inspection.checks.push(check("git", true, "the repository can be read"));
                inspection.checks.push(check("files", false, NO_COMMITS));
            }
            Err(error) => inspection.checks.push(check("git", false, error.to_string())),
            Ok((checkout, branch)) => {
                let message = format!("the latest commit is \"{}\"", checkout.title);
                inspection.checks.push(check("git", true, message));
                let heads = branch.iter().map(|branch| (branch.clone(), checkout.commit.clone()));
                inspection.latest_push = compare_refs(&BTreeMap::new(), &heads.collect()).pop();
                let files = checkout.read_pipeline_files().await;
                match &files {
                    Err(error) => inspection.checks.push(check("files", false, error.to_string())),
                    Ok(files) if files.is_empty() => {
                        inspection.checks.push(check("files", false, NO_PIPELINE_FILES));
                        if options.suggests_pipeline {
                            inspection.suggested_pipeline = suggest_pipeline(self, &checkout).await;
                        }
                    }
                    Ok(files) => {
                        let branch = branch.as_deref().unwrap_or("main");
                        inspection.check_files(self, repository, &checkout, files, branch).await;
                        let is_loaded = inspection
                            .checks
                            .iter()
                            .all(|check| check.good || check.what != "files");
                        if let Some(push) = inspection.latest_push.as_ref().filter(|_| is_loaded) {
                            let problems = self.try_runs(repository, &checkout, push, files).await;
                            inspection.add_file_problems(problems);
                        }
                    }
                }
                let files = files.as_deref().unwrap_or_default();
                inspection.checks.extend(self.check_secrets(repository, files).await?);
            }
        }
        inspection.checks.extend(check_forge(&client, repository, options.probes_statuses).await);
        inspection
            .checks
            .extend(rejection.map(|rejection| check("statuses", false, rejection.message)));
        inspection.checks.extend(check_fork_token(&client, repository).await);
        let is_readable = inspection.checks.iter().any(|check| check.what == "git" && check.good);
        if is_readable && Url::parse(&repository.url).is_ok_and(|url| is_loopback(&url)) {
            inspection.checks.push(unchecked("clone", LOOPBACK_URL));
        }
        // Each branch of a schedule is fetched with a slot of its own.
        drop(slot);
        inspection.checks.extend(self.check_schedules(repository, is_readable).await?);
        Ok(inspection)
    }

    /// Checks whether the schedules that follow a repository still find their branch and pipeline,
    /// and have valid params. Paused schedules are ignored.
    async fn check_schedules(
        &self,
        repository: &Repository,
        is_readable: bool,
    ) -> Result<Vec<RepositoryCheck>> {
        let namespace = Some(repository.namespace.clone());
        let mut checks = Vec::new();
        let deadline = Instant::now() + SCHEDULES_TIMEOUT;
        for schedule in stored::all::<Schedule>(self.clone(), SCHEDULE, namespace).await? {
            let Schedule { name, params, message, source: Some(source), paused: false, .. } =
                schedule
            else {
                continue;
            };
            if source.repository != repository.name {
                continue;
            }
            if checks.len() == MAX_CHECKED_SCHEDULES || Instant::now() > deadline {
                let message = "more schedules exist; `tenon schedules list` shows their problems";
                checks.push(unchecked("schedule", message));
                break;
            }
            let request = StartRequest {
                pipeline: source.pipeline,
                params,
                is_operator: source.is_from_operator,
                starter: Starter::default(),
                key: None,
            };
            let find_pipeline = async {
                if !is_readable {
                    let message = "the repository cannot be read";
                    return Err(Fault::new(codes::UNAVAILABLE_REPOSITORY, message));
                }
                let revision = self.fetch_revision(repository, &source.git_ref).await?;
                self.check_params_of_submitter(&revision, &request).await?;
                revision.check_request(&request)
            };
            checks.push(match find_pipeline.await {
                Err(fault) => {
                    let message = format!("{name} cannot start: {}", describe_problem(&fault));
                    check("schedule", false, shorten(&message))
                }
                // Only a start shows whether other problems are repaired.
                Ok(_) if message.starts_with(failed_start::MESSAGE_PREFIX) => {
                    unchecked("schedule", format!("at its last scheduled time, {name} {message}"))
                }
                Ok(pipeline) => {
                    check("schedule", true, format!("{name} finds the pipeline {pipeline}"))
                }
            });
        }
        Ok(checks)
    }

    /// Returns the reason why the cluster cannot access a repository with its URL and credentials, or
    /// `None` if it can. The repository does not need to be stored.
    pub async fn find_access_problem(
        &self,
        repository: &Repository,
        check: AccessCheck,
    ) -> Result<Option<String>> {
        if check == AccessCheck::Credentials
            && repository.token.is_none()
            && repository.app.is_none()
        {
            return Ok(None);
        }
        let _slot = self.shared.fetch_slots.acquire(&repository.namespace).await;
        let forge = self.detect_forge(repository).await?;
        let repository = Repository { forge, ..repository.clone() };
        let client = self.create_forge_client(&repository)?;
        let repository = match with_token(&client, &repository).await {
            Ok(repository) => repository,
            Err(error) => {
                let counts = check == AccessCheck::Full || matches!(error, StepError::Permanent(_));
                return Ok(counts.then(|| error.to_string()));
            }
        };
        // Git can read a public repository even with a wrong token.
        if is_token_rejected(&client, &repository).await {
            return Ok(Some(UNKNOWN_TOKEN.to_owned()));
        }
        if check == AccessCheck::Credentials {
            let is_denied =
                self.list_head(&repository).await.is_some_and(|output| output.is_denied());
            return Ok(is_denied.then(|| "its Git server refuses the token".to_owned()));
        }
        Ok(match self.fetch_main_branch(&repository).await {
            Err(StepError::Permanent(_)) if self.is_empty_repository(&repository).await => None,
            fetched => fetched.err().map(|error| error.to_string()),
        })
    }

    /// Fetches the latest commit of the main branch. Also returns the branch's name in events.
    async fn fetch_main_branch(
        &self,
        repository: &Repository,
    ) -> Result<(Checkout, Option<String>), StepError> {
        let checkout = Checkout::fetch(self, repository, &Revision::named("HEAD"), None).await?;
        let branch = checkout.find_default_branch().await?;
        let branch = branch.and_then(|branch| parse_ref_name(&format!("refs/heads/{branch}")));
        Ok((checkout, branch))
    }

    /// Returns whether a repository can be read, but its default branch has no commits.
    async fn is_empty_repository(&self, repository: &Repository) -> bool {
        let output = self.list_head(repository).await;
        output.is_some_and(|output| output.status.success() && output.stdout.is_empty())
    }

    /// Asks the server for the default branch's commit. Returns `None` if Git cannot be run.
    async fn list_head(&self, repository: &Repository) -> Option<ProgramOutput> {
        let mut git = self.configure_git(repository).await.ok()?;
        let list = ["ls-remote", "--quiet", "--", &repository.url, "HEAD"];
        run_with_credentials(&mut git, repository, &self.checkout_dir(), &list).await.ok()
    }

    /// Returns a failed check for each Secret or key that the files need but that is not stored.
    async fn check_secrets(
        &self,
        repository: &Repository,
        files: &[Source],
    ) -> Result<Vec<RepositoryCheck>> {
        let missing = match self.find_missing_secrets(repository, files).await {
            Err(fault) if fault.code() == TOO_LARGE_EXPANSION => {
                return Ok(vec![unchecked("secrets", fault.0.message)]);
            }
            missing => missing?,
        };
        if missing.is_empty() && !files.is_empty() {
            return Ok(vec![check("secrets", true, "the files refer to no missing Secret")]);
        }
        let describe = |SecretReference { name, key, location }| {
            let key = key.as_deref();
            let subject = key.map_or(String::new(), |key| format!("the key {key} of "));
            let message = format!("{location} needs {subject}the Secret {name}");
            let key = key.unwrap_or("KEY");
            // The names come from the repository's files, and must not inject shell syntax.
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            let command = match name.chars().chain(key.chars()).all(is_plain) {
                true => format!("tenon secrets set {name}:{key} --repository {}", repository.name),
                false => String::new(),
            };
            RepositoryCheck { command, ..check("secrets", false, message) }
        };
        Ok(missing.into_iter().take(MAX_MISSING_SECRETS).map(describe).collect())
    }
}
