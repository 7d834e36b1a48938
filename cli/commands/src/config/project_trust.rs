//! Keeps a project's `tenon.toml` from affecting the machine until the user has trusted the file.
//! Also contains the command `tenon trust`.
//!
//! For each trusted file, the user's config directory contains a hash of its content. The name of
//! this record is the hash of the file's path.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use sha2::{Digest as _, Sha256};
use tenon_client::proxy::hide_password;
use tenon_input::{ProjectDirectory, ResolvedPath};
use tenon_process::confirmation::confirm;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_reporter::pretty::escape_controls;
use toml::de::{DeTable, DeValue};

use super::defaults::variable_name;
use super::harmless_keys::{Effect, effect_of};
use super::option_paths::{path_in_value, without_reading_files};
use super::values::format_values;
use super::{ConfigFile, is_configurable, linked_paths, parse_file};
use crate::args::TrustProjectArgs;
use crate::codes;
use crate::private_files::{replace_private_file, user_config_dir};

/// The commands that connect to no cluster and change no stored runs. They ignore untrusted global
/// options such as `server`.
const LOCAL_COMMANDS: [&str; 10] = [
    "init",
    "validate",
    "list",
    "graph",
    "steps",
    "schema",
    "version",
    "completions",
    "man",
    "help-config",
];

/// The beginning of the record for a file that `tenon init` has written. It grants less than trust.
const CREATED_PREFIX: &str = "created ";

/// A key of a project's config file that only has an effect if the user trusts the file.
pub struct RestrictedKey {
    /// The names of the command and its subcommand. Empty for a global option.
    command: Vec<String>,
    name: String,
    /// The ID of the option in clap.
    id: String,
    values: Vec<String>,
    line: usize,
    /// The links through which values leave the project or a workspace. The key is the index in
    /// `values`.
    links: BTreeMap<usize, LinkedPath>,
}

/// A path that passes through a symbolic link.
#[derive(PartialEq, Eq)]
pub struct LinkedPath {
    pub path: PathBuf,
    pub target: PathBuf,
}

impl LinkedPath {
    /// Resolves `path` if it leaves a project, or one of the directories in `bound`, through a link.
    fn find(path: PathBuf, bound: &[PathBuf]) -> Option<LinkedPath> {
        let target = ResolvedPath::current(&path).target_outside_project(bound)?;
        Some(LinkedPath { path, target })
    }
}

/// The keys of a project's config file that need trust, and the user's decision about them.
pub struct ProjectTrust {
    /// The absolute path of the config file.
    path: PathBuf,
    /// The hash of everything that the user agrees to.
    fingerprint: String,
    keys: Vec<RestrictedKey>,
    is_trusted: bool,
    /// Whether `tenon init` has written this file on this machine.
    is_created: bool,
}

impl ProjectTrust {
    /// Examines a project's config file. Returns `None` for the user's own files.
    pub fn of_file(command: &Command, file: &ConfigFile) -> Result<Option<ProjectTrust>, Failure> {
        file.project.as_ref().map(|project| ProjectTrust::new(command, file, project)).transpose()
    }

    /// Examines the current project, even if it has no config file or `--config` selects another.
    pub fn of_current_project(command: &Command) -> Result<ProjectTrust, Failure> {
        let trust = ProjectTrust::of_file(command, &ConfigFile::read_of_project_or_empty()?)?;
        trust.ok_or_else(|| Failure::new(Exit::Internal, "tenon.toml belongs to no project"))
    }

    fn new(
        command: &Command,
        file: &ConfigFile,
        project: &ProjectDirectory,
    ) -> Result<ProjectTrust, Failure> {
        let text = &file.source.text;
        let keys = find_keys(command, &[], &parse_file(command, file)?, project, text);
        let mut hash = Sha256::new_with_prefix(text.as_bytes());
        // A link can change the meaning of an unchanged file.
        for key in &keys {
            for (position, link) in &key.links {
                hash.update(format!("\0{}\0{position}\0", key.full_name()));
                hash.update(link.target.as_os_str().as_encoded_bytes());
            }
        }
        let fingerprint = format!("{}\n", hex::encode(hash.finalize()));
        let path =
            project.root().join(Path::new(&file.source.name).file_name().unwrap_or_default());
        let recorded = record_path(&path).and_then(fs::read_to_string);
        let recorded = recorded.as_deref().ok();
        let is_trusted = recorded == Some(&fingerprint);
        let is_created =
            recorded.and_then(|text| text.strip_prefix(CREATED_PREFIX)) == Some(&fingerprint);
        Ok(ProjectTrust { path, fingerprint, keys, is_trusted, is_created })
    }

    pub fn is_trusted(&self) -> bool {
        self.is_trusted
    }

    /// Returns whether steps may change the directories that the file binds.
    pub fn may_bind_directories(&self) -> bool {
        self.is_trusted || self.is_created
    }

    /// Returns whether the user has trusted this link, with its current target, for an option.
    pub fn covers(&self, option: &str, link: &LinkedPath) -> bool {
        let keys = self.keys.iter().filter(|key| key.name == option);
        self.is_trusted && keys.flat_map(|key| key.links.values()).any(|known| known == link)
    }

    fn untrusted_keys(&self) -> &[RestrictedKey] {
        if self.is_trusted { &[] } else { &self.keys }
    }

    /// Removes the untrusted keys whose name `selects` accepts from the content of the file.
    pub fn remove_untrusted(&self, file: &mut DeTable<'_>, selects: impl Fn(&str) -> bool) {
        for key in self.untrusted_keys().iter().filter(|key| selects(&key.name)) {
            let table = key.command.iter().try_fold(&mut *file, |table, name| {
                match table.get_mut(name.as_str())?.get_mut() {
                    DeValue::Table(inner) => Some(inner),
                    _ => None,
                }
            });
            if let Some(table) = table {
                table.remove(key.name.as_str());
            }
        }
    }

    /// Lists the keys that need trust, with their values.
    fn describe(&self) -> String {
        let line = |key: &RestrictedKey| {
            let values = key.values.iter().map(|value| match key.name.as_str() {
                "token" | "join" => "***".to_owned(),
                "proxy" => hide_password(value),
                _ => value.clone(),
            });
            let links = key.links.values().map(|link| format!("link to {}", link.target.display()));
            let values = values.chain(links).collect::<Vec<_>>().join(", ");
            format!("\n  line {}: {} = {}", key.line, key.full_name(), escape_controls(&values))
        };
        let lines: String = self.keys.iter().map(line).collect();
        format!(
            "{} sets options that can affect this machine or your credentials:{lines}",
            escape_controls(&self.path.to_string_lossy())
        )
    }

    fn save(&self) -> Result<(), Failure> {
        self.write_record(&self.fingerprint)
    }

    pub fn save_as_created(&self) -> Result<(), Failure> {
        self.write_record(&format!("{CREATED_PREFIX}{}", self.fingerprint))
    }

    fn write_record(&self, text: &str) -> Result<(), Failure> {
        record_path(&self.path)
            .and_then(|record| replace_private_file(&record, text))
            .map_err(|error| record_failure(&error))
    }
}

impl RestrictedKey {
    /// Returns the name with its tables, such as `run.backend`.
    fn full_name(&self) -> String {
        [&self.command[..], std::slice::from_ref(&self.name)].concat().join(".")
    }

    /// Returns whether a command line would use the value of this key.
    fn affects(&self, line: &ArgMatches) -> bool {
        let ignores_globals =
            line.subcommand_name().is_none_or(|name| LOCAL_COMMANDS.contains(&name));
        if self.command.is_empty() && ignores_globals || line.subcommand_name() == Some("trust") {
            return false;
        }
        let matches =
            self.command.iter().try_fold(line, |matches, name| matches.subcommand_matches(name));
        let variable = std::env::var_os(variable_name(&self.command, &self.name));
        variable.is_none_or(|value| value.is_empty())
            && matches.is_some_and(|matches| {
                matches.value_source(&self.id) != Some(ValueSource::CommandLine)
            })
    }
}

/// Returns the keys of a table and its subtables that are not harmless. `names` is the path of the
/// table, and `text` is the content of the file.
fn find_keys(
    command: &Command,
    names: &[String],
    table: &DeTable<'_>,
    project: &ProjectDirectory,
    text: &str,
) -> Vec<RestrictedKey> {
    let mut keys = Vec::new();
    let bound = bound_directories(command, table, project);
    for (key, value) in table {
        let name = key.get_ref().to_string();
        if let DeValue::Table(inner) = value.get_ref()
            && let Some(subcommand) = command.find_subcommand(&name)
        {
            keys.extend(find_keys(subcommand, &[names, &[name]].concat(), inner, project, text));
            continue;
        }
        let mut options = command.get_arguments().filter(|option| is_configurable(option));
        // An unknown key causes an error later.
        let Some(option) = options.find(|option| option.get_long() == Some(&name)) else {
            continue;
        };
        let values = format_values(value.get_ref());
        let is_harmless = |value: &String| effect_of(names, option, value).is_harmless(project);
        // An empty list replaces the user's own list, such as that of the allowed images.
        let is_cleared = values.is_empty() && effect_of(names, option, "") == Effect::NeedsTrust;
        let link_in = |value: &str| LinkedPath::find(path_in_value(option, value)?, &bound);
        let links: BTreeMap<usize, LinkedPath> = values
            .iter()
            .enumerate()
            .filter_map(|(position, value)| Some((position, link_in(value)?)))
            .collect();
        let exposes_target = !links.is_empty() && linked_paths::is_checked(&name);
        if values.iter().all(is_harmless) && !is_cleared && !exposes_target {
            continue;
        }
        let line = text.get(..key.span().start).unwrap_or_default().matches('\n').count() + 1;
        let id = option.get_id().to_string();
        keys.push(RestrictedKey { command: names.to_vec(), name, id, values, line, links });
    }
    keys.sort_by_key(|key| key.line);
    keys
}

/// Returns the directories in which steps can create links: the project, and the workspaces that a
/// table of the config file sets. The returned paths contain no links.
fn bound_directories(
    command: &Command,
    table: &DeTable<'_>,
    project: &ProjectDirectory,
) -> Vec<PathBuf> {
    let option = command.get_arguments().find(|option| option.get_long() == Some("workspace"));
    let values = table.get("workspace").map(|value| format_values(value.get_ref()));
    let paths = values.iter().flatten().filter_map(|value| path_in_value(option?, value));
    paths.filter_map(|path| path.canonicalize().ok()).chain([project.root().to_owned()]).collect()
}

/// Returns the path of the record with which the user trusts a config file.
fn record_path(file: &Path) -> io::Result<PathBuf> {
    let directory = user_config_dir().filter(|directory| directory.is_absolute());
    let directory = directory.ok_or_else(|| io::Error::other("HOME is not an absolute path"))?;
    let name = Sha256::digest(file.as_os_str().as_encoded_bytes());
    Ok(directory.join(format!("tenon/trusted/{}", hex::encode(name))))
}

fn record_failure(error: &io::Error) -> Failure {
    Failure::new(Exit::Environment, format!("cannot change the list of trusted files: {error}"))
        .hint("set HOME or XDG_CONFIG_HOME to a writable directory, or use --config tenon.toml")
}

pub(super) fn examine_project(
    command: &Command,
    files: &[ConfigFile],
) -> Result<Option<ProjectTrust>, Failure> {
    files.iter().find_map(|file| ProjectTrust::of_file(command, file).transpose()).transpose()
}

/// Asks the user to trust the project's config file if the command line would use one of its
/// untrusted keys. Fails if the user declines or cannot be asked.
pub fn require_trust(command: &Command, files: &[ConfigFile]) -> Result<(), Failure> {
    let trust = examine_project(command, files)?;
    let Some(trust) = trust.filter(|trust| !trust.untrusted_keys().is_empty()) else {
        return Ok(());
    };
    // This only fails if the user requests a help text.
    let Ok(line) = without_reading_files(command.clone()).ignore_errors(true).try_get_matches()
    else {
        return Ok(());
    };
    let used: Vec<&RestrictedKey> = trust.keys.iter().filter(|key| key.affects(&line)).collect();
    let Some(first) = used.first() else { return Ok(()) };
    if terminal::can_ask() {
        terminal::note(&trust.describe());
        // A long value can push the other keys off the screen, so the question repeats all names.
        let names: Vec<String> = trust.keys.iter().map(RestrictedKey::full_name).collect();
        if confirm(&format!("Allow this file to set {} until it changes?", names.join(", "))) {
            return trust.save();
        }
    }
    let names: Vec<String> = used.iter().map(|key| key.full_name()).collect();
    let message = format!(
        "{}:{}: this file can only set {} if you trust its current content",
        escape_controls(&trust.path.to_string_lossy()),
        first.line,
        names.join(", ")
    );
    Err(Failure::new(Exit::Usage, message).code(codes::CONFIG_UNTRUSTED).hint(
        "read the file, and then run `tenon trust`; --config /dev/null ignores all config files",
    ))
}

/// Executes the command `tenon trust`.
pub fn execute_trust(args: &TrustProjectArgs, command: &Command) -> Result<Exit, Failure> {
    let trust = ProjectTrust::of_current_project(command)?;
    let project = trust.path.parent().unwrap_or(&trust.path).to_string_lossy();
    let path = escape_controls(&project);
    if args.revoke {
        match record_path(&trust.path).and_then(fs::remove_file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(record_failure(&error));
            }
            _ => terminal::note(&format!("{path} is no longer trusted")),
        }
    } else {
        if !trust.keys.is_empty() {
            terminal::note(&trust.describe());
        }
        trust.save()?;
        terminal::note(&format!(
            "{path} is trusted until its tenon.toml changes: steps can change the directories that this file binds, \
             and its runs can select Kubernetes; `tenon trust --revoke` undoes this"
        ));
    }
    Ok(Exit::Success)
}
