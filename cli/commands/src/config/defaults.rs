//! Turns environment variables and the keys of config files into the defaults of flags.

use std::path::PathBuf;

use clap::builder::{BoolishValueParser, PathBufValueParser, TypedValueParser as _};
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, Command};
use toml::de::{DeTable, DeValue};

use super::is_configurable;
use super::values::format_values;

/// Sets the defaults of the flags of a command and its subcommands, from environment variables and
/// config files. `names` contains the names of the command and its parents.
pub(super) fn set_defaults(command: Command, names: &[String], tables: &[&DeTable<'_>]) -> Command {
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

/// Returns the name of the environment variable for an option. `command` contains the names of the
/// command and its subcommand, and is empty for global options.
pub(super) fn variable_name(command: &[String], option: &str) -> String {
    let command = if command == ["run"] { &[] } else { command };
    let names = command.iter().map(String::as_str).chain([option]);
    format!("TENON_{}", names.collect::<Vec<_>>().join("_").to_uppercase().replace('-', "_"))
}

/// Returns whether the value of an environment variable means "no" for a flag. Accepts the same
/// words as [`BoolishValueParser`], such as `false` or `off`.
fn is_switched_off(text: &str) -> bool {
    ["n", "no", "f", "false", "off", "0"].contains(&text.to_lowercase().as_str())
}

/// Makes an argument replace `~` with the home directory, if its value is a path. Tenon then opens
/// the same file that [`super::check_linked_paths`] has checked.
fn expand_home_in_values(arg: Arg) -> Arg {
    if arg.get_value_parser().type_id() != std::any::TypeId::of::<PathBuf>() {
        return arg;
    }
    arg.value_parser(PathBufValueParser::new().map(expand_home_in_path))
}

pub(super) fn expand_home_in_path(path: PathBuf) -> PathBuf {
    path.to_str().map(tenon_input::expand_home).map_or(path, PathBuf::from)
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
