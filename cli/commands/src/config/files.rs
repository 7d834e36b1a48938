//! Finds, reads and writes config files.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenon_input::{ProjectDirectory, project_config};
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::load::Source;
use toml::de::{DeTable, DeValue};

use super::defaults::expand_home_in_path;
use crate::private_files::user_config_dir;

/// The maximum size in bytes of the config file of a project. Every command parses it.
const MAX_PROJECT_FILE_BYTES: usize = 64 << 10;

/// The content of a config file.
pub struct ConfigFile {
    pub(super) source: Arc<Source>,
    /// The project to which the file belongs, or `None` if the user controls the file.
    pub(super) project: Option<ProjectDirectory>,
}

impl ConfigFile {
    /// Reads the config file of the current project, if there is one.
    fn read_of_project() -> Result<Option<ConfigFile>, Failure> {
        let path = project_config::find_file();
        let root = path.parent().unwrap_or(&path);
        let read = || {
            path.symlink_metadata()?;
            let text = ProjectDirectory::containing(root)?.read_text(&path)?;
            if text.len() > MAX_PROJECT_FILE_BYTES {
                let message = format!("it is larger than {} KiB", MAX_PROJECT_FILE_BYTES >> 10);
                return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
            }
            Ok((text, Some(ProjectDirectory::open(root)?)))
        };
        ConfigFile::new(&path, read()).map_err(|failure| {
            if path.is_symlink() {
                return failure.hint(format!("to read it anyway, use --config {}", path.display()));
            }
            failure
        })
    }

    /// Reads the config file of the current project. A missing file counts as an empty one.
    pub(super) fn read_of_project_or_empty() -> Result<ConfigFile, Failure> {
        if let Some(file) = ConfigFile::read_of_project()? {
            return Ok(file);
        }
        let path = project_config::find_file();
        let project = ProjectDirectory::open(path.parent().unwrap_or(&path)).map_err(|error| {
            Failure::new(Exit::Environment, format!("cannot open the project: {error}"))
        })?;
        let source = Source { name: path.display().to_string(), text: "".into() };
        Ok(ConfigFile { source: Arc::new(source), project: Some(project) })
    }

    /// Reads a config file that the user controls.
    fn read(path: &Path) -> Result<Option<ConfigFile>, Failure> {
        ConfigFile::new(path, tenon_input::read_text(path).map(|text| (text, None)))
    }

    fn new(
        path: &Path,
        content: io::Result<(String, Option<ProjectDirectory>)>,
    ) -> Result<Option<ConfigFile>, Failure> {
        match content {
            Ok((text, project)) => Ok(Some(ConfigFile {
                source: Arc::new(Source { name: path.display().to_string(), text: text.into() }),
                project,
            })),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => {
                let failure =
                    Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()));
                let home = std::env::var("HOME").unwrap_or_default();
                let is_others = error.kind() == std::io::ErrorKind::PermissionDenied
                    && home.len() > 1
                    && path.starts_with(&home);
                Err(match is_others {
                    true => failure.hint(format!(
                        "HOME is {home}, which belongs to another user: `sudo -H` and `su -` set HOME to the right directory"
                    )),
                    false => failure,
                })
            }
        }
    }

    /// Returns the position of a key as `FILE:LINE`, or `None` if this file does not set the key.
    /// `command` selects the TOML table, such as `["runs", "prune"]`. It is empty for global options.
    pub(super) fn find_key(&self, command: &[impl AsRef<str>], key: &str) -> Option<String> {
        let top = DeTable::parse(&self.source.text).ok()?;
        let table = command.iter().try_fold(top.get_ref(), |table, name| {
            match table.get(name.as_ref())?.get_ref() {
                DeValue::Table(inner) => Some(inner),
                _ => None,
            }
        })?;
        let found = table.get(key)?.span();
        let before = self.source.text.get(..found.start)?;
        Some(format!("{}:{}", self.source.name, before.matches('\n').count() + 1))
    }
}

/// Reads all existing config files. If several files set the same key, the value in the first file
/// is used.
pub fn read_config_files() -> Result<Vec<ConfigFile>, Failure> {
    let config = user_config_dir();
    if let Some(path) = explicit_config_file() {
        let missing = || {
            let message = format!("--config {}: the file does not exist", path.display());
            Failure::new(Exit::Usage, message)
        };
        return Ok(vec![ConfigFile::read(&path)?.ok_or_else(missing)?]);
    }
    let own = config.map(|config| config.join("tenon/config.toml"));
    let all = Some(PathBuf::from("/etc/tenon/config.toml"));
    let mut files = Vec::from_iter(ConfigFile::read_of_project()?);
    for path in [own, all].into_iter().flatten() {
        files.extend(ConfigFile::read(&path)?);
    }
    Ok(files)
}

/// Returns the global options and the options of `tenon run` in the project's config file. Returns
/// `None` if the file exists, but cannot be read or parsed.
pub fn read_project_run_keys() -> Option<BTreeSet<String>> {
    let Some(file) = ConfigFile::read_of_project().ok()? else { return Some(BTreeSet::new()) };
    let top = DeTable::parse(&file.source.text).ok()?;
    let run = top.get_ref().get("run").and_then(|value| value.get_ref().as_table());
    let globals = top.get_ref().iter().filter(|(_, value)| value.get_ref().as_table().is_none());
    Some(
        globals
            .chain(run.into_iter().flatten())
            .map(|(key, _)| key.get_ref().to_string())
            .collect(),
    )
}

/// Returns the path of the config file from `--config` or `TENON_CONFIG`. This function searches
/// the arguments itself, because the file must be read before clap can parse them.
pub fn explicit_config_file() -> Option<PathBuf> {
    find_config_option().map(expand_home_in_path)
}

fn find_config_option() -> Option<PathBuf> {
    let mut arguments = std::env::args_os().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.to_str() {
            Some("--") => break,
            Some("--config") => return arguments.next().map(PathBuf::from),
            Some(text) if text.starts_with("--config=") => {
                return text.split_once('=').map(|(_, path)| PathBuf::from(path));
            }
            _ => {}
        }
    }
    std::env::var_os("TENON_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from)
}
