//! Reads the files of a project for `tenon init`, and writes the new ones.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::io::{self, Write};
use std::path::Path;

use tenon_init::{MAX_SOURCE_FILES, is_generated_directory};
use tenon_input::{ProjectDirectory, stays_below};
use tenon_process::exit::{Exit, Failure};
use tenon_worktree::IgnoreRules;

use super::editor_schema::IGNORE_PATH;

/// The path of the pipeline file that `tenon init` creates.
pub const PIPELINE_PATH: &str = ".tekton/pipeline.yaml";
/// The path of the PipelineRun that starts the pipeline for Git events.
pub const TRIGGERS_PATH: &str = ".tekton/triggers.yaml";
/// The path of the JSON schema, with which editors check pipeline files. The file is hidden, so
/// that `tenon run` does not read it as a part of the pipeline. It has no extension, so that
/// formatters skip it.
pub const SCHEMA_PATH: &str = ".tekton/.schema";
/// The path of the schema to which the pipelines of earlier releases refer.
pub const OLD_SCHEMA_PATH: &str = ".tekton/.schema.json";
pub const SETTINGS_PATH: &str = "tenon.toml";

/// How many levels of subdirectories are searched for project files.
const MAX_DEPTH: usize = 4;
/// The file count at which the project scan stops. More files would rarely change which tools are
/// detected.
const MAX_FILES: usize = 5000;
/// How many levels of subdirectories are searched for source files.
const MAX_SOURCE_DEPTH: usize = 64;
/// Maximum size of a source file in bytes. Larger files are usually generated.
const MAX_SOURCE_FILE_BYTES: u64 = 1 << 20;
/// The directories that contain none of the project's own code, even if Git tracks them.
const FOREIGN_DIRECTORIES: &str = ".git .hg .jj .tenon-artifacts .tox .venv .yarn dist \
    node_modules site-packages target third_party vendor venv";

/// Returns the relative paths of the files in a directory and its subdirectories, except for hidden
/// directories and build output. Returns none if a link leads out of the project.
pub fn list_files(root: &Path) -> Vec<String> {
    let mut files = Vec::new();
    if !open_project().is_ok_and(|project| project.contains(root)) {
        return files;
    }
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

/// Returns the relative paths of the project's own files, except for links and the files that Git
/// ignores. Stops after the first file beyond [`MAX_SOURCE_FILES`].
pub fn list_source_files() -> Vec<String> {
    let mut files = Vec::new();
    let Ok(root) = Path::new(".").canonicalize() else { return files };
    let mut rules = IgnoreRules::default();
    rules.add_top_directory(&root);
    let mut directories = VecDeque::from([String::new()]);
    while let Some(directory) = directories.pop_front() {
        let mut entries: Vec<_> =
            fs::read_dir(root.join(&directory)).into_iter().flatten().flatten().collect();
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let Ok(name) = entry.file_name().into_string() else { continue };
            // For a link, this is the metadata of the link itself.
            let Ok(metadata) = entry.metadata() else { continue };
            let path = format!("{directory}{name}");
            if rules.is_ignored(&root.join(&path), metadata.is_dir()) {
                continue;
            }
            let is_foreign = FOREIGN_DIRECTORIES.split(' ').any(|listed| listed == name);
            if metadata.is_dir() && !is_foreign && path.split('/').count() <= MAX_SOURCE_DEPTH {
                directories.push_back(format!("{path}/"));
            } else if metadata.is_file() && metadata.len() <= MAX_SOURCE_FILE_BYTES {
                files.push(path);
            }
            if files.len() > MAX_SOURCE_FILES {
                return files;
            }
        }
    }
    files
}

fn open_project() -> io::Result<ProjectDirectory> {
    ProjectDirectory::containing(Path::new("."))
}

/// Returns the text of a project file, or the reason why it cannot be read. Only the files in
/// `selected`, which the user has named, can be outside the project.
pub fn read_project_file(path: &str, selected: &[String]) -> Result<String, String> {
    let is_selected = selected.iter().any(|selected| selected == path);
    let text = match Path::new(path) {
        path if is_selected && !stays_below(path) => tenon_input::read_text(path),
        path => open_project().and_then(|project| project.read_text(path)),
    };
    text.map_err(|error| error.to_string())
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
    let text = match open_project().and_then(|project| project.read_text(Path::new(SETTINGS_PATH)))
    {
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

/// The text of a `tenon.toml` with which `tenon run` works without `-w`.
pub const SETTINGS: &str = "\
# Default options of `tenon run` in this directory. `tenon help-config` describes the format.
[run]
workspace = { source = \".\" }
";

/// Returns the text of a project file, or `None` if the file does not exist.
pub fn read_if_present(path: &str) -> Result<Option<String>, Failure> {
    match open_project().and_then(|project| project.read_text(Path::new(path))) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::new(Exit::Environment, format!("cannot read {path}: {error}"))),
    }
}

/// Appends the lines that a text does not contain yet.
pub fn add_lines(text: &str, lines: impl IntoIterator<Item = String>) -> String {
    let existing = text.lines().map(str::to_owned);
    let mut seen: BTreeSet<String> = existing.clone().collect();
    let added = lines.into_iter().filter(|line| seen.insert(line.clone()));
    existing.chain(added).map(|line| line + "\n").collect()
}

/// Writes files, each given as a path and a text. Without `force`, an existing file is an error.
/// Writes nothing if one of the paths contains a link.
pub fn write_files(files: &[(&str, String)], force: bool) -> Result<(), Failure> {
    let project = open_for_writing(files)?;
    for (path, text) in files {
        // Replacing these files loses nothing that the user has written.
        let replace = force || [SCHEMA_PATH, OLD_SCHEMA_PATH, IGNORE_PATH].contains(path);
        let file = project.create_file(Path::new(path), replace);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|error| cannot_write(path, &error))?;
    }
    Ok(())
}

/// Replaces each file atomically, so that a full disk cannot destroy the user's edits.
pub fn replace_files(files: &[(&str, String)]) -> Result<(), Failure> {
    let project = open_for_writing(files)?;
    for (path, text) in files {
        let temporary = format!("{path}.tenon-new");
        let replace = || {
            let mut file = project.create_file(Path::new(&temporary), true)?;
            if let Ok(metadata) = fs::metadata(path) {
                file.set_permissions(metadata.permissions())?;
            }
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, path)
        };
        replace().map_err(|error| {
            let _ = fs::remove_file(&temporary);
            cannot_write(path, &error)
        })?;
    }
    Ok(())
}

/// Opens the current directory. Fails if the path of one of the files contains a link.
fn open_for_writing(files: &[(&str, String)]) -> Result<ProjectDirectory, Failure> {
    let project =
        ProjectDirectory::open(Path::new(".")).map_err(|error| cannot_write(".", &error))?;
    for (path, _) in files {
        project.reject_links(Path::new(path)).map_err(|error| {
            cannot_write(path, &error).hint("remove it, or print the pipeline with --dry-run")
        })?;
    }
    Ok(project)
}

fn cannot_write(path: &str, error: &io::Error) -> Failure {
    Failure::new(Exit::Environment, format!("cannot write {path}: {error}"))
}
