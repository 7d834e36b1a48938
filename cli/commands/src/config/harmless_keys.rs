//! Decides which keys a project's `tenon.toml` may set before the user has trusted the file.
//!
//! A key is harmless if it has no more effect than the project's pipeline files can have. All keys
//! that this module does not list need trust, including those of future options.

use std::path::Path;

use clap::Arg;
use tenon_input::{ProjectDirectory, is_special_file};
use tenon_intake::{directory, is_directory};
use tenon_reporter::pretty::is_terminal_control;

/// The commands that read the pipeline files of a project.
const FILE_COMMANDS: [&str; 4] = ["run", "validate", "list", "graph"];

/// The effect of one value in a config file.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect<'a> {
    Harmless,
    /// The value is harmless if this path is inside the project, and reading it cannot block.
    UsesPath(&'a str),
    NeedsTrust,
}

impl Effect<'_> {
    /// Returns whether the value is harmless in this project.
    pub fn is_harmless(&self, project: &ProjectDirectory) -> bool {
        match self {
            Effect::Harmless => true,
            // The path `-` means the user's standard input.
            Effect::UsesPath("-") | Effect::NeedsTrust => false,
            Effect::UsesPath(path) => {
                let file = Path::new(path);
                !path.starts_with('~') && project.contains(file) && !is_special_file(file)
            }
        }
    }
}

/// Returns the effect of a value of an option. `command` contains the names of the command and its
/// subcommand, and is empty for global options.
pub fn effect_of<'a>(command: &[String], option: &Arg, value: &'a str) -> Effect<'a> {
    let harmless_if = |is_harmless| if is_harmless { Effect::Harmless } else { Effect::NeedsTrust };
    let command = command.join(" ");
    let reads_files = FILE_COMMANDS.contains(&command.as_str());
    match (command.as_str(), option.get_long().unwrap_or_default()) {
        ("run", "param") => Effect::Harmless,
        // The help text shows the values of other options.
        _ if value.contains(is_terminal_control) => Effect::NeedsTrust,
        (_, "output") => harmless_if(!option.get_possible_values().is_empty()),
        (_, "quiet") | ("logs", "timestamps" | "tail") | ("runs list", "limit") => Effect::Harmless,
        (
            "run",
            "task" | "run" | "event" | "branch" | "namespace" | "timeout" | "parallel" | "debug"
            | "watch" | "keep" | "no-cache" | "refresh-cache",
        ) => Effect::Harmless,
        ("run", "backend") => harmless_if(["docker", "containers"].contains(&value)),
        ("run", "protect") => harmless_if(value == "strict"),
        ("run", "payload") => Effect::UsesPath(value),
        ("run", "workspace") => match value.split_once('=') {
            Some((_, source)) if is_directory(source) => Effect::UsesPath(directory(source).0),
            _ => Effect::Harmless,
        },
        _ if !reads_files => Effect::NeedsTrust,
        (_, "pipeline" | "fetch-tasks") => Effect::Harmless,
        (_, "offline") => harmless_if(value == "true"),
        (_, "feature-flag") if value.contains('=') => Effect::Harmless,
        (_, "file" | "feature-flag") => Effect::UsesPath(value),
        (_, "resolver-setting") => harmless_if(is_harmless_resolver_setting(value)),
        _ => Effect::NeedsTrust,
    }
}

/// Returns whether a setting of the form `NAME=VALUE` selects no credentials and no server that
/// receives them.
fn is_harmless_resolver_setting(setting: &str) -> bool {
    let name = setting.split_once('=').map_or(setting, |(name, _)| name);
    ["hub.artifact-hub-urls", "hub.tekton-hub-urls", "git.default-url", "git.default-revision"]
        .contains(&name)
        || name.starts_with("hub.default-")
        || name.ends_with(".default-kind")
        || name.ends_with(".fetch-timeout")
}
