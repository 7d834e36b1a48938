//! Reads Tekton's decisions from its objects: the TaskRuns of a run, the skipped tasks and the
//! verdicts. Contains only pure functions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;
use tenon_proto::agent::v1::observed::Fact;
use tenon_proto::agent::v1::{ObservedSkip, ObservedTaskRun, Verdict};

use super::run::{RunLocation, is_over};
use crate::codes;

/// Finds the facts about a run that were not reported yet.
#[derive(Default)]
pub(super) struct FactReader {
    has_seen_run: bool,
    task_runs: BTreeSet<String>,
    skips: BTreeSet<String>,
}

/// A TaskRun of a run. Its object is missing if it was deleted, or has not arrived yet.
struct Child<'a> {
    name: &'a str,
    task: &'a str,
    reference: Option<&'a Value>,
    object: Option<&'a Value>,
}

impl FactReader {
    /// Returns the new facts, except for the verdict. If the run has ended, `task_runs` must be
    /// complete.
    pub fn read(
        &mut self,
        place: &RunLocation,
        run: &Value,
        task_runs: &BTreeMap<String, Arc<Value>>,
    ) -> Vec<Fact> {
        let mut facts = Vec::new();
        if !std::mem::replace(&mut self.has_seen_run, true) {
            facts.push(Fact::Created(true));
        }
        let children = find_children(place, run, task_runs);
        let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
        let mut numbered = Vec::new();
        for child in &children {
            let count = counts.entry(child.task).or_default();
            numbered.push((child, *count));
            *count += 1;
        }
        // Tekton lists the TaskRuns of a matrix after it has created all of them.
        let is_ready =
            |child: &Child<'_>| is_over(run) || child.object.is_some() && child.reference.is_some();
        numbered.retain(|(child, _)| is_ready(child) && !self.task_runs.contains(child.name));
        numbered.sort_by_key(|(child, _)| {
            child.object.map(|object| text(&object["metadata"]["creationTimestamp"]))
        });
        for (child, position) in numbered {
            self.task_runs.insert(child.name.to_owned());
            facts.push(Fact::TaskRun(describe(child, position, counts[child.task])));
        }
        for skipped in items(&run["status"]["skippedTasks"]) {
            let pipeline_task = text(&skipped["name"]).to_owned();
            if self.skips.insert(pipeline_task.clone()) {
                let reason = text(&skipped["reason"]).to_owned();
                facts.push(Fact::Skip(ObservedSkip { pipeline_task, reason }));
            }
        }
        facts
    }
}

/// Returns the TaskRuns in the status of a run, followed by the other ones that the run owns.
fn find_children<'a>(
    place: &'a RunLocation,
    run: &'a Value,
    task_runs: &'a BTreeMap<String, Arc<Value>>,
) -> Vec<Child<'a>> {
    if place.is_task_run {
        return vec![Child {
            name: &place.name,
            task: "",
            reference: Some(run),
            object: Some(run),
        }];
    }
    let owned = task_runs.iter().filter(|(_, object)| place.contains(object));
    let mut owned: BTreeMap<&str, &Value> =
        owned.map(|(name, object)| (name.as_str(), object.as_ref())).collect();
    let mut children = Vec::new();
    for reference in items(&run["status"]["childReferences"]) {
        let (name, task) = (text(&reference["name"]), text(&reference["pipelineTaskName"]));
        children.push(Child { name, task, reference: Some(reference), object: owned.remove(name) });
    }
    children.extend(owned.into_iter().map(|(name, object)| {
        let task = object["metadata"]["labels"]["tekton.dev/pipelineTask"].as_str().unwrap_or(name);
        Child { name, task, reference: None, object: Some(object) }
    }));
    children
}

fn describe(child: &Child<'_>, position: u32, count: u32) -> ObservedTaskRun {
    // The names of the TaskRuns of a matrix end with their index, even if they were shortened.
    let suffix = child.name.rsplit('-').next().and_then(|suffix| suffix.parse().ok());
    let index = suffix.filter(|index| *index < count).unwrap_or(position);
    let object = child.object.unwrap_or(&Value::Null);
    let embedded = Some(&object["spec"]["taskSpec"]).filter(|spec| spec.is_object());
    let task = embedded.unwrap_or(&object["status"]["taskSpec"]);
    let display_name = child.reference.map_or("", |reference| text(&reference["displayName"]));
    ObservedTaskRun {
        name: child.name.to_owned(),
        pipeline_task: child.task.to_owned(),
        index,
        count,
        display_name: display_name.to_owned(),
        params_json: list_json(&object["spec"]["params"]),
        steps: container_names(&task["steps"]),
        sidecars: container_names(&task["sidecars"]),
    }
}

fn container_names(containers: &Value) -> Vec<String> {
    let name = |(index, container): (usize, &Value)| match text(&container["name"]) {
        "" => format!("unnamed-{index}"),
        name => name.to_owned(),
    };
    items(containers).iter().enumerate().map(name).collect()
}

/// Returns the `Succeeded` condition in the status of a PipelineRun or TaskRun.
pub(super) fn condition(status: &Value) -> Option<&Value> {
    items(&status["conditions"]).iter().find(|one| one["type"] == "Succeeded")
}

/// Returns the verdict in the status of a PipelineRun or TaskRun, or `None` if it has not ended.
pub(super) fn verdict(status: &Value) -> Option<Verdict> {
    let condition = condition(status)?;
    let succeeded = match text(&condition["status"]) {
        "True" => true,
        "False" => false,
        _ => return None,
    };
    Some(Verdict {
        succeeded,
        reason: text(&condition["reason"]).to_owned(),
        message: text(&condition["message"]).to_owned(),
        results_json: list_json(&status["results"]),
        retried: false,
    })
}

/// Returns the verdict about the attempt of a TaskRun with this index, starting at 0.
pub(super) fn attempt_verdict(task_run: &Value, index: usize) -> Option<Verdict> {
    match items(&task_run["status"]["retriesStatus"]).get(index) {
        Some(earlier) => Some(Verdict { retried: true, ..verdict(earlier).unwrap_or_default() }),
        None => verdict(&task_run["status"]),
    }
}

/// Returns the substitute for the verdict of an object that was deleted before it could be read.
pub(super) fn removal_verdict(message: String) -> Verdict {
    Verdict { reason: codes::INFRA_RUN_REMOVED.to_owned(), message, ..Verdict::default() }
}

/// Applies `mask` to the texts of a fact that can contain the values of Secrets.
pub(super) fn mask_fact(fact: &mut Fact, mask: &dyn Fn(&str) -> String) {
    let (text, json) = match fact {
        Fact::Created(_) | Fact::Skip(_) => return,
        Fact::TaskRun(task_run) => (&mut task_run.display_name, &mut task_run.params_json),
        Fact::Verdict(verdict) => (&mut verdict.message, &mut verdict.results_json),
    };
    *text = mask(text);
    let mut list: Value = serde_json::from_str(json).unwrap_or_default();
    let entries = list.as_array_mut().into_iter().flatten();
    entries.filter_map(|entry| entry.get_mut("value")).for_each(|value| mask_value(value, mask));
    *json = list_json(&list);
}

fn mask_value(value: &mut Value, mask: &dyn Fn(&str) -> String) {
    match value {
        Value::String(text) => *text = mask(text),
        Value::Array(items) => items.iter_mut().for_each(|item| mask_value(item, mask)),
        Value::Object(fields) => fields.values_mut().for_each(|field| mask_value(field, mask)),
        _ => {}
    }
}

fn list_json(list: &Value) -> String {
    if list.is_array() { list.to_string() } else { String::new() }
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn place() -> RunLocation {
        let object = json!({ "kind": "PipelineRun" });
        let place = RunLocation::new(&Default::default(), &object, None);
        RunLocation { name: "run".to_owned(), ..place }
    }

    fn task_runs(all: &[(&str, &str, &str)]) -> BTreeMap<String, Arc<Value>> {
        let object = |(name, task, owner): &(&str, &str, &str)| {
            let metadata = json!({
                "labels": { "tekton.dev/pipelineTask": task },
                "ownerReferences": [{ "kind": "PipelineRun", "name": owner }],
            });
            let spec = json!({ "taskSpec": { "steps": [{ "name": "first" }, {}] } });
            ((*name).to_owned(), Arc::new(json!({ "metadata": metadata, "spec": spec })))
        };
        all.iter().map(object).collect()
    }

    fn run(status: &str, children: &[(&str, &str)]) -> Value {
        let children = children.iter();
        let children: Vec<_> = children
            .map(|(name, task)| json!({ "name": name, "pipelineTaskName": task }))
            .collect();
        let conditions = json!([{ "type": "Succeeded", "status": status }]);
        json!({ "status": { "conditions": conditions, "childReferences": children } })
    }

    fn summarize(facts: Vec<Fact>) -> Vec<String> {
        let describe = |fact| match fact {
            Fact::TaskRun(one) => {
                Some(format!("{} {}/{} {}", one.name, one.index, one.count, one.steps.join(",")))
            }
            _ => None,
        };
        facts.into_iter().filter_map(describe).collect()
    }

    #[test]
    fn secrets_are_masked_in_values_of_all_types() {
        let results = |text: &str| {
            let values = [json!(text), json!([text]), json!({ "key": text })];
            json!(values.map(|value| json!({ "name": "secret", "value": value }))).to_string()
        };
        let fact = |text: &str| {
            let (message, results_json) = (text.to_owned(), results(text));
            Fact::Verdict(Verdict { message, results_json, ..Verdict::default() })
        };
        let mut masked = fact("a secret");
        mask_fact(&mut masked, &|text| text.replace("secret", "***"));
        assert_eq!(masked, fact("a ***"));
    }

    #[test]
    fn a_matrix_is_reported_once_when_tekton_has_listed_it() {
        let mut reader = FactReader::default();
        let mut read =
            |run: &Value, all: &[_]| summarize(reader.read(&place(), run, &task_runs(all)));
        let all = [("run-a-0", "a", "run"), ("run-a-1", "a", "run")];
        assert_eq!(read(&run("Unknown", &[]), &all[..1]), [""; 0]);
        let listed = run("Unknown", &[("run-a-1", "a"), ("run-a-0", "a")]);
        assert_eq!(read(&listed, &all[..1]), ["run-a-0 0/2 first,unnamed-1"]);
        assert_eq!(read(&listed, &all), ["run-a-1 1/2 first,unnamed-1"]);
        assert_eq!(read(&listed, &all), [""; 0]);
    }

    #[test]
    fn an_ended_run_includes_unlisted_and_deleted_task_runs_but_not_those_of_other_runs() {
        let ended = run("False", &[("run-deleted", "deleted")]);
        let all = task_runs(&[("run-late", "late", "run"), ("forged", "late", "other")]);
        let facts = FactReader::default().read(&place(), &ended, &all);
        assert_eq!(summarize(facts), ["run-deleted 0/1 ", "run-late 0/1 first,unnamed-1"]);
    }
}
