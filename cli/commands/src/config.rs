//! Lets environment variables and config files set the flags of the command line.
//!
//! The names of all variables and keys are derived from the flags. Their values become the defaults
//! of the `clap` command. Therefore, a flag overrides the variable, the variable overrides
//! `./tenon.toml`, and this file overrides the user's config file. An unknown key is an error,
//! which shows its position in the file.

mod harmless_keys;
mod project_trust;
mod step_inputs;

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::builder::{BoolishValueParser, PathBufValueParser, TypedValueParser as _};
use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use tenon_client::proxy::{ProxySettings, hide_password};
use tenon_intake::did_you_mean;
use tenon_tekton::load::{Diagnostic, Severity, Source, Span};
use toml::de::{DeTable, DeValue};

use crate::codes;
use crate::exit::{Exit, Failure};
use crate::input::{self, ProjectDirectory, project_config};
use project_trust::ProjectTrust;

pub use project_trust::{execute_trust, require_trust};
pub use step_inputs::check_step_inputs;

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
";

/// The content of a config file.
pub struct ConfigFile {
    source: Arc<Source>,
    /// The project to which the file belongs, or `None` if the user controls the file.
    project: Option<ProjectDirectory>,
}

impl ConfigFile {
    /// Reads the config file of the current project, if there is one.
    fn read_of_project() -> Result<Option<ConfigFile>, Failure> {
        let path = project_config::find_file();
        let root = path.parent().unwrap_or(&path);
        let read = || {
            path.symlink_metadata()?;
            let text = ProjectDirectory::containing(root)?.read_text(&path)?;
            Ok((text, Some(ProjectDirectory::open(root)?)))
        };
        ConfigFile::new(&path, read()).map_err(|failure| {
            if path.is_symlink() {
                return failure.hint(format!("to read it anyway, use --config {}", path.display()));
            }
            failure
        })
    }

    /// Reads a config file that the user controls.
    fn read(path: &Path) -> Result<Option<ConfigFile>, Failure> {
        ConfigFile::new(path, input::read_text(path).map(|text| (text, None)))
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
    fn find_key(&self, command: &[impl AsRef<str>], key: &str) -> Option<String> {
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

/// Returns `$XDG_CONFIG_HOME`, or else `~/.config`.
pub fn user_config_dir() -> Option<PathBuf> {
    let dir = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    dir("XDG_CONFIG_HOME").or_else(|| dir("HOME").map(|home| home.join(".config")))
}

/// Atomically replaces a file with one that only its owner can read.
pub fn replace_private_file(path: &Path, text: &str) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    let temporary = path.with_extension(crate::random::new_id().to_string());
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written
        .and_then(|()| fs::rename(&temporary, path))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))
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

/// Returns the current values of a command's options as TOML. A comment after each value shows
/// whether it comes from a flag, a variable, a file or the default.
pub fn describe_options(
    command: &Command,
    matches: &ArgMatches,
    name: &str,
    files: &[ConfigFile],
) -> String {
    let Some((sub, matches)) = command.find_subcommand(name).zip(matches.subcommand_matches(name))
    else {
        return String::new();
    };
    let options = |of: &Command, prefix: &str, table: Option<&str>| {
        let settable = of.get_arguments().filter(|arg| is_configurable(arg) && !arg.is_hide_set());
        let lines = settable.filter_map(|arg| describe_option(arg, matches, prefix, table, files));
        lines.collect::<String>()
    };
    let prefix = format!("TENON_{}", name.to_uppercase());
    options(command, "TENON", None) + &format!("\n[{name}]\n") + &options(sub, &prefix, Some(name))
}

/// Formats one option as a line of TOML for [`describe_options`]. Returns `None` for flags that a
/// config file cannot set.
fn describe_option(
    arg: &Arg,
    matches: &ArgMatches,
    prefix: &str,
    table: Option<&str>,
    files: &[ConfigFile],
) -> Option<String> {
    let long = arg.get_long()?;
    if matches!(long, "print-config" | "config") {
        return None;
    }
    let raw = matches.try_get_raw(arg.get_id().as_str()).ok().flatten();
    let values: Vec<String> =
        raw.into_iter().flatten().map(|value| value.to_string_lossy().into_owned()).collect();
    if let Some((variable, url)) = ProxySettings::current().inherited().filter(|_| long == "proxy")
    {
        return Some(format!("# proxy = {url:?}  # {variable}\n"));
    }
    // Tokens are secret.
    let values = match (long, values.is_empty()) {
        ("token" | "join", false) => vec!["***".to_owned()],
        ("proxy", false) => values.iter().map(|url| hide_password(url)).collect(),
        _ => values,
    };
    let variable = format!("{prefix}_{}", long.to_uppercase().replace('-', "_"));
    let in_file = || files.iter().find_map(|file| file.find_key(table.as_slice(), long));
    let from = match matches.value_source(arg.get_id().as_str()) {
        Some(ValueSource::CommandLine) => format!("--{long}"),
        Some(ValueSource::EnvVariable) => variable,
        _ if std::env::var(&variable).is_ok_and(|value| !value.is_empty()) => variable,
        _ => in_file().unwrap_or_else(|| "default".to_owned()),
    };
    let quoted =
        |value: &String| match value.parse::<i64>().is_ok() || value.parse::<bool>().is_ok() {
            true => value.clone(),
            // Every JSON string is also a valid TOML string.
            false => serde_json::Value::from(value.as_str()).to_string(),
        };
    let value = match (arg.get_action(), &values[..]) {
        (ArgAction::Append, values) => {
            format!("[{}]", values.iter().map(quoted).collect::<Vec<_>>().join(", "))
        }
        // The agent determines this value when it starts.
        (_, []) => return Some(format!("# {long}  # {from}\n")),
        (_, [value, ..]) => quoted(value),
    };
    Some(format!("{long} = {value}  # {from}\n"))
}

/// Returns `command` with new defaults for its flags, taken from environment variables and config
/// files. Keys that need the user's trust have no effect without it.
pub fn apply_config(command: Command, files: &[ConfigFile]) -> Result<Command, Failure> {
    let mut tables = Vec::new();
    for file in files {
        let mut table = parse_file(&command, file)?;
        let trust = ProjectTrust::of_file(&command, file)?;
        // Checking a value of this option reads the file that it names.
        if let Some(trust) = &trust {
            trust.remove_untrusted(&mut table, |name| name == "feature-flag");
        }
        check_keys(&command, &table, &file.source)?;
        if let Some(trust) = &trust {
            trust.remove_untrusted(&mut table, |_| true);
        }
        tables.push(table);
    }
    Ok(set_defaults(command, &[], &tables.iter().collect::<Vec<_>>()))
}

/// Parses a config file, and makes its paths valid in the working directory.
fn parse_file<'a>(command: &Command, file: &'a ConfigFile) -> Result<DeTable<'a>, Failure> {
    let table = DeTable::parse(&file.source.text).map_err(|error| {
        failure_at(&file.source, error.span().unwrap_or_default(), error.message(), None)
    });
    let mut table = table?.into_inner();
    project_config::adjust_paths(command, &mut table, &file.source.name);
    Ok(table)
}

/// Returns the name of the environment variable for an option. `command` contains the names of the
/// command and its subcommand, and is empty for global options.
fn variable_name(command: &[String], option: &str) -> String {
    let command = if command == ["run"] { &[] } else { command };
    let names = command.iter().map(String::as_str).chain([option]);
    format!("TENON_{}", names.collect::<Vec<_>>().join("_").to_uppercase().replace('-', "_"))
}

/// Checks that every key of a config file is a flag or a command, and that its value has the right
/// type.
fn check_keys(command: &Command, table: &DeTable<'_>, source: &Arc<Source>) -> Result<(), Failure> {
    for (key, value) in table {
        let name = key.get_ref().as_ref();
        if let DeValue::Table(inner) = value.get_ref()
            && let Some(sub) = command.find_subcommand(name)
        {
            check_keys(sub, inner, source)?;
            continue;
        }
        let flag = command
            .get_arguments()
            .find(|arg| arg.get_long() == Some(name) && is_configurable(arg));
        let Some(flag) = flag else {
            let commands = command.get_subcommands().map(Command::get_name);
            let names: Vec<&str> = configurable_flags(command).chain(commands).collect();
            let help = did_you_mean(name, &names);
            return Err(failure_at(source, key.span(), &format!("unknown key {name:?}"), help));
        };
        let fits = match (flag.get_action(), value.get_ref()) {
            (ArgAction::SetTrue, value) => matches!(value, DeValue::Boolean(_)),
            (ArgAction::Append, DeValue::Array(items)) => {
                items.iter().all(|item| format_scalar(item.get_ref()).is_some())
            }
            (ArgAction::Append, DeValue::Table(entries)) => !entries.is_empty(),
            (_, value) => format_scalar(value).is_some(),
        };
        if !fits {
            let wanted = match flag.get_action() {
                ArgAction::SetTrue => "true or false",
                ArgAction::Append => "a string or an array of strings",
                _ => "a string or a number",
            };
            let message = format!("\"{name}\" must be {wanted}");
            return Err(failure_at(source, value.span(), &message, None));
        }
        for text in format_values(value.get_ref()) {
            check_value(flag, &text, value.span(), source)?;
        }
    }
    Ok(())
}

/// Checks that a flag accepts a value from a config file.
fn check_value(
    flag: &Arg,
    text: &str,
    span: std::ops::Range<usize>,
    source: &Arc<Source>,
) -> Result<(), Failure> {
    let probe = flag.clone().required(false).id("value").long("value").global(false);
    let probe = match flag.get_action() {
        ArgAction::SetTrue => return Ok(()),
        _ => {
            Command::new("probe").arg(Arg::new("probe").hide(true)).no_binary_name(true).arg(probe)
        }
    };
    match probe.try_get_matches_from([format!("--value={text}")]) {
        Err(error)
            if error.kind() == clap::error::ErrorKind::InvalidValue
                || error.kind() == clap::error::ErrorKind::ValueValidation =>
        {
            let possible: Vec<String> = flag
                .get_possible_values()
                .iter()
                .map(|value| value.get_name().to_owned())
                .collect();
            let help = match possible.is_empty() {
                true => None,
                false => Some(format!("possible values: {}", possible.join(", "))),
            };
            let name = flag.get_long().unwrap_or_default();
            Err(failure_at(source, span, &format!("invalid value {text:?} for \"{name}\""), help))
        }
        _ => Ok(()),
    }
}

/// Returns whether the value of an environment variable means "no" for a flag. Accepts the same
/// words as [`BoolishValueParser`], such as `false` or `off`.
fn is_switched_off(text: &str) -> bool {
    ["n", "no", "f", "false", "off", "0"].contains(&text.to_lowercase().as_str())
}

/// Makes an argument replace `~` with the home directory, if its value is a path. Tenon then opens
/// the same file that [`check_step_inputs`] has checked.
fn expand_home_in_values(arg: Arg) -> Arg {
    if arg.get_value_parser().type_id() != std::any::TypeId::of::<PathBuf>() {
        return arg;
    }
    arg.value_parser(PathBufValueParser::new().map(expand_home_in_path))
}

fn expand_home_in_path(path: PathBuf) -> PathBuf {
    path.to_str().map(input::expand_home).map_or(path, PathBuf::from)
}

/// Sets the defaults of the flags of a command and its subcommands, from environment variables and
/// config files. `names` contains the names of the command and its parents.
fn set_defaults(command: Command, names: &[String], tables: &[&DeTable<'_>]) -> Command {
    let command = command.mut_args(expand_home_in_values).mut_args(|arg| {
        if !is_configurable(&arg) {
            return arg;
        }
        let Some(long) = arg.get_long().map(str::to_owned) else {
            return arg;
        };
        let variable = variable_name(names, &long);
        let values = tables.iter().filter_map(|table| table.get(long.as_str()));
        let mut values = values.map(|value| format_values(value.get_ref()));
        // A project can add feature flags, but must not remove the user's verification policies.
        let file = if long == "feature-flag" {
            values.reduce(|first, second| [first, second].concat())
        } else {
            values.next()
        };
        match arg.get_action() {
            ArgAction::Append => {
                let lines = std::env::var(&variable).ok().filter(|text| !text.is_empty());
                let lines = lines.map(|text| text.lines().map(str::to_owned).collect());
                let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
                let arg = arg.help(format!("{help} [env: {variable}, one value per line]"));
                match lines.or(file) {
                    Some(values) => arg.default_values(values).hide_default_value(true),
                    None => arg,
                }
            }
            ArgAction::SetTrue => {
                let arg = arg.value_parser(BoolishValueParser::new());
                // clap would treat the flag as given, and reject other flags that conflict with it.
                if std::env::var(&variable).is_ok_and(|text| is_switched_off(&text)) {
                    return arg.default_value("false");
                }
                let arg = arg.env(variable).hide_env_values(true);
                match file {
                    Some(values) => arg.default_values(values),
                    None => arg,
                }
            }
            _ => {
                let arg = arg.env(variable).hide_env_values(true);
                match file {
                    Some(values) => arg.default_values(values),
                    None => arg,
                }
            }
        }
    });
    command.mut_subcommands(|sub| {
        let name = sub.get_name().to_owned();
        let inner: Vec<&DeTable<'_>> = tables
            .iter()
            .filter_map(|table| match table.get(name.as_str())?.get_ref() {
                DeValue::Table(inner) => Some(inner),
                _ => None,
            })
            .collect();
        set_defaults(sub, &[names, &[name]].concat(), &inner)
    })
}

/// Returns the environment variable whose invalid value has caused a parse error, or `None` if the
/// value comes from elsewhere.
pub fn find_invalid_variable(command: &Command, error: &clap::Error) -> Option<String> {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let (argument, wrong) = (text(ContextKind::InvalidArg)?, text(ContextKind::InvalidValue)?);
    let flag = argument.split(' ').next()?;
    // A flag overrides its variable, so the variable cannot be the cause.
    let is_flag = |given: &str| {
        given.strip_prefix(flag).is_some_and(|it| it.is_empty() || it.starts_with('='))
    };
    if std::env::args_os().any(|given| is_flag(&given.to_string_lossy())) {
        return None;
    }
    find_variable_with_value(command, flag.strip_prefix("--")?, wrong)
}

/// Finds the environment variable of the flag `long` that is set to `value`. Also searches the
/// subcommands.
fn find_variable_with_value(command: &Command, long: &str, value: &str) -> Option<String> {
    let flags = command.get_arguments().filter(|arg| arg.get_long() == Some(long));
    let mut variables = flags.filter_map(|arg| arg.get_env()?.to_str());
    let has_it = |name: &&str| std::env::var(name).is_ok_and(|found| found == value);
    let found = variables.find(has_it).map(str::to_owned);
    found.or_else(|| {
        command.get_subcommands().find_map(|sub| find_variable_with_value(sub, long, value))
    })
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

/// Formats a TOML value as a user would write it on the command line. Returns `None` for arrays and
/// tables, which have several values.
fn format_scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(number.to_string()),
        DeValue::Float(number) => Some(number.to_string()),
        DeValue::Boolean(yes) => Some(yes.to_string()),
        DeValue::Datetime(time) => Some(time.to_string()),
        _ => None,
    }
}

/// Returns all values of a TOML key as command-line texts. A table becomes one `key=value` for each
/// of its entries.
fn format_values(value: &DeValue<'_>) -> Vec<String> {
    match value {
        DeValue::Array(items) => {
            items.iter().filter_map(|item| format_scalar(item.get_ref())).collect()
        }
        DeValue::Table(entries) => entries
            .iter()
            .map(|(key, value)| format!("{}={}", key.get_ref(), format_entry(value.get_ref())))
            .collect(),
        value => format_scalar(value).into_iter().collect(),
    }
}

/// Formats a TOML value as the right side of `key=value` on the command line. Arrays and tables
/// become JSON.
fn format_entry(value: &DeValue<'_>) -> String {
    fn json(value: &DeValue<'_>) -> serde_json::Value {
        match value {
            DeValue::Array(items) => items.iter().map(|item| json(item.get_ref())).collect(),
            DeValue::Table(entries) => entries
                .iter()
                .map(|(key, value)| (key.get_ref().to_string(), json(value.get_ref())))
                .collect(),
            value => format_scalar(value).unwrap_or_default().into(),
        }
    }
    format_scalar(value).unwrap_or_else(|| json(value).to_string())
}

/// Creates the error for an invalid key or value, with its position in the config file.
fn failure_at(
    source: &Arc<Source>,
    span: std::ops::Range<usize>,
    message: &str,
    help: Option<String>,
) -> Failure {
    let before = source.text.get(..span.start).unwrap_or(&source.text);
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().map_or(0, |text| text.chars().count()) + 1;
    let small = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let diagnostic = Diagnostic {
        code: codes::CONFIG_INVALID,
        severity: Severity::Error,
        message: message.to_owned(),
        path: String::new(),
        source: Arc::clone(source),
        span: Span {
            start: small(span.start),
            end: small(span.end),
            line: small(line),
            column: small(column),
        },
        details: String::new(),
        help,
        related: Vec::new(),
        missing: None,
    };
    let text = diagnostic.render(crate::terminal::stderr_style().has_color());
    Failure::located(Exit::Usage, text)
}
