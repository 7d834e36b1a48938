//! Plans one run as a cluster would, with the files in place of its stored objects.

use std::cell::Cell;
use std::collections::BTreeSet;

use serde_json::Value;
use tenon_engine::preview::{TaskPreview, TaskStart, preview};
use tenon_engine::{Submission, Time, is_default_account};
use tenon_input::feature_flags::{Settings, all_settings};
use tenon_intake::{
    Error, FetchedReferencesByKey, RequestOrigin, RunRequest, RunSeed, flags, prepare_with,
};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Severity, Source};
use tenon_tekton::pipelinerun::TENON_API_VERSION;
use tenon_tekton::pod::SEVERAL_CLAIMS;
use tenon_tekton::rejection::Rejection;

use crate::objects::{Installation, text};
use crate::samples::{DEPENDS_ON_VALUES, has_stand_in_value};
use crate::stored_objects::{ObjectsInFiles, add_stand_ins, stand_in_reason};
use crate::task_needs::{AgentVerdict, TaskNeeds};

/// The maximum number of runs and tasks that one command plans.
const MAX_PLANNED: usize = 10_000;
/// The number of temporary files after which one command prepares no further Pods.
const MAX_PREPARED_FILES: usize = 200_000;
/// The reasons with which the engine refuses a run or task whose definition it does not have.
const MISSING_REASONS: [&str; 4] = [
    "CouldntGetPipeline",
    "CouldntGetTask",
    "ResourceVerificationFailed",
    "TaskRunResolutionFailed",
];

/// What a cluster would do with a run, and what its tasks need.
#[derive(Default)]
pub struct RunPlan {
    /// `None` if the files leave the namespace open.
    pub namespace: Option<String>,
    pub tasks: Vec<PlannedTask>,
    pub problems: Vec<Problem>,
    /// The other namespaces from which the run reads Tasks or Pipelines.
    pub other_namespaces: BTreeSet<String>,
    /// Whether the run, or an object that it refers to, has validation errors.
    pub is_invalid: bool,
    is_task_run: bool,
}

/// A task that has a Pod.
pub struct PlannedTask {
    pub name: String,
    /// The index of the task's Pipeline among the objects, if it is one of them.
    pub pipeline: Option<usize>,
    /// The index of the Task among the objects, if it is one of them.
    pub definition: Option<usize>,
    /// Whether the task is a TaskRun of its own, and not part of a Pipeline.
    pub is_whole_run: bool,
    pub is_refused: bool,
    pub needs: TaskNeeds,
}

/// A reason why a run is not known to start all its tasks.
#[derive(PartialEq)]
pub struct Problem {
    pub kind: ProblemKind,
    pub message: String,
    /// The index of the affected Pipeline among the objects.
    pub pipeline: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ProblemKind {
    /// The run, or a task without which it fails, cannot start.
    Refused,
    /// A task cannot start, but the run may skip it or ignore its failure.
    OptionalRefused,
    /// The files are not enough to decide.
    Unchecked,
}

/// Whether a cluster would start all tasks of a run.
pub enum Start {
    Accepted,
    /// The run or one of its tasks is refused, with this message.
    Rejected(String),
    /// The files are not enough to decide, for this reason.
    Unknown(String),
}

impl RunPlan {
    pub fn add_problem(&mut self, kind: ProblemKind, message: String, pipeline: Option<usize>) {
        let problem = Problem { kind, message, pipeline };
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    /// Returns the claims of a task that are not in the files.
    pub fn missing_claims<'a>(
        &self,
        task: &'a PlannedTask,
        installation: &Installation,
    ) -> Vec<&'a str> {
        let namespace = self.namespace.as_deref();
        let names = task.needs.claims.iter().map(String::as_str);
        names
            .filter(|name| installation.find("PersistentVolumeClaim", name, namespace).is_none())
            .collect()
    }

    /// Returns the ServiceAccount of a task if neither it nor its connection is in the files.
    pub fn missing_account<'a>(
        &self,
        task: &'a PlannedTask,
        installation: &Installation,
    ) -> Option<&'a str> {
        let name =
            task.needs.service_account.as_deref().filter(|name| !is_default_account(name))?;
        let connection = tenon_tekton::connection::secret_name(name);
        let exists =
            |kind, name| installation.find(kind, name, self.namespace.as_deref()).is_some();
        (!exists("ServiceAccount", name) && !exists("Secret", &connection)).then_some(name)
    }

    /// Returns the first problem that fails the run, or else the first other one.
    pub fn into_start(self) -> Start {
        let is_certain = |problem: &Problem| problem.kind == ProblemKind::Refused;
        match self.problems.into_iter().min_by_key(|problem| !is_certain(problem)) {
            None => Start::Accepted,
            Some(problem) if is_certain(&problem) => Start::Rejected(problem.message),
            Some(problem) => Start::Unknown(problem.message),
        }
    }
}

/// Plans runs with the code of coordinators and agents.
pub struct Planner<'a> {
    pub(super) installation: &'a Installation,
    flags: FeatureFlags,
    fetched: FetchedReferencesByKey,
    planned: Cell<usize>,
    prepared_files: Cell<usize>,
}

impl<'a> Planner<'a> {
    /// `settings` override those in the files. `fetched` contains the known remote objects.
    pub fn new(
        installation: &'a Installation,
        settings: &[Settings],
        mut fetched: FetchedReferencesByKey,
    ) -> Planner<'a> {
        let all = installation.settings().chain(all_settings(settings));
        // A cluster refuses invalid settings, and keeps its previous ones.
        let flags = flags::parse(RequestOrigin::Api, all)
            .or_else(|_| flags::parse(RequestOrigin::Api, all_settings(settings)))
            .unwrap_or_default();
        fetched.retain(|_, found| found.text.is_ok());
        Planner {
            installation,
            flags,
            fetched,
            planned: Cell::new(0),
            prepared_files: Cell::new(0),
        }
    }

    /// Plans a run. `companions` are the other objects of its template, and `namespace` is used if
    /// the run has none.
    pub fn plan(&self, run: &Value, companions: &[Value], namespace: Option<&str>) -> RunPlan {
        let namespace = text(&run["metadata"]["namespace"]).or(namespace);
        let mut plan = RunPlan {
            namespace: namespace.map(str::to_owned),
            is_task_run: run["kind"] == "TaskRun",
            ..RunPlan::default()
        };
        if !self.has_room(&mut plan, None) {
            return plan;
        }
        let mut stored = ObjectsInFiles::new(self.installation, namespace);
        let submission = self.prepare(run, companions, &mut stored, &mut plan);
        plan.other_namespaces = std::mem::take(&mut stored.other_namespaces);
        let Some(mut submission) = submission else { return plan };
        if submission.delegated {
            let message = "a Kubernetes cluster executes the run, through an agent with \
                           --backend cluster";
            plan.add_problem(ProblemKind::Unchecked, message.to_owned(), None);
            return plan;
        }
        add_stand_ins(&mut submission);
        let mut own_claims = submission.private_claims();
        own_claims.append(&mut submission.defined_claims());
        let mut visit =
            |task: TaskPreview<'_>| self.add_task(&mut plan, &task, &stored, &own_claims);
        if let Err(outcome) = preview(submission, &mut visit) {
            let is_missing = MISSING_REASONS.contains(&outcome.reason.as_str());
            let kind = if is_missing { ProblemKind::Unchecked } else { ProblemKind::Refused };
            plan.add_problem(kind, format!("{}: {}", outcome.reason, outcome.message), None);
        }
        plan
    }

    /// Counts a run or task. Beyond the limit, records that it is not checked and returns false.
    fn has_room(&self, plan: &mut RunPlan, pipeline: Option<usize>) -> bool {
        self.planned.set(self.planned.get() + 1);
        let has_room =
            self.planned.get() <= MAX_PLANNED && self.prepared_files.get() <= MAX_PREPARED_FILES;
        if !has_room {
            let message = format!(
                "the files exceed the limit of {MAX_PLANNED} runs and tasks, or of \
                 {MAX_PREPARED_FILES} files in their Pods"
            );
            plan.add_problem(ProblemKind::Unchecked, message, pipeline);
        }
        has_room
    }

    fn prepare(
        &self,
        run: &Value,
        companions: &[Value],
        stored: &mut ObjectsInFiles<'_>,
        plan: &mut RunPlan,
    ) -> Option<Submission> {
        let request = RunRequest {
            sources: companions.iter().chain([run]).map(to_source).collect(),
            namespace: plan.namespace.as_deref().unwrap_or("default").to_owned(),
            flags: self.flags.clone(),
            front: RequestOrigin::Api,
            ..RunRequest::default()
        };
        let mut seed = RunSeed { now: Time::default(), random: &mut || 0 };
        match prepare_with(&request, &self.fetched, Some(stored), &mut seed, &mut |_| {}) {
            Ok(runs) => return runs.into_iter().next().map(|run| run.submission),
            Err(Error::Documents(found)) => {
                let error = found.iter().find(|found| found.severity == Severity::Error);
                let error = error.map(|error| error.text()).unwrap_or_default();
                plan.is_invalid = true;
                let message = format!("the run or an object that it uses is invalid: {error}");
                plan.add_problem(ProblemKind::Unchecked, message, None);
            }
            Err(error) => plan.add_problem(ProblemKind::Refused, error.to_string(), None),
        }
        None
    }

    /// `own_claims` are the claims that the run creates, from templates or from its own objects.
    fn add_task(
        &self,
        plan: &mut RunPlan,
        task: &TaskPreview<'_>,
        stored: &ObjectsInFiles<'_>,
        own_claims: &BTreeSet<String>,
    ) {
        let pipeline = task.pipeline.and_then(|name| stored.index_of("Pipeline", name));
        if !self.has_room(plan, pipeline) {
            return;
        }
        let refused =
            if task.is_optional { ProblemKind::OptionalRefused } else { ProblemKind::Refused };
        let stand_in = task.task.and_then(stand_in_reason);
        let mut problems = Vec::from_iter(stand_in.map(|why| (ProblemKind::Unchecked, why.into())));
        match &task.start {
            TaskStart::Custom(kind) if kind.api_version == TENON_API_VERSION => {}
            TaskStart::Custom(kind) => {
                problems.push((ProblemKind::Unchecked, format!("it needs an executor for {kind}")));
            }
            // The stand-in for a Task has other steps, but the same workspaces.
            TaskStart::Refused(rejection)
                if stand_in.is_some() && !rejection.message.contains(SEVERAL_CLAIMS) => {}
            TaskStart::Refused(Rejection { reason, message }) => {
                let is_missing = MISSING_REASONS.contains(reason);
                problems.push((
                    if is_missing { ProblemKind::Unchecked } else { refused },
                    message.clone(),
                ));
            }
            TaskStart::Pod(pod, requirements) => {
                let definition = task.task.and_then(|task| task.name.as_deref());
                let namespace = plan.namespace.as_deref();
                let (mut needs, verdict) = TaskNeeds::find(
                    pod,
                    requirements,
                    self.installation,
                    namespace,
                    &self.prepared_files,
                );
                needs.claims.retain(|claim| !own_claims.contains(claim));
                needs.uses_cluster |= stand_in.is_some()
                    && definition.is_some_and(crate::cluster_credentials::is_catalog_task);
                let is_refused = matches!(verdict, AgentVerdict::Refuses(_));
                match verdict {
                    AgentVerdict::Starts => {}
                    AgentVerdict::Refuses(message) => problems.push((refused, message)),
                    AgentVerdict::Unknown(why) => problems.push((ProblemKind::Unchecked, why)),
                }
                for subject in needs.remove_unknown() {
                    let message = format!("{subject} comes from a param or a result");
                    problems.push((ProblemKind::Unchecked, message));
                }
                let definition = definition.and_then(|name| stored.index_of("Task", name));
                plan.tasks.push(PlannedTask {
                    name: task.name.to_owned(),
                    pipeline,
                    definition,
                    is_whole_run: plan.is_task_run,
                    is_refused,
                    needs,
                });
            }
        }
        for (kind, message) in problems {
            let (kind, message) = if kind == ProblemKind::Unchecked || !has_stand_in_value(&message)
            {
                (kind, message)
            } else {
                (ProblemKind::Unchecked, DEPENDS_ON_VALUES.to_owned())
            };
            let subject =
                if plan.is_task_run { String::new() } else { format!("task {:?}: ", task.name) };
            plan.add_problem(kind, subject + &message, pipeline);
        }
    }
}

/// Converts an object to a document for the loader.
pub(super) fn to_source(object: &Value) -> Source {
    Source { name: "<template>".to_owned(), text: object.to_string().into() }
}
