//! Compares two runs: their commits, tasks, params, results, images and failed tests.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use tenon_engine::PipelineKey;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::Run;
use tenon_reporter::pretty::value_text;

use crate::pipeline_key;
use crate::task_outcomes::TaskOutcome;

const SHA_ANNOTATION: &str = "pipelinesascode.tekton.dev/sha";
const TITLE_ANNOTATION: &str = "pipelinesascode.tekton.dev/sha-title";

/// The stored data of a run that a comparison needs.
#[derive(Clone, Debug, Default)]
pub struct RunDetails {
    run: Run,
    tasks: Vec<TaskOutcome>,
    /// The PipelineRun or TaskRun as JSON.
    object: Value,
    /// The images of all steps, by `TASK/STEP`.
    images: BTreeMap<String, StepImage>,
}

/// The differences between a run and a baseline, which is usually an earlier run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RunComparison {
    /// The run to which the `before` values belong.
    pub baseline: Run,
    /// The run to which the `after` values belong.
    pub run: Run,
    /// The repository, branch, commit and commit title of the runs, even if they are equal.
    pub source: Vec<ValueComparison>,
    /// All tasks of both runs. Each combination of a matrix is a separate task.
    pub tasks: Vec<TaskComparison>,
    /// The params that differ.
    pub params: Vec<ValueComparison>,
    /// The results that differ. The name of a task's result has the form `TASK.RESULT`.
    pub results: Vec<ValueComparison>,
    /// The steps that used different images, named `TASK/STEP`. If only the content of an image
    /// differs, the values also contain the image IDs.
    pub images: Vec<ValueComparison>,
    /// The tests that failed in at least one of the runs, with the value `failed` or `flaky`.
    pub tests: Vec<ValueComparison>,
}

/// A named value in two runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ValueComparison {
    pub name: String,
    /// The value in the baseline. Missing if the baseline has no such value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// The value in the compared run. Missing if that run has no such value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// The status and duration of a task in two runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct TaskComparison {
    /// The name of the task, with the params of its matrix combination.
    pub name: String,
    /// The task in the baseline. Missing if the baseline has no such task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<TaskStatus>,
    /// The task in the compared run. Missing if that run has no such task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<TaskStatus>,
}

/// The status and duration of a task in one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskStatus {
    /// `running`, or the final status of the task.
    pub status: String,
    /// The duration in milliseconds, including retries. Missing if the task has not ended or was
    /// skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<i64>,
}

type NamedValues = BTreeMap<String, String>;

/// Compares a run with a baseline.
pub fn compare_runs(baseline: &RunDetails, run: &RunDetails) -> RunComparison {
    let pair = |read: fn(&RunDetails) -> NamedValues| pair_values(&read(baseline), &read(run));
    let differences = |read| pair(read).into_iter().filter(|it| it.before != it.after).collect();
    RunComparison {
        baseline: baseline.run.clone(),
        run: run.run.clone(),
        source: compare_sources(baseline, run),
        tasks: compare_tasks(&baseline.tasks, &run.tasks),
        params: differences(RunDetails::params),
        results: differences(RunDetails::results),
        images: compare_images(&baseline.images, &run.images),
        tests: pair(RunDetails::failed_tests),
    }
}

fn pair_values(before: &NamedValues, after: &NamedValues) -> Vec<ValueComparison> {
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let pair = |name: &String| ValueComparison {
        name: name.clone(),
        before: before.get(name).cloned(),
        after: after.get(name).cloned(),
    };
    names.into_iter().map(pair).collect()
}

fn compare_sources(baseline: &RunDetails, run: &RunDetails) -> Vec<ValueComparison> {
    let unless_empty = |text: String| Some(text).filter(|text| !text.is_empty());
    (baseline.source().into_iter().zip(run.source()))
        .map(|((name, before), (_, after))| ValueComparison {
            name: name.to_owned(),
            before: unless_empty(before),
            after: unless_empty(after),
        })
        .filter(|row| row.before.is_some() || row.after.is_some())
        .collect()
}

fn compare_tasks(before: &[TaskOutcome], after: &[TaskOutcome]) -> Vec<TaskComparison> {
    let status = |task: &TaskOutcome| TaskStatus {
        status: task.status.clone(),
        duration_ms: task.duration_ms,
    };
    let by_label = |tasks: &[TaskOutcome]| -> BTreeMap<String, TaskStatus> {
        tasks.iter().map(|task| (task.label.clone(), status(task))).collect()
    };
    let (mut statuses_before, mut statuses_after) = (by_label(before), by_label(after));
    (after.iter().chain(before))
        .map(|task| TaskComparison {
            name: task.label.clone(),
            before: statuses_before.remove(&task.label),
            after: statuses_after.remove(&task.label),
        })
        .filter(|task| task.before.is_some() || task.after.is_some())
        .collect()
}

/// The image of a step.
#[derive(Clone, Debug)]
struct StepImage {
    name: String,
    /// The ID of the image's content. Empty if the step did not run in a container.
    id: String,
}

/// Returns the steps that exist in both runs and used different images.
fn compare_images(
    before: &BTreeMap<String, StepImage>,
    after: &BTreeMap<String, StepImage>,
) -> Vec<ValueComparison> {
    let difference = |(step, new): (&String, &StepImage)| {
        let old = before.get(step)?;
        let [before, after] = if old.name != new.name {
            [old, new].map(|image| image.name.clone())
        } else if old.id != new.id && !old.id.is_empty() && !new.id.is_empty() {
            [old, new].map(|image| format!("{} ({})", image.name, image.id))
        } else {
            return None;
        };
        Some(ValueComparison { name: step.clone(), before: Some(before), after: Some(after) })
    };
    after.iter().filter_map(difference).collect()
}

impl RunDetails {
    /// Keeps the data that a comparison needs. `objects` contains the PipelineRun or TaskRun,
    /// followed by the objects that it created.
    pub fn new(run: Run, tasks: Vec<TaskOutcome>, objects: Vec<Value>) -> RunDetails {
        let images = find_images(&tasks, &objects);
        RunDetails { run, tasks, object: objects.into_iter().next().unwrap_or_default(), images }
    }

    fn source(&self) -> [(&'static str, String); 4] {
        let key = pipeline_key(&self.run);
        let annotations = &self.object["metadata"]["annotations"];
        // Clients can write annotations, so these only count for a run without a stored origin.
        let is_verified = self.run.origin.as_ref().is_some_and(|origin| origin.kind != "unknown");
        let (commit, title) = if is_verified {
            (self.run.commit.clone(), self.run.commit_title.clone())
        } else {
            (text(&annotations[SHA_ANNOTATION]), text(&annotations[TITLE_ANNOTATION]))
        };
        [
            ("repository", key.repository.clone()),
            ("branch", key.describe_branch()),
            ("commit", commit),
            ("title", title),
        ]
    }

    /// Returns the params of the run, including those that have their default value.
    fn params(&self) -> NamedValues {
        let object = &self.object;
        let spec = if self.run.kind == "TaskRun" { "taskSpec" } else { "pipelineSpec" };
        let mut params = named_values(&object["status"][spec]["params"], "default");
        params.extend(named_values(&object["spec"]["params"], "value"));
        params
    }

    fn results(&self) -> NamedValues {
        let mut results = match self.run.kind.as_str() {
            "PipelineRun" => named_values(&self.object["status"]["results"], "value"),
            _ => NamedValues::new(),
        };
        for task in &self.tasks {
            for (name, value) in &task.results {
                results.insert(format!("{}.{name}", task.label), value.clone());
            }
        }
        results
    }

    fn failed_tests(&self) -> NamedValues {
        let mut tests = NamedValues::new();
        for task in self.run.tests.iter().flat_map(|tests| &tests.tasks) {
            for test in &task.failures {
                let name = match self.run.kind.as_str() {
                    "TaskRun" => test.name.clone(),
                    _ => format!("{}: {}", task.task, test.name),
                };
                tests.insert(name, if test.flaky { "flaky" } else { "failed" }.to_owned());
            }
        }
        tests
    }
}

fn find_images(tasks: &[TaskOutcome], objects: &[Value]) -> BTreeMap<String, StepImage> {
    let labels: BTreeMap<&String, &String> =
        tasks.iter().map(|task| (&task.task_run, &task.label)).collect();
    let mut images = BTreeMap::new();
    for object in objects.iter().filter(|object| object["kind"] == "TaskRun") {
        let Some(label) = labels.get(&text(&object["metadata"]["name"])) else { continue };
        let ids = named_values(&object["status"]["steps"], "imageID");
        let steps = object["status"]["taskSpec"]["steps"].as_array().into_iter().flatten();
        for (position, step) in steps.enumerate() {
            let name = step["name"].as_str().filter(|name| !name.is_empty());
            let name = name.map_or_else(|| format!("unnamed-{position}"), str::to_owned);
            let id = ids.get(&name).cloned().unwrap_or_default();
            let image = StepImage { name: text(&step["image"]), id };
            images.insert(format!("{label}/{name}"), image);
        }
    }
    images
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Converts a JSON list of objects to a map from each object's `name` to the value of its `field`.
fn named_values(list: &Value, field: &str) -> NamedValues {
    let entry = |item: &Value| Some((text(&item["name"]), value_text(item.get(field)?)));
    list.as_array().into_iter().flatten().filter_map(entry).collect()
}

/// Searches for the default baseline of a run: the previous successful run of the same pipeline. If
/// the run's branch has none, the previous successful run of the main branch is used.
pub struct BaselineSearch {
    run_id: String,
    key: PipelineKey,
    baseline: Option<Run>,
}

impl BaselineSearch {
    pub fn new(run: &Run) -> BaselineSearch {
        BaselineSearch { run_id: run.id.clone(), key: pipeline_key(run), baseline: None }
    }

    /// Checks whether a run is the baseline. Runs must be added from the newest to the oldest.
    /// Returns `Break` when older runs cannot change the result.
    pub fn add(&mut self, run: &Run) -> ControlFlow<()> {
        if run.id >= self.run_id || run.status != "succeeded" || crate::is_unrepresentative(run) {
            return ControlFlow::Continue(());
        }
        let key = pipeline_key(run);
        if key == self.key {
            self.baseline = Some(run.clone());
            return ControlFlow::Break(());
        }
        if self.baseline.is_none() && run.main_branch && differ_only_in_branch(&key, &self.key) {
            self.baseline = Some(run.clone());
        }
        ControlFlow::Continue(())
    }

    /// Returns the baseline, or the error `not-found/baseline` if none of the runs is suitable.
    pub fn finish(self) -> Result<Run> {
        self.baseline.ok_or_else(|| {
            let message =
                format!("no earlier successful run of pipeline {:?} was found", self.key.name);
            Fault::new(codes::NOT_FOUND_BASELINE, message).hint("choose the run to compare with")
        })
    }
}

/// Returns whether two keys have the same namespace, repository and name.
pub fn differ_only_in_branch(one: &PipelineKey, other: &PipelineKey) -> bool {
    one.name == other.name && one.repository == other.repository && one.namespace == other.namespace
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tenon_proto::control::v1::RunOrigin;

    use super::*;

    fn with_image(name: &str, id: &str) -> RunDetails {
        let task_run = json!({
            "kind": "TaskRun",
            "metadata": {"name": "ci-unit"},
            "status": {
                "taskSpec": {"steps": [{"name": "test", "image": name}]},
                "steps": [{"name": "test", "imageID": id}],
            },
        });
        let task = TaskOutcome {
            label: "unit".to_owned(),
            task_run: "ci-unit".to_owned(),
            ..TaskOutcome::default()
        };
        RunDetails::new(Run::default(), vec![task], vec![task_run])
    }

    #[test]
    fn an_annotation_cannot_replace_the_verified_commit() {
        let origin = RunOrigin { kind: "push".to_owned(), ..RunOrigin::default() };
        let details = RunDetails {
            run: Run { commit: "c1".to_owned(), origin: Some(origin), ..Run::default() },
            object: json!({"metadata": {"annotations": {SHA_ANNOTATION: "forged"}}}),
            ..RunDetails::default()
        };
        assert_eq!(details.source()[2], ("commit", "c1".to_owned()));
    }

    #[test]
    fn an_image_differs_if_its_name_or_its_known_content_differs() {
        let compare = |name, id| {
            let images =
                compare_runs(&with_image("node", "sha256:1"), &with_image(name, id)).images;
            images.into_iter().next().and_then(|image| image.after)
        };
        assert_eq!(compare("node:24", "sha256:2").as_deref(), Some("node:24"));
        assert_eq!(compare("node", "sha256:2").as_deref(), Some("node (sha256:2)"));
        assert_eq!(compare("node", "sha256:1"), None);
        assert_eq!(compare("node", ""), None);
    }

    #[test]
    fn the_baseline_is_an_earlier_success_of_the_same_branch_or_else_of_the_main_branch() {
        let run = |id: &str, name: &str, branch: &str, status: &str| Run {
            pipeline_name: tenon_engine::event::pipeline_name(None, name).to_owned(),
            id: id.to_owned(),
            name: name.to_owned(),
            branch: branch.to_owned(),
            main_branch: branch == "main",
            status: status.to_owned(),
            ..Run::default()
        };
        let runs = [
            run("7", "ci", "fix", "succeeded"),
            run("6", "ci", "fix", "failed"),
            run("5", "ci", "new", "failed"),
            run("4", "docs", "main", "succeeded"),
            run("3", "ci", "main", "succeeded"),
            run("2", "ci", "fix", "succeeded"),
            run("1", "ci", "main", "succeeded"),
        ];
        let baseline_of = |run: &Run| {
            let mut search = BaselineSearch::new(run);
            let _ = runs.iter().try_for_each(|run| search.add(run));
            search.finish().map_or_else(|fault| fault.code().to_owned(), |run| run.id)
        };
        assert_eq!(baseline_of(&runs[1]), "2");
        assert_eq!(baseline_of(&runs[2]), "3");
        assert_eq!(baseline_of(&runs[3]), "not-found/baseline");
    }
}
