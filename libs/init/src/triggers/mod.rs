//! Creates the PipelineRun that starts the generated Pipeline for pushes, pull requests and schedules.
//!
//! All CI files become one Pipeline, so the run starts if any of the files would have started. A
//! filter that cannot be translated exactly is omitted. This starts more runs, but never fewer.

mod filter;
mod github;

use std::collections::BTreeSet;

pub use filter::is_plain_name;
pub use github::translate_schedules;

use crate::detect::services::Service;
use crate::import::yaml::{Node, Value};
use crate::import::{GITHUB_DIRECTORY, GITLAB_FILE};
use crate::pipeline::Pipeline;
use crate::project::Project;
use crate::render::quote;
use crate::{Note, Origin, codes};

/// Maximum length of the condition in bytes. Tenon evaluates expressions of up to 4 KiB.
const MAX_CONDITION_BYTES: usize = 4_000;
/// The number of commits that GitLab fetches by default.
const GITLAB_DEPTH: u32 = 20;
/// The explanation at the start of a file with only one run.
const COMMENT: &str = "#
# Starts the pipeline for pushes and pull requests, after `tenon repos add` has connected the
# repository. `tenon run` only uses this file with `--event push` or `--event pull_request`.
";
const PUSH: &str = "event == \"push\"";
const PULL_REQUEST: &str = "event == \"pull_request\"";

/// The param that contains all [`EVENT_PARAMS`] as lines `TRIGGER_NAME=VALUE`. A pipeline only
/// declares the others if it refers to them.
pub const VARIABLES_PARAM: &str = "trigger-variables";
/// The params through which imported tasks learn what has started the run, with their values in the
/// PipelineRun. A `cel:` placeholder is empty if the event lacks the value.
pub const EVENT_PARAMS: [(&str, &str); 6] = [
    ("trigger-event", "{{ event }}"),
    ("trigger-target-branch", "{{ cel: pac.target_branch }}"),
    ("trigger-source-branch", "{{ cel: pac.source_branch }}"),
    ("trigger-pull-request", "{{ cel: pac.pull_request_number }}"),
    ("trigger-commit", "{{ cel: pac.revision }}"),
    ("trigger-sender", "{{ cel: pac.sender }}"),
];

/// A kind of event with its filters. Each field is a CEL condition.
#[derive(Clone, PartialEq)]
struct Trigger {
    event: &'static str,
    refs: Option<String>,
    paths: Option<String>,
}

impl Trigger {
    fn unfiltered(event: &'static str) -> Trigger {
        Trigger { event, refs: None, paths: None }
    }

    fn condition(&self) -> String {
        let filters = self.refs.iter().chain(&self.paths).map(String::as_str);
        [self.event].into_iter().chain(filters).collect::<Vec<_>>().join(" && ")
    }
}

/// Returns the PipelineRun as YAML, and adds notes about the triggers that it omits or changes.
pub fn create_run(
    project: &Project<'_>,
    origin: Origin<'_>,
    pipeline: &Pipeline,
    notes: &mut Vec<Note>,
) -> String {
    let mut triggers = Vec::new();
    let mut roots = Vec::new();
    for file in find_ci_files(project, origin, pipeline) {
        match crate::import::read_ci_file(project, file) {
            Ok(root) => roots.push(root),
            Err(error) => {
                triggers.extend([PUSH, PULL_REQUEST].map(Trigger::unfiltered));
                notes.push(error);
            }
        }
    }
    let translated: Vec<Vec<Trigger>> = roots.iter().map(|root| translate(root, notes)).collect();
    triggers.extend(translated.iter().flatten().cloned());
    let schedules: Vec<Vec<String>> =
        roots.iter().map(|root| github::translate_schedules(root, notes)).collect();
    let all_schedules: BTreeSet<&String> = schedules.iter().flatten().collect();
    if triggers.is_empty() && all_schedules.is_empty() {
        triggers.extend(default_triggers(project));
    }
    for ((root, own), own_schedules) in roots.iter().zip(&translated).zip(&schedules) {
        let location = &root.get("on").unwrap_or(root).location;
        let is_covered = |other: &Trigger| {
            own.contains(other) || own.contains(&Trigger::unfiltered(other.event))
        };
        let has_all_schedules = all_schedules.iter().all(|line| own_schedules.contains(line));
        if !triggers.iter().all(is_covered) || !has_all_schedules {
            let message = "the jobs of this file now also run for other events, because all tasks share the condition in .tekton/triggers.yaml";
            notes.push(location.note(codes::INIT_EVENT, message));
        }
    }
    let mut condition = combine(&triggers);
    if condition.len() > MAX_CONDITION_BYTES {
        let unfiltered = triggers.iter().map(|trigger| Trigger::unfiltered(trigger.event));
        condition = combine(&unfiltered.collect::<Vec<_>>());
        let message = "the filters for branches, tags and paths are ignored, because they are too long for one condition";
        notes.extend(roots.first().map(|root| root.location.note(codes::INIT_EVENT, message)));
    }
    render(&condition, &all_schedules, &describe_checkout(project, &roots, notes), pipeline)
}

/// Returns the PipelineRun for one service of a monorepo as YAML.
pub fn create_service_run(project: &Project<'_>, service: &Service) -> String {
    let events = combine(&default_triggers(project));
    let is_outside = |directory: &String| format!("\n  !path.startsWith(\"{directory}/\")");
    let tests: Vec<String> = service.ignored.iter().map(is_outside).collect();
    let filtered =
        format!("({})\n&& files.all.exists(path,{})", events.replace('\n', " "), tests.join(" &&"));
    let is_filtered = !tests.is_empty() && filtered.len() <= MAX_CONDITION_BYTES;
    let condition = if is_filtered { &filtered } else { &events };
    render(condition, &BTreeSet::new(), "source", &service.pipeline)
}

/// Returns the triggers for pushes to the main branch, and for pull requests.
fn default_triggers(project: &Project<'_>) -> [Trigger; 2] {
    let refs = Some(format!("target_branch in {:?}", guess_main_branches(project)));
    [Trigger { event: PUSH, refs, paths: None }, Trigger::unfiltered(PULL_REQUEST)]
}

/// Returns the CI files from which the tasks were created. Files whose tasks are all disabled are
/// omitted, because their events would start runs that check nothing.
fn find_ci_files<'a>(
    project: &Project<'_>,
    origin: Origin<'a>,
    pipeline: &'a Pipeline,
) -> Vec<&'a str> {
    let enabled = pipeline.found.iter().filter(|task| task.enabled);
    let mut used: Vec<&str> = enabled.map(|task| task.file.as_str()).collect();
    used.retain(|file| file.ends_with(".yml") || file.ends_with(".yaml"));
    // The task that reports an omitted job must also run for the events of that job.
    let omitted = pipeline.gaps.iter().filter(|gap| gap.code == codes::INIT_JOB);
    used.extend(
        omitted.map(|gap| gap.file.as_str()).filter(|file| file.contains(GITHUB_DIRECTORY)),
    );
    used.sort_unstable();
    used.dedup();
    let is_workflow = |file: &&str| file.contains(GITHUB_DIRECTORY);
    match origin {
        Origin::BuildFiles => Vec::new(),
        // The jobs of a GitLab file can be in the files that it includes.
        Origin::CiFiles(files) => {
            let files = files.iter().map(String::as_str);
            files.filter(|file| !is_workflow(file) || used.contains(file)).collect()
        }
        Origin::Automatic if used.iter().all(is_workflow) => used,
        Origin::Automatic => Vec::from_iter(project.first(&[GITLAB_FILE])),
    }
}

/// Translates the triggers of one CI file.
fn translate(root: &Node, notes: &mut Vec<Note>) -> Vec<Trigger> {
    if root.is_workflow() {
        return github::translate(root, notes);
    }
    if let Some(rules) = root.get("workflow").and_then(|workflow| workflow.get("rules")) {
        let message = "`workflow:rules` do not select events: every push and merge request starts the pipeline, but no schedule or manual trigger";
        notes.push(rules.location.note(codes::INIT_EVENT, message));
    }
    [PUSH, PULL_REQUEST].map(Trigger::unfiltered).to_vec()
}

/// Returns the possible names of the repository's main branch.
fn guess_main_branches(project: &Project<'_>) -> Vec<String> {
    let read_branch = |file: &str, prefix: &str| {
        let text = project.text(file);
        let name = text.trim().strip_prefix(prefix)?;
        filter::is_plain_name(name).then(|| name.to_owned())
    };
    if let Some(name) = read_branch(".git/refs/remotes/origin/HEAD", "ref: refs/remotes/origin/") {
        return vec![name];
    }
    let mut names = vec!["main".to_owned(), "master".to_owned()];
    let packed = project.text(".git/packed-refs");
    let exists = |name: &String| {
        packed.contains(&format!(" refs/heads/{name}\n"))
            || !project.text(&format!(".git/refs/heads/{name}")).is_empty()
    };
    if !names.iter().any(exists) {
        let current = read_branch(".git/HEAD", "ref: refs/heads/");
        names.extend(current.filter(|name| name != "main" && name != "master"));
    }
    names
}

/// Returns all mappings, lists and scalars of a tree, in the order of the file.
fn descendants(root: &Node) -> Vec<&Node> {
    let mut nodes = Vec::new();
    let mut pending = vec![root];
    while let Some(node) = pending.pop() {
        nodes.push(node);
        match &node.value {
            Value::List(items) => pending.extend(items.iter().rev()),
            _ => pending.extend(node.entries().iter().rev().map(|(_, child)| child)),
        }
    }
    nodes
}

/// Returns the value of the annotation `tenon.dev/checkout`. The checkout has as much history, and
/// as many submodules, as any job needs.
fn describe_checkout(project: &Project<'_>, roots: &[Node], notes: &mut Vec<Note>) -> String {
    if roots.is_empty() {
        return "source".to_owned();
    }
    let is_gitlab = !roots.iter().all(Node::is_workflow);
    let mut depth = if is_gitlab { GITLAB_DEPTH } else { 1 };
    let mut needs_lfs = is_gitlab;
    let mut has_submodules = false;
    let mut needs_history = false;
    let mut needs_shallow_clone = false;
    for node in roots.iter().flat_map(descendants) {
        if let Some(text) = node.text_of("fetch-depth").or(node.text_of("GIT_DEPTH")) {
            // The depth 0 selects the whole history.
            let needed: u32 = text.parse().unwrap_or(0);
            depth = if needed == 0 || depth == 0 { 0 } else { depth.max(needed) };
        }
        let is_enabled = |key: &str| node.text_of(key).is_some_and(|value| value != "false");
        if is_enabled("fetch-tags") {
            depth = 0;
        }
        let runs = |command: &str| node.text().is_some_and(|text| text.contains(command));
        let fetches_history = runs("git fetch") || runs("git pull");
        let fetches_submodules = runs("git submodule update");
        has_submodules |= fetches_submodules;
        // Git rejects `--unshallow` in a complete repository.
        needs_shallow_clone |= runs("--unshallow");
        needs_history |= fetches_history;
        if fetches_history {
            let message = "steps have no Git credentials, so fetching from a private repository fails; remove the command, because `depth: 0` in .tekton/triggers.yaml provides all branches and tags";
            notes.push(node.location.note(codes::INIT_COMMAND, message));
        }
        // Steps have no credentials with which they could fetch these files.
        needs_lfs |= is_enabled("lfs") || node.text().is_some_and(|text| text.contains("git lfs"));
        let submodules = node.text_of("submodules").or(node.text_of("GIT_SUBMODULE_STRATEGY"));
        has_submodules |= submodules.is_some_and(|value| !["false", "none"].contains(&value));
    }
    if needs_history && !needs_shallow_clone {
        depth = 0;
    }
    let omits_lfs = !needs_lfs && project.text(".gitattributes").contains("filter=lfs");
    let lfs = if omits_lfs { ", lfs: false" } else { "" };
    let merge = if github::needs_merge(roots, notes) { ", merge: true" } else { "" };
    format!("\"{{workspace: source, depth: {depth}, submodules: {has_submodules}{lfs}{merge}}}\"")
}

/// Returns a condition that is true if any trigger matches, with one line for each.
fn combine(triggers: &[Trigger]) -> String {
    let mut conditions: Vec<String> = Vec::new();
    for trigger in triggers {
        let unfiltered = Trigger::unfiltered(trigger.event);
        let widest = if triggers.contains(&unfiltered) { &unfiltered } else { trigger };
        if !conditions.contains(&widest.condition()) {
            conditions.push(widest.condition());
        }
    }
    conditions.join("\n|| ")
}

fn render(
    condition: &str,
    schedules: &BTreeSet<&String>,
    checkout: &str,
    pipeline: &Pipeline,
) -> String {
    let mut triggers = String::new();
    if !condition.is_empty() {
        let condition = condition.replace('\n', "\n      ");
        triggers =
            format!("    pipelinesascode.tekton.dev/on-cel-expression: |\n      {condition}\n");
    }
    if !schedules.is_empty() {
        triggers.push_str("    tenon.dev/schedule: |\n");
        triggers.extend(schedules.iter().flat_map(|line| ["      ", line.as_str(), "\n"]));
    }
    let declared = pipeline.params();
    let mut params = String::new();
    if declared.contains(VARIABLES_PARAM) {
        params = format!("  params:\n  - name: {VARIABLES_PARAM}\n    value: |\n");
        for (name, value) in EVENT_PARAMS {
            let variable = crate::shell::to_variable_name(name).to_ascii_uppercase();
            params.extend(["      ", &variable, "=", value, "\n"]);
        }
    }
    for (name, value) in EVENT_PARAMS.iter().filter(|(name, _)| declared.contains(name)) {
        params.push_str(if params.is_empty() { "  params:\n" } else { "" });
        params.extend(["  - {name: ", *name, ", value: \"", *value, "\"}\n"]);
    }
    let comment = if pipeline.name.is_none() && !condition.is_empty() { COMMENT } else { "" };
    let name = quote(pipeline.name.as_deref().unwrap_or("ci"));
    format!(
        r#"# yaml-language-server: $schema=.schema.json
{comment}apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: {name}
  annotations:
{triggers}    # Tenon clones the commit into the workspace `source` before the first task starts.
    tenon.dev/checkout: {checkout}
spec:
  pipelineRef: {{name: {name}}}
{params}  workspaces:
  - name: source
    volumeClaimTemplate:
      spec:
        accessModes: [ReadWriteOnce]
        resources: {{requests: {{storage: 1Gi}}}}
"#
    )
}
