//! The command `tenon runs files`: lists or downloads the files in the workspaces of a run.

use std::path::{Component, Path, PathBuf};

use serde_json::json;
use tenon_blobs::{Entry, VERSIONS_DIRECTORY};
use tenon_engine::Time;
use tenon_engine::cluster_run::{BACKEND, CLUSTER};
use tenon_engine::codes::CLAIM_CONFLICT;
use tenon_kubernetes_backend::NOT_FETCHED_FILE;
use tenon_process::exit::{Exit, Failure};
use tenon_protect::{Destination, WorkspaceFiles};
use tenon_proto::control::v1::{Run, RunWorkspace};
use tenon_reporter::pretty::format_size;

use crate::args::RunsFilesArgs;
use crate::codes;
use crate::output::{format_table, print_output};
use crate::run_source::{FilesRequest, RunSource, Workspace};
use crate::times::format_age;

pub fn execute_files(runs: &dyn RunSource, args: &RunsFilesArgs) -> Result<Exit, Failure> {
    let run = runs.find(&args.run)?;
    let all = runs.workspaces(&run)?;
    for Workspace { known, .. } in &all {
        let is_selected = args.workspace.as_ref().is_none_or(|name| *name == known.name);
        if let Some(warning) = known.warning.as_ref().filter(|_| is_selected) {
            tenon_process::terminal::wrapped_note(&format!(
                "warning: workspace {}: {warning}",
                known.name
            ));
        }
    }
    if args.workspace.is_none() && args.only.is_none() && args.to.is_none() {
        print_output(args.output, &all, || format_workspaces(&run, &all))?;
        return Ok(Exit::Success);
    }
    let workspace = select_workspace(&run, &all, args.workspace.as_deref())?;
    let (only, to) = (args.only.as_deref().unwrap_or(Path::new("")), args.to.as_deref());
    let destination = to.map(|to| Destination::new(to, None)).transpose()?;
    let wanted =
        FilesRequest { run: &run, workspace, only, to: destination.as_ref(), quiet: args.quiet };
    let name = &workspace.known.name;
    check_fetched(runs, &wanted)?;
    match runs.files(&wanted)? {
        WorkspaceFiles::Listed(entries) => {
            let value: Vec<_> = entries.iter().map(file_to_json).collect();
            print_output(args.output, &value, || format_files(&entries))?;
        }
        WorkspaceFiles::Fetched { files, bytes: size, fetched, skipped } => {
            let value = json!({
                "run": run.id,
                "workspace": name,
                "directory": to,
                "files": files,
                "bytes": size,
                "fetchedBytes": fetched,
                "skipped": skipped,
            });
            print_output(args.output, &value, || {
                let left_out = match skipped {
                    0 => String::new(),
                    count => format!("; {count} device nodes or links skipped"),
                };
                let noun = if files == 1 { "file" } else { "files" };
                let to = to.unwrap_or(Path::new("")).display();
                format!(
                    "workspace {name}: {files} {noun}, {} in {to}{left_out}\n",
                    format_size(size)
                )
            })?;
            check_complete(runs, &wanted)?;
        }
    }
    Ok(Exit::Success)
}

/// Fails if a download may lack files, because the last tasks have changed them in different ways.
fn check_complete(runs: &dyn RunSource, wanted: &FilesRequest<'_>) -> Result<(), Failure> {
    let RunWorkspace { name, incomplete_path: Some(incomplete), .. } = &wanted.workspace.known
    else {
        return Ok(());
    };
    let only: PathBuf = wanted.only.components().filter(is_name).collect();
    let is_affected = only.starts_with(incomplete) || Path::new(incomplete).starts_with(&only);
    let is_affected = is_affected && !only.starts_with(VERSIONS_DIRECTORY);
    // A single file that exists has no conflict.
    let is_file = || {
        let listed = runs.files(&FilesRequest { to: None, quiet: true, ..*wanted });
        matches!(listed, Ok(WorkspaceFiles::Listed(all)) if all.iter().any(|file| file.path == only))
    };
    if !is_affected || (!only.as_os_str().is_empty() && is_file()) {
        return Ok(());
    }
    let message = format!(
        "the download of workspace {name} is incomplete: parallel tasks have changed files in \
         different ways; the version of each task is in {VERSIONS_DIRECTORY}/TASK of the workspace"
    );
    Err(Failure::new(Exit::TaskFailed, message).code(CLAIM_CONFLICT).hint(
        "give each task its own file, order the tasks with runAfter, or list the paths in the \
         annotation tenon.dev/private-paths",
    ))
}

fn is_name(component: &Component<'_>) -> bool {
    matches!(component, Component::Normal(_))
}

/// Fails if a workspace only has its original files, because the changes are still in Kubernetes.
fn check_fetched(runs: &dyn RunSource, wanted: &FilesRequest<'_>) -> Result<(), Failure> {
    let only = Path::new(NOT_FETCHED_FILE);
    match runs.files(&FilesRequest { only, to: None, quiet: true, ..*wanted }) {
        Ok(_) if wanted.only != only => {}
        Err(failure) if failure.exit == Exit::Cancelled => return Err(failure),
        // If the marker cannot be listed for another reason, the request itself fails too.
        _ => return Ok(()),
    }
    let (run, name) = (&wanted.run.id, &wanted.workspace.known.name);
    let message = format!(
        "the files that run {run} has changed in workspace {name} were not fetched from Kubernetes, where \
         their volume is kept"
    );
    Err(Failure::new(Exit::Environment, message).code(codes::CLUSTER_FILES).hint(format!(
        "this command downloads the reason and the name of the volume: tenon runs files {run} {name} --only \
         {NOT_FETCHED_FILE} --to DIR"
    )))
}

fn modification_time(entry: &Entry) -> Time {
    Time(entry.modified_ms).clamp_to_valid()
}

fn file_to_json(entry: &Entry) -> serde_json::Value {
    let path = entry.path.to_string_lossy();
    let mut value = json!({"path": path, "size": entry.size, "modified": modification_time(entry)});
    if let Some(target) = &entry.target {
        value["target"] = target.to_string_lossy().into();
    }
    value
}

fn format_files(entries: &[Entry]) -> String {
    let rows = entries.iter().map(|entry| {
        let target = entry.target.as_ref().map(|to| format!(" -> {}", to.display()));
        let path = format!("{}{}", entry.path.display(), target.unwrap_or_default());
        [format_size(entry.size), format_age(modification_time(entry)), path]
    });
    format_table(&["SIZE", "CHANGED", "PATH"], &rows.collect::<Vec<_>>())
}

/// Returns a text for the user that explains why a run has no workspace files.
fn explain_missing_files(run: &Run) -> String {
    match run.labels.get(BACKEND).is_some_and(|backend| backend == CLUSTER) {
        true => format!(
            "the volumes of run {} were on its Kubernetes cluster: let a task upload the files that you need",
            run.id
        ),
        false => format!("run {} has no workspace with stored files", run.name_or_id()),
    }
}

fn format_workspaces(run: &Run, workspaces: &[Workspace]) -> String {
    if workspaces.is_empty() {
        return explain_missing_files(run) + "\n";
    }
    let rows = workspaces.iter().map(|Workspace { known, directory }| -> [String; 4] {
        let state = match (directory, known.snapshot.is_empty(), known.agent.is_empty()) {
            (Some(directory), _, _) => directory.display().to_string(),
            (None, false, _) => "saved".to_owned(),
            (None, true, false) => "on the agent only".to_owned(),
            (None, true, true) => "not used yet".to_owned(),
        };
        let until = known.kept_until.clone().unwrap_or_default();
        [known.name.clone(), state, known.agent.clone(), until]
    });
    let rows: Vec<_> = rows.collect();
    format_table(&["WORKSPACE", "FILES", "AGENT", "KEPT UNTIL"], &rows)
}

/// Returns the workspace that the user has named. Without a name, returns the only workspace of the
/// run.
fn select_workspace<'a>(
    run: &Run,
    all: &'a [Workspace],
    name: Option<&str>,
) -> Result<&'a Workspace, Failure> {
    let names = || all.iter().map(|it| it.known.name.as_str()).collect::<Vec<_>>().join(", ");
    let wrong = |message: String| Err(Failure::new(Exit::Usage, message));
    if all.is_empty() {
        return wrong(explain_missing_files(run));
    }
    match (name, all) {
        (Some(name), _) => match all.iter().find(|it| it.known.name == name) {
            Some(found) => Ok(found),
            None => wrong(format!(
                "run {} has no workspace {name:?}; its workspaces are {}",
                run.id,
                names()
            )),
        },
        (None, [only]) => Ok(only),
        (None, _) => wrong(format!(
            "run {} has several workspaces, so select one of them: {}",
            run.id,
            names()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_cannot_control_the_terminal() {
        let path = "a b/\u{1b}[2J\nü\u{9b}1m".into();
        let table = format_files(&[Entry { path, size: 0, modified_ms: 0, target: None }]);
        assert!(table.ends_with("a b/\\u{1b}[2J\\nü\\u{9b}1m\n"), "{table}");
    }
}
