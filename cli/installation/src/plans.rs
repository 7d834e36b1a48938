//! Plans all runs of an installation: those of templates, those in the files, and one for each
//! Pipeline and Task that no other run starts.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::category::{Category, PIPELINES_GROUP};
use crate::objects::{Installation, Object, items, text};
use crate::planner::{PlannedTask, Planner, Problem, ProblemKind, RunPlan};
use crate::samples::{
    Constants, DEPENDS_ON_VALUES, LARGE_SAMPLE, SMALL_SAMPLE, Samples, has_param, is_run,
    is_run_or_definition, param_variable,
};
use crate::triggers::{Template, Trigger, all_triggers};

/// The plans of an installation's runs.
pub struct Plans<'a> {
    pub runs: Vec<PlannedRun<'a>>,
    /// Runs from an export that have already started. They never execute again.
    pub past_runs: Vec<PlannedRun<'a>>,
    /// The indexes of the objects whose steps are part of a plan.
    planned: BTreeSet<usize>,
}

pub struct PlannedRun<'a> {
    /// The object from which the run is created.
    pub owner: &'a Object,
    pub origin: Origin<'a>,
    pub plan: RunPlan,
}

pub enum Origin<'a> {
    /// The run is a resource of a template, whose params have these constant values.
    Template { run: &'a Value, constants: Constants<'a> },
    /// The run is an object in the files.
    Written,
    /// The run is made up, because no other run starts its Pipeline or Task.
    Unused,
}

impl<'a> PlannedRun<'a> {
    /// Returns the object that contains the steps of a task.
    pub fn definition_of(&self, task: &PlannedTask, installation: &'a Installation) -> &'a Object {
        let index = task.definition.or(task.pipeline);
        index.map_or(self.owner, |index| &installation.objects[index])
    }

    fn belongs_to(&self, template: &Template<'_>) -> bool {
        let Origin::Template { run, constants } = &self.origin else { return false };
        self.owner.index == template.owner.index
            && *constants == template.constants
            && template.resources().iter().any(|resource| std::ptr::eq(resource, *run))
    }
}

impl<'a> Plans<'a> {
    pub fn new(planner: &Planner<'a>) -> Plans<'a> {
        let installation = planner.installation;
        let mut plans = Plans { runs: Vec::new(), past_runs: Vec::new(), planned: BTreeSet::new() };
        let triggers = all_triggers(installation);
        let used: Vec<_> = triggers.iter().filter_map(|one| one.template(installation)).collect();
        let owners: BTreeSet<usize> = used.iter().map(|template| template.owner.index).collect();
        let stored = installation.supported("TriggerTemplate");
        let unused = stored.filter(|object| !owners.contains(&object.index));
        let unused = unused.map(|object| Template::new(object, &object.json["spec"]));
        for template in used.into_iter().chain(unused) {
            plans.add_template(planner, &template);
        }
        let of_kind =
            |kind| installation.supported(kind).filter(|object| object.group == PIPELINES_GROUP);
        for owner in of_kind("PipelineRun").chain(of_kind("TaskRun")) {
            let plan = planner.plan(&owner.json, &[], owner.namespace.as_deref());
            plans.add(PlannedRun { owner, origin: Origin::Written, plan });
        }
        for owner in of_kind("Pipeline").chain(of_kind("Task")) {
            if !plans.contains(owner) {
                let plan = plan_samples(planner, owner, &create_run(owner), &[], &Constants::new());
                plans.add(PlannedRun { owner, origin: Origin::Unused, plan });
            }
        }
        plans.add_past_runs(planner);
        plans
    }

    /// Returns whether the steps of an object are part of a plan.
    pub fn contains(&self, object: &Object) -> bool {
        self.planned.contains(&object.index)
    }

    /// Returns all tasks that have a Pod.
    pub fn tasks(&self) -> impl Iterator<Item = (&PlannedRun<'a>, &PlannedTask)> {
        self.runs.iter().flat_map(|run| run.plan.tasks.iter().map(move |task| (run, task)))
    }

    /// Returns the plans of the runs that a trigger starts.
    pub fn of_trigger(&self, trigger: &Trigger<'_>, installation: &Installation) -> Vec<&RunPlan> {
        let Some(template) = trigger.template(installation) else { return Vec::new() };
        self.runs.iter().filter(|run| run.belongs_to(&template)).map(|run| &run.plan).collect()
    }

    fn add(&mut self, run: PlannedRun<'a>) {
        for task in &run.plan.tasks {
            // A refused Task gets a run of its own, which shows whether the Task is the cause.
            let definition = task.definition.filter(|_| !task.is_refused);
            self.planned.extend(definition.into_iter().chain(task.pipeline));
            self.planned.insert(run.owner.index);
        }
        self.planned.extend(run.plan.problems.iter().filter_map(|problem| problem.pipeline));
        self.runs.push(run);
    }

    fn add_template(&mut self, planner: &Planner<'a>, template: &Template<'a>) {
        if self.runs.iter().any(|run| run.belongs_to(template)) {
            return;
        }
        let resources = template.resources().iter().filter(|found| is_run_or_definition(found));
        let (runs, companions): (Vec<_>, Vec<_>) = resources.partition(|found| is_run(found));
        for run in runs {
            let Template { owner, constants, .. } = template;
            let plan = plan_samples(planner, owner, run, &companions, constants);
            let origin = Origin::Template { run, constants: constants.clone() };
            self.add(PlannedRun { owner, origin, plan });
        }
    }

    /// Plans one of each group of past runs that only differ in their inputs.
    fn add_past_runs(&mut self, planner: &Planner<'a>) {
        let mut seen = BTreeSet::new();
        for owner in planner.installation.of_category(Category::StartedRun) {
            let json = &owner.json;
            let owners = items(&json["metadata"]["ownerReferences"]);
            let is_child = owners.iter().any(|parent| parent["kind"] == "PipelineRun");
            let settings = json["spec"].as_object().into_iter().flatten();
            let settings = settings.filter(|(key, _)| *key != "params" && *key != "workspaces");
            let group = json!([owner.namespace, settings.collect::<Vec<_>>()]).to_string();
            if is_run(json) && !is_child && seen.insert(group) {
                let run = json!({
                    "apiVersion": json["apiVersion"],
                    "kind": json["kind"],
                    "metadata": {"name": "run"},
                    "spec": json["spec"],
                });
                let plan = planner.plan(&run, &[], owner.namespace.as_deref());
                self.past_runs.push(PlannedRun { owner, origin: Origin::Written, plan });
            }
        }
    }
}

/// Plans a run with sample values for its params. A refusal only counts if other values cause it too.
fn plan_samples(
    planner: &Planner<'_>,
    owner: &Object,
    run: &Value,
    companions: &[&Value],
    constants: &Constants<'_>,
) -> RunPlan {
    let plan_with = |first| {
        let mut samples = Samples::new(first, constants);
        let companions: Vec<Value> = companions.iter().map(|one| samples.render(one)).collect();
        planner.plan(&samples.render(run), &companions, owner.namespace.as_deref())
    };
    let mut plan = plan_with(LARGE_SAMPLE);
    let is_refusal = |problem: &Problem| problem.kind != ProblemKind::Unchecked;
    if !plan.problems.iter().any(is_refusal) || !has_param(&json!([run, companions]).to_string()) {
        return plan;
    }
    let other = plan_with(SMALL_SAMPLE);
    for problem in std::mem::take(&mut plan.problems) {
        if is_refusal(&problem) && !other.problems.contains(&problem) {
            let message = DEPENDS_ON_VALUES.to_owned();
            plan.add_problem(ProblemKind::Unchecked, message, problem.pipeline);
        } else {
            plan.problems.push(problem);
        }
    }
    plan
}

/// Creates a run of a Pipeline or Task, in which each required param is a param of a template.
fn create_run(definition: &Object) -> Value {
    let spec = &definition.json["spec"];
    let required = items(&spec["params"]).iter().filter(|param| param["default"].is_null());
    let params = required.map(|param| {
        let sample = Value::from(param_variable(text(&param["name"]).unwrap_or_default()));
        let value = match (param["properties"].as_object(), param["enum"].get(0)) {
            (Some(keys), _) => keys.keys().map(|key| (key.as_str(), sample.clone())).collect(),
            (None, Some(first)) => first.clone(),
            (None, None) if param["type"] == "array" => json!([sample]),
            (None, None) => sample,
        };
        json!({"name": param["name"], "value": value})
    });
    let workspaces = items(&spec["workspaces"]).iter();
    let workspaces = workspaces.map(|declared| json!({"name": declared["name"], "emptyDir": {}}));
    let reference = if definition.kind == "Task" { "taskRef" } else { "pipelineRef" };
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": format!("{}Run", definition.kind),
        "metadata": {"name": "run"},
        "spec": {
            reference: {"name": definition.name},
            "params": params.collect::<Value>(),
            "workspaces": workspaces.collect::<Value>(),
        },
    })
}
