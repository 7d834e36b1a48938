//! Translates the jobs of a GitHub Actions workflow.
//!
//! Each combination of a matrix is translated separately. Expressions follow the event that starts
//! the run. Without one, a pull request or a push to a feature branch is assumed. This assumed event
//! also decides which jobs are enabled.

mod actions;
mod artifacts;
mod caches;
mod context;
mod expression;
mod known;
mod lookup;
mod matrix;
mod sections;
mod services;
mod setup;
mod shells;
mod steps;
mod transfer;
mod value;

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::caches::Transfers;
use super::jobs::{
    Disabled, Job, ONLY_FOR_SOME_EVENTS, Variant, check_job_count, seems_to_check,
    sort_by_dependencies,
};
use super::limits::charge_job;
use super::services::add_host_names;
use super::yaml::Node;
use crate::deployment::is_deployment_name;
use crate::project::Project;
use crate::{Note, codes};
use context::{ANY_BRANCH, Event, JobContext, Status, Target};
use value::{Value, to_text};

/// Maximum number of branches for which a condition is evaluated separately.
const MAX_NAMED_BRANCHES: usize = 10;

struct Workflow<'a> {
    project: &'a Project<'a>,
    root: &'a Node,
    /// The event that is assumed if no push or pull request has started the run.
    event: Event<'a>,
    /// The pushes and pull requests that start the workflow.
    real_events: Vec<Event<'a>>,
    /// The jobs that other jobs need.
    needed: BTreeSet<&'a str>,
    /// The jobs that GitHub skips for `event`, among those that have been translated so far.
    skipped: BTreeSet<String>,
    /// The jobs that are skipped or wait for a skipped job, even indirectly. GitHub skips all jobs
    /// that need them, unless their conditions call a function such as `always()`.
    after_skip: BTreeSet<String>,
    /// The jobs whose tasks always run, although their conditions depend on values of the run.
    conditional: BTreeSet<String>,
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
    fn needs_status(&self, job: &Node) -> Status {
        let has_skipped = job.texts_of("needs").iter().any(|need| self.after_skip.contains(*need));
        if has_skipped { Status::Skipped } else { Status::Success }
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
        let message = "the workflow is not imported, because pushes to branches and pull requests do not start it; select it with --from";
        notes.push(location.note(codes::INIT_TRIGGER, message));
        return Ok(Vec::new());
    }
    let event = check_event.or(events.first().copied()).unwrap_or("push");
    let mut workflow = Workflow {
        project,
        root,
        event: Event::on_feature_branch(event),
        real_events: real_events(root, &events),
        needed: nodes.iter().flat_map(|(_, node)| node.texts_of("needs")).collect(),
        skipped: BTreeSet::new(),
        after_skip: BTreeSet::new(),
        conditional: BTreeSet::new(),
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
        let Some((id, node)) = nodes.iter().find(|(id, _)| *id == job.id) else { continue };
        let deployment = deployment_reason(&workflow, id, node);
        let mut condition_notes = Vec::new();
        let value =
            check_condition(&workflow, job, node, deployment.is_some(), &mut condition_notes);
        let is_skipped = value.truth() == Some(false);
        if is_skipped || workflow.needs_status(node) == Status::Skipped {
            workflow.after_skip.insert(id.clone());
        }
        workflow.skipped.extend(is_skipped.then(|| id.clone()));
        workflow.conditional.extend(matches!(value, Value::Dynamic { .. }).then(|| id.clone()));
        let is_deployment = deployment.is_some();
        job.disabled = job.disabled.take().or(deployment);
        add_variants(&workflow, job, (id, node), is_deployment, notes);
        if !job.variants.is_empty() {
            notes.extend(condition_notes);
        }
    }
    Ok(jobs)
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

/// Returns the pushes and pull requests that start a workflow with these triggers.
fn real_events<'a>(root: &'a Node, triggers: &[&str]) -> Vec<Event<'a>> {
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
    events.retain(|event| triggers.contains(&event.name));
    events
}

/// Evaluates a job's `if` condition, and disables the job if necessary. Returns the value of
/// the condition.
///
/// If the condition cannot be evaluated, the job runs. That can only reveal more failures.
fn check_condition(
    workflow: &Workflow<'_>,
    job: &mut Job,
    node: &Node,
    is_deployment: bool,
    notes: &mut Vec<Note>,
) -> Value {
    let id = job.id.clone();
    let mut context = JobContext::new(workflow, &id, node, Json::Null);
    let condition = node.text_of("if").unwrap_or("true");
    let status = workflow.needs_status(node);
    let value = context.condition_for(workflow.event, condition, status);
    if value.truth() == Some(false) {
        job.disabled = Some(if status == Status::Skipped {
            Disabled::Skipped("it needs a job that does not run by default".to_owned())
        } else if (!is_deployment || seems_to_check(&id, node)) && context.may_hold(condition) {
            Disabled::Uncertain(ONLY_FOR_SOME_EVENTS.to_owned())
        } else {
            Disabled::Skipped(workflow.false_condition_reason())
        });
        return value;
    }
    let value = context.condition(condition, status);
    let needs = std::mem::take(&mut job.needs).into_iter();
    (job.after, job.needs) = needs.partition(|need| workflow.skipped.contains(need));
    let location = &node.get("if").unwrap_or(node).location;
    if value == Value::Unknown || value.truth().is_none() && workflow.is_needed(&id) {
        let message = "the condition cannot be evaluated, so the task always runs";
        notes.push(location.note(codes::INIT_CONDITION, message));
    } else if node.has("needs")
        && context.condition_for(workflow.event, condition, Status::Failure).truth() == Some(true)
    {
        let message = "the task does not run after a failure of an earlier task";
        notes.push(location.note(codes::INIT_CONDITION, message));
    }
    value
}

/// Translates a job for each combination of its matrix.
fn add_variants(
    workflow: &Workflow<'_>,
    job: &mut Job,
    (id, node): (&str, &Node),
    is_deployment: bool,
    notes: &mut Vec<Note>,
) {
    let omit = |reason: &str| {
        node.location.note(codes::INIT_JOB, format!("job {id} is omitted, because {reason}"))
    };
    let has_checks = node.items_of("steps").into_iter().any(|step| {
        let is_from_github = known::action_of(step).is_some_and(|(name, _)| {
            name.starts_with("actions/") || name.starts_with("github/codeql-action/")
        });
        !is_from_github && !known::is_without_effect(step)
    });
    // CodeQL reports its findings to GitHub, instead of failing the job.
    if known::uses_action(node, "github/codeql-action/init") && !has_checks {
        return notes.push(omit("it runs CodeQL"));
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
        Err(reason) => return job.gaps.push(omit(&reason)),
    };
    let mut reasons = Vec::new();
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
    let omitted = reasons.len();
    reasons.sort();
    reasons.dedup();
    let reason = reasons.join(", or ");
    let note = if job.variants.is_empty() {
        omit(&reason)
    } else {
        let total = combinations.len();
        let message =
            format!("job {id} is omitted for {omitted} of {total} combinations, because {reason}");
        matrix.unwrap_or(node).location.note(codes::INIT_MATRIX, message)
    };
    // The steps of a job without commands have their own gaps.
    if omitted > 0 {
        if reason == steps::NO_COMMANDS { notes } else { &mut job.gaps }.push(note);
    }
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
    } else if !["push", "workflow_call"].contains(&event)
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
    // Jobs that need this one could not tell that it has ended early. A disabled job runs on request.
    let (assumed, status) = (context.workflow.event, context.workflow.needs_status(job));
    if let Some(text) = job.text_of("if").filter(|_| !context.workflow.is_needed(context.id))
        && context.condition_for(assumed, text, status).truth() != Some(false)
        && let Value::Dynamic { condition, .. } = context.condition(text, status)
    {
        context.check_default_params(job);
        let skip = "echo 'The condition of the job is false.'; exit 0";
        context.script.push(format!("{condition} || {{ {skip}; }}"));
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
    context.script.task.timeout_seconds = shells::timeout_seconds(context, job);
    steps::translate(context, is_deployment)
}

/// Checks the labels in `runs-on`. The error is the reason why the job cannot run on Linux.
fn check_runner(context: &mut JobContext<'_>) -> Result<(), String> {
    let job = context.job;
    let Some(node) = job.get("runs-on") else { return Ok(()) };
    context.check_keys(Some(node), "labels");
    let labels = if node.has("labels") { node.texts_of("labels") } else { job.texts_of("runs-on") };
    let text = context.expand(&labels.join(" "), Target::Constant).map(|text| text.to_lowercase());
    let text = text.unwrap_or_else(|error| error.0);
    if text.contains("windows") || text.contains("macos") {
        return Err("it needs Windows or macOS".to_owned());
    }
    let mut labels = text.split([' ', ',', '"', '[', ']']).filter(|label| !label.is_empty());
    if let Some(label) = labels.find(|label| !known::is_linux_label(label)) {
        let message = format!("the task does not select a machine like the runner `{label}`");
        context.gap(node, codes::INIT_FIELD, message);
    }
    Ok(())
}
