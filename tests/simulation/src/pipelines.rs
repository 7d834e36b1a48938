//! Creates random runs with dependencies, retries, `finally`, `when`, matrices and timeouts.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tenon_engine::command::RunObject;
use tenon_engine::run_context::RunContext;
use tenon_engine::{Rules, RunId, Submission};
use tenon_journal::disk::sim::Random;
use tenon_tekton::flags::Coschedule;
use tenon_tekton::v1::{PipelineRun, TaskRun};

use crate::workspaces::{WorkspaceOptions, add_workspaces};

/// Creates a random run with this name. `shares` allows claims that several runs use. Also returns
/// whether the run is pending and must be released.
pub fn random_run(random: &mut Random, name: &str, body: u64, shares: bool) -> (Submission, bool) {
    let metadata = json!({
        "name": name, "namespace": "default", "labels": {"body": body.to_string()},
    });
    if random.one_in(5) {
        let mut spec = task_spec(random, &[]);
        if random.one_in(3) {
            spec["steps"].as_array_mut().into_iter().for_each(|steps| {
                steps.push(json!({"name": "last", "image": "busybox", "script": "echo"}));
            });
        }
        let mut run = json!({"metadata": metadata, "spec": {"taskSpec": spec}});
        if random.one_in(3) {
            run["spec"]["retries"] = json!(random.below(3));
        }
        if random.one_in(3) {
            run["spec"]["timeout"] = json!(format!("{}s", 1 + random.below(8)));
        }
        let object: TaskRun = serde_json::from_value(run).expect("a TaskRun");
        return (submission(RunObject::TaskRun(Box::new(object))), false);
    }
    let count = 1 + random.below(6);
    let mut tasks: Vec<Value> = Vec::new();
    for index in 0..count {
        // The results of a matrix can only be used as a whole, so a reference to a single one would
        // be rejected.
        let mut next = random_task(random, index, index, false);
        let text = next["params"].to_string();
        let of_matrix = tasks
            .iter()
            .filter(|task| task.get("matrix").is_some())
            .filter_map(|task| task["name"].as_str())
            .any(|name| text.contains(&format!(".{name}.")));
        if of_matrix {
            next["params"] = json!([{"name": "p", "value": "v"}]);
        }
        tasks.push(next);
    }
    let finals: Vec<Value> =
        (0..random.below(3)).map(|index| random_task(random, index, 0, true)).collect();
    let mut spec = json!({"pipelineSpec": {"tasks": tasks, "finally": finals}});
    if random.one_in(3) {
        spec["timeouts"] = json!({"pipeline": "30s", "tasks": "12s"});
    }
    let pending = random.one_in(10);
    let parallel = random.one_in(4).then(|| 1 + random.below(3) as u32);
    if pending {
        spec["status"] = json!("PipelineRunPending");
    }
    let mut object = json!({"metadata": metadata, "spec": spec});
    // Some runs follow the rules of the previous release, as during an upgrade.
    let rules = if random.one_in(8) { Rules::Previous } else { Rules::Current };
    let several_claims = random.one_in(3);
    if random.below(5) < 3 {
        let options = WorkspaceOptions { shared_claims: shares, separate: true, several_claims };
        add_workspaces(random, &mut object, options);
    }
    let object: PipelineRun = serde_json::from_value(object).expect("a PipelineRun");
    let mut submission = submission(RunObject::PipelineRun(Box::new(object)));
    submission.can_be_released = true;
    submission.parallel = parallel;
    submission.context = Some(Box::new(RunContext::with_rules(rules)));
    if several_claims {
        submission.flags.coschedule = Coschedule::Disabled;
    }
    (submission, pending)
}

fn submission(run: RunObject) -> Submission {
    Submission {
        run_id: RunId::default(),
        run,
        tasks: BTreeMap::new(),
        pipelines: BTreeMap::new(),
        step_actions: BTreeMap::new(),
        service_accounts: BTreeMap::new(),
        flags: Default::default(),
        parallel: None,
        rerun: None,
        can_be_released: false,
        host_limits: Default::default(),
        resolved: Default::default(),
        to_resolve: false,
        materials_size: None,
        context: Some(Box::new(RunContext::with_rules(Rules::Current))),
        delegated: false,
        origin: None,
    }
}

fn task_spec(random: &mut Random, params: &[Value]) -> Value {
    let params: Vec<Value> =
        params.iter().map(|param| json!({"name": param["name"], "type": "string"})).collect();
    let steps: Vec<Value> = (0..1 + random.below(2))
        .map(|index| json!({"name": format!("s{index}"), "image": "busybox", "script": "echo"}))
        .collect();
    json!({"params": params, "results": [{"name": "r", "type": "string"}], "steps": steps})
}

fn random_task(random: &mut Random, index: u64, earlier: u64, finals: bool) -> Value {
    let mut task = json!({});
    if earlier > 0 && random.one_in(2) && !finals {
        task["runAfter"] = json!([format!("t{}", random.below(earlier))]);
    }
    if earlier > 0 && random.one_in(3) {
        let from = random.below(earlier);
        task["params"] = json!([{"name": "p", "value": format!("$(tasks.t{from}.results.r)")}]);
    } else if random.one_in(5) {
        let values: Vec<String> = (0..random.below(4)).map(|i| format!("{i}")).collect();
        task["matrix"] = json!({"params": [{"name": "m", "value": values}]});
    }
    if random.one_in(6) {
        task["when"] = json!([{"input": "a", "operator": "in", "values": ["b"]}]);
    }
    if random.one_in(4) {
        task["onError"] = json!("continue");
    }
    // Tekton rejects a run with a task that has both `onError` and `retries`.
    if random.one_in(if task.get("onError").is_some() { 30 } else { 3 }) {
        task["retries"] = json!(random.below(3));
    }
    if random.one_in(6) {
        task["timeout"] = json!(format!("{}s", 1 + random.below(5)));
    }
    let params: Vec<Value> = task["params"]
        .as_array()
        .into_iter()
        .chain(task["matrix"]["params"].as_array())
        .flatten()
        .cloned()
        .collect();
    task["taskSpec"] = task_spec(random, &params);
    task["name"] = json!(if finals { format!("f{index}") } else { format!("t{index}") });
    task
}
