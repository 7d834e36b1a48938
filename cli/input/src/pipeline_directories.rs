//! Searches a project for directories with pipelines. If the user has not selected any files, the
//! error message suggests these directories.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};

use crate::ProjectDirectory;

/// How many levels of subdirectories are searched for pipelines.
const MAX_DEPTH: usize = 4;
/// The maximum number of files and directories that the search examines. It then takes less than a
/// second, even in a home directory.
const MAX_ENTRIES: usize = 20_000;
/// The maximum number of YAML files that the search reads.
const MAX_FILES: usize = 1_000;
/// The maximum size in bytes of a file that the search reads. Larger files are skipped.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Directories that the search skips, because they contain downloaded or generated files.
const IGNORED_DIRECTORIES: [&str; 8] =
    [".git", ".cache", "node_modules", "target", "vendor", "venv", ".venv", "dist"];

/// Returns the directories below `root` that contain a Pipeline or a run, beginning with those that
/// are closest to `root`. The paths are relative to `root`. An empty path stands for `root` itself.
pub fn find_pipeline_directories(root: &Path) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = Vec::new();
    let Ok(project) = ProjectDirectory::containing(root) else { return found };
    let mut next = VecDeque::from([(PathBuf::new(), 0)]);
    let (mut entries_left, mut files_left) = (MAX_ENTRIES, MAX_FILES);
    while let Some((dir, depth)) = next.pop_front() {
        let entries = fs::read_dir(root.join(&dir)).into_iter().flatten().flatten();
        let mut names: Vec<_> = entries.take(entries_left).map(|entry| entry.file_name()).collect();
        entries_left -= names.len();
        names.sort();
        for name in names {
            let path = dir.join(&name);
            let Ok(metadata) = fs::symlink_metadata(root.join(&path)) else { continue };
            if metadata.is_dir() {
                let is_ignored = IGNORED_DIRECTORIES.iter().any(|ignored| name == *ignored);
                if depth < MAX_DEPTH && !is_ignored {
                    next.push_back((path, depth + 1));
                }
                continue;
            }
            let extension = path.extension().and_then(|it| it.to_str()).unwrap_or_default();
            let is_candidate = ["yaml", "yml", "json"].contains(&extension)
                && fs::metadata(root.join(&path)).is_ok_and(|it| it.len() <= MAX_FILE_BYTES)
                && found.last() != Some(&dir);
            if is_candidate && files_left > 0 {
                files_left -= 1;
                let text = project.read_text(&root.join(&path)).unwrap_or_default();
                if holds_pipeline(&text) {
                    found.push(dir.clone());
                }
            }
        }
    }
    found
}

/// Returns whether a text contains a Pipeline, a PipelineRun or a TaskRun. Does not parse the text,
/// because it may be a template, and therefore not valid YAML.
fn holds_pipeline(text: &str) -> bool {
    let value = |line: &str, key: &str| {
        let line = line.trim().trim_start_matches("- ").replace('"', "");
        let value = line.strip_prefix(key)?.strip_prefix(':')?.trim().trim_end_matches(',');
        Some(value.to_owned())
    };
    let is_pipeline = |line: &str| {
        value(line, "kind")
            .is_some_and(|kind| ["Pipeline", "PipelineRun", "TaskRun"].contains(&&*kind))
    };
    text.contains("tekton.dev/") && text.lines().any(is_pipeline)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_with_pipelines_are_found_wherever_they_are() {
        let dir = tempfile::tempdir().unwrap();
        let object =
            |kind: &str| format!("apiVersion: tekton.dev/v1\nkind: {kind}\nspec: {{{{ x }}}}\n");
        for (name, text) in [
            ("ci/tekton/build.yaml", object("Pipeline")),
            ("ci/tekton/test.yaml", object("Pipeline")),
            (
                "pipelines/run.json",
                "{\n  \"kind\": \"TaskRun\",\n  \"apiVersion\": \"tekton.dev/v1\"\n}".to_owned(),
            ),
            ("tasks/lint.yaml", object("Task")),
            ("deploy/app.yaml", "apiVersion: apps/v1\nkind: Deployment\n".to_owned()),
            ("node_modules/x/run.yaml", object("PipelineRun")),
        ] {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let found = find_pipeline_directories(dir.path());
        assert_eq!(found, ["pipelines", "ci/tekton"].map(PathBuf::from));
        fs::write(dir.path().join("all.yml"), object("PipelineRun")).unwrap();
        assert_eq!(find_pipeline_directories(dir.path())[0], PathBuf::new());
    }
}
