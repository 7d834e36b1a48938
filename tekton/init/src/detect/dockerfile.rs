//! Creates the tasks that build the Dockerfiles of a project with Buildah. They push nothing.
//!
//! Buildah needs rights that `tenon run` does not grant by default. If the pipeline has other
//! tasks, the builds are therefore disabled, so that the project's tests run without any options.

use super::working_directory;
use crate::pipeline::{EnvValue, Pipeline, Step, Task, reserve_name, to_name};
use crate::project::{Project, is_generated_directory};
use crate::{Note, TaskOrigin, codes};

const FILE_NAMES: [&str; 2] = ["Dockerfile", "Containerfile"];
const IMAGE: &str = "quay.io/buildah/stable:v1";
/// The directory in which `build_image.sh` stores base images and layers.
const STORAGE: &str = "/workspace/storage";
/// The options of `tenon run` that give Buildah its rights, without root access to the machine.
const RIGHTS: &str = "--backend containers --allow-user-namespaces";

/// Returns the options with which `tenon run` builds all images, or `None` if the pipeline builds
/// no image.
pub fn run_options(pipeline: &Pipeline) -> Option<String> {
    let builds: Vec<&Task> = pipeline.tasks.iter().filter(|task| task.is_privileged).collect();
    let disabled = builds.iter().filter(|task| task.is_disabled);
    let enable: String = disabled.flat_map(|task| [" -p enable=", &task.name]).collect();
    (!builds.is_empty()).then(|| format!("{RIGHTS}{enable}"))
}

/// Adds a task for the Dockerfile in each of these directories. An empty name is the project's
/// root.
pub fn add_tasks(
    project: &Project<'_>,
    directories: &[&str],
    pipeline: &mut Pipeline,
    notes: &mut Vec<Note>,
) {
    let enabled = pipeline.tasks.iter().filter(|task| !task.is_disabled);
    // An image is only built from code that has passed its tests.
    let run_after: Vec<String> = enabled.map(|task| task.name.clone()).collect();
    let is_disabled = !run_after.is_empty();
    let mut used = pipeline.tasks.iter().map(|task| task.name.clone()).collect();
    for directory in directories {
        let path = |file: &str| format!("{directory}/{file}").trim_start_matches('/').to_owned();
        let mut files = FILE_NAMES.into_iter();
        let Some(file) = files.find(|file| project.has(&path(file))) else { continue };
        let name = to_name(&format!("dockerfile {directory}"), "dockerfile");
        let name = reserve_name(&name, &mut used);
        let options =
            if is_disabled { format!("{RIGHTS} -p enable={name}") } else { RIGHTS.into() };
        // The build waits for the other tasks, and does not start if one of them fails.
        let alone = if is_disabled {
            format!("; add `--task {name}` to build only the image")
        } else {
            String::new()
        };
        notes.push(Note {
            file: path(file),
            line: 1,
            code: codes::INIT_RIGHTS,
            message: format!(
                "task {name} builds the image only with `{options}`, because Buildah needs a user namespace{alone}"
            ),
        });
        let what = "a container image".to_owned();
        let origin =
            TaskOrigin { what, file: path(file), task: name.clone(), enabled: !is_disabled };
        pipeline.found.push(origin);
        pipeline.tasks.push(Task {
            name,
            comments: vec![format!(
                "Builds the image, but does not push it: `tenon run {options}`"
            )],
            run_after: run_after.clone(),
            is_disabled,
            cache_paths: vec![STORAGE.to_owned()],
            is_privileged: true,
            has_clean_copy: true,
            image: IMAGE.to_owned(),
            working_dir: working_directory(directory),
            env: vec![
                ("DOCKERFILE".to_owned(), EnvValue::Text(file.to_owned())),
                ("MIRROR".to_owned(), EnvValue::Param("mirror".to_owned())),
            ],
            steps: vec![Step::new("build", &[include_str!("build_image.sh").trim_end()])],
            ..Task::default()
        });
    }
    if !pipeline.tasks.iter().any(|task| task.is_privileged) {
        notes.extend(describe_other_file(project));
    }
}

/// Returns a note about the first Dockerfile in a subdirectory, whose build context is unknown.
fn describe_other_file(project: &Project<'_>) -> Option<Note> {
    let is_dockerfile = |path: &&str| {
        path.split_once('/').is_some_and(|(directory, name)| {
            !is_generated_directory(directory) && FILE_NAMES.contains(&name)
        })
    };
    // The paths of a project omit the directory `build`.
    let in_build = || Some("build/Dockerfile").filter(|path| !project.text(path).is_empty());
    let file = project.paths().find(is_dockerfile).or_else(in_build)?.to_owned();
    let message = "no task builds this image, because its build context is unknown; see docs/pipelines/building-images.md";
    Some(Note { file, line: 1, code: codes::INIT_DOCKERFILE, message: message.to_owned() })
}
