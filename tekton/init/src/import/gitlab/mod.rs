//! Translates the jobs of a GitLab CI file.

mod artifacts;
mod branches;
mod caches;
mod commands;
mod conditions;
mod config;
mod events;
mod guards;
mod known;
mod rules;
mod starts;
mod variables;

use std::collections::BTreeSet;

use tenon_tekton::budget::{Budget, Exceeded};

use super::MAX_COMBINATIONS;
use super::caches::Transfers;
use super::concurrency::{Group, to_key};
use super::exchange::directory_name;
use super::guards::Guard;
use super::jobs::{
    Disabled, Job, NEEDS_MACOS, NEEDS_WINDOWS, ONLY_FOR_SOME_EVENTS, UNKNOWN_CONDITION, Variant,
    find_other_system, may_run_undecided, seems_to_check, sort_by_dependencies, to_param,
};
use super::limits::{charge_job, charge_script, limit_note};
use super::script::JobScript;
use super::services::{add_host_names, add_sidecar};
use super::yaml::Node;
use crate::deployment::{find_deployment_command, is_deployment_name};
use crate::pipeline::{EnvValue, Sidecar};
use crate::project::Project;
use crate::triggers::Start;
use crate::{Note, codes, shell};
use commands::{artifact_paths, commands, dotenv_paths};
use config::{Config, Definition};
use rules::{Decision, Scenario};
use starts::{JobEvents, WorkflowEvents};
use variables::{Combination, Variables};

const DEFAULT_STAGES: [&str; 3] = ["build", "test", "deploy"];
/// Words in a variable name that suggest that it is a secret from the GitLab project settings.
const SECRET_WORDS: [&str; 6] = ["TOKEN", "PASSWORD", "PASS", "SECRET", "KEY", "CREDENTIALS"];
const SCRIPT_KEYS: [&str; 3] = ["before_script", "script", "after_script"];

/// A job together with the decisions about its instances.
struct PlannedJob<'a> {
    definition: &'a Definition,
    /// The position of the job's stage, or `None` if the stage is not defined.
    stage: Option<usize>,
    /// Empty if `parallel` is invalid.
    instances: Vec<Instance<'a>>,
    /// The number of instances, including those that the rules exclude.
    total: usize,
    /// True if the rules may start an excluded instance for another push or merge request.
    lacks_instances: bool,
    disabled: Option<Disabled>,
    /// The branches of a check that ordinary changes do not start.
    targets: Option<Vec<String>>,
    /// The events for which an instance runs. `None` if the job has no instances.
    events: Option<JobEvents>,
}

/// One of the jobs that `parallel` creates, or the only instance of another job.
struct Instance<'a> {
    index: usize,
    combination: Combination,
    decision: Decision<'a>,
}

/// The values that the translations of all jobs of a file need.
struct File<'a> {
    project: &'a Project<'a>,
    root: &'a Node,
    jobs: Vec<PlannedJob<'a>>,
    cache_transfers: Transfers,
    events: WorkflowEvents,
}

/// Translates a GitLab CI file into jobs, in dependency order, and sets the triggers of `start`. Gaps
/// that belong to no job are added to `gaps`.
pub fn translate(
    project: &Project<'_>,
    root: Node,
    start: &mut Start,
    notes: &mut Vec<Note>,
    gaps: &mut Vec<Note>,
) -> Result<Vec<Job>, Note> {
    let mut config = Config::load(project, root, gaps)?;
    let definitions = config.jobs()?;
    let root = &config.root;
    let mut stages = root.texts_of("stages");
    if stages.is_empty() {
        stages.extend(DEFAULT_STAGES);
    }
    stages.retain(|stage| ![".pre", ".post"].contains(stage));
    let stages = [&[".pre"], &stages[..], &[".post"]].concat();
    charge_job(shared_size(root), &project.budget)
        .map_err(|exceeded| limit_note(exceeded, &root.location))?;
    let scenarios = rules::scenarios(root, project, gaps);
    let events = WorkflowEvents::new(project, root, &scenarios);
    let cache_transfers = Transfers::default();
    let mut file = File { project, root, jobs: Vec::new(), cache_transfers, events };
    for definition in &definitions {
        let planned = plan_job(&file, definition, &stages, &scenarios);
        file.jobs
            .push(planned.map_err(|exceeded| limit_note(exceeded, &definition.node.location))?);
    }
    disable_blocked_jobs(&mut file.jobs);
    file.cache_transfers = caches::find_transfers(&file.jobs, &project.budget);
    let is_active =
        |job: &&PlannedJob<'_>| matches!(job.disabled, None | Some(Disabled::Uncertain(_)));
    let active: Vec<&JobEvents> =
        file.jobs.iter().filter(is_active).filter_map(|job| job.events.as_ref()).collect();
    start.set_triggers(file.events.to_triggers(&active), root.get("workflow").unwrap_or(root));
    let mut jobs = Vec::new();
    for planned in &file.jobs {
        let job = translate_job(&file, planned, notes);
        jobs.push(job.map_err(|exceeded| limit_note(exceeded, &planned.definition.node.location))?);
    }
    sort_by_dependencies(jobs, &root.location, &project.budget)
}

/// Returns the size of the global values that the translation of each job reads, in bytes.
fn shared_size(root: &Node) -> usize {
    ["variables", "workflow"].iter().filter_map(|key| root.get(key)).map(Node::size).sum()
}

/// Decides which instances of a job run.
fn plan_job<'a>(
    file: &File<'a>,
    definition: &'a Definition,
    stages: &[&str],
    scenarios: &[Scenario<'a>],
) -> Result<PlannedJob<'a>, Exceeded> {
    let Definition { id, node, .. } = definition;
    let budget = &file.project.budget;
    let size = id.len() + node.size() + shared_size(file.root);
    budget.charge_operations(size / 16 + stages.len())?;
    let mut instances = Vec::new();
    let combinations = variables::combinations(node, budget).unwrap_or_default();
    for (index, combination) in combinations.into_iter().enumerate() {
        charge_job(size, budget)?;
        charge_script(&commands(node, &SCRIPT_KEYS), 4, budget)?;
        let decision = rules::decide((node, file.root), &combination, scenarios, file.project);
        instances.push(Instance { index, combination, decision });
    }
    let total = instances.len();
    let is_missed = (instances.iter())
        .any(|instance| instance.decision.inactive.is_some() && instance.decision.may_start);
    if instances.iter().any(|instance| instance.decision.inactive.is_none()) {
        instances.retain(|instance| instance.decision.inactive.is_none());
    }
    let deployment = instances
        .iter()
        .find_map(|instance| deployment_reason(id, node, &instance.constants(node, file)));
    let is_release =
        deployment.is_some() && instances.iter().all(|instance| instance.decision.is_only_for_tags);
    let is_missed_check = is_missed && deployment.is_none() && seems_to_check(id, node);
    let targets = branches::find_targets(node, file.root, file.project).filter(|_| is_missed_check);
    let mut events = None;
    for instance in &instances {
        budget.charge_operations(16 * size)?;
        let variables = instance.constants(node, file);
        let own = file.events.of_job(file.project, node, &variables.to_map());
        events = Some(match events {
            Some(earlier) => JobEvents::or(earlier, own),
            None => own,
        });
    }
    let undecided = find_unknown_condition(file, definition, &instances, events.as_ref());
    let disabled = match instances.first().and_then(|instance| instance.decision.inactive) {
        _ if targets.is_some() => None,
        Some(_)
            if is_missed && !is_release && (deployment.is_none() || seems_to_check(id, node)) =>
        {
            Some(Disabled::Uncertain(ONLY_FOR_SOME_EVENTS.to_owned()))
        }
        Some(reason) => Some(Disabled::Skipped(reason.to_owned())),
        None => deployment.or(undecided),
    };
    let lacks_instances = is_missed && disabled.is_none();
    let stage_name = node.text_of("stage").unwrap_or("test");
    let stage = stages.iter().position(|stage| *stage == stage_name);
    Ok(PlannedJob {
        definition,
        stage,
        instances,
        total,
        lacks_instances,
        disabled,
        targets,
        events,
    })
}

/// Disables a job that GitLab might skip for unknown reasons, unless it is safe to run.
fn find_unknown_condition(
    file: &File<'_>,
    Definition { id, node, .. }: &Definition,
    instances: &[Instance<'_>],
    events: Option<&JobEvents>,
) -> Option<Disabled> {
    let is_exact =
        events.is_some_and(|events| events.is_exact && events.to_placeholder().is_some());
    if is_exact && !file.events.is_guess {
        return None;
    }
    let is_likely = !file.events.is_guess
        && instances.iter().all(|instance| instance.decision.unknown.is_none());
    let has_secrets = shell::variables(&commands(node, &SCRIPT_KEYS)).any(is_secret_name);
    (!may_run_undecided(id, node, has_secrets, is_likely))
        .then(|| Disabled::Uncertain(UNKNOWN_CONDITION.to_owned()))
}

/// Disables the jobs that wait for a manual job of an earlier stage, unless they are safe to run.
fn disable_blocked_jobs(jobs: &mut [PlannedJob<'_>]) {
    let blocking = jobs.iter().filter(|job| {
        job.instances.iter().any(|it| it.decision.blocks_later_stages(&job.definition.node))
    });
    let first = blocking.filter_map(|job| Some((job.stage?, job.definition.id.clone()))).min();
    let Some((stage, manual)) = first else { return };
    for job in jobs.iter_mut().filter(|job| job.disabled.is_none() && job.stage > Some(stage)) {
        let Definition { id, node, .. } = job.definition;
        let has_secrets = shell::variables(&commands(node, &SCRIPT_KEYS)).any(is_secret_name);
        if !node.has("needs") && !may_run_undecided(id, node, has_secrets, false) {
            let reason = format!("it waits for the manual job {manual}");
            job.disabled = Some(Disabled::deployment(id, node, &reason));
        }
    }
}

/// Returns whether later jobs receive files or variables from a job.
fn passes_files(job: &Node) -> bool {
    job.get("artifacts").is_some_and(|files| files.has("paths") || files.mentions("dotenv"))
}

/// Translates `resource_group`. A variable that only GitLab knows stays in the name, so that the group
/// contains the jobs for all its values.
fn find_group(file: &File<'_>, planned: &PlannedJob<'_>) -> Option<Group> {
    let Definition { id, node, .. } = planned.definition;
    let group = node.get("resource_group")?;
    let instance = planned.instances.first()?;
    let variables = rules::variables(node, file.root, &instance.decision, file.project);
    let name = variables.expand(group.text()?);
    let reads = |wanted: &str| shell::variables(&name).any(|variable| variable == wanted);
    let is_per_branch = ["CI_COMMIT_REF_NAME", "CI_COMMIT_REF_SLUG"].into_iter().any(reads);
    let is_per_row = ["CI_JOB_NAME", "CI_NODE_INDEX"].into_iter().any(reads)
        || instance.combination.iter().any(|(variable, _)| reads(variable));
    let key = to_key(&name.replace("${CI_JOB_NAME}", id));
    let location = group.location.clone();
    // The project has only one pipeline, so any wider group protects the job too.
    Some(Group { location, key, is_per_branch, is_per_row, is_private: true, ..Group::default() })
}

impl Instance<'_> {
    /// Returns the variables of this instance, including the values of its matrix.
    fn constants(&self, job: &Node, file: &File<'_>) -> Variables {
        let mut variables = rules::variables(job, file.root, &self.decision, file.project);
        self.combination.iter().for_each(|(name, value)| variables.set(name, value));
        variables
    }
}

fn translate_job(
    file: &File<'_>,
    planned: &PlannedJob<'_>,
    notes: &mut Vec<Note>,
) -> Result<Job, Exceeded> {
    let Definition { id, node, gaps } = planned.definition;
    let budget = &file.project.budget;
    let mut job = Job {
        id: id.clone(),
        location: node.location.clone(),
        disabled: planned.disabled.clone(),
        guard: planned.targets.clone().map(Guard::Targets),
        needs_event: planned.targets.is_some(),
        group: find_group(file, planned),
        ..Job::default()
    };
    let mut gaps = [gaps.clone(), known::find_gaps(node, file.root)].concat();
    let sources = add_dependencies(file, planned, &mut job, &mut gaps)?;
    let mut result = check_supported(planned);
    for instance in &planned.instances {
        budget.charge(&job.after)?;
        budget.charge_size(gaps.iter().map(Note::memory_bytes).sum())?;
        result = result.and_then(|()| {
            let mut variant = translate_instance(file, planned, instance, &sources, notes)?;
            variant.task.gaps.extend(gaps.iter().cloned());
            job.variants.push(variant);
            Ok(())
        });
    }
    if let Err(reason) = result {
        job.variants.clear();
        if ![NEEDS_WINDOWS, NEEDS_MACOS].contains(&reason.as_str()) {
            job.gaps.extend(gaps);
        }
        let message = format!("job {id} is omitted, because {reason}");
        job.omit(reason, node.location.note(codes::INIT_JOB, message), notes);
    } else if planned.instances.len() < planned.total {
        let (omitted, total) = (planned.total - planned.instances.len(), planned.total);
        let message =
            format!("the rules of job {id} do not start {omitted} of {total} combinations");
        let list = if planned.lacks_instances { &mut job.gaps } else { &mut *notes };
        list.push(node.location.note(codes::INIT_MATRIX, message));
    }
    guards::add_guard(file, planned, &mut job, notes);
    Ok(job)
}

/// Sets the jobs for which a job waits. Returns the jobs whose artifacts it receives.
fn add_dependencies<'a>(
    file: &'a File<'a>,
    planned: &PlannedJob<'_>,
    job: &mut Job,
    gaps: &mut Vec<Note>,
) -> Result<Vec<&'a Definition>, Exceeded> {
    let node = &planned.definition.node;
    if planned.stage.is_none() {
        let location = &node.get("stage").unwrap_or(node).location;
        gaps.push(location.note(codes::INIT_FIELD, "the job's stage is not listed in `stages`"));
    }
    if !node.has("needs") {
        let position = |job: &PlannedJob<'_>| job.stage.unwrap_or(usize::MAX);
        let earlier = file.jobs.iter().filter(|other| position(other) < position(planned));
        job.after = earlier.map(|other| other.definition.id.clone()).collect();
        file.project.budget.charge(&job.after)?;
    }
    let mut sources: BTreeSet<String> = job.after.iter().cloned().collect();
    for need in node.items_of("needs") {
        file.project.budget.charge_operations(file.jobs.len())?;
        let name = referenced_job(need, gaps);
        sources.extend((need.text_of("artifacts") != Some("false")).then(|| name.clone()));
        if need.text_of("optional") == Some("true") {
            job.after.push(name);
            continue;
        }
        let needed = file.jobs.iter().find(|other| other.definition.id == name);
        let excluded = Some(Disabled::Skipped(rules::EXCLUDED.to_owned()));
        // GitLab refuses to create such a pipeline.
        if planned.disabled.is_none() && needed.is_some_and(|other| other.disabled == excluded) {
            job.disabled = Some(Disabled::Uncertain(format!(
                "the rules exclude the job {name}, which it needs"
            )));
        }
        job.needs.push(name);
    }
    if node.has("dependencies") {
        let names = node.items_of("dependencies").into_iter();
        sources = names.map(|name| referenced_job(name, gaps)).collect();
    }
    // A disabled job leaves the files of an earlier run in its directory.
    let is_source = |other: &&PlannedJob<'_>| {
        sources.contains(&other.definition.id)
            && (other.disabled.is_none()
                || job.disabled.is_some()
                || job.needs.contains(&other.definition.id))
    };
    let mut found: Vec<&PlannedJob<'_>> = file.jobs.iter().filter(is_source).collect();
    // The files of later stages replace those of earlier stages.
    found.sort_by_key(|other| other.stage);
    Ok(found.into_iter().map(|other| other.definition).collect())
}

/// Returns the name of the job in an entry of `needs` or `dependencies`. A reference to a single
/// instance, such as `build: [arm]`, is a gap.
fn referenced_job(entry: &Node, gaps: &mut Vec<Note>) -> String {
    let name = entry.text().or(entry.text_of("job")).unwrap_or_default();
    let Some((job, _)) = name.split_once(": [") else { return name.to_owned() };
    let message = format!("the job receives the artifacts of all combinations of {job}");
    gaps.push(entry.location.note(codes::INIT_NEEDS, message));
    job.to_owned()
}

/// Translates an instance of a job. The error is the reason why this is not possible.
fn translate_instance(
    file: &File<'_>,
    planned: &PlannedJob<'_>,
    instance: &Instance<'_>,
    sources: &[&Definition],
    notes: &mut Vec<Note>,
) -> Result<Variant, String> {
    let Definition { id, node, .. } = planned.definition;
    let Instance { index, combination, decision } = instance;
    let predefined = known::script_variables(decision, file.project.repository());
    let mut script = JobScript { instance: *index, predefined, ..JobScript::default() };
    define_job_variables(planned, instance, &mut script);
    let constants = instance.constants(node, file);
    let mut with_params = constants.clone();
    for (name, value) in combination {
        with_params.set(name, &to_param(name, value, &mut script.params));
    }
    set_image(node, &constants, &mut script)?;
    let receive = |function: &str, paths: fn(&Node) -> Vec<&Node>| -> Vec<String> {
        let offering = sources.iter().filter(|source| !paths(&source.node).is_empty());
        offering.map(|source| format!("{function} {}", directory_name(&source.id))).collect()
    };
    // The job's variables can refer to those of a dotenv report, but cannot replace them.
    script.lines.extend(receive("load_dotenv", dotenv_paths));
    let length = script.lines.len();
    with_params.apply(node, &mut script);
    if script.lines.len() > length {
        script.lines.extend(receive("load_dotenv", dotenv_paths));
    }
    add_services(node, &with_params, &mut script, &file.project.budget);
    let save_caches =
        caches::translate((id, node), &file.cache_transfers, &constants, &mut script, notes);
    script.lines.extend(receive("receive_artifacts", artifact_paths));
    let allow_failure =
        decision.rule.and_then(|rule| rule.get("allow_failure")).or(node.get("allow_failure"));
    commands::add_scripts(node, allow_failure, save_caches, &mut script);
    artifacts::declare(id, node, &with_params, &mut script.task, notes);
    script.task.may_lack_reports |= !script.task.test_reports.is_empty()
        && (artifacts::inherits_reports(file.root, id)
            || allow_failure.is_some_and(|node| node.get("exit_codes").is_some()));
    add_secrets(&mut script);
    script.task.may_fail = allow_failure.and_then(Node::text) == Some("true");
    set_limits(node, &mut script);
    report_decision(planned, decision, &mut script, notes);
    let (task, params) = script.into_task((file.project, file.root), (id, node), notes);
    let values = combination.iter().map(|(_, value)| value.clone()).collect();
    Ok(Variant { values, params, task })
}

/// Adds the predefined variables that describe the job and its instance.
fn define_job_variables(planned: &PlannedJob<'_>, instance: &Instance<'_>, script: &mut JobScript) {
    let Definition { id, node, .. } = planned.definition;
    let mut name = shell::escape(id);
    if let Some(parallel) = node.get("parallel") {
        let number = to_param("node-index", &(instance.index + 1).to_string(), &mut script.params);
        if parallel.has("matrix") {
            let values = instance.combination.iter();
            let values: Vec<String> = values
                .map(|(name, value)| shell::escape(&to_param(name, value, &mut script.params)))
                .collect();
            name.push_str(&format!(": [{}]", values.join(", ")));
        } else {
            name.push_str(&format!(" {number}/{}", planned.total));
        }
        script.predefined.values.push(("CI_NODE_INDEX", number));
    }
    script.predefined.values.extend([
        ("CI_JOB_NAME", name),
        ("CI_JOB_STAGE", shell::escape(node.text_of("stage").unwrap_or("test"))),
        ("CI_JOB_STATUS", "running".to_owned()),
        ("CI_NODE_TOTAL", planned.total.to_string()),
    ]);
}

/// Translates `retry` and `timeout`. A job that is only retried after certain failures is not retried.
fn set_limits(job: &Node, script: &mut JobScript) {
    let retries = job.get("retry").and_then(|retry| {
        retry.text().or(retry.text_of("max").filter(|_| retry.entries().len() == 1))
    });
    script.task.retries = retries.and_then(|count| count.parse().ok()).unwrap_or(0).min(2);
    script.task.timeout_seconds = job.text_of("timeout").and_then(parse_seconds);
    if let Some(node) = job.get("timeout").filter(|_| script.task.timeout_seconds.is_none()) {
        let message = "`timeout` is ignored, because its format is unknown";
        script.task.gaps.push(node.location.note(codes::INIT_FIELD, message));
    }
}

/// Reports where a task may run in other situations than its job.
fn report_decision(
    planned: &PlannedJob<'_>,
    decision: &Decision<'_>,
    script: &mut JobScript,
    notes: &mut Vec<Note>,
) {
    let job = &planned.definition.node;
    let is_exact = planned.events.as_ref().is_some_and(|events| events.is_exact);
    if decision.is_ambiguous {
        let location = &decision.unknown.or(job.get("rules")).unwrap_or(job).location;
        let message = "several rules may apply, and they differ in `variables` or `allow_failure`";
        script.task.gaps.push(location.note(codes::INIT_CONDITION, message));
    } else if let Some(node) = decision.unknown.filter(|_| planned.disabled.is_none() && !is_exact)
    {
        let message = "the condition cannot be evaluated, so it counts as true";
        notes.push(node.location.note(codes::INIT_CONDITION, message));
    }
    if let Some(node) = job.get("when").filter(|node| node.text() == Some("always")) {
        let message = "the task does not run after a failure of an earlier task";
        notes.push(node.location.note(codes::INIT_CONDITION, message));
    }
}

/// Checks whether a GitLab job can be converted to a task. The error is the reason why not.
fn check_supported(planned: &PlannedJob<'_>) -> Result<(), String> {
    let job = &planned.definition.node;
    let tags = job.texts_of("tags").join(" ").to_lowercase();
    let lines = SCRIPT_KEYS.map(|key| job.items_of(key)).concat();
    let reason = if job.has("trigger") {
        "it starts another pipeline"
    } else if job.items_of("script").is_empty() {
        "it has no script"
    } else if lines.iter().any(|line| line.text().is_none()) {
        "a line of its script is not a string; a line that contains `: ` needs quotes"
    } else if lines.iter().filter_map(|line| line.text()).any(|line| line.contains("$[[")) {
        "its script uses the inputs of a component"
    } else if let Some(reason) = find_other_system(&tags) {
        reason
    } else if planned.instances.is_empty() {
        return Err(format!("`parallel` must result in 1 to {MAX_COMBINATIONS} jobs"));
    } else {
        return Ok(());
    };
    Err(reason.to_owned())
}

fn deployment_reason(id: &str, job: &Node, variables: &Variables) -> Option<Disabled> {
    if ["environment", "release", "pages"].iter().any(|key| job.has(key)) || id == "pages" {
        let reason = "it deploys to an environment, or creates a release or a site";
        return Some(Disabled::deployment(id, job, reason));
    }
    if is_deployment_name(id) || job.text_of("stage").is_some_and(is_deployment_name) {
        let reason = "its name or stage suggests that it deploys or publishes";
        return Some(Disabled::deployment(id, job, reason));
    }
    let command = find_deployment_command(&variables.expand(&commands(job, &SCRIPT_KEYS)))?;
    Some(Disabled::Uncertain(format!("`{command}` may deploy or publish")))
}

fn set_image(job: &Node, variables: &Variables, script: &mut JobScript) -> Result<(), String> {
    let name = job.get("image").and_then(|it| it.text().or(it.text_of("name")));
    let image = name.map(|name| variables.expand(name)).filter(|image| !image.is_empty());
    if let Some(image) = image.as_ref().filter(|image| image.contains('$')) {
        return Err(format!("its image {image} contains a variable that only GitLab defines"));
    }
    script.own_image = image;
    let needs_files =
        variables.to_map().get("GIT_STRATEGY").is_none_or(|name| !["none", "empty"].contains(name));
    script.checkout = needs_files.then(|| ".".to_owned());
    Ok(())
}

fn add_services(job: &Node, variables: &Variables, script: &mut JobScript, budget: &Budget) {
    let mut hosts = Vec::new();
    for service in job.items_of("services").into_iter().take_while(|_| !budget.is_exceeded()) {
        let image =
            variables.expand(service.text().or(service.text_of("name")).unwrap_or_default());
        if image.is_empty() || image.contains("dind") || image.contains('$') {
            let message = format!(
                "the service {image} is omitted, because it needs privileges or a variable that only GitLab defines"
            );
            script.task.gaps.push(service.location.note(codes::INIT_SERVICE, message));
            continue;
        }
        let repository =
            script.resolve(&image).split([':', '@']).next().unwrap_or_default().replace('/', "-");
        let aliases = service.text_of("alias").unwrap_or_default().split([',', ' ']);
        let aliases: Vec<&str> =
            aliases.filter(|it| !it.is_empty()).chain([repository.as_str()]).collect();
        hosts.extend(aliases.iter().map(|it| (*it).to_owned()));
        let mut env = variables.clone();
        service.entries_of("variables").iter().for_each(|entry| env.add(entry));
        let words = |key| service.texts_of(key).into_iter().map(str::to_owned).collect();
        let (name, env) = (aliases[0].to_owned(), env.to_env());
        let sidecar = Sidecar {
            name,
            image,
            command: words("entrypoint"),
            args: words("command"),
            env,
            probe: None,
        };
        add_sidecar(&mut script.task, sidecar, budget);
    }
    add_host_names(&mut script.task, &hosts);
}

/// Binds variables to the Secret `ci` if their names look like secrets and the job uses them
/// without defining them.
fn add_secrets(script: &mut JobScript) {
    let text = script.text();
    let before_assignments = text.split('=').rev().skip(1);
    let assigned =
        before_assignments.filter_map(|part| part.rsplit(|c| !shell::is_name_character(c)).next());
    let mut defined: BTreeSet<String> = assigned.map(str::to_owned).collect();
    defined.extend(script.task.env.iter().map(|(name, _)| name.clone()));
    for name in shell::variables(&text) {
        if is_secret_name(name) && defined.insert(name.to_owned()) {
            script.task.env.push((name.to_owned(), EnvValue::Secret(name.to_owned())));
        }
    }
}

fn is_secret_name(name: &str) -> bool {
    name.split('_').any(|word| SECRET_WORDS.contains(&word)) && !name.starts_with("CI_")
}

/// Converts a duration such as `1h 30m` or `3 hours` to seconds.
fn parse_seconds(text: &str) -> Option<u32> {
    let mut seconds = 0u32;
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (number, after) =
            rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
        let factor = match after.trim_start().chars().next() {
            Some('d') => 86_400,
            Some('h') => 3600,
            Some('m') => 60,
            Some('s') | None => 1,
            Some(_) => return None,
        };
        seconds = seconds.checked_add(number.parse::<u32>().ok()?.checked_mul(factor)?)?;
        rest = after.trim_start_matches(|c: char| !c.is_ascii_digit());
    }
    (seconds > 0).then_some(seconds)
}
