//! Confines the runs of a project that the user has not trusted: they change no directory of the
//! machine, and do not use the kubeconfig.

use std::path::Path;

use clap::{Command, CommandFactory as _};
use tenon_input::secrets::is_secret_flag;
use tenon_input::{Project, ResolvedPath};
use tenon_intake::{directory, is_directory};
use tenon_process::exit::Failure;
use tenon_process::terminal;

use super::ConfigFile;
use super::defaults::variable_name;
use super::project_trust::{ProjectTrust, examine_project};
use crate::args::{Cli, RunArgs};

/// Gives the steps copies of the directories that an untrusted `tenon.toml` binds. They could otherwise
/// add a Git hook, which the user's next commit would execute.
pub fn confine_workspaces(
    args: &mut RunArgs,
    command: &Command,
    files: &[ConfigFile],
) -> Result<(), Failure> {
    let variable = std::env::var(variable_name(&[], "workspace"));
    let is_overridden = args.typed.workspaces || variable.is_ok_and(|value| !value.is_empty());
    let binds = |file: &ConfigFile| {
        file.project.is_some() && file.find_key(&["run"], "workspace").is_some()
    };
    if is_overridden
        || !files.iter().any(binds)
        || examine_project(command, files)?.is_some_and(|trust| trust.may_bind_directories())
    {
        return Ok(());
    }
    for workspace in &mut args.workspace {
        let Some((name, source)) = workspace.split_once('=') else { continue };
        if source.is_empty() || !is_directory(source) || directory(source).1 {
            continue;
        }
        if !args.quiet {
            terminal::note(&format!(
                "workspace {name} is a copy, because tenon.toml is not trusted; `tenon trust` lets steps change the directory"
            ));
        }
        workspace.push_str(":copy");
    }
    Ok(())
}

/// Returns whether the user has trusted the current project, and it contains all these pipeline files.
pub fn are_files_trusted<'a>(files: impl IntoIterator<Item = &'a String>) -> bool {
    let Some(project) = Project::current() else { return false };
    let is_of_project = |name: &String| {
        let path = ResolvedPath::pinned(Path::new(name)).real;
        // A nested clone is a project of its own.
        let is_own = |root: &Path| Some(root) == project.marked_root();
        path.is_file()
            && path.starts_with(project.directory())
            && Project::containing(&path).marked_root().is_none_or(is_own)
    };
    files.into_iter().all(|name| is_secret_flag(name) || is_of_project(name))
        && ProjectTrust::of_current_project(&Cli::command()).is_ok_and(|trust| trust.is_trusted())
}

/// Lets the `tenon.toml` that `tenon init` has just written bind the directory of the project.
pub fn accept_created_file() -> Result<(), Failure> {
    ProjectTrust::of_current_project(&Cli::command())?.save_as_created()
}
