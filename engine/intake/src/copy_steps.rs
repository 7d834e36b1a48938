//! Translates `tenon.dev/clean-copy` for Tekton, which ignores this annotation.
//!
//! An `emptyDir` takes the place of the workspace, and a new first step fills it. The original is
//! mounted read-only at another path.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::Submission;
use tenon_engine::command::RunObject;
use tenon_engine::declared_paths::CLEAN_COPY;
use tenon_tekton::budget::Budget;
use tenon_tekton::k8s::{Volume, VolumeMount};
use tenon_tekton::substitute::{Kinds, Replacements, apply_to_task_spec};
use tenon_tekton::v1::{Param, Step, TaskSpec};

use crate::clean_copies::names;
use crate::codes;
use crate::error::{Error, Result};

/// The arguments are the original, and the mount points in the copy that must stay empty.
const COPY_SCRIPT: &str = r#"cp -RP "$1/." .
rm -rf .tenon-tracked .tenon-artifacts
if [ -d .git ] && command -v git >/dev/null; then git --git-dir=.git clean -fdqX; fi
shift
for mount; do find "$mount" -mindepth 1 -delete; done
"#;

type Annotations = BTreeMap<String, String>;

/// Adds a step for each clean copy to the tasks of a run.
pub(crate) fn add_copy_steps(submission: &mut Submission) -> Result<()> {
    let budget = &Budget::new();
    let Submission { run, tasks, pipelines, .. } = submission;
    let of_pipelines = pipelines.values().map(|pipeline| &pipeline.metadata.annotations);
    let mut outer = std::iter::once(&run.metadata().annotations).chain(of_pipelines);
    let inherited = outer.find(|outer| outer.contains_key(CLEAN_COPY)).cloned().unwrap_or_default();
    let translate = |own: &Annotations, spec: &mut TaskSpec, params: &mut [Param]| {
        let annotations = if own.contains_key(CLEAN_COPY) { own } else { &inherited };
        names(annotations).try_for_each(|name| add_copy_step(spec, params, name, budget))
    };
    for task in tasks.values_mut() {
        translate(&task.metadata.annotations, &mut task.spec, &mut [])?;
    }
    match run {
        RunObject::TaskRun(run) => {
            if let Some(spec) = &mut run.spec.task_spec {
                translate(&inherited, spec, &mut run.spec.params)?;
            }
        }
        RunObject::PipelineRun(run) => {
            let mut settings = run.spec.task_run_specs.iter().flat_map(|spec| &spec.metadata);
            if let Some(name) = settings.find_map(|metadata| names(&metadata.annotations).next()) {
                return Err(refusal(name, "move the annotation from taskRunSpecs to the Task"));
            }
            let referenced = pipelines.values_mut().map(|pipeline| &mut pipeline.spec);
            let specs = run.spec.pipeline_spec.iter_mut().chain(referenced);
            for task in specs.flat_map(|spec| spec.tasks.iter_mut().chain(&mut spec.finally)) {
                if let Some(own) = &mut task.task_spec {
                    translate(&own.metadata.annotations, &mut own.task_spec, &mut task.params)?;
                }
            }
        }
    }
    Ok(budget.check()?)
}

fn add_copy_step(
    spec: &mut TaskSpec,
    params: &mut [Param],
    workspace: &str,
    budget: &Budget,
) -> Result<()> {
    budget.charge_reading(&*spec)?;
    let Some(index) = spec.workspaces.iter().position(|declared| declared.name == workspace) else {
        let has_workspaces = serde_json::to_string(&*spec).is_ok_and(|text| {
            ["\"workspaces\":[{", "$(workspaces", "/workspace/"]
                .iter()
                .any(|mark| text.contains(mark))
        });
        return if has_workspaces {
            Err(refusal(workspace, "declare it in the Task"))
        } else {
            Ok(())
        };
    };
    let name = format!("clean-copy-{index}");
    let original = format!("/tenon/{name}");
    if spec.workspaces[index].mount_path == original {
        return Ok(());
    }
    let of_steps = spec.steps.iter().flat_map(|step| &step.workspaces);
    let mut usages = of_steps.chain(spec.sidecars.iter().flat_map(|sidecar| &sidecar.workspaces));
    if usages.any(|usage| usage.name == workspace) {
        return Err(refusal(workspace, "remove it from the `workspaces` of steps and sidecars"));
    }
    let model = spec.steps.iter().find(|step| step.r#ref.is_none());
    let model = model.ok_or_else(|| refusal(workspace, "add a step whose image has a shell"))?;
    let declared = &mut spec.workspaces[index];
    declared.read_only = true;
    let mut path = std::mem::replace(&mut declared.mount_path, original.clone());
    if path.is_empty() {
        path = format!("/workspace/{workspace}");
    }
    let mut step = Step {
        name: name.clone(),
        image: model.image.clone(),
        image_pull_policy: model.image_pull_policy.clone(),
        security_context: model.security_context.clone(),
        working_dir: path.clone(),
        script: COPY_SCRIPT.to_owned(),
        args: vec![original],
        ..Step::default()
    };
    let mut new_path = Replacements::new(budget);
    new_path.set(format!("workspaces.{workspace}.path"), path.clone());
    apply_to_task_spec(spec, &new_path);
    new_path.apply_to_params(params, Kinds::All);
    step.args.extend(find_empty_mounts(spec, &path));
    let mount = VolumeMount { name: name.clone(), mount_path: path, ..VolumeMount::default() };
    budget.charge(&step)?;
    budget.charge_copies(&mount, spec.sidecars.len())?;
    spec.sidecars.iter_mut().for_each(|sidecar| sidecar.volume_mounts.push(mount.clone()));
    spec.step_template.get_or_insert_default().volume_mounts.push(mount);
    spec.volumes.push(Volume { name, empty_dir: Some(Default::default()), ..Volume::default() });
    spec.steps.insert(0, step);
    Ok(())
}

/// Returns the paths below `directory` at which all steps mount an `emptyDir`.
fn find_empty_mounts(spec: &TaskSpec, directory: &str) -> Vec<String> {
    let empty = spec.volumes.iter().filter(|volume| volume.empty_dir.is_some());
    let empty: BTreeSet<&str> = empty.map(|volume| volume.name.as_str()).collect();
    let prefix = format!("{}/", directory.trim_end_matches('/'));
    let mounts = spec.step_template.iter().flat_map(|template| &template.volume_mounts);
    let mounts = mounts.filter(|mount| empty.contains(mount.name.as_str()));
    mounts.map(|mount| mount.mount_path.clone()).filter(|path| path.starts_with(&prefix)).collect()
}

fn refusal(workspace: &str, advice: &str) -> Error {
    let why = format!(
        "a task cannot get a clean copy of workspace {workspace} on a Kubernetes cluster: {advice}"
    );
    Error::request("backend", codes::INVALID_FOR_CLUSTER, why)
}
