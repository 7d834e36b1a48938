//! Keeps the JSON schema for editors next to a generated pipeline, but out of the repository.

use std::path::Path;

use tenon_process::exit::Failure;

use super::files::{self, OLD_SCHEMA_PATH, SCHEMA_PATH};

pub const IGNORE_PATH: &str = ".tekton/.gitignore";
const IGNORE_LINES: [&str; 2] =
    ["# The schema for editors. `tenon run` and `tenon validate` create it.", "/.schema"];

pub fn schema_text() -> String {
    tenon_tekton::load::schema().to_string() + "\n"
}

/// Returns the new text of [`IGNORE_PATH`], which includes the user's own lines.
pub fn ignore_text() -> Result<String, Failure> {
    let text = files::read_if_present(IGNORE_PATH)?.unwrap_or_default();
    Ok(files::add_lines(&text, IGNORE_LINES.map(str::to_owned)))
}

/// Creates the schema in a fresh clone of a project that `tenon init` has set up.
pub fn restore_schema() {
    if !Path::new(IGNORE_PATH).exists() || Path::new(SCHEMA_PATH).exists() {
        return;
    }
    let path = find_schema_paths().into_iter().next();
    if let Some(path) = path.filter(|path| !Path::new(path).exists()) {
        // Only editors need the file, so a read-only directory is not an error.
        let _ = files::write_files(&[(path, schema_text())], false);
    }
}

/// Removes the schema of an earlier release, after the files that refer to it have been replaced.
pub fn remove_old_schema() {
    if find_schema_paths().contains(&OLD_SCHEMA_PATH) {
        // A fresh clone does not have the file.
        let _ = std::fs::remove_file(OLD_SCHEMA_PATH);
    }
}

/// Returns the schemas that `tenon init` has listed in [`IGNORE_PATH`], with the newest first.
fn find_schema_paths() -> Vec<&'static str> {
    let text = files::read_project_file(IGNORE_PATH, &[]).unwrap_or_default();
    let has_line = |wanted: &str| text.lines().any(|line| line.trim() == wanted);
    let is_listed =
        |path: &&str| has_line(IGNORE_LINES[0]) && has_line(path.trim_start_matches(".tekton"));
    [SCHEMA_PATH, OLD_SCHEMA_PATH].into_iter().filter(is_listed).collect()
}
