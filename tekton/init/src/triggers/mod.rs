//! Creates the PipelineRun that starts a generated Pipeline for pushes, pull requests and schedules.
//!
//! A filter that cannot be translated exactly is omitted. This would start more runs, so it is a gap
//! that blocks all tasks of the Pipeline.

mod condition;
mod filter;
mod github;

pub use condition::Condition;
pub use filter::is_plain_name;
pub use github::translate_schedules;

use crate::detect::services::Service;
use crate::import::concurrency::Group;
use crate::import::yaml::{Node, Value};
use crate::pipeline::Pipeline;
use crate::project::Project;
use crate::render::{KEEP_FORMAT, SCHEMA_COMMENT, quote};
use crate::{Note, codes};

/// Maximum length of a condition in bytes. Tenon evaluates expressions of up to 4 KiB.
pub const MAX_CONDITION_BYTES: usize = 4_000;
/// The prefix that distinguishes tags from branches in the variable `target_branch`.
pub const TAG_PREFIX: &str = "refs/tags/";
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
#[derive(Clone, Debug, PartialEq)]
pub struct Trigger {
    event: &'static str,
    refs: Option<String>,
    paths: Option<String>,
}

impl Trigger {
    fn unfiltered(event: &'static str) -> Trigger {
        Trigger { event, refs: None, paths: None }
    }

    /// Returns the triggers for the conditions of pushed branches, pushed tags and pull requests.
    pub fn from_conditions(branch: Condition, tag: Condition, request: Condition) -> Vec<Trigger> {
        let is_tag = Condition::Cel(format!("target_branch.startsWith({TAG_PREFIX:?})"));
        let conditions = [(PUSH, is_tag.choose(tag, branch)), (PULL_REQUEST, request)];
        let triggers = conditions.into_iter().filter_map(|(event, condition)| match condition {
            Condition::Constant(starts) => starts.then(|| Trigger::unfiltered(event)),
            Condition::Cel(refs) => Some(Trigger { event, refs: Some(refs), paths: None }),
        });
        triggers.collect()
    }

    fn condition(&self) -> String {
        let filters = self.refs.iter().chain(&self.paths).map(String::as_str);
        [self.event].into_iter().chain(filters).collect::<Vec<_>>().join(" && ")
    }
}

/// How the Pipeline of a CI file starts.
#[derive(Clone, Debug, Default)]
pub struct Start {
    pub file: String,
    triggers: Vec<Trigger>,
    /// The lines of the annotation `tenon.dev/schedule`.
    schedules: Vec<String>,
    /// The value of the annotation `tenon.dev/checkout`.
    checkout: String,
    pub group: Option<Group>,
    pub notes: Vec<Note>,
    /// The filters that are omitted.
    pub gaps: Vec<Note>,
}

impl Start {
    /// Reads the settings of a CI file. For GitLab, the caller must set the triggers.
    pub fn new(project: &Project<'_>, file: &str, root: &Node) -> Start {
        let mut start = Start { file: file.to_owned(), ..Start::default() };
        start.checkout = describe_checkout(project, root, &mut start.notes);
        start.schedules = github::translate_schedules(root, &mut start.notes);
        if root.is_workflow() {
            let triggers = github::translate(root, &mut start);
            start.set_triggers(triggers, root.get("on").unwrap_or(root));
        }
        start
    }

    /// Sets the triggers, without the filters that make the condition too long. `node` defines them.
    pub fn set_triggers(&mut self, mut triggers: Vec<Trigger>, node: &Node) {
        let is_too_long = |triggers: &[Trigger]| combine(triggers).len() > MAX_CONDITION_BYTES;
        if is_too_long(&triggers) {
            triggers.iter_mut().for_each(|trigger| trigger.paths = None);
            let mut filters = "paths";
            if is_too_long(&triggers) {
                triggers.iter_mut().for_each(|trigger| trigger.refs = None);
                filters = "branches, tags and paths";
            }
            let message = format!(
                "the pipeline starts for all {filters}, because the filters are too long for one condition"
            );
            self.gaps.push(node.location.note(codes::INIT_EVENT, message));
        }
        self.triggers = triggers;
    }

    /// Returns a value that is larger if more of the ordinary changes start the Pipeline.
    pub fn breadth(&self) -> [bool; 3] {
        let has = |test: fn(&Trigger) -> bool| self.triggers.iter().any(test);
        [
            has(|trigger| trigger.event == PULL_REQUEST && trigger.paths.is_none()),
            has(|trigger| trigger.event == PULL_REQUEST),
            has(|trigger| trigger.event == PUSH),
        ]
    }
}

/// Returns the PipelineRun as YAML.
pub fn create_run(project: &Project<'_>, pipeline: &Pipeline) -> String {
    let Some(start) = &pipeline.start else {
        return render(
            &describe_condition(&combine(&default_triggers(project))),
            "source",
            pipeline,
        );
    };
    let condition = combine(&start.triggers);
    let mut annotations = String::new();
    if pipeline.is_idle() && !condition.is_empty() {
        annotations
            .push_str("    # No task is enabled. After you enable one, remove `false &&`.\n");
        annotations += &describe_condition(&format!("false && ({condition})"));
    } else if !condition.is_empty() {
        annotations = describe_condition(&condition);
    } else if start.schedules.is_empty() || pipeline.is_idle() {
        annotations = describe_condition("false");
    }
    if !start.schedules.is_empty() {
        let indent = if pipeline.is_idle() { "    # " } else { "    " };
        annotations.extend([indent, "tenon.dev/schedule: |\n"]);
        annotations.extend(start.schedules.iter().flat_map(|line| [indent, "  ", line, "\n"]));
    }
    for (name, value) in start.group.iter().flat_map(Group::annotations) {
        annotations += &format!("    {name}: {}\n", quote(value));
    }
    render(&annotations, &start.checkout, pipeline)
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
    render(&describe_condition(condition), "source", &service.pipeline)
}

/// Returns the triggers for pushes to the main branch, and for pull requests.
fn default_triggers(project: &Project<'_>) -> [Trigger; 2] {
    let refs = Some(format!("target_branch in {:?}", guess_main_branches(project)));
    [Trigger { event: PUSH, refs, paths: None }, Trigger::unfiltered(PULL_REQUEST)]
}

/// Returns the possible names of the repository's main branch.
pub fn guess_main_branches(project: &Project<'_>) -> Vec<String> {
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
fn describe_checkout(project: &Project<'_>, root: &Node, notes: &mut Vec<Note>) -> String {
    let is_gitlab = !root.is_workflow();
    let mut depth = if is_gitlab { GITLAB_DEPTH } else { 1 };
    let mut needs_lfs = is_gitlab;
    let mut has_submodules = false;
    let mut needs_history = false;
    let mut needs_shallow_clone = false;
    for node in descendants(root) {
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
    let merge = if github::needs_merge(root, notes) { ", merge: true" } else { "" };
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

/// Returns the lines of the annotation with a condition.
fn describe_condition(condition: &str) -> String {
    let condition = condition.replace('\n', "\n      ");
    format!("    pipelinesascode.tekton.dev/on-cel-expression: |\n      {condition}\n")
}

/// Returns a PipelineRun whose annotations begin with these lines.
fn render(annotations: &str, checkout: &str, pipeline: &Pipeline) -> String {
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
    for (name, value) in &pipeline.condition_params {
        params.push_str(if params.is_empty() { "  params:\n" } else { "" });
        params += &format!("  - name: {name}\n    value: |-\n      {value}\n");
    }
    let comment = if pipeline.name.is_none() && annotations.contains("on-cel-expression") {
        COMMENT
    } else {
        ""
    };
    let name = quote(pipeline.name.as_deref().unwrap_or("ci"));
    format!(
        r"{SCHEMA_COMMENT}
{comment}apiVersion: tekton.dev/v1
kind: PipelineRun
{KEEP_FORMAT}
metadata:
  name: {name}
  annotations:
{annotations}    # Tenon clones the commit into the workspace `source` before the first task starts.
    tenon.dev/checkout: {checkout}
{KEEP_FORMAT}
spec:
  pipelineRef: {{name: {name}}}
{params}  workspaces:
  - name: source
    volumeClaimTemplate:
      spec:
        accessModes: [ReadWriteOnce]
        resources: {{requests: {{storage: 1Gi}}}}
"
    )
}
