//! Finds the pipeline files of the current project if the user has not selected any.

use std::io;
use std::path::{Path, PathBuf};

use tenon_process::command_text::quote;
use tenon_process::exit::{Exit, Failure};

use crate::pipeline_directories::find_pipeline_directories;
use crate::project_config::directories_up_to_root;
use crate::source_files::contains_text;
use crate::{ProjectDirectory, ResolvedPath, is_special_file};

/// The default locations of pipeline files, in search order. They are used whenever they exist,
/// without checking their contents.
const DEFAULT_PATHS: [&str; 3] = [".tekton", "pipeline.yaml", "pipeline.yml"];
/// Fallback directories to search for pipeline files. Other tools use these names too, so a
/// directory is only used if it contains a Pipeline or a run.
const COMMON_DIRECTORIES: [&str; 4] = ["tekton", "ci/tekton", "ci", "pipelines"];

/// Finds the project's pipeline files, searching from the working directory up to the project root.
/// Returns paths relative to the working directory.
pub fn default_paths() -> Result<Vec<PathBuf>, Failure> {
    let paths = find_in_project().ok_or_else(missing_files_failure)?;
    for path in &paths {
        let project = ProjectDirectory::containing(Path::new("."));
        let found = if is_special_file(path) {
            Err(io::Error::other("it is not a regular file"))
        } else {
            project.and_then(|project| project.relative_path(&ResolvedPath::pinned(path).real))
        };
        found.map_err(|error| {
            let path = path.display();
            Failure::new(Exit::Usage, format!("cannot read {path}: {error}"))
                .hint(format!("to read it anyway, select it with -f {path}"))
        })?;
    }
    Ok(paths)
}

/// Returns whether the default pipeline files may define a Pipeline or task with this name.
pub fn may_define(name: &str) -> bool {
    DEFAULT_PATHS.iter().any(|path| Path::new(path).exists())
        || find_in_project().iter().flatten().any(|path| contains_text(path, name))
}

fn find_in_project() -> Option<Vec<PathBuf>> {
    let directories = directories_up_to_root();
    let default =
        |dir: &PathBuf| DEFAULT_PATHS.iter().map(|it| dir.join(it)).find(|it| it.exists());
    match directories.iter().find_map(default) {
        Some(path) => Some(vec![path]),
        None => directories.iter().find_map(|dir| find_common_directory(dir)),
    }
}

fn find_common_directory(dir: &Path) -> Option<Vec<PathBuf>> {
    let project = ProjectDirectory::containing(Path::new(".")).ok()?;
    let candidates = COMMON_DIRECTORIES.iter().map(|name| dir.join(name));
    let mut candidates = candidates.filter(|path| project.contains(path));
    let found = candidates.find(|path| !find_pipeline_directories(path).is_empty())?;
    // Projects with a directory `pipelines` usually keep their Tasks in a directory next to it.
    let tasks = dir.join("tasks");
    let has_tasks = found.ends_with("pipelines") && contains_text(&tasks, "tekton.dev/");
    Some(if has_tasks { vec![found, tasks] } else { vec![found] })
}

fn missing_files_failure() -> Failure {
    let failure = Failure::new(
        Exit::Usage,
        "no files to read: -f is not set, and this project has no .tekton/ or pipeline.yaml",
    );
    let found = find_pipeline_directories(Path::new("."));
    if !found.is_empty() {
        return failure.hint(suggest_directories(&found));
    }
    let here = std::env::current_dir().unwrap_or_default();
    let has_pipeline = |dir: &&Path| DEFAULT_PATHS.iter().any(|name| dir.join(name).exists());
    match here.ancestors().skip(1).find(has_pipeline) {
        Some(above) => failure.hint(format!(
            "there is a pipeline in a parent directory: cd {}; or create one here with `tenon init`",
            quote(&above.to_string_lossy())
        )),
        None => failure
            .hint("create a pipeline with `tenon init`, or select a file or directory with -f PATH"),
    }
}

/// Creates a hint that lists the directories with pipelines, and the command that runs the first of
/// them.
fn suggest_directories(found: &[PathBuf]) -> String {
    /// The maximum number of directories that the hint lists.
    const MAX_NAMES: usize = 5;
    let show = |dir: &PathBuf| match dir.as_os_str().is_empty() {
        true => "./".to_owned(),
        false => format!("{}{}/", crate::literal_prefix(dir), dir.display()),
    };
    let names: Vec<String> = found.iter().take(MAX_NAMES).map(show).collect();
    let more = found.len().saturating_sub(MAX_NAMES);
    let more = if more > 0 { format!(" and {more} more directories") } else { String::new() };
    format!("there are pipelines in {}{more}: tenon run -f {}", names.join(", "), quote(&names[0]))
}
