//! Tasks whose results are cached. Several runs contain identical ones. Some use an image with a
//! digest, and others a tag that refers to a new image after some time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::Value;
use tenon_engine::command::RunObject;
use tenon_engine::task_cache::recipe::CACHE;
use tenon_engine::{AttemptId, RunId, Submission};
use tenon_journal::disk::sim::Random;
use tenon_proto::agent::v1 as proto;
use tenon_proto::agent::v1::report::What;

use super::Act;
use crate::oracle::{Oracle, Violation, key_of};
use crate::queue::{MS, Micros, SECOND};
use crate::world::World;

const DIGEST: &str =
    "busybox@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const TAG: &str = "busybox:moving";
/// The time for which the image tag refers to the same image.
const STAYS: Micros = 20 * SECOND;

/// The tasks whose results can be cached, and the results of identical tasks.
#[derive(Default)]
pub struct IdenticalTasks {
    /// The content of the task for each attempt whose result will be cached.
    tasks: BTreeMap<(RunId, String, u32), String>,
    /// The possible results, by the cache key and the run.
    had: BTreeMap<(String, String), BTreeSet<String>>,
    /// The number of times that a cached result was reused.
    pub taken: u64,
}

/// Replaces some tasks of a run with cached tasks that are identical in several runs.
pub fn use_cached(random: &mut Random, submission: &mut Submission) {
    let RunObject::PipelineRun(run) = &mut submission.run else { return };
    let Some(spec) = &mut run.spec.pipeline_spec else { return };
    for task in spec.tasks.iter_mut().chain(&mut spec.finally) {
        let plain = task.params.is_empty() && task.matrix.is_none() && task.workspaces.is_empty();
        let Some(embedded) = task.task_spec.as_mut().filter(|_| plain) else { continue };
        if random.one_in(2) {
            continue;
        }
        embedded.metadata.annotations.insert(CACHE.to_owned(), "true".to_owned());
        let steps = &mut embedded.task_spec.steps;
        steps.truncate(1);
        let image = if random.one_in(2) { DIGEST } else { TAG };
        let script = format!("equal {}", random.below(3));
        for step in steps {
            "s".clone_into(&mut step.name);
            image.clone_into(&mut step.image);
            script.clone_into(&mut step.script);
        }
    }
}

impl World {
    /// Changes the planned actions of an attempt whose result will be cached. If the result is
    /// already known for the same image, the attempt ends immediately.
    pub(super) fn as_remembered(
        &mut self,
        attempt: &AttemptId,
        told: &proto::Remembering,
        pod: &Value,
        mut plan: VecDeque<(Micros, Act)>,
    ) -> VecDeque<(Micros, Act)> {
        let name = text(&pod["steps"][0]["image"]);
        let image = match name.as_str() {
            TAG => format!("busybox@{}", self.now() / STAYS),
            name => name.to_owned(),
        };
        if told.images.get(&name) == Some(&image) {
            let known = proto::ended::Outcome::Known(proto::Known {});
            let started = Act::Say(What::Started(proto::Started {}));
            return VecDeque::from([(MS, started), (MS, Act::Ends(known))]);
        }
        for (_, act) in &mut plan {
            if let Act::StepEnds(end) = act {
                end.image_id.clone_from(&image);
                // Each attempt writes a unique result.
                end.task_results.values_mut().for_each(|result| *result = attempt.to_string());
            }
        }
        plan
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

impl Oracle {
    /// Records that the result of this attempt will be cached.
    pub fn is_remembered(&mut self, attempt: &AttemptId, pod: &Value) {
        let step = &pod["steps"][0];
        // Tasks of runs with different origins are never identical.
        let source = self.origins.source_of(attempt.run);
        let task = format!("{source:?} {} {}", text(&step["image"]), text(&step["script"]));
        self.equals.tasks.insert(key_of(attempt), task);
    }

    /// Checks that no identical task is running at the same time.
    pub fn acts_for_all(&self, attempt: &AttemptId) -> Result<(), Violation> {
        let key = key_of(attempt);
        let Some(task) = self.equals.tasks.get(&key) else { return Ok(()) };
        let mut others = self.acting().filter(|other| **other != key);
        match others.find(|other| self.equals.tasks.get(*other) == Some(task)) {
            Some((run, other, _)) => {
                let what = format!("{attempt} acts while {run}/{other} does, which is equal");
                Err(Violation::new("of equal tasks one runs", what))
            }
            None => Ok(()),
        }
    }

    /// Checks an event about the end of a task. If the task has reused a cached result, this result
    /// must exist.
    pub fn takes_what_was(&mut self, event: &Value) -> Result<(), Violation> {
        let cache = &event["cache"];
        let result = event["results"]["r"].to_string();
        match cache["status"].as_str() {
            Some("stored") => {
                let of = (text(&cache["key"]), text(&event["runId"]));
                self.equals.had.entry(of).or_default().insert(result);
                Ok(())
            }
            Some("hit") if event["kind"] == "task-end" => {
                self.equals.taken += 1;
                let of = (text(&cache["key"]), text(&cache["sourceRun"]));
                match self.equals.had.get(&of).is_some_and(|had| had.contains(&result)) {
                    true => Ok(()),
                    false => {
                        let what = format!("nobody had what is taken in {event}");
                        Err(Violation::new("what is taken over was there", what))
                    }
                }
            }
            _ => Ok(()),
        }
    }
}
