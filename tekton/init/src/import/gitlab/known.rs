//! The keys and predefined variables of GitLab CI that are translated exactly, or that cannot affect
//! the result of a job. Everything that is not listed here is a gap.

use super::rules::Decision;
use crate::import::predefined::{BRANCH, COMMIT, Predefined};
use crate::import::script::PROJECT_DIRECTORY;
use crate::import::yaml::Node;
use crate::repository::Repository;
use crate::{Note, codes};

const JOB_KEYS: &str = "after_script allow_failure artifacts before_script cache coverage \
    dependencies environment except extends image inherit interruptible manual_confirmation needs \
    only pages parallel publish release resource_group retry rules script services stage start_in \
    tags timeout variables when";
/// The keys of a job that contain one or more mappings, with the known keys of these mappings.
const NESTED_KEYS: [(&str, &str); 10] = [
    ("allow_failure", "exit_codes"),
    ("artifacts", "paths exclude when name expire_in expose_as public access reports"),
    ("cache", "key paths policy when untracked unprotect fallback_keys"),
    ("except", "refs variables changes"),
    ("image", "name entrypoint pull_policy"),
    ("needs", "job artifacts optional"),
    ("only", "refs variables changes"),
    ("parallel", "matrix"),
    ("rules", "if changes exists when allow_failure variables start_in interruptible"),
    ("services", "name alias entrypoint command variables pull_policy"),
];
/// Parts of runner tags that select other hardware or systems than an ordinary Linux machine.
const SPECIAL_MACHINES: [&str; 8] =
    ["aarch64", "arm64", "armv", "bsd", "gpu", "ppc64", "riscv", "s390"];
/// Variables that change how the runner works, with the values that are translated.
const RUNNER_SETTINGS: [(&str, &[&str]); 6] = [
    ("AFTER_SCRIPT_IGNORE_ERRORS", &["true"]),
    ("FF_ENABLE_BASH_EXIT_CODE_CHECK", &["false", "0"]),
    ("GIT_CHECKOUT", &["true"]),
    ("GIT_CLONE_PATH", &[]),
    ("GIT_STRATEGY", &["clone", "fetch", "none", "empty"]),
    ("GIT_SUBMODULE_STRATEGY", &["none", "normal", "recursive"]),
];
/// The variables that differ between real events, but whose values a task does not receive.
pub const UNKNOWN_VALUES: [&str; 5] = [
    "CI_COMMIT_REF_PROTECTED",
    "CI_COMMIT_TAG_MESSAGE",
    "CI_MERGE_REQUEST_LABELS",
    "CI_OPEN_MERGE_REQUESTS",
    "CI_PIPELINE_IID",
];

/// Returns the gaps for the unknown keys and settings of a job.
pub fn find_gaps(job: &Node, root: &Node) -> Vec<Note> {
    let mut gaps = job.unknown_keys(JOB_KEYS);
    for (key, known) in NESTED_KEYS {
        gaps.extend(job.items_of(key).into_iter().flat_map(|node| node.unknown_keys(known)));
    }
    if let Some(image) = job.get("image")
        && image.texts_of("entrypoint").iter().any(|word| !is_neutral_entrypoint(word))
    {
        gaps.push(image.location.note(codes::INIT_FIELD, "`entrypoint` is not translated"));
    }
    for node in job.items_of("tags") {
        let tag = node.text().unwrap_or_default().to_ascii_lowercase();
        if SPECIAL_MACHINES.iter().any(|word| tag.contains(word)) {
            let message = format!("the task does not select a machine like the runner `{tag}`");
            gaps.push(node.location.note(codes::INIT_FIELD, message));
        }
    }
    for (name, translated) in RUNNER_SETTINGS {
        let node = [job, root].into_iter().find_map(|owner| owner.get("variables")?.get(name));
        if let Some(node) =
            node.filter(|node| !translated.contains(&node.text().unwrap_or_default()))
        {
            gaps.push(node.location.note(codes::INIT_VARIABLE, format!("{name} has no effect")));
        }
    }
    gaps.extend(find_input_gap(job));
    gaps
}

/// Returns a gap if a value in this tree uses the inputs of the file.
pub fn find_input_gap(node: &Node) -> Option<Note> {
    let location = &node.find_text("$[[")?.location;
    Some(location.note(codes::INIT_EXPRESSION, "`$[[ … ]]` is not replaced"))
}

/// Returns whether a word belongs to an entrypoint that only starts the job's shell.
fn is_neutral_entrypoint(word: &str) -> bool {
    ["", "-c", "env", "sh", "bash"].contains(&word.rsplit('/').next().unwrap_or_default())
}

/// Returns the predefined variables of a merge request pipeline or a branch pipeline.
pub fn predefined_variables(is_merge_request: bool) -> Predefined {
    let mut values = vec![
        ("GITLAB_CI", "true"),
        ("CI_SERVER", "yes"),
        ("CI_PROJECT_DIR", PROJECT_DIRECTORY),
        ("CI_BUILDS_DIR", "/workspace"),
        ("CI_PIPELINE_ID", "1"),
        ("CI_PIPELINE_IID", "1"),
        ("CI_JOB_ID", "1"),
        ("CI_COMMIT_SHA", COMMIT),
        ("CI_COMMIT_SHORT_SHA", "$(git rev-parse --short=8 HEAD 2>/dev/null || echo unknown)"),
        ("CI_COMMIT_REF_NAME", BRANCH),
        ("CI_COMMIT_REF_SLUG", BRANCH),
        ("CI_COMMIT_REF_PROTECTED", "false"),
    ];
    let mut unset = vec![
        "CI_COMMIT_TAG",
        "CI_COMMIT_TAG_MESSAGE",
        "CI_DEBUG_TRACE",
        "CI_DEPLOY_FREEZE",
        "CI_EXTERNAL_PULL_REQUEST_",
        "CI_MERGE_REQUEST_LABELS",
        "CI_NODE_INDEX",
        "CI_PIPELINE_TRIGGERED",
        // GitLab only sets these variables if the project has a container registry.
        "CI_REGISTRY",
        "CI_REGISTRY_IMAGE",
    ];
    if is_merge_request {
        values.extend([
            ("CI_PIPELINE_SOURCE", "merge_request_event"),
            ("CI_MERGE_REQUEST_ID", "1"),
            ("CI_MERGE_REQUEST_IID", "1"),
            ("CI_MERGE_REQUEST_EVENT_TYPE", "detached"),
            ("CI_MERGE_REQUEST_SOURCE_BRANCH_NAME", BRANCH),
        ]);
        unset.push("CI_COMMIT_BRANCH");
    } else {
        values.extend([("CI_PIPELINE_SOURCE", "push"), ("CI_COMMIT_BRANCH", BRANCH)]);
        unset.extend(["CI_MERGE_REQUEST_", "CI_OPEN_MERGE_REQUESTS"]);
    }
    let values = values.into_iter().map(|(name, value)| (name, value.to_owned())).collect();
    Predefined { prefixes: &["CI_", "GITLAB_"], values, unset, event_reader: None }
}

/// Returns the predefined variables for the script of a job. They follow the real event, so those
/// that a task does not receive are unknown.
pub fn script_variables(decision: &Decision<'_>, repository: &Repository) -> Predefined {
    let mut variables = predefined_variables(decision.scenario.is_merge_request);
    variables.values.retain(|(name, _)| !UNKNOWN_VALUES.contains(name));
    variables.unset.retain(|name| !UNKNOWN_VALUES.contains(name));
    let default_branch = repository.default_branch.as_deref();
    // Rules do not see these values, because the name of a fork must not turn off the checks.
    let known = [
        ("CI_PROJECT_PATH", repository.path.as_deref()),
        ("CI_PROJECT_NAMESPACE", repository.owner()),
        ("CI_PROJECT_NAME", repository.name()),
        ("CI_DEFAULT_BRANCH", default_branch),
    ];
    variables
        .values
        .extend(known.into_iter().filter_map(|(name, value)| Some((name, value?.to_owned()))));
    let mut call = "read_gitlab_event branch";
    if decision.is_for_merge_requests {
        call = "read_gitlab_event merge-request";
        variables.unset.retain(|name| *name != "CI_MERGE_REQUEST_");
        let all = predefined_variables(true).values.into_iter().map(|(name, _)| name);
        variables.unset.extend(all.filter(|name| name.starts_with("CI_MERGE_REQUEST_")));
    }
    variables.event_reader = Some(call);
    variables
}
