//! Checks the paths in the options that pass files or directories to steps.
//!
//! The user chooses these paths, but a step or the author of a cloned repository can replace them
//! with links. With `--watch`, such a change even starts the next run.

use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use tenon_reporter::pretty::escape_controls;

use super::{ConfigFile, variable_name};
use crate::codes;
use crate::exit::{Exit, Failure};
use crate::input::project_config::path_in_value;
use crate::input::target_outside_project;

/// The options that pass a file or directory to steps.
const OPTIONS: [&str; 4] = ["workspace", "secret", "payload", "from-file"];

/// Fails if a link leads one of these paths out of a project or a bound directory.
///
/// Values from the project's config file are exempt, because the user's trust in that file covers the
/// targets of its links.
pub fn check_step_inputs(
    mut command: &Command,
    mut matches: &ArgMatches,
    files: &[ConfigFile],
) -> Result<(), Failure> {
    let mut names = Vec::new();
    while let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        names.push(name.to_owned());
        (command, matches) = (subcommand, inner);
    }
    let find_option = |name| command.get_arguments().find(|option| option.get_long() == Some(name));
    let bound =
        find_option("workspace").map(|option| paths_of(option, matches)).unwrap_or_default();
    let bound: Vec<PathBuf> = bound.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let trusted = files.iter().find(|file| file.project.is_some());
    for name in OPTIONS {
        let Some(option) = find_option(name) else { continue };
        let is_overridden = matches.value_source(option.get_id().as_str())
            == Some(ValueSource::CommandLine)
            || std::env::var_os(variable_name(&names, name)).is_some_and(|value| !value.is_empty());
        if !is_overridden && trusted.is_some_and(|file| file.find_key(&names, name).is_some()) {
            continue;
        }
        for path in paths_of(option, matches) {
            if let Some(target) = target_outside_project(&path, &bound) {
                return Err(link_failure(&path, &target, name));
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

fn link_failure(path: &Path, target: &Path, option: &str) -> Failure {
    let [path, target] =
        [path, target].map(|path| escape_controls(&path.to_string_lossy()).into_owned());
    let message = format!("{path}: a symbolic link leads out of the project, to {target}");
    Failure::new(Exit::Usage, message).code(codes::PROJECT_OUTSIDE).hint(format!(
        "a step or a commit may have made this link; if you made it, pass its target to --{option}"
    ))
}
