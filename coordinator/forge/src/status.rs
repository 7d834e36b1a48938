//! Commit statuses, and the API calls that set them.

use serde_json::{Value, json};

use crate::api::{ApiCall, RepositoryApi};
use crate::check_output::{
    ANNOTATIONS_PER_REQUEST, RunDetails, create_annotations, format_summary,
};
use crate::forge::Forge;
use crate::gitlab::STATUS_NOTE_MARK;
use crate::webhook::hash;

/// The state of a run, as shown in a commit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CommitState {
    /// The run needs an approval before it may start.
    Held,
    /// The run is in progress.
    Running,
    /// The run was successful.
    Succeeded,
    /// The run failed or could not start.
    Failed,
    /// A user cancelled the run.
    Cancelled,
}

impl CommitState {
    pub fn is_final(self) -> bool {
        !matches!(self, CommitState::Held | CommitState::Running)
    }
}

/// A commit status to be sent to a forge.
#[derive(Clone, Copy, Debug)]
pub struct CommitStatus<'a> {
    /// The ID of the commit.
    pub commit: &'a str,
    /// The name of the status. A new status replaces the previous one with the same name.
    pub name: &'a str,
    /// The state of the run.
    pub verdict: CommitState,
    /// Whether to send the state `skipped` instead of `verdict`, if the forge has this state.
    pub is_skipped: bool,
    /// The human-readable description. Only the first line is shown, except in GitHub check runs.
    pub text: &'a str,
    /// The URL of a web page with more information.
    pub page: &'a str,
    /// The branch of the commit, or `refs/tags/…`. Some forges need it to show the status in a pull
    /// request.
    pub branch: &'a str,
    /// The number of the pull request that contains the commit.
    pub request: Option<u64>,
    /// GitLab's project ID of the fork that contains the commit. Otherwise empty.
    pub source_project: &'a str,
    /// The ID of the GitHub check run to update, or empty to create a new one. See
    /// [`parse_check_run_id`].
    pub known: &'a str,
    /// The tasks and tests of the run. Only GitHub check runs show them.
    pub details: Option<&'a RunDetails>,
}

/// Returns the API calls that set a commit status. If the forge rejects the first one, all others
/// must be sent instead.
pub fn build_status_calls(api: &RepositoryApi<'_>, status: &CommitStatus<'_>) -> Vec<ApiCall> {
    match api.forge {
        Forge::GitHub if api.is_app => vec![build_check_run_call(api, status)],
        Forge::GitLab => build_gitlab_calls(api, status),
        _ => vec![build_status_call(api, status)],
    }
}

fn build_status_call(api: &RepositoryApi<'_>, status: &CommitStatus<'_>) -> ApiCall {
    let CommitStatus { commit, name, text, page, branch, .. } = *status;
    let (state, text) = (state_name(api.forge, status), title(text));
    // GitHub rejects descriptions with characters above U+FFFF, such as most emoji.
    let text = &text.replace(|character| character > '\u{ffff}', "\u{fffd}");
    let url = |rest: &str| format!("{}{rest}", api.repository_url);
    let (url, body) = match api.forge {
        Forge::Bitbucket => {
            let mut body = json!({"key": bitbucket_key(name), "name": truncate_text(name, 255), "state": state, "url": page,
                "description": truncate_text(text, 255)});
            if !branch.is_empty() && !branch.starts_with("refs/") {
                body["refname"] = Value::from(branch);
            }
            (url(&format!("/commit/{commit}/statuses/build")), body)
        }
        Forge::BitbucketServer => (
            url(&format!("/commits/{commit}/builds")),
            json!({"key": truncate_text(name, 255), "name": truncate_text(name, 255), "state": state, "url": page,
                "description": truncate_text(text, 255)}),
        ),
        _ => (
            url(&format!("/statuses/{commit}")),
            json!({"state": state, "context": truncate_text(name, 255), "target_url": page, "description": truncate_text(text, 140)}),
        ),
    };
    api.build_call("POST", url, Some(body))
}

/// Builds the API requests that set a commit status on GitLab, in order of preference.
///
/// GitLab attaches a status to one branch. Without `ref`, it picks any branch that contains the
/// commit. Merge requests only show statuses from the source project, which the token may be unable
/// to write to. The last request therefore falls back to posting a comment.
fn build_gitlab_calls(api: &RepositoryApi<'_>, status: &CommitStatus<'_>) -> Vec<ApiCall> {
    let CommitStatus { commit, name, verdict, text, page, branch, request, source_project, .. } =
        *status;
    let (state, text) = (state_name(Forge::GitLab, status), title(text));
    let post = |project: &str, branch: &str| {
        let mut body = json!({
            "state": state, "name": truncate_text(name, 255), "target_url": page, "description": truncate_text(text, 255),
        });
        if !branch.is_empty() {
            body["ref"] = branch.into();
        }
        api.build_call("POST", format!("{project}/statuses/{commit}"), Some(body))
    };
    let branch = branch.strip_prefix("refs/tags/").unwrap_or(branch);
    let Some(number) = request.filter(|_| !source_project.is_empty()) else {
        return vec![post(&api.repository_url, branch)];
    };
    // With a branch name as `ref`, the status could appear on a branch of the target project with
    // the same name.
    let mut calls = vec![
        post(&format!("{}/projects/{source_project}", api.url), branch),
        post(&api.repository_url, &format!("refs/merge-requests/{number}/head")),
    ];
    if verdict != CommitState::Running && !status.is_skipped {
        // The zero-width space after each `@` prevents step output from notifying users.
        let text = truncate_text(text, 255).replace('@', "@\u{200b}");
        // The comment has one line, so that it cannot contain a command such as `/ok-to-test`.
        let name = title(name);
        // GitLab would turn the number in `shop/ci #4` into a link to an issue.
        let text = text.replace(" #", " #\u{200b}");
        let body =
            json!({"body": format!("[{name}]({page}): **{state}**. {text} {STATUS_NOTE_MARK}")});
        let url = format!("{}/merge_requests/{number}/notes", api.repository_url);
        calls.push(api.build_call("POST", url, Some(body)));
    }
    calls
}

/// Builds the API request that creates or updates a GitHub check run. Check runs offer a re-run
/// button and a long description, but require a GitHub App.
fn build_check_run_call(api: &RepositoryApi<'_>, status: &CommitStatus<'_>) -> ApiCall {
    let CommitStatus { commit, name, verdict, text, page, known, .. } = *status;
    let (state, conclusion) = match verdict {
        CommitState::Held => ("queued", None),
        CommitState::Running => ("in_progress", None),
        CommitState::Succeeded if status.is_skipped => ("completed", Some("skipped")),
        CommitState::Succeeded => ("completed", Some("success")),
        CommitState::Failed => ("completed", Some("failure")),
        CommitState::Cancelled => ("completed", Some("cancelled")),
    };
    // GitHub rejects an empty title.
    let title = Some(title(text)).filter(|title| !title.is_empty()).unwrap_or(name);
    let output = json!({"title": truncate_text(title, 140), "summary": format_summary(text, status.details)});
    let mut body = json!({"name": truncate_text(name, 255), "status": state, "details_url": page, "output": output});
    if let Some(conclusion) = conclusion {
        body["conclusion"] = conclusion.into();
    }
    let all = format!("{}/check-runs", api.repository_url);
    if known.is_empty() {
        body["head_sha"] = commit.into();
        return api.build_call("POST", all, Some(body));
    }
    api.build_call("PATCH", format!("{all}/{known}"), Some(body))
}

/// Builds the API requests that add the failed tests of a failed run to the check run `status.known`.
/// They follow the request with the conclusion, which thus never depends on an annotation.
pub fn build_annotation_calls(api: &RepositoryApi<'_>, status: &CommitStatus<'_>) -> Vec<ApiCall> {
    let is_annotated = status.verdict == CommitState::Failed && !status.known.is_empty();
    let Some(details) = status.details.filter(|_| is_annotated) else { return Vec::new() };
    let build_call = |batch: &[Value]| {
        // GitHub replaces the other fields of the output, but appends annotations.
        let mut call = build_check_run_call(api, status);
        if let Some(body) = &mut call.body {
            body["output"]["annotations"] = batch.into();
        }
        call
    };
    let annotations = create_annotations(&details.failed_tests);
    annotations.chunks(ANNOTATIONS_PER_REQUEST).map(build_call).collect()
}

/// Returns the ID of a new check run from GitHub's response. `None` for commit statuses, which have
/// no ID.
pub fn parse_check_run_id(api: &RepositoryApi<'_>, answer: &str) -> Option<String> {
    let answer: Value = serde_json::from_str(answer).ok()?;
    Some(crate::json::text(&answer, "id")).filter(|id| api.is_app && !id.is_empty())
}

fn state_name(forge: Forge, status: &CommitStatus<'_>) -> &'static str {
    match (forge, status.verdict) {
        (Forge::GitLab | Forge::Gitea, _) if status.is_skipped => "skipped",
        (Forge::GitLab, CommitState::Held) => "pending",
        (Forge::GitLab, CommitState::Running) => "running",
        (Forge::GitLab, CommitState::Succeeded) => "success",
        (Forge::GitLab, CommitState::Failed) => "failed",
        (Forge::GitLab, CommitState::Cancelled) => "canceled",
        (Forge::Bitbucket | Forge::BitbucketServer, verdict) => match verdict {
            CommitState::Held | CommitState::Running => "INPROGRESS",
            CommitState::Succeeded => "SUCCESSFUL",
            CommitState::Failed => "FAILED",
            CommitState::Cancelled if forge == Forge::Bitbucket => "STOPPED",
            CommitState::Cancelled => "CANCELLED",
        },
        (_, CommitState::Held | CommitState::Running) => "pending",
        (_, CommitState::Succeeded) => "success",
        (_, CommitState::Failed) => "failure",
        (_, CommitState::Cancelled) => "error",
    }
}

/// Returns the first non-empty line of a description.
fn title(text: &str) -> &str {
    text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default()
}

/// Truncates a text to a number of characters.
pub(crate) fn truncate_text(text: &str, longest: usize) -> String {
    match text.chars().count() > longest {
        true => text.chars().take(longest - 1).chain(['…']).collect(),
        false => text.to_owned(),
    }
}

/// Returns the key of a commit status on Bitbucket. The maximum length is 40 characters, so longer
/// names are hashed.
fn bitbucket_key(name: &str) -> String {
    match name.len() > 40 {
        true => hash(name.as_bytes()),
        false => name.to_owned(),
    }
}
