//! Records which repository and Git event started a run.

use serde_json::Value;
use tenon_engine::origin::{Starter, StarterKind, VerifiedOrigin};
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{
    CallOutcome, Delivery, Event, EventKind, Repository, remove_credentials, to_web_url,
};

use super::forge_requests::{read_outcome, send, with_token};
use super::manual_start::StartRequest;
use super::submit::RunTrigger;
use crate::GitService;

/// The JSON pointers at which the webhooks of the different forges contain the repository's ID.
const ID_IN_WEBHOOK: [&str; 4] =
    ["/repository/uuid", "/repository/id", "/project/id", "/pullRequest/toRef/repository/id"];
/// The JSON pointers at which the APIs of the different forges return the ID of a repository.
const ID_IN_API: [&str; 2] = ["/uuid", "/id"];

/// Returns the origin of a run that an event starts. `pipeline` is the name of the PipelineRun in
/// the repository's files.
pub fn verified_origin(
    trigger: &RunTrigger<'_>,
    pipeline: &str,
    has_params_of_comment: bool,
) -> VerifiedOrigin {
    let RunTrigger { repository, delivery, event, main_branch, request, .. } = *trigger;
    let mut origin = origin_of_event(repository, delivery, event, main_branch, pipeline);
    if let Some(request) = request {
        origin.starter = request.starter.clone();
    }
    origin.has_params_of_submitter = request.is_some_and(StartRequest::has_params_of_submitter)
        || (event.kind == EventKind::Push && has_params_of_comment);
    origin
}

/// Returns the origin of a run without params. `event` must have a complete commit ID.
pub fn origin_of_event(
    repository: &Repository,
    delivery: &Delivery,
    event: &Event,
    main_branch: Option<&str>,
    pipeline: &str,
) -> VerifiedOrigin {
    let is_push = event.kind == EventKind::Push;
    let body = delivery.payload.as_deref().and_then(|payload| payload.split_once("\n\n"));
    let kind = if is_push { StarterKind::Push } else { StarterKind::PullRequest };
    let mut origin = VerifiedOrigin {
        listener: String::new(),
        trigger_with_secrets: String::new(),
        namespace: repository.namespace.clone(),
        starter: Starter::new(kind, &event.sender),
        is_nested: false,
        root: None,
        is_main_branch: false,
        source_branch: if is_push { String::new() } else { event.source_branch.clone() },
        repository: repository.name.clone(),
        registered_ms: Some(repository.created_ms),
        path: repository_path(repository),
        repository_id: body.map(|(_, body)| find_id(body, &ID_IN_WEBHOOK)).unwrap_or_default(),
        git_ref: if is_push { event.full_ref() } else { String::new() },
        commit: event.commit.clone(),
        pull_request: event.number.filter(|_| !is_push),
        from_fork: !event.is_own_code(),
        has_params_of_submitter: false,
        is_outdated: false,
        is_overtaken: false,
        actor: event.sender.clone(),
        pipeline: pipeline.to_owned(),
        commit_url: repository.commit_url(delivery.forge, &event.commit).unwrap_or_default(),
        number: None,
    };
    origin.is_main_branch = is_main_branch(&origin.git_ref, main_branch);
    origin
}

/// Returns whether a full ref is the main branch. `default_branch` is the branch that the Git server
/// names, if any.
pub(super) fn is_main_branch(git_ref: &str, default_branch: Option<&str>) -> bool {
    match default_branch {
        Some(name) => git_ref == format!("refs/heads/{name}"),
        None => VerifiedOrigin { git_ref: git_ref.to_owned(), ..VerifiedOrigin::default() }
            .has_usual_main_branch_name(),
    }
}

/// Returns the address of a repository without protocol and credentials.
pub(crate) fn repository_path(repository: &Repository) -> String {
    let url = remove_credentials(&to_web_url(&repository.url));
    url.split_once("://").map_or(&*url, |(_, path)| path).to_owned()
}

/// Returns the first ID that a JSON text contains at one of the pointers, or an empty string.
pub(super) fn find_id(json: &str, pointers: &[&str]) -> String {
    let json: Value = serde_json::from_str(json).unwrap_or_default();
    let id_at = |pointer: &&str| match json.pointer(pointer)? {
        Value::Number(number) => Some(number.to_string()),
        Value::String(uuid) => Some(uuid.trim_matches(['{', '}']).to_owned()),
        _ => None,
    };
    pointers.iter().find_map(id_at).unwrap_or_default()
}

impl GitService {
    /// Asks the forge for the ID of a repository. This is necessary if the event contained no ID,
    /// for example because the push was found by polling.
    ///
    /// Returns an empty string if the Git server has no API, or if it refuses the request.
    pub(crate) async fn fetch_repository_id(&self, origin: &VerifiedOrigin) -> Result<String> {
        let stored = self.read_repository(&origin.repository).await?;
        let Some(repository) = stored.filter(|it| repository_path(it) == origin.path) else {
            return Ok(String::new());
        };
        let unavailable = |why: String| {
            let message = format!("cannot ask the forge for the ID of {}: {why}", origin.path);
            Fault::new(codes::UNAVAILABLE_FORGE, message)
        };
        let client = self.create_forge_client(&repository)?;
        let repository = with_token(&client, &repository).await;
        let repository = repository.map_err(|error| unavailable(error.to_string()))?;
        let Some(api) = repository.forge_api(None) else { return Ok(String::new()) };
        let response = send(&client, api.build_repository_call()).await.map_err(unavailable)?;
        match read_outcome(&response) {
            CallOutcome::Done => Ok(find_id(&response.text(), &ID_IN_API)),
            CallOutcome::Refused(_) => Ok(String::new()),
            CallOutcome::Later(_) => {
                Err(unavailable(format!("it responded with status {}", response.status)))
            }
        }
    }
}
