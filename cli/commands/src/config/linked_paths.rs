//! Refuses paths in options that leave a project through a symbolic link.
//!
//! The user chooses these paths, but a step or the author of a cloned repository can replace them
//! with links. With `--watch`, such a change even starts the next run.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command};
use tenon_input::{ResolvedPath, link_failure};
use tenon_process::exit::Failure;

use super::ConfigFile;
use super::option_paths::path_in_value;
use super::project_trust::{LinkedPath, examine_project};

/// Commands that operate a machine. Their working directory is not a project.
const MACHINE_COMMANDS: [&str; 3] = ["agent", "coordinator", "cluster"];

/// Returns whether the paths of an option are checked for links. New options are checked by default.
pub(super) fn is_checked(option: &str) -> bool {
    match option {
        // Build tools put generated pipelines behind links. `read_sources` limits their content.
        "file" | "from" => false,
        // These paths belong to saved files, not to this machine.
        "only" | "path" => false,
        // Whoever can make a link could also replace the file. Users often link to shared files.
        "ca" | "config" | "resolver" => false,
        _ => true,
    }
}

/// Fails if a link leads the path of an option out of a project or a bound directory.
///
/// A link is exempt if the user has trusted it as part of the project's config file.
pub fn check_linked_paths(
    mut command: &Command,
    mut matches: &ArgMatches,
    files: &[ConfigFile],
) -> Result<(), Failure> {
    if matches.subcommand_name().is_some_and(|name| MACHINE_COMMANDS.contains(&name)) {
        return Ok(());
    }
    let trust = examine_project(command, files)?;
    let globals = command;
    while let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        (command, matches) = (subcommand, inner);
    }
    let options = || command.get_arguments().chain(globals.get_arguments());
    let workspace = options().find(|option| option.get_long() == Some("workspace"));
    let bound = workspace.map(|option| paths_of(option, matches)).unwrap_or_default();
    let bound: Vec<PathBuf> = bound.iter().map(|path| ResolvedPath::pinned(path).real).collect();
    for option in options() {
        let Some(name) = option.get_long().filter(|name| is_checked(name)) else { continue };
        for path in paths_of(option, matches) {
            let target = ResolvedPath::pinned(&path).target_outside_project(&bound);
            if let Some(link) = target.map(|target| LinkedPath { path, target })
                && !trust.as_ref().is_some_and(|trust| trust.covers(name, &link))
            {
                return Err(link_failure(&link.path, &link.target, name));
            }
        }
    }
    Ok(())
}

/// Returns the paths in all values of an option.
fn paths_of(option: &Arg, matches: &ArgMatches) -> Vec<PathBuf> {
    let values = matches.try_get_raw(option.get_id().as_str()).into_iter().flatten().flatten();
    values.filter_map(|value| path_in_value(option, &value.to_string_lossy())).collect()
}
