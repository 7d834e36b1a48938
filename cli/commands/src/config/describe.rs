//! Shows the current value of each option and its source, for `--print-config`.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use tenon_client::proxy::{ProxySettings, hide_password};

use super::{ConfigFile, is_configurable};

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
