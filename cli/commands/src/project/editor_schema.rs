//! Keeps the JSON schema for editors next to a generated pipeline, but out of the repository.

use std::path::Path;

use super::files::{self, SCHEMA_PATH};
use crate::exit::Failure;

pub const IGNORE_PATH: &str = ".tekton/.gitignore";
const IGNORE_LINES: [&str; 2] =
    ["# The schema for editors. `tenon run` and `tenon validate` create it.", "/.schema.json"];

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
    let is_generated = |text: &str| IGNORE_LINES.iter().all(|line| text.contains(line));
    if Path::new(IGNORE_PATH).exists()
        && !Path::new(SCHEMA_PATH).exists()
        && files::read_project_file(IGNORE_PATH, &[]).is_ok_and(|text| is_generated(&text))
    {
        // Only editors need the file, so a read-only directory is not an error.
        let _ = files::write_files(&[(SCHEMA_PATH, schema_text())], false);
    }
}
