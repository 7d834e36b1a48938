//! Reads the files of a project for `tenon init`, and writes the new ones.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use tenon_init::is_generated_directory;

use crate::exit::{Exit, Failure};
use crate::input;

/// The path of the pipeline file that `tenon init` creates.
pub const PIPELINE_PATH: &str = ".tekton/pipeline.yaml";
/// The path of the JSON schema, with which editors check pipeline files. The file is hidden, so
/// that `tenon run` does not read it as a part of the pipeline.
pub const SCHEMA_PATH: &str = ".tekton/.schema.json";
pub const SETTINGS_PATH: &str = "tenon.toml";

/// How many levels of subdirectories are searched for project files.
const MAX_DEPTH: usize = 4;
/// The file count at which the project scan stops. More files would rarely change which tools are
/// detected.
const MAX_FILES: usize = 5000;
/// Maximum size in bytes of a project file that is read.
const MAX_FILE_SIZE: u64 = 16 << 20;

/// Returns the relative paths of the files in a directory and its subdirectories, except for hidden
/// directories and build output.
pub fn list_files(root: &Path) -> Vec<String> {
    let mut files = Vec::new();
    let mut directories = VecDeque::from([(String::new(), 0)]);
    while let Some((directory, depth)) = directories.pop_front().filter(|_| files.len() < MAX_FILES)
    {
        let mut entries: Vec<_> =
            fs::read_dir(root.join(&directory)).into_iter().flatten().flatten().collect();
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let Ok(name) = entry.file_name().into_string() else { continue };
            if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                files.push(format!("{directory}{name}"));
            } else if depth < MAX_DEPTH && !is_generated_directory(&name) {
                directories.push_back((format!("{directory}{name}/"), depth + 1));
            }
        }
    }
    files
}

/// Returns the paths of the files in a subdirectory, relative to the current directory.
pub fn list_files_below(directory: &str) -> impl Iterator<Item = String> {
    list_files(Path::new(directory)).into_iter().map(move |name| format!("{directory}/{name}"))
}

/// Returns the text of a project file, or the reason why it cannot be read.
pub fn read_project_file(path: &str) -> Result<String, String> {
    let path = Path::new(".").join(path);
    let metadata = fs::metadata(&path).map_err(|error| error.to_string())?;
    // Reading a named pipe or a device might never end.
    if !metadata.is_file() || metadata.len() > MAX_FILE_SIZE {
        return Err(format!("it is not a regular file of at most {MAX_FILE_SIZE} bytes"));
    }
    input::read_text(&path).map_err(|error| error.to_string())
}

/// Returns the pipeline files that already exist in the project, and that `tenon run` would read by
/// default.
pub fn find_existing_pipelines() -> Vec<String> {
    let is_read = |path: &String| {
        !path.contains("/.") && [".yaml", ".yml", ".json"].iter().any(|end| path.ends_with(end))
    };
    let mut files: Vec<String> = list_files_below(".tekton").filter(is_read).collect();
    files.sort();
    let single = ["pipeline.yaml", "pipeline.yml"].into_iter();
    files.extend(single.filter(|name| Path::new(name).exists()).map(str::to_owned));
    files
}

/// Returns the names of the workspaces that `tenon.toml` binds, or `None` if the file is missing.
pub fn configured_workspaces() -> Option<Vec<String>> {
    let text = match input::read_text(Path::new(SETTINGS_PATH)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        text => text.unwrap_or_default(),
    };
    let table: toml::Table = text.parse().unwrap_or_default();
    let bindings = match table.get("run").and_then(|run| run.get("workspace")) {
        Some(toml::Value::Table(entries)) => return Some(entries.keys().cloned().collect()),
        Some(toml::Value::Array(items)) => items.iter().collect(),
        single => Vec::from_iter(single),
    };
    let lines = bindings.into_iter().filter_map(toml::Value::as_str).flat_map(str::lines);
    Some(lines.filter_map(|line| Some(line.split_once('=')?.0.to_owned())).collect())
}

/// Returns the text of a `tenon.toml` that binds these workspaces, so that `tenon run` works
/// without `-w`.
pub fn format_settings(workspaces: &[(&str, String)]) -> String {
    let entries: Vec<String> =
        workspaces.iter().map(|(name, source)| format!("{name} = \"{source}\"")).collect();
    format!(
        "# Default options of `tenon run` in this directory. `tenon help-config` describes the format.\n\
         [run]\nworkspace = {{ {} }}\n",
        entries.join(", ")
    )
}

/// Writes files, each given as a path and a text. Without `force`, an existing file is an error.
pub fn write_files(files: &[(&str, String)], force: bool) -> Result<(), Failure> {
    let cannot = |path: &str, error: io::Error| {
        Failure::new(Exit::Environment, format!("cannot write {path}: {error}"))
    };
    fs::create_dir_all(".tekton").map_err(|error| cannot(".tekton", error))?;
    for (path, text) in files {
        let mut options = File::options();
        // The schema is generated, so it can always be replaced.
        match force || *path == SCHEMA_PATH {
            true => options.create(true).truncate(true),
            false => options.create_new(true),
        };
        let file = options.write(true).open(path);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|error| cannot(path, error))?;
    }
    Ok(())
}
