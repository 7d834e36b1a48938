//! Combines translated jobs into pipelines: orders them, names their tasks, and merges the
//! combinations of a matrix that run the same script.

use std::collections::BTreeSet;

use tenon_tekton::budget::{Budget, Exceeded};

use super::Location;
use super::concurrency::Group;
use super::guards::Guard;
use super::limits::limit_note;
use super::yaml::Node;
use crate::deployment::{may_be_check, runs_checks};
use crate::pipeline::{
    Params, Pipeline, SkippedTask, Task, When, param_reference, reserve_name, to_name,
};
use crate::triggers::Start;
use crate::{Note, TaskOrigin, codes};

/// Maximum number of jobs in a file.
pub const MAX_JOBS: usize = 500;
/// The approximate size of a `when` expression in memory.
const CONDITION_BYTES: usize = 256;
/// The name of the param for the image, if the combinations of a matrix use different images.
pub const IMAGE_PARAM: &str = "image";
/// The name of the param that distinguishes combinations whose other params are equal.
const ROW_PARAM: &str = "matrix-row";

/// A translated CI file.
pub struct CiFile {
    /// The jobs in dependency order.
    pub jobs: Vec<Job>,
    pub start: Start,
}

#[derive(Debug, Default)]
pub struct Job {
    pub id: String,
    pub location: Location,
    /// The jobs that must succeed first. If one of them is disabled, this job is disabled too.
    pub needs: Vec<String>,
    /// The jobs that must finish before this one, unless they are not run.
    pub after: Vec<String>,
    pub disabled: Option<Disabled>,
    pub guard: Option<Guard>,
    /// The param that the guard reads, with its value in the PipelineRun.
    pub condition_param: Option<(String, String)>,
    pub group: Option<Group>,
    /// Maximum number of combinations that run at the same time.
    pub max_parallel: Option<usize>,
    /// True if the guard skips the job in a run without an event.
    pub needs_event: bool,
    /// True if the job also runs if a guard skips a job that it needs.
    pub runs_after_skip: bool,
    /// The reasons why the job or some of its combinations are omitted. Each becomes a skipped task.
    pub omissions: Vec<String>,
    /// The gaps that belong to none of the job's tasks, such as omitted combinations.
    pub gaps: Vec<Note>,
    /// One entry for each combination of the matrix. Empty if the job cannot be translated.
    pub variants: Vec<Variant>,
}

/// Why a job does not run by default. Each reason is phrased to follow the word "because".
#[derive(Clone, Debug, PartialEq)]
pub enum Disabled {
    /// The CI system would not run the job for an ordinary change either.
    Skipped(String),
    /// The job deploys or publishes, and checks nothing.
    Deployment(String),
    /// The job may check the project, so its absence is a gap.
    Uncertain(String),
}

/// The reason for not running a job or step that the CI system skips for a feature branch, but may
/// run for another push or pull request.
pub const ONLY_FOR_SOME_EVENTS: &str = "it runs only for some branches, tags or pull requests";

/// The reason for not running a job for which [`may_run_undecided`] is false.
pub const UNKNOWN_CONDITION: &str = "it depends on a condition that cannot be evaluated";

/// The reasons for skipping a job that needs another operating system. They are not gaps.
pub const NEEDS_WINDOWS: &str = "it needs Windows";
pub const NEEDS_MACOS: &str = "it needs macOS";

/// Returns why a job cannot run on Linux, given the lowercase labels of its runner.
pub fn find_other_system(labels: &str) -> Option<&'static str> {
    let has = |words: &[&str]| words.iter().any(|word| labels.contains(word));
    let windows = has(&["windows", "win32", "win64"]).then_some(NEEDS_WINDOWS);
    windows.or(has(&["macos", "osx"]).then_some(NEEDS_MACOS))
}

impl Job {
    /// Records that the job is omitted for some or all of its combinations.
    pub fn omit(&mut self, reason: String, note: Note, notes: &mut Vec<Note>) {
        let is_gap = reason != NEEDS_WINDOWS && reason != NEEDS_MACOS;
        if is_gap { &mut self.gaps } else { notes }.push(note);
        self.omissions.push(reason);
    }

    /// Returns whether a part of the job is missing, so that its outputs may be wrong.
    pub fn is_incomplete(&self) -> bool {
        !self.gaps.is_empty()
            || !self.omissions.is_empty()
            || self.variants.iter().any(|variant| !variant.task.gaps.is_empty())
            || matches!(self.disabled, Some(Disabled::Uncertain(_)))
    }
}

fn has_check_command(job: &Node) -> bool {
    let steps = job.items_of("steps").into_iter().filter_map(|step| step.text_of("run"));
    steps.chain(job.texts_of("script")).any(runs_checks)
}

/// Returns whether the names or commands of a job suggest that it checks the project.
pub fn seems_to_check(id: &str, job: &Node) -> bool {
    may_be_check(id) || job.text_of("name").is_some_and(may_be_check) || has_check_command(job)
}

/// Returns whether a job may run although its CI system might skip it. Skipping a check hides
/// failures, but any other job can cause damage. `is_likely` is true if the condition probably holds
/// for an ordinary change.
pub fn may_run_undecided(id: &str, job: &Node, has_secrets: bool, is_likely: bool) -> bool {
    let signs = [seems_to_check(id, job), !has_secrets, is_likely];
    has_check_command(job) || signs.into_iter().filter(|sign| *sign).count() >= 2
}

impl Disabled {
    /// Disables a job that deploys. If its names or commands suggest that it also checks the project,
    /// that is a gap.
    pub fn deployment(id: &str, job: &Node, reason: &str) -> Disabled {
        if seems_to_check(id, job) {
            Self::Uncertain(reason.into())
        } else {
            Self::Deployment(reason.into())
        }
    }

    pub fn reason(&self) -> &str {
        let (Self::Skipped(reason) | Self::Deployment(reason) | Self::Uncertain(reason)) = self;
        reason
    }
}

/// The translation of a job for one combination of its matrix.
#[derive(Debug)]
pub struct Variant {
    /// The matrix values of this variant. They are used to name its task if it needs a separate
    /// one.
    pub values: Vec<String>,
    /// The values of the params to which `task` refers.
    pub params: Params,
    pub task: Task,
}

impl Variant {
    /// Returns the image and the params to which the task refers.
    fn used_params(&self) -> Params {
        let mut params = self.params.clone();
        params.retain(|name, _| {
            let mut inlined = self.task.clone();
            inlined.inline_param(name, "");
            inlined != self.task
        });
        params.insert(IMAGE_PARAM.to_owned(), self.task.image.clone());
        params
    }
}

/// Adds a matrix value to `params` and returns a reference to that param.
///
/// A value that would need shell quoting is returned unchanged instead, which gives its combination
/// a separate task.
pub fn to_param(name: &str, value: &str, params: &mut Params) -> String {
    let is_plain = value.chars().all(|c| c.is_ascii_alphanumeric() || " ._-+=:,/@".contains(c));
    let mut name = to_name(name, "value");
    let is_reserved = name == IMAGE_PARAM || name == "enable" || name.starts_with("trigger-");
    if is_reserved || name.starts_with(|c: char| c.is_ascii_digit()) {
        name.insert_str(0, "matrix-");
    }
    if is_plain && params.entry(name.clone()).or_insert_with(|| value.to_owned()) == value {
        param_reference(&name)
    } else {
        value.to_owned()
    }
}

/// Fails if a file has more jobs than the limit.
pub fn check_job_count(count: usize, location: &Location) -> Result<(), Note> {
    let message = format!("the file has {count} jobs, but the limit is {MAX_JOBS}");
    if count > MAX_JOBS { Err(location.note(codes::INIT_INVALID_FILE, message)) } else { Ok(()) }
}

/// Sorts jobs so that each follows its dependencies. Fails if the dependencies form a cycle.
pub fn sort_by_dependencies(
    mut jobs: Vec<Job>,
    file: &Location,
    budget: &Budget,
) -> Result<Vec<Job>, Note> {
    // Each dependency is searched among all jobs.
    let needs: usize = jobs.iter().map(|job| job.needs.len()).sum();
    let charged = budget.charge_operations(needs.saturating_mul(8 * jobs.len()));
    charged.map_err(|exceeded| limit_note(exceeded, file))?;
    let mut pending: BTreeSet<String> = jobs.iter().map(|job| job.id.clone()).collect();
    for job in &mut jobs {
        for id in job.needs.iter().filter(|id| !pending.contains(*id)) {
            let message =
                format!("job {} needs the unknown job {id}; the dependency is ignored", job.id);
            job.gaps.push(job.location.note(codes::INIT_NEEDS, message));
        }
    }
    let mut sorted = Vec::new();
    while let Some(first) = jobs.first() {
        let is_ready =
            |job: &Job| job.needs.iter().chain(&job.after).all(|id| !pending.contains(id));
        let Some(index) = jobs.iter().position(is_ready) else {
            let message = format!(
                "job {} can never start, because the `needs` of the jobs form a cycle",
                first.id
            );
            return Err(first.location.note(codes::INIT_INVALID_FILE, message));
        };
        pending.remove(&jobs[index].id);
        sorted.push(jobs.remove(index));
    }
    Ok(sorted)
}

/// The result of adding a job to the pipeline.
struct AddedJob<'a> {
    id: &'a str,
    tasks: Vec<String>,
    /// All tasks that end before the job starts.
    ancestors: BTreeSet<String>,
    disabled: Option<Disabled>,
    /// The conditions that the jobs which need this one inherit.
    when: Vec<When>,
    needs_event: bool,
}

/// Creates a pipeline for each file. The names of their tasks are distinct, for `tenon run --task`.
pub fn create_pipelines(
    files: &[CiFile],
    notes: &mut Vec<Note>,
    budget: &Budget,
) -> Result<Vec<Pipeline>, Note> {
    let mut pipelines = Vec::new();
    let mut names = BTreeSet::new();
    let job_count: usize = files.iter().map(|file| file.jobs.len()).sum();
    for CiFile { jobs, start } in files {
        let mut pipeline = Pipeline { start: Some(start.clone()), ..Pipeline::default() };
        let mut added: Vec<AddedJob<'_>> = Vec::new();
        for job in jobs {
            let is_needed = |other: &AddedJob<'_>| job.needs.iter().any(|id| id == other.id);
            let earlier =
                added.iter().filter(|it| is_needed(it) || job.after.iter().any(|id| id == it.id));
            let exceeded = |exceeded| limit_note(exceeded, &job.location);
            let ancestors = collect_ancestors(earlier.rev(), budget).map_err(exceeded)?;
            let run_after = direct_ancestors(&ancestors, &added);
            let disabled = find_disabled(job, added.iter().filter(|other| is_needed(other)));
            let is_checked = matches!(disabled, None | Some(Disabled::Uncertain(_)));
            if is_checked { &mut pipeline.gaps } else { &mut *notes }
                .extend(job.gaps.iter().cloned());
            // Each job is compared with all others, and so is each combination of its matrix.
            budget.charge_operations(8 * job_count).map_err(exceeded)?;
            let values: usize = job.variants.iter().map(|variant| variant.values.len()).sum();
            budget.charge_operations(values.saturating_pow(2)).map_err(exceeded)?;
            let name = base_name(job, files);
            let batches = job.variants.chunks(job.max_parallel.unwrap_or(usize::MAX).max(1));
            let (batch_numbers, mut tasks): (Vec<usize>, Vec<Task>) = (batches.enumerate())
                .flat_map(|(number, batch)| {
                    let tasks = merge_variants(&name, batch, &job.variants);
                    tasks.into_iter().map(move |task| (number, task))
                })
                .unzip();
            let guarding = added.iter().filter(|other| is_needed(other) && !job.runs_after_skip);
            let needs_event = job.needs_event || guarding.clone().any(|other| other.needs_event);
            let mut when = collect_conditions(guarding, budget).map_err(exceeded)?;
            budget.charge_copies(&run_after, tasks.len()).map_err(exceeded)?;
            budget.charge_size(CONDITION_BYTES * when.len() * tasks.len()).map_err(exceeded)?;
            // In the worst case, each name that is in use is tried.
            let new_names = tasks.len() + job.omissions.len();
            budget.charge_operations(64 * names.len() * new_names).map_err(exceeded)?;
            // Each batch waits for the previous one.
            let mut batch_names: Vec<Vec<String>> = Vec::new();
            for (task, number) in tasks.iter_mut().zip(batch_numbers) {
                task.name = reserve_name(&task.name, &mut names);
                task.run_after.clone_from(&run_after);
                task.when.clone_from(&when);
                task.is_secondary = needs_event;
                describe_task(task, job, disabled.as_ref(), &mut pipeline, notes);
                let guard = job.guard.as_ref();
                pipeline.tasks.extend(guard.and_then(|guard| guard.apply(task, &mut names)));
                batch_names.resize(number + 2, Vec::new());
                task.run_after.extend_from_slice(&batch_names[number]);
                batch_names[number + 1].push(task.name.clone());
            }
            pipeline.condition_params.extend(job.condition_param.clone());
            pipeline.skipped.extend(skipped_tasks(job, &name, &mut names));
            if let Some(task) = tasks.first() {
                when.clone_from(&task.when);
            } else if let Some(guard) = job.guard.as_ref().filter(|_| disabled.is_none()) {
                // The condition of a job without tasks still applies to the jobs that need it.
                let mut absent = Task { name, run_after, when, ..Task::default() };
                pipeline.tasks.extend(guard.apply(&mut absent, &mut names));
                when = absent.when;
            }
            let names = tasks.iter().map(|task| task.name.clone()).collect();
            added.push(AddedJob {
                id: &job.id,
                tasks: names,
                ancestors,
                disabled,
                when,
                needs_event,
            });
            pipeline.tasks.extend(tasks);
        }
        pipelines.push(pipeline);
    }
    Ok(pipelines)
}

/// Returns the distinct conditions of some jobs.
fn collect_conditions<'a>(
    jobs: impl Iterator<Item = &'a AddedJob<'a>>,
    budget: &Budget,
) -> Result<Vec<When>, Exceeded> {
    let mut conditions = Vec::new();
    for condition in jobs.flat_map(|job| &job.when) {
        budget.charge_operations(8 * conditions.len())?;
        if !conditions.contains(condition) {
            conditions.push(condition.clone());
        }
    }
    Ok(conditions)
}

/// Returns the tasks that show the omitted parts of a job in each run.
fn skipped_tasks(job: &Job, name: &str, used_names: &mut BTreeSet<String>) -> Vec<SkippedTask> {
    let is_whole_job = job.variants.is_empty() && job.omissions.len() == 1;
    let tasks = job.omissions.iter().map(|reason| {
        let suffix = match reason.as_str() {
            _ if is_whole_job => "",
            NEEDS_WINDOWS => "-windows",
            NEEDS_MACOS => "-macos",
            _ => "-omitted",
        };
        SkippedTask {
            name: reserve_name(&format!("{name}{suffix}"), used_names),
            reason: job.location.note(codes::INIT_JOB, reason).message,
        }
    });
    tasks.collect()
}

/// Returns why a job is disabled, either itself or through one of the jobs that it needs.
fn find_disabled<'a>(
    job: &Job,
    needed: impl Iterator<Item = &'a AddedJob<'a>>,
) -> Option<Disabled> {
    let is_skipped = |other: &&AddedJob<'_>| matches!(other.disabled, Some(Disabled::Skipped(_)));
    let cause = needed.filter(|other| other.disabled.is_some()).max_by_key(is_skipped);
    let inherited = cause.map(|other| {
        let reason = format!("it needs the job {}, which does not run by default", other.id);
        if is_skipped(&other) { Disabled::Skipped(reason) } else { Disabled::Uncertain(reason) }
    });
    match (&job.disabled, inherited) {
        (Some(Disabled::Deployment(_)), skipped @ Some(Disabled::Skipped(_))) => skipped,
        (own, inherited) => own.clone().or(inherited),
    }
}

/// Returns the tasks of the given jobs, and all tasks that end before them.
fn collect_ancestors<'a>(
    jobs: impl Iterator<Item = &'a AddedJob<'a>>,
    budget: &Budget,
) -> Result<BTreeSet<String>, Exceeded> {
    let mut ancestors = BTreeSet::new();
    for job in jobs {
        // A later job has already added the ancestors of this one.
        if job.tasks.first().is_some_and(|task| ancestors.contains(task)) {
            continue;
        }
        budget.charge_operations(64 * (job.ancestors.len() + job.tasks.len()))?;
        ancestors.extend(job.ancestors.iter().chain(&job.tasks));
    }
    budget.charge(&ancestors)?;
    Ok(ancestors.into_iter().cloned().collect())
}

/// Returns a job's direct dependencies, omitting those already implied by another dependency.
fn direct_ancestors(ancestors: &BTreeSet<String>, added: &[AddedJob<'_>]) -> Vec<String> {
    let mut indirect = BTreeSet::new();
    for job in added.iter().rev() {
        if job
            .tasks
            .first()
            .is_some_and(|task| ancestors.contains(task) && !indirect.contains(task))
        {
            indirect.extend(&job.ancestors);
        }
    }
    ancestors.iter().filter(|task| !indirect.contains(task)).cloned().collect()
}

/// Records which CI job a task was imported from. If `disabled` holds a reason, also disables the
/// task.
fn describe_task(
    task: &mut Task,
    job: &Job,
    disabled: Option<&Disabled>,
    pipeline: &mut Pipeline,
    notes: &mut Vec<Note>,
) {
    let Location { file, line } = &job.location;
    task.comments.push(format!("The job {} in {file}:{line}", job.id));
    if let Some(reason) = disabled.map(Disabled::reason) {
        task.is_disabled = true;
        task.comments.push(format!("This task is disabled, because {reason}."));
        let message =
            format!("task {0} runs only with `-p enable={0}`, because {reason}", task.name);
        let is_gap = matches!(disabled, Some(Disabled::Uncertain(_))) && !task.may_fail;
        if is_gap { &mut pipeline.gaps } else { notes }
            .push(job.location.note(codes::INIT_DISABLED, message));
    }
    pipeline.found.push(TaskOrigin {
        what: format!("job {}", job.id.replace(char::is_control, " ")),
        file: file.to_string(),
        task: task.name.clone(),
        enabled: disabled.is_none(),
    });
}

/// Returns the task name for a job. It is prefixed with the file name if another file has a job
/// with the same ID.
fn base_name(job: &Job, files: &[CiFile]) -> String {
    let jobs = files.iter().flat_map(|file| &file.jobs);
    let namesakes = jobs.filter(|it| it.id == job.id && !it.variants.is_empty());
    let file = job.location.file.rsplit('/').next().unwrap_or_default();
    let stem = file.rsplit_once('.').map_or(file, |(stem, _)| stem);
    let is_ambiguous = namesakes.count() > 1 && stem != job.id;
    to_name(&if is_ambiguous { format!("{stem} {}", job.id) } else { job.id.clone() }, "job")
}

/// Merges a batch of a job's matrix variants into tasks. Variants that differ only in params and
/// image share one task, in which each of them has a row.
fn merge_variants(name: &str, batch: &[Variant], variants: &[Variant]) -> Vec<Task> {
    let mut groups: Vec<(Task, Vec<&Variant>)> = Vec::new();
    for variant in batch {
        let task = Task { image: param_reference(IMAGE_PARAM), ..variant.task.clone() };
        match groups.iter_mut().find(|(other, _)| *other == task) {
            Some((_, members)) => members.push(variant),
            None => groups.push((task, vec![variant])),
        }
    }
    let is_split = groups.len() > 1 || batch.len() < variants.len();
    let tasks = groups.into_iter().map(|(mut task, members)| {
        task.matrix = members.iter().map(|variant| variant.used_params()).collect();
        number_equal_rows(&mut task.matrix);
        inline_constant_params(&mut task);
        let is_shared_by =
            |value: &String, others: &[&Variant]| others.iter().all(|it| it.values.contains(value));
        let all: Vec<&Variant> = variants.iter().collect();
        let typical = members[0]
            .values
            .iter()
            .filter(|it| is_split && is_shared_by(it, &members) && !is_shared_by(it, &all));
        let mut words: Vec<&str> =
            [name].into_iter().chain(typical.map(String::as_str).take(2)).collect();
        words.dedup();
        Task { name: to_name(&words.join(" "), "job"), ..task }
    });
    tasks.collect()
}

/// Adds a param with the number of each row if some rows are equal, because each must run.
fn number_equal_rows(matrix: &mut [Params]) {
    if matrix.iter().collect::<BTreeSet<_>>().len() < matrix.len() {
        let mut used = matrix.iter().flat_map(Params::keys).cloned().collect();
        let name = reserve_name(ROW_PARAM, &mut used);
        for (number, params) in (1_usize..).zip(matrix) {
            params.insert(name.clone(), number.to_string());
        }
    }
}

/// Inlines each param that has the same value in all matrix combinations.
fn inline_constant_params(task: &mut Task) {
    for (name, value) in task.matrix.first().cloned().unwrap_or_default() {
        if task.matrix.iter().all(|params| params.get(&name) == Some(&value)) {
            task.inline_param(&name, &value);
            task.matrix.iter_mut().for_each(|params| drop(params.remove(&name)));
        }
    }
    task.matrix.retain(|params| !params.is_empty());
}
