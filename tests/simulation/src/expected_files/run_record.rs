//! The pipeline of a run, and the events that affect its claims.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tenon_engine::{AttemptId, RunId, RunObject, SEPARATE_WORKSPACES, Submission};
use tenon_tekton::snapshots::snapshot_of;
use tenon_tekton::v1::PipelineTask;

use crate::files::{ACCESSES, Access, Files, parse_accesses, short_name, uploaded_files};

/// The pipeline of a run with workspaces, and the ends of its placements.
#[derive(Default)]
pub struct RunRecord {
    tasks: BTreeMap<String, Task>,
    /// The initial files of each claim whose writers get their own copies, by its short name.
    pub separate: BTreeMap<String, Files>,
    /// The `seq` of the event `run-start`.
    pub start_seq: u64,
    pub ends: Vec<PlacementEnd>,
    /// The claims in the event `run-end`.
    pub final_saves: BTreeMap<String, Save>,
}

struct Task {
    /// The tasks that this one waits for, directly or not.
    ancestors: BTreeSet<String>,
    accesses: BTreeMap<String, Access>,
}

/// An event `task-end`, `task-retry` or `task-lost`.
pub struct PlacementEnd {
    pub seq: u64,
    pub kind: String,
    pub attempt: AttemptId,
    pub task: String,
    /// The name of the task with the combination of its matrix.
    pub name: String,
    pub status: String,
    pub reason: String,
    pub message: String,
    /// The claims that the agent has saved or tried to save, by their short names.
    pub saves: BTreeMap<String, Save>,
}

/// The outcome of saving a claim.
#[derive(Debug, Default)]
pub struct Save {
    pub snapshot: Option<String>,
    pub message: Option<String>,
}

impl PlacementEnd {
    /// Returns whether the attempt has succeeded or failed by itself.
    pub fn has_result(&self) -> bool {
        matches!(self.status.as_str(), "succeeded" | "failed")
    }

    /// Returns whether an infrastructure failure has ended the placement.
    pub fn is_lost(&self) -> bool {
        self.kind == "task-lost" || self.status == "infrafailed"
    }
}

impl RunRecord {
    /// Reads the pipeline of a run. Returns `None` if the run has no workspaces.
    pub fn new(submission: &Submission) -> Option<RunRecord> {
        let RunObject::PipelineRun(run) = &submission.run else { return None };
        let spec = run.spec.pipeline_spec.as_ref().filter(|spec| !spec.workspaces.is_empty())?;
        let mut record = RunRecord::default();
        // Generated tasks only depend on those that precede them in the list.
        for task in &spec.tasks {
            let params = serde_json::to_string(&task.params).ok()?;
            let parents = record.tasks.iter().filter(|(name, _)| {
                task.run_after.contains(name) || params.contains(&format!("$(tasks.{name}."))
            });
            let ancestors =
                parents.flat_map(|(name, parent)| parent.ancestors.iter().chain([name]));
            record.add_task(task, ancestors.cloned().collect());
        }
        for task in &spec.finally {
            record.add_task(task, spec.tasks.iter().map(|task| task.name.clone()).collect());
        }
        if run.metadata.annotations.contains_key(SEPARATE_WORKSPACES) {
            let bindings = run.spec.workspaces.iter();
            for template in bindings.filter_map(|binding| binding.volume_claim_template.as_ref()) {
                let files = snapshot_of(template).map_or_else(Files::new, |_| uploaded_files());
                record.separate.insert(template.metadata.name.clone(), files);
            }
        }
        Some(record)
    }

    fn add_task(&mut self, task: &PipelineTask, ancestors: BTreeSet<String>) {
        let annotation =
            task.task_spec.as_ref().and_then(|spec| spec.metadata.annotations.get(ACCESSES));
        let accesses = parse_accesses(annotation.map_or("", String::as_str));
        self.tasks.insert(task.name.clone(), Task { ancestors, accesses });
    }

    /// Records the next event of the run.
    pub fn add_event(&mut self, run: RunId, event: &Value) {
        let text = |key: &str| event[key].as_str().unwrap_or_default().to_owned();
        let number = |key: &str| event[key].as_u64().unwrap_or_default();
        match event["kind"].as_str() {
            Some("run-start") => self.start_seq = number("seq"),
            // A rejected run has no claims.
            Some("run-end") if event["status"] == "failed" && self.ends.is_empty() => {
                self.separate.clear();
            }
            Some("run-end") => self.final_saves = parse_saves(event),
            Some("task-end" | "task-retry" | "task-lost") => self.ends.push(PlacementEnd {
                seq: number("seq"),
                kind: text("kind"),
                attempt: AttemptId {
                    run,
                    task_run: text("taskRun"),
                    attempt: number("attempt") as u32,
                    placement: number("placement") as u32,
                },
                task: text("task"),
                name: match event["matrix"]["params"]["m"].as_str() {
                    Some(value) => format!("{} (m={value})", text("task")),
                    None => text("task"),
                },
                status: text("status"),
                reason: text("reason"),
                message: text("message"),
                saves: parse_saves(event),
            }),
            _ => {}
        }
    }

    /// Returns the short names of the claims that a task uses, each with the way in which it does.
    pub fn accesses_of(&self, task: &str) -> impl Iterator<Item = (&str, Access)> {
        let accesses = self.tasks.get(task).into_iter().flat_map(|task| &task.accesses);
        accesses.map(|(claim, access)| (claim.as_str(), *access))
    }

    /// Returns whether the placement `later` cannot start before `earlier` has ended.
    pub fn follows(&self, later: &PlacementEnd, earlier: &PlacementEnd) -> bool {
        let is_repetition =
            later.attempt.task_run == earlier.attempt.task_run && later.attempt > earlier.attempt;
        is_repetition
            || self
                .tasks
                .get(&later.task)
                .is_some_and(|task| task.ancestors.contains(&earlier.task))
    }
}

fn parse_saves(event: &Value) -> BTreeMap<String, Save> {
    let parse = |used: &Value| {
        let snapshot = used["saved"]["snapshot"].as_str().map(str::to_owned);
        let message = used["message"].as_str().map(str::to_owned);
        let claim = short_name(used["claim"].as_str()?).to_owned();
        (snapshot.is_some() || message.is_some()).then_some((claim, Save { snapshot, message }))
    };
    event["workspaces"].as_array().into_iter().flatten().filter_map(parse).collect()
}
