//! Finds the local directories that a run uses as workspaces, and whether its steps may change
//! them.

use std::path::{Path, PathBuf};

use serde_json::Value;
use tenon_engine::Submission;
use tenon_engine::command::RunObject;
use tenon_input::ResolvedPath;
use tenon_intake::{COPIED, clean_copies, directory, own_clean_copies};
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::k8s::CsiVolumeSource;
use tenon_tekton::pod::DIRECTORY_DRIVER;
use tenon_tekton::v1::{Param, PipelineSpec, PipelineTask, TaskSpec, WorkspaceBinding};

use crate::codes;

/// Whether the tasks of a run can change the files in a workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// No task uses the workspace.
    Unused,
    /// The tasks can only read the files, because each declares the workspace as `readOnly` or gets a
    /// clean copy.
    Reads,
    /// At least one task may change the files.
    Writes,
}

/// A local directory that a run uses as a workspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundDirectory {
    /// The name of the workspace.
    pub name: String,
    /// The path of the directory.
    pub path: PathBuf,
    /// Whether the tasks of the run can change the files in the directory.
    pub access: Access,
    /// Whether the steps use a copy, so that the directory itself does not change.
    pub is_copied: bool,
    /// Whether any task gets a clean copy of the workspace.
    pub has_clean_copies: bool,
}

/// Returns the local directories that a run uses as workspaces.
pub fn bound_directories(submission: &Submission) -> Vec<BoundDirectory> {
    // A task can also mount a bound directory as a volume, whatever its workspaces declare. A
    // nested run can bind it again.
    let mounts_paths = tenon_common::children::starts_runs(submission)
        || serde_json::to_value(submission).is_ok_and(|json| has_path_volume(&json));
    let clean = clean_copies(submission);
    let directory = |binding: &WorkspaceBinding| {
        let csi = binding.csi.as_ref().filter(|csi| csi.driver == DIRECTORY_DRIVER)?;
        let access = match csi.read_only {
            _ if mounts_paths => Access::Writes,
            Some(true) => workspace_access(submission, &binding.name).min(Access::Reads),
            _ => workspace_access(submission, &binding.name),
        };
        let path = PathBuf::from(csi.volume_attributes.get("path")?);
        let has_clean_copies = clean.contains(binding.name.as_str());
        let is_copied = csi.volume_attributes.contains_key(COPIED);
        Some(BoundDirectory {
            name: binding.name.clone(),
            path,
            access,
            is_copied,
            has_clean_copies,
        })
    };
    bindings(&submission.run).iter().filter_map(directory).collect()
}

/// Makes each local directory read-only unless a task is known to write to it. These directories
/// get no backup, so a write that Tenon has not predicted must fail.
pub fn enforce_read_only(submission: &mut Submission) {
    let bound = bound_directories(submission).into_iter();
    for directory in bound.filter(|found| found.access != Access::Writes && !found.is_copied) {
        volumes_of(submission, &directory.name).for_each(|csi| csi.read_only = Some(true));
    }
}

/// Returns whether any list of volumes in a JSON document names a directory of the machine, or any
/// text names the volume of a workspace, as `$(workspaces.NAME.volume)` does.
fn has_path_volume(json: &Value) -> bool {
    let is_path = |volume: &Value| volume.get("hostPath").or(volume.get("csi")).is_some();
    match json {
        Value::Object(fields) => {
            json["volumes"].as_array().is_some_and(|volumes| volumes.iter().any(is_path))
                || fields.values().any(has_path_volume)
        }
        Value::Array(items) => items.iter().any(has_path_volume),
        Value::String(text) => text.contains(".volume)"),
        _ => false,
    }
}

/// Fails if a run would not use the directories that were checked when the command started, because
/// a step of another run has changed a link since. `workspaces` contains the values of `-w`.
pub fn check_selected_directories(
    workspaces: &[(String, String)],
    submission: &Submission,
) -> Result<(), Failure> {
    for BoundDirectory { name, path, .. } in bound_directories(submission) {
        let sources = workspaces.iter().filter(|(selected, _)| *selected == name);
        let mut checked = sources
            .map(|(_, source)| ResolvedPath::pinned(Path::new(directory(source).0)).real)
            .peekable();
        if checked.peek().is_some() && checked.all(|checked| checked != path) {
            let message = format!("cannot use the workspace {name}: its path has just changed");
            return Err(Failure::new(Exit::Usage, message).code(codes::WORKSPACE_LINK).hint(
                "a step of another run may have made a link; check the path, and try again",
            ));
        }
    }
    Ok(())
}

/// Applies [`check_bound_directory`] to all local directories of a run.
pub fn check_bound_directories(submission: &Submission) -> Result<(), Failure> {
    let paths = tenon_intake::local_directories(&submission.run);
    paths.iter().try_for_each(|path| check_bound_directory(Path::new(path)))
}

/// Fails if the path of a bound directory now contains a link. It had none when the user bound it, so
/// a step may have created the link through another workspace.
pub fn check_bound_directory(path: &Path) -> Result<(), Failure> {
    // Each parent is checked too, because the directory may not exist in the target of a link.
    let Some((link, target)) =
        path.ancestors().find_map(|part| Some((part, part.read_link().ok()?)))
    else {
        return Ok(());
    };
    let (path, link, target) = (path.display(), link.display(), target.display());
    let message = format!("cannot use the workspace {path}: {link} is now a link to {target}");
    Err(Failure::new(Exit::Usage, message)
        .code(codes::WORKSPACE_LINK)
        .hint("restore the directory, or bind it again with -w NAME=DIR"))
}

/// Returns the local directories whose files the steps of a run can change.
pub fn writable_directories(submission: &Submission) -> Vec<PathBuf> {
    let bound = bound_directories(submission).into_iter();
    bound.filter(|it| it.access == Access::Writes && !it.is_copied).map(|it| it.path).collect()
}

/// Returns the local directories that a run uses without a copy, once for each workspace.
pub fn uncopied_directories(submission: &Submission) -> impl Iterator<Item = PathBuf> {
    bound_directories(submission).into_iter().filter(|it| !it.is_copied).map(|it| it.path)
}

/// Returns the local directory of a workspace, unless the run uses a copy of it.
pub fn find_uncopied_directory(submission: &Submission, workspace: &str) -> Option<PathBuf> {
    let mut bound = bound_directories(submission).into_iter();
    bound.find(|it| it.name == workspace && !it.is_copied).map(|it| it.path)
}

/// Makes a run use the directory `path` for a workspace, instead of the directory that is bound to
/// it.
pub fn bind_workspace(submission: &mut Submission, workspace: &str, path: &Path) {
    for csi in volumes_of(submission, workspace) {
        csi.volume_attributes.remove(COPIED);
        csi.volume_attributes.insert("path".to_owned(), path.to_string_lossy().into_owned());
    }
}

fn volumes_of<'a>(
    submission: &'a mut Submission,
    workspace: &'a str,
) -> impl Iterator<Item = &'a mut CsiVolumeSource> {
    let bindings = match &mut submission.run {
        RunObject::PipelineRun(run) => &mut run.spec.workspaces,
        RunObject::TaskRun(run) => &mut run.spec.workspaces,
    };
    let named = bindings.iter_mut().filter(move |binding| binding.name == workspace);
    named.filter_map(|binding| binding.csi.as_mut())
}

fn bindings(run: &RunObject) -> &[WorkspaceBinding] {
    match run {
        RunObject::PipelineRun(run) => &run.spec.workspaces,
        RunObject::TaskRun(run) => &run.spec.workspaces,
    }
}

/// Returns whether the tasks of a run can change the files in a workspace. If a task is unknown,
/// assumes that it can.
pub fn workspace_access(submission: &Submission, workspace: &str) -> Access {
    match &submission.run {
        RunObject::TaskRun(run) => {
            let by_name = run.spec.task_ref.as_ref().and_then(|it| submission.tasks.get(&it.name));
            let spec = run.spec.task_spec.as_ref().or(by_name.map(|task| &task.spec));
            declared_access(spec, &own_clean_copies(submission, None), workspace)
        }
        RunObject::PipelineRun(run) => {
            let by_name = run.spec.pipeline_ref.as_ref();
            let by_name = by_name.and_then(|it| submission.pipelines.get(&it.name));
            match run.spec.pipeline_spec.as_ref().or(by_name.map(|found| &found.spec)) {
                Some(spec) => pipeline_access(submission, spec, &run.spec.params, workspace),
                None => Access::Writes,
            }
        }
    }
}

fn pipeline_access(
    submission: &Submission,
    spec: &PipelineSpec,
    params: &[Param],
    workspace: &str,
) -> Access {
    let is_in_params = mentions(&(params, &spec.params), workspace);
    let tasks = spec.tasks.iter().chain(&spec.finally);
    tasks
        .map(|task| task_access(submission, task, workspace, is_in_params))
        .max()
        .unwrap_or(Access::Unused)
}

fn task_access(
    submission: &Submission,
    task: &PipelineTask,
    workspace: &str,
    is_in_params: bool,
) -> Access {
    let embedded = task.task_spec.as_ref();
    let is_custom = embedded.is_some_and(|it| !it.api_version.is_empty());
    let by_name = task.task_ref.as_ref().and_then(|it| submission.tasks.get(&it.name));
    let spec = embedded.map(|it| &it.task_spec).or(by_name.map(|task| &task.spec));
    let spec = spec.filter(|_| !is_custom && task.pipeline_spec.is_none());
    let copied = own_clean_copies(submission, Some(task));
    let given = task.workspaces.iter().filter(|given| {
        let of_run = if given.workspace.is_empty() { &given.name } else { &given.workspace };
        of_run == workspace
    });
    let given = given
        .map(|given| declared_access(spec, &copied, &given.name))
        .max()
        .unwrap_or(Access::Unused);
    // An embedded task can also use a workspace by mentioning it in its text or in a param.
    let texts = (embedded.map(|it| &it.task_spec), &task.pipeline_spec, &task.params);
    let mentioned = (embedded.is_some() || task.pipeline_spec.is_some())
        && (is_in_params || mentions(&texts, workspace));
    if mentioned { given.max(declared_access(spec, &copied, workspace)) } else { given }
}

fn declared_access(spec: Option<&TaskSpec>, copied: &[&str], name: &str) -> Access {
    let declaration = spec.and_then(|spec| spec.workspaces.iter().find(|it| it.name == name));
    // A task that only has native steps ignores the annotation.
    let has_image = spec.is_some_and(|spec| spec.steps.iter().any(|step| step.r#ref.is_none()));
    if declaration.is_some_and(|found| found.read_only) || has_image && copied.contains(&name) {
        Access::Reads
    } else {
        Access::Writes
    }
}

/// Returns whether a specification mentions a workspace in any of its texts, such as
/// `$(workspaces.NAME.path)`.
fn mentions(spec: &impl serde::Serialize, workspace: &str) -> bool {
    // In JSON, a backslash precedes the quotes of `workspaces["NAME"]`.
    let forms = ["workspaces.", "workspaces['", "workspaces[\\\""];
    let text = serde_json::to_string(spec).unwrap_or_default();
    // A variable in the place of the name can select any workspace.
    let names = [workspace, "$("];
    forms.iter().any(|form| names.iter().any(|name| text.contains(&format!("{form}{name}"))))
}

#[cfg(test)]
mod tests {
    use tenon_engine::Time;
    use tenon_intake::{RequestOrigin, RunRequest, RunSeed, prepare};
    use tenon_tekton::flags::FeatureFlags;
    use tenon_tekton::load::Source;

    use super::*;

    fn submission_with(yaml: &str, workspace: &str, path: &Path) -> Submission {
        let request = RunRequest {
            repository: None,
            inherited_directories: Vec::new(),
            sources: vec![Source { name: "f".to_owned(), text: yaml.into() }],
            pipeline: None,
            task: None,
            run: None,
            params: Vec::new(),
            workspaces: vec![(workspace.to_owned(), path.display().to_string())],
            namespace: "default".to_owned(),
            timeout: None,
            parallel: None,
            cache: None,
            records_hosts: false,
            for_cluster: None,
            traceparent: None,
            tracestate: None,
            flags: FeatureFlags::default(),
            front: RequestOrigin::CommandLine,
        };
        let mut chance = RunSeed { now: Time(0), random: &mut || 7 };
        prepare(&request, &mut chance, &mut |_| {}).unwrap().remove(0).submission
    }

    fn access_in(yaml: &str, workspace: &str) -> Access {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().canonicalize().unwrap();
        let bound = bound_directories(&submission_with(yaml, workspace, &path));
        assert_eq!((bound[0].name.as_str(), bound[0].path.as_path()), (workspace, path.as_path()));
        bound[0].access
    }

    #[test]
    fn a_directory_that_becomes_a_link_after_its_check_is_refused() {
        let (project, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = project.path().join("source");
        std::fs::create_dir(&path).unwrap();
        let task = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\n\
                    spec: {workspaces: [{name: w}], steps: [{name: s, image: x, script: ls}]}";
        let selected = [("w".to_owned(), path.display().to_string())];
        let check = || check_selected_directories(&selected, &submission_with(task, "w", &path));
        check().unwrap();

        std::fs::remove_dir(&path).unwrap();
        std::os::unix::fs::symlink(outside.path(), &path).unwrap();
        assert!(check().unwrap_err().message.contains("its path has just changed"));
    }

    #[test]
    fn access_follows_from_the_declarations_of_the_tasks() {
        let task = |name: &str, more: &str| {
            format!(
                "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: {name}}}\n\
                 spec: {{workspaces: [{{name: w{more}}}], steps: [{{name: s, image: x, script: ls}}]}}\n---\n"
            )
        };
        let (reads, writes) = (task("reads", ", readOnly: true"), task("writes", ""));
        assert_eq!(access_in(&reads, "w"), Access::Reads);
        assert_eq!(access_in(&writes, "w"), Access::Writes);
        let pipeline = |tasks: &str| {
            format!(
                "{reads}{writes}apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: p}}\n\
                 spec: {{workspaces: [{{name: src}}], tasks: [{tasks}]}}\n"
            )
        };
        let with = |task: &str| {
            format!(
                "{{name: {task}, taskRef: {{name: {task}}}, workspaces: [{{name: w, workspace: src}}]}}"
            )
        };
        let embedded = |script: &str| {
            format!("{{name: e, taskSpec: {{steps: [{{name: s, image: x, script: '{script}'}}]}}}}")
        };
        for (tasks, access) in [
            (with("reads"), Access::Reads),
            (with("writes"), Access::Writes),
            (with("reads") + "," + &with("writes"), Access::Writes),
            (embedded("source src"), Access::Unused),
            (embedded("ls $(workspaces.src.path)"), Access::Writes),
            (embedded("ls $(workspaces[\"src\"].path)"), Access::Writes),
        ] {
            assert_eq!(access_in(&pipeline(&tasks), "src"), access, "{tasks}");
        }
    }
}
