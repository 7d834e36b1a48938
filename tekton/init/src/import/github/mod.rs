//! Translates the jobs of a GitHub Actions workflow.
//!
//! Each combination of a matrix is translated separately. Expressions follow the event that starts
//! the run. Without one, a pull request or a push to a feature branch is assumed. This assumed event
//! also decides which jobs are enabled.

mod actions;
mod allowed_hosts;
mod artifacts;
mod caches;
mod calls;
mod concurrency;
mod conditions;
mod context;
mod expression;
mod installers;
mod known;
mod lookup;
mod matrix;
mod sections;
mod services;
mod setup;
mod shells;
mod steps;
mod substitution;
mod transfer;
mod value;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

use super::caches::Transfers;
use super::jobs::{
    Disabled, Job, Variant, check_job_count, find_other_system, sort_by_dependencies,
};
use super::limits::charge_job;
use super::services::add_host_names;
use super::yaml::Node;
use crate::deployment::is_deployment_name;
use crate::project::Project;
use crate::{Note, codes};
pub use calls::inline_calls;
use calls::is_called_by;
pub use concurrency::translate as find_group;
use context::{ANY_BRANCH, Event, JobContext, Status, Target};
use value::to_text;

/// Maximum number of branches for which a condition is evaluated separately.
const MAX_NAMED_BRANCHES: usize = 10;

/// The reason for omitting a called job for a combination of its caller's matrix.
const FALSE_CONDITION: &str = "its condition is false";

struct Workflow<'a> {
    project: &'a Project<'a>,
    root: &'a Node,
    /// The event that is assumed if no push or pull request has started the run.
    event: Event<'a>,
    /// The pushes, pull requests and schedules that start the workflow.
    real_events: Vec<Event<'a>>,
    /// The jobs that other jobs need.
    needed: BTreeSet<&'a str>,
    /// The jobs that GitHub skips for `event`, among those that have been translated so far.
    skipped: BTreeSet<String>,
    /// The jobs that are skipped or wait for a skipped job, even indirectly. GitHub skips all jobs
    /// that need them, unless their conditions call a function such as `always()`.
    after_skip: BTreeSet<String>,
    /// The jobs that some runs skip, because of their own conditions or those of the jobs they need.
    conditional: BTreeSet<String>,
    /// The jobs of which it is unknown whether GitHub runs them for an ordinary change.
    undecided: BTreeSet<String>,
    /// The jobs whose outputs may be wrong, because they depend on something that is not translated.
    incomplete: BTreeSet<String>,
    /// The lowercase names of the translated outputs of each job that has a task.
    outputs: BTreeMap<String, BTreeSet<String>>,
    cache_transfers: Transfers,
    /// True if a job downloads artifacts.
    has_downloads: bool,
    /// True if the workflow may set `BASH_ENV`, which only affects steps that start their own shell.
    sets_startup_file: bool,
}

impl Workflow<'_> {
    /// Returns the reason why a job or step with a false condition does not run.
    fn false_condition_reason(&self) -> String {
        match self.event.name {
            "pull_request" => "its condition is false for a pull request".to_owned(),
            "push" => "its condition is false for a push to a feature branch".to_owned(),
            other => format!("its condition is false for the event {other}"),
        }
    }

    /// Returns the combined result of the jobs for which a job waits.
    fn needs_status(&self, id: &str, job: &Node) -> Status {
        let mut needs = job.texts_of("needs").into_iter();
        let has_skipped =
            needs.any(|need| self.after_skip.contains(need) && !is_called_by(need, id));
        if has_skipped { Status::Skipped } else { Status::Success }
    }

    fn default_branch(&self) -> Option<&str> {
        self.project.repository().default_branch.as_deref()
    }

    fn is_needed(&self, id: &str) -> bool {
        self.needed.contains(id)
    }
}

/// Translates a GitHub Actions workflow into jobs, in dependency order. A workflow that is not
/// triggered by branch pushes or pull requests yields no jobs, unless the user selected it
/// explicitly.
pub fn translate(
    project: &Project<'_>,
    root: &Node,
    is_selected: bool,
    notes: &mut Vec<Note>,
) -> Result<Vec<Job>, Note> {
    let nodes = root.entries_of("jobs");
    if nodes.is_empty() {
        return Err(root
            .location
            .note(codes::INIT_INVALID_FILE, "the workflow has no mapping `jobs`"));
    }
    check_job_count(nodes.len(), &root.location)?;
    let mut events = root.texts_of("on");
    events.extend(root.entries_of("on").iter().map(|(name, _)| name.as_str()));
    let check_event =
        ["pull_request", "push"].into_iter().find(|event| checks_changes(root, event, &events));
    if check_event.is_none() && !is_selected {
        let location = &root.get("on").unwrap_or(root).location;
        if events.contains(&"pull_request_target")
            && nodes.iter().any(|(_, job)| known::uses_action(job, "actions/checkout"))
        {
            let message = "the workflow is not imported, although it may check pull requests through `pull_request_target`; select it with --from";
            return Err(location.note(codes::INIT_TRIGGER, message));
        }
        let is_check = |job: &Node| {
            known::PULL_REQUEST_CHECKS.iter().any(|action| known::uses_action(job, action))
        };
        if nodes.iter().any(|(_, job)| is_check(job)) && !events.contains(&"workflow_call") {
            let message = "the workflow is not imported, although it checks the labels or the title of pull requests";
            return Err(location.note(codes::INIT_TRIGGER, message));
        }
        let message = if events.contains(&"workflow_call") {
            "the workflow is only imported where another workflow calls it"
        } else {
            "the workflow is not imported, because pushes to branches and pull requests do not start it; select it with --from"
        };
        notes.push(location.note(codes::INIT_TRIGGER, message));
        return Ok(Vec::new());
    }
    let event = check_event.or(events.first().copied()).unwrap_or("push");
    let mut workflow = Workflow {
        project,
        root,
        event: if is_only_scheduled(root) {
            Event::of_schedule(project)
        } else {
            Event::on_feature_branch(event)
        },
        real_events: real_events(project, root, &events),
        needed: nodes.iter().flat_map(|(_, node)| node.texts_of("needs")).collect(),
        skipped: BTreeSet::new(),
        after_skip: BTreeSet::new(),
        conditional: BTreeSet::new(),
        undecided: BTreeSet::new(),
        incomplete: BTreeSet::new(),
        outputs: BTreeMap::new(),
        cache_transfers: caches::find_transfers(nodes, &project.budget),
        sets_startup_file: root.mentions("BASH_ENV"),
        has_downloads: (nodes.iter())
            .any(|(_, node)| known::uses_action(node, "actions/download-artifact")),
    };
    let jobs = nodes.iter().map(|(id, node)| Job {
        id: id.clone(),
        location: node.location.clone(),
        needs: node.texts_of("needs").into_iter().map(str::to_owned).collect(),
        ..Job::default()
    });
    let mut jobs = sort_by_dependencies(jobs.collect(), &root.location, &project.budget)?;
    for job in jobs.iter_mut().take_while(|_| !project.budget.is_exceeded()) {
        if let Some((id, node)) = nodes.iter().find(|(id, _)| *id == job.id) {
            translate_job(&mut workflow, job, (id, node), notes);
        }
    }
    Ok(jobs)
}

/// Translates a job, and records what later jobs can know about it.
fn translate_job(
    workflow: &mut Workflow<'_>,
    job: &mut Job,
    (id, node): (&str, &Node),
    notes: &mut Vec<Note>,
) {
    let deployment = deployment_reason(workflow, id, node);
    let is_deployment = deployment.is_some();
    conditions::disable_if_false(workflow, job, node, is_deployment);
    let is_skipped = job.disabled.is_some();
    let reads_wrong_outputs = job.needs.iter().any(|need| workflow.incomplete.contains(need))
        && node.mentions(".outputs");
    if is_skipped {
        workflow.skipped.insert(id.to_owned());
    } else {
        let needs = std::mem::take(&mut job.needs).into_iter();
        (job.after, job.needs) =
            needs.partition(|need| workflow.skipped.contains(need) || is_called_by(need, id));
        job.disabled = deployment;
        if job.disabled.is_none() && conditions::disable_if_unknown(workflow, job, node) {
            workflow.undecided.insert(id.to_owned());
        }
    }
    if is_skipped || workflow.needs_status(id, node) == Status::Skipped {
        workflow.after_skip.insert(id.to_owned());
    }
    job.group = find_group(workflow.project, workflow.root, node, id);
    let limit = node.get("strategy").and_then(|strategy| strategy.text_of("max-parallel"));
    // A limit that is only known on GitHub is at least 1.
    job.max_parallel = limit.map(|text| text.parse().unwrap_or(1));
    let outputs = add_variants(workflow, job, (id, node), is_deployment, notes);
    workflow.outputs.extend(outputs.map(|names| (id.to_owned(), names)));
    if job.disabled.is_none() && !workflow.is_needed(id) {
        job.disabled = find_missing_docker(job, node);
    }
    if !is_skipped && (workflow.is_needed(id) || !job.variants.is_empty()) {
        conditions::add_guard(workflow, job, node, notes);
    }
    let follows_skips = !is_skipped && !job.runs_after_skip;
    let is_conditional = job.guard.is_some()
        || follows_skips && job.needs.iter().any(|need| workflow.conditional.contains(need));
    workflow.conditional.extend(is_conditional.then(|| id.to_owned()));
    let is_incomplete = job.is_incomplete() || reads_wrong_outputs || is_deployment && !is_skipped;
    workflow.incomplete.extend(is_incomplete.then(|| id.to_owned()));
}

/// Disables a job that does nothing but call Docker, because it would fail even after the user has
/// accepted the gap.
fn find_missing_docker(job: &Job, node: &Node) -> Option<Disabled> {
    let mut gaps = job.variants.iter().flat_map(|variant| &variant.task.gaps);
    let gap = gaps.find(|gap| gap.code == codes::INIT_DOCKER)?;
    let mut scripts = node.items_of("steps").into_iter().filter_map(|step| step.text_of("run"));
    let only_docker = scripts.all(|script| script.trim_start().starts_with("docker"));
    only_docker.then(|| Disabled::Uncertain(gap.message.clone()))
}

/// Returns whether `event` triggers the workflow for ordinary code changes, rather than only for
/// tags or closed pull requests.
fn checks_changes(root: &Node, event: &str, events: &[&str]) -> bool {
    let Some(filter) = root.get("on").and_then(|on| on.get(event)) else {
        return events.contains(&event);
    };
    let types = filter.texts_of("types");
    let has_branches = filter.has("branches") || filter.has("branches-ignore");
    let is_for_commits =
        types.is_empty() || types.contains(&"synchronize") || types.contains(&"opened");
    (has_branches || !filter.has("tags")) && is_for_commits
}

/// Returns whether a workflow has a schedule, and no push or pull request starts it.
pub fn is_only_scheduled(root: &Node) -> bool {
    let has = |event: &str| root.get("on").is_some_and(|on| on.has(event));
    has("schedule") && !["push", "pull_request", "pull_request_target"].into_iter().any(has)
}

/// Returns the pushes, pull requests and schedules that start a workflow with these triggers.
fn real_events<'a>(project: &'a Project<'a>, root: &'a Node, triggers: &[&str]) -> Vec<Event<'a>> {
    let filter = root.get("on").and_then(|on| on.get("push"));
    let mut branches = filter.map(|filter| filter.texts_of("branches")).unwrap_or_default();
    if !(1..=MAX_NAMED_BRANCHES).contains(&branches.len())
        || branches.iter().any(|name| name.contains(['*', '?', '+', '[', '!', '\\']))
        || filter.is_some_and(|filter| filter.has("tags") || filter.has("tags-ignore"))
    {
        branches = vec![ANY_BRANCH];
    }
    let mut events: Vec<Event<'a>> =
        branches.into_iter().map(|branch| Event { name: "push", branch }).collect();
    events.push(Event { name: "pull_request", branch: ANY_BRANCH });
    events.push(Event::of_schedule(project));
    events.retain(|event| triggers.contains(&event.name));
    events
}

/// Translates a job for each combination of its matrix. Returns the names of the outputs that all
/// of its tasks provide, or `None` if it has no task.
fn add_variants(
    workflow: &Workflow<'_>,
    job: &mut Job,
    (id, node): (&str, &Node),
    is_deployment: bool,
    notes: &mut Vec<Note>,
) -> Option<BTreeSet<String>> {
    let omit = |reason: &str| {
        node.location.note(codes::INIT_JOB, format!("job {id} is omitted, because {reason}"))
    };
    let has_checks = node.items_of("steps").into_iter().any(|step| {
        let is_from_github = known::action_of(step).is_some_and(|(name, _)| {
            name.starts_with("actions/") || name.starts_with("github/codeql-action/")
        });
        !is_from_github && !known::is_without_effect(step) && !allowed_hosts::is_used_by(step)
    });
    // CodeQL reports its findings to GitHub, instead of failing the job.
    if known::uses_action(node, "github/codeql-action/init") && !has_checks {
        notes.push(omit("it runs CodeQL"));
        return None;
    }
    let budget = &workflow.project.budget;
    let matrix = node.get("strategy").and_then(|strategy| strategy.get("matrix"));
    let combinations = match (node.text_of("uses"), matrix) {
        (Some(other), _) => Err(format!("it calls the workflow {other}")),
        (None, Some(matrix)) => matrix::combinations(matrix, budget),
        _ if node.text_of("strategy").is_some() => Err("its strategy is computed".to_owned()),
        (None, None) => Ok(vec![matrix::Combination::new()]),
    };
    let combinations = match combinations {
        Ok(combinations) => combinations,
        Err(reason) => {
            let note = omit(&reason);
            job.omit(reason, note, notes);
            return None;
        }
    };
    let mut reasons = Vec::new();
    let mut outputs: Vec<&(String, Node)> = node.entries_of("outputs").iter().collect();
    let shared = ["env", "defaults"].map(|key| workflow.root.get(key).map_or(0, Node::size));
    let size = id.len() + node.size() - matrix.map_or(0, Node::size) + shared.iter().sum::<usize>();
    let searched = workflow.root.entries().iter().filter(|(key, _)| key != "jobs");
    let searched: usize = searched.map(|(key, node)| key.len() + node.size()).sum();
    for (index, combination) in combinations.iter().enumerate() {
        let charged =
            charge_job(size, budget).and_then(|()| budget.charge_operations(8 * searched));
        if charged.and_then(|()| budget.charge(combination)).is_err() {
            break;
        }
        let values = combination.values().filter(|value| !value.is_object()).map(to_text).collect();
        let mut context = JobContext::new(workflow, id, node, Json::Object(combination.clone()));
        context.instances = combinations.len();
        context.script.instance = index;
        match translate_combination(&mut context, is_deployment) {
            Ok(()) => {
                outputs.retain(|(_, value)| {
                    workflow.is_needed(id) && context.word(value.text().unwrap_or_default()).is_ok()
                });
                let source = (workflow.project, workflow.root);
                let (task, params) = context.script.into_task(source, (id, node), notes);
                job.variants.push(Variant { values, params, task });
                notes.extend(context.notes);
            }
            Err(reason) if reason == steps::NO_COMMANDS => {
                if !context.script.task.may_fail {
                    job.gaps.append(&mut context.script.task.gaps);
                }
                notes.append(&mut context.script.task.gaps);
                notes.extend(context.notes);
                reasons.push(reason);
            }
            Err(reason) => reasons.push(reason),
        }
    }
    reasons.sort();
    for same in reasons.chunk_by(String::eq) {
        let (reason, count, total) = (&same[0], same.len(), combinations.len());
        let message =
            format!("job {id} is omitted for {count} of {total} combinations, because {reason}");
        let note = match matrix.filter(|_| count < total) {
            Some(matrix) => matrix.location.note(codes::INIT_MATRIX, message),
            None => omit(reason),
        };
        if reason == FALSE_CONDITION {
            notes.push(note);
        } else if reason != steps::NO_COMMANDS {
            job.omit(reason.clone(), note, notes);
        } else if node.has("steps") {
            // The steps of a job without commands have their own gaps.
            job.omissions.extend((!job.gaps.is_empty()).then(|| reason.clone()));
            notes.push(note);
        }
    }
    let names = outputs.into_iter().map(|(name, _)| name.to_ascii_lowercase());
    (!job.variants.is_empty()).then(|| names.collect())
}

/// Returns why the whole job is considered a deployment, or `None` if it is not one.
fn deployment_reason(workflow: &Workflow<'_>, id: &str, job: &Node) -> Option<Disabled> {
    let file = job.location.file.rsplit('/').next().unwrap_or_default();
    let names = [id, job.text_of("name").unwrap_or_default()];
    let is_workflow_name = [file, workflow.root.text_of("name").unwrap_or_default()]
        .into_iter()
        .any(is_deployment_name);
    let permissions = job.get("permissions").or(workflow.root.get("permissions"));
    let may_publish = |name: &&str| permissions.and_then(|all| all.text_of(name)) == Some("write");
    let is_check =
        ["test", "lint", "check"].iter().any(|word| id.to_ascii_lowercase().contains(word));
    let event = workflow.event.name;
    if job.has("environment") {
        Some(Disabled::deployment(id, job, "it deploys to an environment"))
    } else if names.into_iter().any(is_deployment_name) {
        Some(Disabled::deployment(id, job, "its name suggests that it deploys or publishes"))
    } else if is_check || event == "pull_request" {
        None
    } else if is_workflow_name {
        let reason = "the name of its workflow suggests that it deploys or publishes";
        Some(Disabled::Uncertain(reason.to_owned()))
    } else if !["push", "schedule", "workflow_call"].contains(&event)
        || !checks_changes(workflow.root, event, &[event])
    {
        Some(Disabled::Skipped("its workflow does not run for ordinary changes".to_owned()))
    } else {
        let name = ["packages", "pages", "deployments", "id-token", "contents"]
            .into_iter()
            .find(may_publish)?;
        let reason = format!("its permission `{name}: write` suggests that it publishes");
        Some(Disabled::Uncertain(reason))
    }
}

/// Translates a job for one matrix combination, writing the script into `context`. The error is the
/// reason why it cannot be translated.
fn translate_combination(context: &mut JobContext<'_>, is_deployment: bool) -> Result<(), String> {
    let (root, job) = (context.workflow.root, context.job);
    let assumed = context.workflow.event;
    if let Some(text) = job.text_of("if").filter(|text| text.contains("matrix"))
        && !context.may_hold(text)
        && context.condition_for(assumed, text, Status::Skipped).truth() == Some(false)
    {
        return Err(FALSE_CONDITION.to_owned());
    }
    check_runner(context)?;
    context.check_keys(Some(root), known::WORKFLOW_KEYS);
    context.check_keys(Some(job), known::JOB_KEYS);
    context.check_keys(job.get("strategy"), known::STRATEGY_KEYS);
    for defaults in [root, job].into_iter().filter_map(|owner| owner.get("defaults")) {
        context.check_keys(Some(defaults), known::DEFAULTS_KEYS);
        context.check_keys(defaults.get("run"), known::RUN_DEFAULTS_KEYS);
    }
    let container = job.get("container");
    if let Some(image) = container.and_then(|node| node.text().or(node.text_of("image"))) {
        let image = context.expand(image, Target::Constant).map_err(|error| error.reason())?;
        context.script.own_image = Some(image).filter(|image| !image.is_empty());
    }
    context.check_keys(container, known::CONTAINER_KEYS);
    context.script.predefined = context.predefined_variables();
    let names = ["event_name", "EVENT_NAME", "github.ref", "GITHUB_REF"];
    if let Some(on) = root.get("on").filter(|on| on.mentions("pull_request_target"))
        && names.iter().any(|name| job.mentions(name))
    {
        let message = "the job reads the event or the ref, which differ for `pull_request_target`";
        context.gap(on, codes::INIT_EVENT, message);
    }
    context.define_job_env(container);
    if let Some(node) = job.get("services").filter(|node| node.text().is_some()) {
        context.gap(node, codes::INIT_SERVICE, "`services` is ignored, because it is computed");
    }
    let services = job.entries_of("services");
    for (name, service) in services {
        services::translate(context, name, service)?;
    }
    if context.script.own_image.is_some() {
        let names: Vec<String> = services.iter().map(|(name, _)| name.clone()).collect();
        add_host_names(&mut context.script.task, &names);
    }
    for owner in services.iter().map(|(_, service)| service).chain(container) {
        if let Some(node) = owner.get("credentials") {
            context.note(node, codes::INIT_FIELD, "`credentials` is ignored");
        }
    }
    context.script.task.may_fail = context.is_enabled(job, "continue-on-error");
    context.script.task.fails_fast = fails_fast(context);
    context.script.task.timeout_seconds = shells::timeout_seconds(context, job);
    allowed_hosts::translate(context);
    steps::translate(context, is_deployment)
}

/// Returns the value of `strategy.fail-fast`, whose default is true. If it is only known at run
/// time, all combinations run to their end.
fn fails_fast(context: &mut JobContext<'_>) -> bool {
    let Some(strategy) = context.job.get("strategy") else { return false };
    !strategy.has("fail-fast")
        || context
            .constant(strategy, "fail-fast")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Checks the labels in `runs-on`. The error is the reason why the job cannot run on Linux.
fn check_runner(context: &mut JobContext<'_>) -> Result<(), String> {
    let job = context.job;
    let Some(node) = job.get("runs-on") else { return Ok(()) };
    context.check_keys(Some(node), "labels");
    let labels = if node.has("labels") { node.texts_of("labels") } else { job.texts_of("runs-on") };
    let text = context.expand(&labels.join(" "), Target::Constant).map(|text| text.to_lowercase());
    // An expression that cannot be evaluated may also select Linux.
    if let Some(reason) = text.as_deref().ok().and_then(find_other_system) {
        return Err(reason.to_owned());
    }
    let text = text.unwrap_or_else(|error| error.0);
    if node.mentions("matrix") && text.starts_with("ubuntu-") && text != "ubuntu-latest" {
        let message = format!("the combinations for `{text}` use the image of the task instead");
        context.note(node, codes::INIT_IMAGE, message);
    }
    let mut labels = text.split([' ', ',', '"', '[', ']']).filter(|label| !label.is_empty());
    if let Some(label) = labels.find(|label| !known::is_linux_label(label)) {
        let message = format!("the task does not select a machine like the runner `{label}`");
        context.gap(node, codes::INIT_FIELD, message);
    }
    Ok(())
}
