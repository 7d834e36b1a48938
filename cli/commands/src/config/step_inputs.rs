//! Checks the paths in the options that pass files or directories to steps.
//!
//! The user chooses these paths, but a step or the author of a cloned repository can replace them
//! with links. With `--watch`, such a change even starts the next run.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command};
use tenon_reporter::pretty::escape_controls;

use super::ConfigFile;
use super::project_trust::{LinkedPath, examine_project};
use crate::codes;
use crate::exit::{Exit, Failure};
use crate::input::project_config::path_in_value;

/// The options that pass a file or directory to steps.
pub(super) const OPTIONS: [&str; 4] = ["workspace", "secret", "payload", "from-file"];

/// Options that name a directory to which a local run writes. They are not checked for other
/// commands, such as `tenon agent`, whose working directory is not a project.
const LOCAL_RUN_OPTIONS: [&str; 2] = ["allow-host-path", "state-dir"];

/// Fails if a link leads one of these paths out of a project or a bound directory.
///
/// A link is exempt if the user has trusted it as part of the project's config file.
pub fn check_step_inputs(
    mut command: &Command,
    mut matches: &ArgMatches,
    files: &[ConfigFile],
) -> Result<(), Failure> {
    let trust = examine_project(command, files)?;
    let globals = command;
    while let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        (command, matches) = (subcommand, inner);
    }
    let find_option = |name| {
        let mut options = command.get_arguments().chain(globals.get_arguments());
        options.find(|option| option.get_long() == Some(name))
    };
    let bound =
        find_option("workspace").map(|option| paths_of(option, matches)).unwrap_or_default();
    let bound: Vec<PathBuf> = bound.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let starts_runs = find_option("workspace").is_some();
    for name in OPTIONS.into_iter().chain(LOCAL_RUN_OPTIONS.into_iter().filter(|_| starts_runs)) {
        let Some(option) = find_option(name) else { continue };
        for path in paths_of(option, matches) {
            if let Some(link) = LinkedPath::find(path, &bound)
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
    let values = matches.get_raw(option.get_id().as_str()).into_iter().flatten();
    values.filter_map(|value| path_in_value(option, &value.to_string_lossy())).collect()
}

/// Returns the error for a link in the value of an option that leads out of the project.
pub fn link_failure(path: &Path, target: &Path, option: &str) -> Failure {
    let [path, target] =
        [path, target].map(|path| escape_controls(&path.to_string_lossy()).into_owned());
    let message = format!("{path}: a symbolic link leads out of the project, to {target}");
    Failure::new(Exit::Usage, message).code(codes::PROJECT_OUTSIDE).hint(format!(
        "a step or a commit may have made this link; if you made it, pass its target to --{option}"
    ))
}
