//! Finds the paths in the values of options.
//!
//! Relative paths in the project's `tenon.toml` refer to the root of the project. Paths on the command
//! line refer to the working directory. This module converts the former to the latter.

use std::path::{Path, PathBuf};

use clap::{Arg, Command, value_parser};
use tenon_input::project_config::find_file;
use tenon_intake::{directory, is_directory};
use toml::de::{DeTable, DeValue};

/// If `file` is the project's config file in a parent directory, changes the relative paths in its
/// content so that they are valid in the working directory.
pub fn adjust_paths(command: &Command, table: &mut DeTable<'_>, file: &str) {
    let file = Path::new(file);
    if let Some(root) = file.parent().filter(|root| root.starts_with("..") && file == find_file()) {
        adjust_table(command, table, root);
    }
}

fn adjust_table(command: &Command, table: &mut DeTable<'_>, root: &Path) {
    for (key, value) in table.iter_mut() {
        let name: &str = key.get_ref();
        match (command.find_subcommand(name), value.get_mut()) {
            (Some(subcommand), DeValue::Table(inner)) => adjust_table(subcommand, inner, root),
            (_, value) => {
                let flag = command.get_arguments().find(|flag| flag.get_long() == Some(name));
                let syntax = flag.map_or("", syntax_of);
                adjust_value(value, &|text| adjust_option(name, syntax, text, root));
            }
        }
    }
}

/// Applies `adjust` to all texts in a value. An entry of a table counts as the text `KEY=VALUE`.
fn adjust_value(value: &mut DeValue<'_>, adjust: &dyn Fn(&str) -> String) {
    match value {
        DeValue::String(text) => *text = adjust(text).into(),
        DeValue::Array(items) => items.iter_mut().for_each(|it| adjust_value(it.get_mut(), adjust)),
        DeValue::Table(entries) => {
            for (key, value) in entries.iter_mut() {
                let prefix = format!("{}=", key.get_ref());
                adjust_value(value.get_mut(), &|text| {
                    let adjusted = adjust(&format!("{prefix}{text}"));
                    adjusted.strip_prefix(&prefix).unwrap_or(text).to_owned()
                });
            }
        }
        _ => {}
    }
}

/// Prepends `root` to the relative path in the value of an option, if the value contains one.
fn adjust_option(option: &str, syntax: &str, value: &str, root: &Path) -> String {
    let Some(path) = path_and_rest(option, syntax, value) else { return value.to_owned() };
    let prefix = value.strip_suffix(path).unwrap_or_default();
    match path {
        "." => format!("{prefix}{}", root.display()),
        _ if path.is_empty() || path == "-" || path.starts_with('~') => value.to_owned(),
        _ => format!("{prefix}{}", root.join(path).display()),
    }
}

/// Returns the path in the value of an option, if it contains one.
pub fn path_in_value(option: &Arg, value: &str) -> Option<PathBuf> {
    let name = option.get_long()?;
    let syntax = syntax_of(option);
    // Values such as `FILE|URL` or `NAME|@FILE` may be paths.
    let has_path_syntax =
        syntax.contains('|') && (syntax.contains("FILE") || syntax.contains("DIR"));
    let possible_path = has_path_syntax.then(|| value.trim_start_matches('@'));
    let text = &tenon_input::expand_home(path_and_rest(name, syntax, value).or(possible_path)?);
    let path = match name {
        "workspace" => directory(text).0,
        "resolver" => text.split(' ').next()?,
        _ => text,
    };
    Some(path.into())
}

/// Returns the name of an option's value in the help text, such as `FILE`.
fn syntax_of(option: &Arg) -> &str {
    option.get_value_names().and_then(<[_]>::first).map_or("", |syntax| syntax.as_str())
}

/// Returns the path in an option's value together with any text after it, such as `:copy`.
fn path_and_rest<'a>(option: &str, syntax: &str, value: &'a str) -> Option<&'a str> {
    match (option, value.split_once('=')) {
        _ if matches!(syntax, "FILE" | "DIR" | "PATH") => Some(value),
        ("feature-flag", None) => Some(value),
        ("workspace", Some((_, source))) if is_directory(source) => Some(source),
        ("resolver", Some((_, command))) if is_relative_program(command) => Some(command),
        ("secret", Some((_, source))) => source.strip_prefix('@'),
        _ => None,
    }
}

/// Returns whether a command begins with the path of a program, and not with a name from `PATH`.
fn is_relative_program(command: &str) -> bool {
    command.split(' ').next().is_some_and(|program| program.contains('/'))
}

/// Changes a command so that parsing it does not read the files of `--feature-flag`. Their paths must
/// be checked for links first.
pub fn without_reading_files(command: Command) -> Command {
    let keep_text = |option: Arg| match option.get_long() {
        Some("feature-flag") => option.value_parser(value_parser!(String)),
        _ => option,
    };
    command.mut_args(keep_text).mut_subcommands(without_reading_files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_relative_paths_are_adjusted() {
        for (option, syntax, value, expected) in [
            ("file", "PATH", "ci", "../ci"),
            ("file", "PATH", "-", "-"),
            ("state-dir", "DIR", "/data", "/data"),
            ("image-map", "FILE", "~/map", "~/map"),
            ("workspace", "NAME=SOURCE", "source=.", "source=.."),
            ("workspace", "NAME=SOURCE", "source=web:copy", "source=../web:copy"),
            ("workspace", "NAME=SOURCE", "cache=claim:maven", "cache=claim:maven"),
            ("secret", "", "kube:config=@kube.yaml", "kube:config=@../kube.yaml"),
            ("secret", "", "deploy=TOKEN", "deploy=TOKEN"),
            ("resolver", "", "own=./resolve.sh -v", "own=.././resolve.sh -v"),
            ("resolver", "", "own=resolve a/b", "own=resolve a/b"),
            ("param", "KEY=VALUE", "directory=.", "directory=."),
        ] {
            assert_eq!(adjust_option(option, syntax, value, Path::new("..")), expected);
        }
    }
}
