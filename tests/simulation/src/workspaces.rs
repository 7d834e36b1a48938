//! Adds workspaces to random runs: claims of the run, uploads and shared claims, with readers and
//! writers. Half of these runs ask for separate workspaces, if their generation allows it.

use serde_json::{Value, json};
use tenon_engine::SEPARATE_WORKSPACES;
use tenon_engine::declared_paths::CLEAN_COPY;
use tenon_journal::disk::sim::Random;

use crate::files::{ACCESSES, Access, UPLOAD};
use crate::settings::pick;
use crate::shared::NAMES;

/// The features that the workspaces of a run may use.
#[derive(Clone, Copy)]
pub struct WorkspaceOptions {
    pub shared_claims: bool,
    pub separate: bool,
    /// Whether a task can bind two claims.
    pub several_claims: bool,
}

/// Lets most tasks of a PipelineRun read or write one of two claims.
pub fn add_workspaces(random: &mut Random, run: &mut Value, options: WorkspaceOptions) {
    let is_separate = options.separate && random.one_in(2);
    if is_separate {
        run["metadata"]["annotations"] = json!({SEPARATE_WORKSPACES: "true"});
    }
    let (main_claim, main) = random_binding(random, "w", options);
    let (other_claim, other) = random_binding(random, "v", options);
    let spec = &mut run["spec"];
    spec["workspaces"] = json!([main, other]);
    spec["pipelineSpec"]["workspaces"] = json!([{"name": "w"}, {"name": "v"}]);
    order_tasks(random, &mut spec["pipelineSpec"]["tasks"]);
    if is_separate {
        add_matrix(random, &mut spec["pipelineSpec"]["tasks"]);
    }
    let both = [("w", main_claim), ("v", other_claim)];
    let allows_both = options.several_claims && main_claim != other_claim;
    // Only the first task writes in some runs, as after a checkout.
    let has_one_writer = !is_separate && random.one_in(2);
    for list in ["tasks", "finally"] {
        for task in spec["pipelineSpec"][list].as_array_mut().into_iter().flatten() {
            let workspaces = match random.below(6) {
                0 => continue,
                1 => &both[1..],
                2 | 3 if allows_both => &both[..],
                _ => &both[..1],
            };
            let is_first = task["name"] == "t0";
            let is_allowed = |access: Access| !has_one_writer || access.writes() == is_first;
            bind_workspaces(random, task, workspaces, is_allowed);
        }
    }
}

/// Binds a workspace to a randomly chosen claim. Returns the short name of the claim, and the binding.
fn random_binding(
    random: &mut Random,
    workspace: &'static str,
    options: WorkspaceOptions,
) -> (&'static str, Value) {
    if options.shared_claims && random.one_in(2) {
        let claim = pick(random, &NAMES);
        return (claim, json!({"name": workspace, "persistentVolumeClaim": {"claimName": claim}}));
    }
    let mut template = json!({"metadata": {"name": workspace}, "spec": {}});
    if random.one_in(3) {
        let upload = json!({"apiGroup": "tenon.dev", "kind": "Snapshot", "name": UPLOAD});
        template["spec"]["dataSource"] = upload;
    }
    (workspace, json!({"name": workspace, "volumeClaimTemplate": template}))
}

/// Arranges the tasks in a chain, in a diamond, or at random.
fn order_tasks(random: &mut Random, tasks: &mut Value) {
    let Some(tasks) = tasks.as_array_mut() else { return };
    let last = tasks.len() - 1;
    let shape = random.below(4);
    for (index, task) in tasks.iter_mut().enumerate().skip(1) {
        let earlier: Vec<usize> = match shape {
            0 => vec![index - 1],
            1 if index == last => (0..index).collect(),
            1 => vec![0],
            _ => (0..index).filter(|_| random.one_in(2)).collect(),
        };
        task["runAfter"] = earlier.iter().map(|index| format!("t{index}")).collect();
    }
}

/// Gives a random task two rows that always run, unless the task has parameters or its result is used.
fn add_matrix(random: &mut Random, tasks: &mut Value) {
    let index = random.below(tasks.as_array().map_or(1, Vec::len) as u64) as usize;
    let is_result_used = tasks.to_string().contains(&format!("$(tasks.t{index}."));
    let task = &mut tasks[index];
    if is_result_used || task.get("params").is_some() {
        return;
    }
    task["matrix"] = json!({"params": [{"name": "m", "value": ["0", "1"]}]});
    task["taskSpec"]["params"] = json!([{"name": "m", "type": "string"}]);
    task["when"] = json!([]);
}

/// Lets a task use these workspaces, each of which is given with the short name of its claim.
fn bind_workspaces(
    random: &mut Random,
    task: &mut Value,
    workspaces: &[(&str, &str)],
    is_allowed: impl Fn(Access) -> bool,
) {
    let allowed = Access::ALL.into_iter().filter(|(access, ..)| is_allowed(*access));
    let choices: Vec<(Access, &str)> =
        allowed.flat_map(|(access, name, weight)| vec![(access, name); weight]).collect();
    let mut declarations = Vec::new();
    let mut accesses = Vec::new();
    let mut clean_copies = Vec::new();
    for &(workspace, claim) in workspaces {
        let (access, name) = pick(random, &choices);
        declarations.push(json!({"name": workspace, "readOnly": access == Access::Read}));
        accesses.push(format!("{claim}={name}"));
        clean_copies.extend((access == Access::CleanCopy).then_some(workspace));
    }
    let bindings = workspaces.iter().map(|(name, _)| json!({"name": name, "workspace": name}));
    task["workspaces"] = bindings.collect();
    task["taskSpec"]["workspaces"] = declarations.into();
    let annotations = &mut task["taskSpec"]["metadata"]["annotations"];
    annotations[ACCESSES] = accesses.join(" ").into();
    if !clean_copies.is_empty() {
        annotations[CLEAN_COPY] = clean_copies.join(",").into();
    }
}
