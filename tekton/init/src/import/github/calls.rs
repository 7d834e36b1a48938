//! Copies the reusable workflows and composite actions of the same repository into their callers.
//!
//! A called job gets the ID `CALLER/JOB`. The caller remains as a job without steps, which waits for
//! the called jobs and provides the outputs. A call that cannot be copied exactly does not change,
//! and later becomes a gap.

use std::collections::BTreeSet;

use super::substitution::{Substitution, group};
use crate::import::jobs::MAX_JOBS;
use crate::import::script::PROJECT_DIRECTORY;
use crate::import::yaml::{self, Node, Value};
use crate::project::{Project, is_inside};

/// Maximum number of nested calls.
const MAX_DEPTH: usize = 4;
const WORKFLOW_CALL_KEYS: &str = "name uses with secrets needs if permissions strategy concurrency";
const ACTION_CALL_KEYS: &str = "name id uses with if env";

type Jobs = Vec<(String, Node)>;

/// Returns whether a job belongs to the workflow that `caller` calls.
pub fn is_called_by(job: &str, caller: &str) -> bool {
    job.strip_prefix(caller).is_some_and(|rest| rest.starts_with('/'))
}

/// Replaces the local calls in a workflow.
pub fn inline_calls(project: &Project<'_>, root: &mut Node) {
    let has_calls = |(_, job): &(String, Node)| {
        job.items_of("steps").into_iter().chain([job]).any(|node| local_path(node).is_some())
    };
    if !root.entries_of("jobs").iter().any(has_calls) {
        return;
    }
    let Some(mut pending) = self_contained_jobs(project, root) else { return };
    pending.reverse();
    let mut jobs = Jobs::new();
    while let Some((id, mut job)) = pending.pop() {
        if id.matches('/').count() < MAX_DEPTH
            && jobs.len() + pending.len() < MAX_JOBS
            && let Some(called) = inline_workflow(project, &id, &job)
        {
            pending.extend(called.into_iter().rev());
            continue;
        }
        for depth in 0..MAX_DEPTH {
            inline_actions(project, &mut job, depth);
        }
        jobs.push((id, job));
    }
    root.remove(&["env", "defaults"]);
    root.set("jobs", Value::Map(jobs));
}

fn local_path(caller: &Node) -> Option<&str> {
    let path = caller.text_of("uses")?.strip_prefix("./")?.trim_end_matches('/');
    is_inside(path).then_some(path)
}

/// Returns the jobs of a workflow, with the workflow's `env` and `defaults` copied into them. Called
/// workflows do not inherit these settings.
fn self_contained_jobs(project: &Project<'_>, root: &Node) -> Option<Jobs> {
    project.budget.charge_size(root.size()).ok()?;
    let mut jobs = root.entries_of("jobs").to_vec();
    for (_, job) in jobs.iter_mut().filter(|(_, job)| !job.has("uses")) {
        inherit(project, job, root, "env")?;
        if let Some(outer) = root.get("defaults") {
            let mut defaults = job.get("defaults").unwrap_or(outer).clone();
            inherit(project, &mut defaults, outer, "run")?;
            job.set("defaults", defaults.value);
        }
    }
    Some(jobs)
}

/// Copies the entries that `inner` lacks from the mapping `key` of `outer`.
/// Returns `None` if either node has an expression in place of this mapping.
fn inherit(project: &Project<'_>, inner: &mut Node, outer: &Node, key: &str) -> Option<()> {
    let Some(shared) = outer.get(key) else { return Some(()) };
    project.budget.charge_size(shared.size()).ok()?;
    if shared.text().or(inner.text_of(key)).is_some() {
        return None;
    }
    let own = inner.entries_of(key);
    let names: BTreeSet<&String> = own.iter().map(|(name, _)| name).collect();
    let inherited = shared.entries().iter().filter(|(name, _)| !names.contains(name));
    let entries = inherited.chain(own).cloned().collect();
    inner.set(key, Value::Map(entries));
    Some(())
}

fn inherit_condition(inner: &mut Node, caller: &Node) {
    let conditions = [caller, inner].map(|node| node.text_of("if").map(group));
    let conditions: Vec<String> = conditions.into_iter().flatten().collect();
    if !conditions.is_empty() {
        inner.set("if", Value::string(conditions.join(" && ")));
    }
}

/// Returns the jobs that replace the call of a workflow.
fn inline_workflow(project: &Project<'_>, id: &str, caller: &Node) -> Option<Jobs> {
    let path = local_path(caller).filter(|_| caller.unknown_keys(WORKFLOW_CALL_KEYS).is_empty())?;
    let called = yaml::read(project, path).ok()?;
    let triggers = called.get("on").filter(|triggers| triggers.mentions("workflow_call"))?;
    let interface = triggers.get("workflow_call").cloned().unwrap_or_default();
    let mut jobs = self_contained_jobs(project, &called).filter(|jobs| !jobs.is_empty())?;
    let mut substitution = Substitution::new(&project.budget);
    substitution.set_inputs(interface.entries_of("inputs"), caller)?;
    substitution.hides_secrets = caller.text_of("secrets") != Some("inherit");
    for (name, value) in caller.entries_of("secrets") {
        substitution.set_text(&format!("secrets.{name}"), value.text()?);
    }
    for (name, _) in &jobs {
        project.budget.charge_size(8 * id.len() + caller.size()).ok()?;
        for context in ["needs", "jobs"] {
            let renamed = format!("needs['{id}/{name}']");
            substitution.set_expression(&format!("{context}.{name}"), renamed);
        }
    }
    let needs = |names: Vec<&str>| {
        project.budget.charge_size(id.len().saturating_mul(names.len())).ok()?;
        let inner = names.into_iter().map(|name| Node {
            location: caller.location.clone(),
            value: Value::string(format!("{id}/{name}")),
        });
        Some(Value::List(inner.chain(caller.items_of("needs").into_iter().cloned()).collect()))
    };
    let mut end = caller.clone();
    end.remove(&["uses", "with", "secrets", "strategy"]);
    if let Some(mut group) = called.get("concurrency").cloned() {
        substitution.apply(&mut group)?;
        // A job has only one group.
        caller.get("concurrency").is_none().then(|| end.set("concurrency", group.value))?;
    }
    end.set("needs", needs(jobs.iter().map(|(name, _)| name.as_str()).collect())?);
    let mut outputs = interface.entries_of("outputs").to_vec();
    for (_, output) in &mut outputs {
        *output = output.get("value")?.clone();
        substitution.apply(output)?;
    }
    end.set("outputs", Value::Map(outputs));
    for (name, job) in &mut jobs {
        substitution.apply(job)?;
        // A nested call can only inherit the secrets that this workflow has received.
        if substitution.hides_secrets && job.text_of("secrets") == Some("inherit") {
            job.set("secrets", Value::Map(caller.entries_of("secrets").to_vec()));
        }
        job.set("needs", needs(job.texts_of("needs"))?);
        inherit_job_settings(job, caller, path)?;
        *name = format!("{id}/{name}");
    }
    jobs.push((id.to_owned(), end));
    Some(jobs)
}

/// Returns `None` if both jobs have a matrix.
fn inherit_job_settings(job: &mut Node, caller: &Node, path: &str) -> Option<()> {
    if job.has("strategy") && caller.has("strategy") {
        return None;
    }
    // The file of the caller defines the triggers.
    job.location = caller.location.clone();
    for key in ["strategy", "permissions"] {
        if let Some(setting) = caller.get(key).filter(|_| !job.has(key)) {
            job.set(key, setting.value.clone());
        }
    }
    // Each of these names can reveal a deployment.
    let names = [caller.text_of("name"), path.rsplit('/').next(), job.text_of("name")];
    let name = names.map(Option::unwrap_or_default).join(" ");
    job.set("name", Value::string(name));
    inherit_condition(job, caller);
    Some(())
}

/// Replaces one level of calls in the steps of a job.
fn inline_actions(project: &Project<'_>, job: &mut Node, depth: usize) {
    let steps = job.items_of("steps");
    if steps.iter().any(|step| local_path(step).is_some()) {
        let replaced = steps.into_iter().enumerate().flat_map(|(index, step)| {
            let prefix = format!("action-{depth}-{index}");
            inline_action(project, job, step, &prefix).unwrap_or_else(|| vec![step.clone()])
        });
        let replaced = replaced.collect();
        job.set("steps", Value::List(replaced));
    }
}

/// Returns why a step still calls a local action, phrased to follow the word "because".
pub fn explain_remaining_call(project: &Project<'_>, job: &Node, caller: &Node) -> String {
    let other = "gets an undeclared input, has an invalid expression, or is nested too deeply";
    let cause = read_action(project, job, caller).err().unwrap_or_else(|| other.to_owned());
    format!("the action {} {cause}", caller.text_of("uses").unwrap_or_default())
}

/// Reads the local action that a step calls. The error says why the action cannot be copied.
fn read_action(project: &Project<'_>, job: &Node, caller: &Node) -> Result<Node, String> {
    let path = local_path(caller).ok_or("is outside of the project")?;
    let budget = &project.budget;
    budget.check().and_then(|()| budget.charge_operations(job.size())).or(Err("is too large"))?;
    let is_known = |key: &str| ACTION_CALL_KEYS.split(' ').any(|known| known == key);
    if let Some((key, _)) = caller.entries().iter().find(|(key, _)| !is_known(key)) {
        return Err(format!("is called with `{key}`, which is not translated"));
    }
    let is_read = |id: &str| job.mentions(&format!("steps.{id}.")) || job.mentions("steps[");
    if caller.text_of("id").is_some_and(is_read) {
        return Err("has outputs or an outcome that the job reads, which are not translated".into());
    }
    let read = |name| yaml::read(project, format!("{path}/{name}").trim_start_matches('/')).ok();
    let action = ["action.yml", "action.yaml"]
        .into_iter()
        .find_map(read)
        .ok_or("has no valid action.yml")?;
    let runs = action.get("runs").filter(|runs| runs.text_of("using") == Some("composite"));
    let runs = runs.ok_or("is not a composite action")?;
    // The caller's expressions are evaluated again for each step, so their values must not change.
    let may_set_variables = runs.mentions("GITHUB_ENV")
        || runs.items_of("steps").iter().any(|step| step.has("env") || local_path(step).is_some());
    if caller.get("if").is_some_and(|condition| condition.mentions("env."))
        || caller.mentions("env.") && may_set_variables
    {
        return Err("may change the variables that its call reads".into());
    }
    Ok(action)
}

/// Returns the steps that replace the call of an action. Their IDs start with `prefix`.
fn inline_action(
    project: &Project<'_>,
    job: &Node,
    caller: &Node,
    prefix: &str,
) -> Option<Vec<Node>> {
    let path = local_path(caller)?;
    let action = read_action(project, job, caller).ok()?;
    let mut steps: Vec<Node> = action.get("runs")?.items_of("steps").into_iter().cloned().collect();
    // The inputs of an action are always strings.
    let mut inputs = action.entries_of("inputs").to_vec();
    inputs.iter_mut().for_each(|(_, input)| input.remove(&["type"]));
    let mut substitution = Substitution::new(&project.budget);
    substitution.set_inputs(&inputs, caller)?;
    substitution.set_text("github.action_path", &format!("{PROJECT_DIRECTORY}/{path}"));
    for step in &mut steps {
        project.budget.charge_size(caller.size()).ok()?;
        if let Some(id) = step.text_of("id").map(str::to_owned) {
            substitution.set_expression(&format!("steps.{id}"), format!("steps.{prefix}-{id}"));
            step.set("id", Value::string(format!("{prefix}-{id}")));
        }
        substitution.apply(step)?;
        inherit(project, step, caller, "env")?;
        inherit_condition(step, caller);
        // The defaults of a job do not apply to actions.
        if job.has("defaults") && step.has("run") && !step.has("working-directory") {
            step.set("working-directory", Value::string(".".to_owned()));
        }
    }
    Some(steps)
}
