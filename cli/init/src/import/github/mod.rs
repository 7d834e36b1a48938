//! Translates the jobs of a GitHub Actions workflow.
//!
//! Each combination of a matrix is translated separately. Conditions are evaluated for a pull
//! request, or for a push to a branch other than the default one.

mod actions;
mod artifacts;
mod context;
mod expression;
mod matrix;
mod setup;
mod steps;

use serde_json::Value as Json;

use super::jobs::{Job, Variant, check_job_count};
use super::limits::charge_job;
use super::services::{add_sidecar, host_aliases};
use super::yaml::Node;
use crate::deployment::is_deployment_name;
use crate::pipeline::{EnvValue, Probe, Sidecar};
use crate::project::Project;
use crate::{Note, codes, shell};
use context::{JobContext, Target};
use expression::{Value, to_text};

struct Workflow<'a> {
    project: &'a Project<'a>,
    root: &'a Node,
    /// The event for which conditions are evaluated.
    event: &'a str,
}

impl Workflow<'_> {
    /// Returns the reason why a job or step with a false condition does not run.
    fn false_condition_reason(&self) -> String {
        match self.event {
            "pull_request" => "its condition is false for a pull request".to_owned(),
            "push" => "its condition is false for a push to a feature branch".to_owned(),
            other => format!("its condition is false for the event {other}"),
        }
    }
}

/// Translates a GitHub Actions workflow into jobs. A workflow that is not triggered by branch
/// pushes or pull requests yields no jobs, unless the user selected it explicitly.
pub fn translate(
    project: &Project<'_>,
    root: &Node,
    is_selected: bool,
    notes: &mut Vec<Note>,
) -> Result<Vec<Job>, Note> {
    let jobs = root.entries_of("jobs");
    if jobs.is_empty() {
        return Err(root
            .location
            .note(codes::INIT_INVALID_FILE, "the workflow has no mapping `jobs`"));
    }
    check_job_count(jobs.len(), &root.location)?;
    let mut events = root.texts_of("on");
    events.extend(root.entries_of("on").iter().map(|(name, _)| name.as_str()));
    let check_event =
        ["pull_request", "push"].into_iter().find(|it| checks_changes(root, it, &events));
    if check_event.is_none() && !is_selected {
        let message = "the workflow is not imported, because pushes to branches and pull requests do not start it; select it with --from";
        notes.push(root.get("on").unwrap_or(root).location.note(codes::INIT_TRIGGER, message));
        return Ok(Vec::new());
    }
    let event = check_event.or(events.first().copied()).unwrap_or("push");
    let workflow = Workflow { project, root, event };
    let jobs = jobs.iter().take_while(|_| !project.budget.is_exceeded());
    Ok(jobs.map(|(id, job)| translate_job(&workflow, id, job, notes)).collect())
}

/// Returns whether `event` triggers the workflow for ordinary code changes, rather than only for
/// tags or closed pull requests.
fn checks_changes(root: &Node, event: &str, events: &[&str]) -> bool {
    let Some(filter) = root.get("on").and_then(|on| on.get(event)) else {
        return events.contains(&event);
    };
    let types = filter.texts_of("types");
    let has_branches = filter.has("branches") || filter.has("branches-ignore");
    (has_branches || !filter.has("tags")) && (types.is_empty() || types.contains(&"synchronize"))
}

fn translate_job(workflow: &Workflow<'_>, id: &str, node: &Node, notes: &mut Vec<Note>) -> Job {
    let mut job = Job {
        id: id.to_owned(),
        location: node.location.clone(),
        needs: node.texts_of("needs").into_iter().map(str::to_owned).collect(),
        disabled: deployment_reason(workflow, id, node),
        ..Job::default()
    };
    let omit = |reason: &str| {
        node.location.note(codes::INIT_JOB, format!("job {id} is omitted, because {reason}"))
    };
    let budget = &workflow.project.budget;
    let matrix = node.get("strategy").and_then(|strategy| strategy.get("matrix"));
    let is_codeql = |step: &&Node| {
        step.text_of("uses").is_some_and(|it| it.starts_with("github/codeql-action/init"))
    };
    let combinations = match (node.text_of("uses"), matrix) {
        _ if node.items_of("steps").iter().any(is_codeql) => Err("it runs CodeQL".to_owned()),
        (Some(other), _) => Err(format!("it calls the workflow {other}")),
        (None, Some(matrix)) => matrix::combinations(matrix, budget),
        (None, None) => Ok(vec![matrix::Combination::new()]),
    };
    let combinations = combinations.unwrap_or_else(|reason| {
        notes.push(omit(&reason));
        Vec::new()
    });
    let is_deployment = job.disabled.is_some();
    let mut job_notes = Vec::new();
    let mut context = JobContext::new(workflow, id, node, Json::Null);
    job.disabled = job.disabled.or(check_condition(&mut context));
    let mut reasons = Vec::new();
    let shared = ["env", "defaults"].map(|key| workflow.root.get(key).map_or(0, Node::size));
    let size = id.len() + node.size() - matrix.map_or(0, Node::size) + shared.iter().sum::<usize>();
    for combination in &combinations {
        if charge_job(size, budget).and_then(|()| budget.charge(combination)).is_err() {
            break;
        }
        let values = combination.values().filter(|it| !it.is_object()).map(to_text).collect();
        let mut context = JobContext::new(workflow, id, node, Json::Object(combination.clone()));
        match translate_combination(&mut context, is_deployment) {
            Ok(()) => {
                let (task, params) = context.script.into_task(&node.location, &mut job_notes);
                job.variants.push(Variant { values, params, task });
                job_notes.extend(context.notes);
            }
            Err(reason) if reason == steps::NO_COMMANDS => {
                job_notes.extend(context.notes);
                reasons.push(reason);
            }
            Err(reason) => reasons.push(reason),
        }
    }
    let omitted = reasons.len();
    reasons.sort();
    reasons.dedup();
    let reason = reasons.join(", or ");
    if !job.variants.is_empty() {
        notes.extend(context.notes);
    }
    if omitted > 0 && job.variants.is_empty() {
        notes.push(omit(&reason));
    } else if omitted > 0 {
        let message = format!(
            "job {id} is omitted for {omitted} of {} combinations, because {reason}",
            combinations.len()
        );
        notes.push(matrix.unwrap_or(node).location.note(codes::INIT_MATRIX, message));
    }
    notes.extend(job_notes);
    job
}

/// Returns why the whole job is considered a deployment, or `None` if it is not one.
fn deployment_reason(workflow: &Workflow<'_>, id: &str, job: &Node) -> Option<String> {
    let file = job.location.file.rsplit('/').next().unwrap_or_default();
    let is_job_name =
        [id, job.text_of("name").unwrap_or_default()].into_iter().any(is_deployment_name);
    let is_workflow_name = [file, workflow.root.text_of("name").unwrap_or_default()]
        .into_iter()
        .any(is_deployment_name);
    let permissions = job.get("permissions").or(workflow.root.get("permissions"));
    let may_publish = |name: &&str| permissions.and_then(|it| it.text_of(name)) == Some("write");
    let is_check =
        ["test", "lint", "check"].iter().any(|word| id.to_ascii_lowercase().contains(word));
    if job.has("environment") {
        Some("it deploys to an environment".to_owned())
    } else if is_job_name {
        Some("its name suggests that it deploys or publishes".to_owned())
    } else if is_check || workflow.event == "pull_request" {
        None
    } else if is_workflow_name {
        Some("the name of its workflow suggests that it deploys or publishes".to_owned())
    } else if !["push", "workflow_call"].contains(&workflow.event)
        || !checks_changes(workflow.root, workflow.event, &[workflow.event])
    {
        Some("its workflow does not run for ordinary changes".to_owned())
    } else {
        let name = ["packages", "pages", "deployments", "id-token", "contents"]
            .into_iter()
            .find(may_publish)?;
        Some(format!("its permission `{name}: write` suggests that it publishes"))
    }
}

/// Evaluates a job's `if` condition. Returns the reason if it disables the job.
fn check_condition(context: &mut JobContext<'_>) -> Option<String> {
    let node = context.job.get("if")?;
    let condition = node.text()?;
    let value = context.condition(condition, false);
    if value.truth() == Some(false) {
        return Some(context.workflow.false_condition_reason());
    }
    if !matches!(value, Value::Known(_)) {
        context.note(
            node,
            codes::INIT_CONDITION,
            "the condition cannot be evaluated, so the task ignores it",
        );
    } else if context.condition(condition, true).truth() == Some(true) && context.job.has("needs") {
        context.note(
            node,
            codes::INIT_CONDITION,
            "the task does not run after a failure of an earlier task",
        );
    }
    None
}

/// Translates a job for one matrix combination, writing the script into `context`. The error is the
/// reason why it cannot be translated.
fn translate_combination(context: &mut JobContext<'_>, is_deployment: bool) -> Result<(), String> {
    let job = context.job;
    let runner = job
        .get("runs-on")
        .map(|it| if it.has("labels") { it.texts_of("labels") } else { job.texts_of("runs-on") });
    let runner = context
        .expand(&runner.unwrap_or_default().join(" "), Target::Constant)
        .unwrap_or_default()
        .to_lowercase();
    if runner.contains("windows") || runner.contains("macos") {
        return Err("it needs Windows or macOS".to_owned());
    }
    let container = job.get("container");
    if let Some(image) = container.and_then(|it| it.text().or(it.text_of("image"))) {
        let image = context.expand(image, Target::Constant).map_err(|error| error.reason())?;
        context.script.own_image = Some(image).filter(|image| !image.is_empty());
    }
    for owner in [Some(context.workflow.root), container, Some(job)].into_iter().flatten() {
        let commands = context.export_env(owner, true);
        context.script.lines.extend(commands);
    }
    let services = job.entries_of("services");
    for (name, service) in services {
        translate_service(context, name, service)?;
    }
    if context.script.own_image.is_some() && !services.is_empty() {
        context
            .script
            .push(host_aliases(&services.iter().map(|it| it.0.clone()).collect::<Vec<_>>()));
    }
    for owner in services.iter().map(|(_, service)| service).chain(container) {
        for key in ["volumes", "credentials"] {
            owner.get(key).inspect(|node| {
                context.note(node, codes::INIT_FIELD, format!("`{key}` is ignored"));
            });
        }
    }
    context.script.task.may_fail =
        context.constant(job, "continue-on-error").is_some_and(|it| it == "true");
    let minutes = context.constant(job, "timeout-minutes").and_then(|it| it.parse().ok());
    context.script.task.timeout_minutes = minutes.filter(|minutes| (1..100_000).contains(minutes));
    steps::translate(context, is_deployment)
}

fn translate_service(
    context: &mut JobContext<'_>,
    name: &str,
    service: &Node,
) -> Result<(), String> {
    let image = service.text().or(service.text_of("image")).unwrap_or_default();
    let image = context.expand(image, Target::Text).map_err(|error| error.reason())?;
    // GitHub does not start a service whose image is empty.
    if context.script.resolve(&image).is_empty() {
        return Ok(());
    }
    let mut sidecar = Sidecar { name: name.to_owned(), image, ..Sidecar::default() };
    for (name, node) in service.entries_of("env") {
        let text = node.text().unwrap_or_default();
        let secret = expression::split_template(text).and_then(|parts| match parts {
            ("", expression, "") => {
                expression.strip_prefix("secrets.").filter(|it| shell::is_variable_name(it))
            }
            _ => None,
        });
        match (secret, context.expand(text, Target::Text)) {
            (Some(key), _) => {
                sidecar.env.push((name.clone(), EnvValue::Secret(key.to_ascii_uppercase())));
            }
            (None, Ok(value)) => sidecar.env.push((name.clone(), EnvValue::Text(value))),
            (None, Err(error)) => context.note(
                node,
                codes::INIT_EXPRESSION,
                format!("{name} is not set, because {}", error.reason()),
            ),
        }
    }
    for node in service.items_of("ports") {
        let mapping = node.text().unwrap_or_default().split('/').next().unwrap_or_default();
        let (outer, inner) = mapping.rsplit_once(':').unwrap_or((mapping, mapping));
        if outer.rsplit(':').next() != Some(inner) {
            context.note(node, codes::INIT_SERVICE, format!("the service listens on port {inner} instead of {outer}, because sidecars have no port mapping"));
        }
        sidecar.probe =
            sidecar.probe.or(inner.parse().ok().filter(|port| *port > 0).map(Probe::Port));
    }
    let options = context.constant(service, "options").unwrap_or_default();
    sidecar.probe = health_command(&options).map(Probe::Command).or(sidecar.probe);
    add_sidecar(&mut context.script.task, sidecar);
    Ok(())
}

/// Returns the value of `--health-cmd` in the options of `docker create`.
fn health_command(options: &str) -> Option<String> {
    let rest = options.split_once("--health-cmd")?.1.trim_start_matches([' ', '=']);
    let command = match rest.chars().next()? {
        quote @ ('"' | '\'') => {
            rest[1..].replace("\\\"", "\0").split(quote).next()?.replace('\0', "\"")
        }
        _ => rest.split_whitespace().next()?.to_owned(),
    };
    Some(command)
}
