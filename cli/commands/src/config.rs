//! Lets environment variables and config files set the flags of the command line.
//!
//! The names of all variables and keys are derived from the flags. Their values become the defaults
//! of the `clap` command. Therefore, a flag overrides the variable, the variable overrides
//! `./tenon.toml`, and this file overrides the user's config file. An unknown key is an error,
//! which shows its position in the file.

mod confinement;
mod defaults;
mod describe;
mod files;
mod harmless_keys;
mod linked_paths;
mod option_paths;
mod project_trust;
mod validation;
mod values;

use std::ffi::OsStr;

use clap::{Arg, ArgAction, Command};
use tenon_process::exit::Failure;
use toml::de::DeTable;

use defaults::set_defaults;
use project_trust::ProjectTrust;
use validation::{check_keys, failure_at};

pub use confinement::{accept_created_file, are_files_trusted, confine_workspaces};
pub use defaults::find_invalid_variable;
pub use describe::describe_options;
pub use files::{ConfigFile, explicit_config_file, read_config_files, read_project_run_keys};
pub use linked_paths::check_linked_paths;
pub use option_paths::without_reading_files;
pub use project_trust::{execute_trust, require_trust};

/// The text that `tenon help-config` prints.
pub const HELP: &str = "\
Every flag can also be set by an environment variable or by a key in a config file.
A flag overrides the variable, and the variable overrides the config file.

Variables
  Flags of `tenon run`, and flags that all commands have: TENON_<FLAG>.
  Flags of other commands: TENON_<COMMAND>_<FLAG>.
  If a flag can be repeated, write one value per line.
  `tenon agent` and `tenon coordinator` warn about unknown variables that begin like theirs.
    TENON_BACKEND=host            tenon run --backend host
    TENON_STATE_DIR=/data/tenon   tenon --state-dir /data/tenon ...
    TENON_LOGS_OUTPUT=json        tenon logs -o json

Files
  Tenon reads tenon.toml in the root of the project, $XDG_CONFIG_HOME/tenon/config.toml (default:
  ~/.config/tenon/config.toml) and /etc/tenon/config.toml.
  If several files set the same key, the first of these files wins. With
  --config FILE or TENON_CONFIG=FILE, Tenon reads only that file. Each command has its own table, and
  the keys are the long names of its flags:
    state-dir = \"/data/tenon\"

    [run]
    backend = \"host\"
    parallel = 4
    file = [\"ci/pipeline.yaml\", \"ci/tasks\"]
    param = { revision = \"main\" }

    [runs.prune]
    keep = 50

    [agent]
    slots = 8
    label = { zone = \"b\", gpu = \"true\" }

Trust
  Other people can write the tenon.toml of a project. It can therefore only set options such as server,
  secret, resolver or allow-privileged, or name paths outside the project, after you have run `tenon trust`.
  Until then, steps get copies of the directories that it binds.
";

/// Returns `command` with new defaults for its flags, taken from environment variables and config
/// files. Keys that need the user's trust have no effect without it.
pub fn apply_config(command: Command, files: &[ConfigFile]) -> Result<Command, Failure> {
    let tables = read_tables(&command, files)?;
    Ok(set_defaults(command, &[], &tables.iter().collect::<Vec<_>>()))
}

/// Applies the configuration to a copy of `tenon`. If `name` is a subcommand, the copy omits the
/// flags of all other subcommands, which shortens the start. Their keys in the files are still checked.
pub fn configure_subcommand(
    tenon: &mut Command,
    name: &OsStr,
    files: &[ConfigFile],
) -> Result<Command, Failure> {
    if tenon.get_subcommands().all(|subcommand| name != subcommand.get_name()) {
        return apply_config(tenon.clone(), files);
    }
    let tables = read_tables(tenon, files)?;
    // clap cannot copy a command without its subcommands, so they are moved out temporarily.
    let is_other = |subcommand: &&mut Command| name != subcommand.get_name();
    let mut others = Vec::new();
    for other in tenon.get_subcommands_mut().filter(is_other) {
        let empty = Command::new(other.get_name().to_owned());
        others.push(std::mem::replace(other, empty));
    }
    let copy = tenon.clone();
    for (empty, other) in tenon.get_subcommands_mut().filter(is_other).zip(others) {
        *empty = other;
    }
    Ok(set_defaults(copy, &[], &tables.iter().collect::<Vec<_>>()))
}

/// Parses and checks the config files, and removes the keys that lack the user's trust.
fn read_tables<'a>(
    command: &Command,
    files: &'a [ConfigFile],
) -> Result<Vec<DeTable<'a>>, Failure> {
    let mut tables = Vec::new();
    for file in files {
        let mut table = parse_file(command, file)?;
        let trust = ProjectTrust::of_file(command, file)?;
        // Checking a value of this option reads the file that it names.
        if let Some(trust) = &trust {
            trust.remove_untrusted(&mut table, |name| name == "feature-flag");
        }
        check_keys(command, &table, &file.source)?;
        if let Some(trust) = &trust {
            trust.remove_untrusted(&mut table, |_| true);
        }
        tables.push(table);
    }
    Ok(tables)
}

/// Parses a config file, and makes its paths valid in the working directory.
fn parse_file<'a>(command: &Command, file: &'a ConfigFile) -> Result<DeTable<'a>, Failure> {
    let table = DeTable::parse(&file.source.text).map_err(|error| {
        failure_at(&file.source, error.span().unwrap_or_default(), error.message(), None)
    });
    let mut table = table?.into_inner();
    option_paths::adjust_paths(command, &mut table, &file.source.name);
    Ok(table)
}

/// Returns the long names of the flags that environment variables and config files can set.
pub fn configurable_flags(command: &Command) -> impl Iterator<Item = &str> {
    command.get_arguments().filter(|arg| is_configurable(arg)).filter_map(Arg::get_long)
}

/// Returns whether environment variables and config files can set a flag. Flags that only print
/// something, such as `--help`, cannot be set.
fn is_configurable(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Set | ArgAction::Append | ArgAction::SetTrue)
        && arg.get_long().is_some()
}
