//! Explains invalid command lines: suggests what the user probably meant, or lists the choices.
//! Also warns about environment variables that have no effect.

use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, CommandFactory};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_tekton::load::nearest;

use crate::args::{Cli, FileArgs};
use crate::config::configurable_flags;
use crate::other_tools;

/// Prints the error for an invalid command line with a suggestion. Also prints the help text if the
/// user has requested it.
pub fn handle_parse_error(command: Command, mut error: clap::Error) -> Result<Exit, Failure> {
    if let Some(help) = subcommand_help(command, &error) {
        terminal::remark(help.trim_end());
        return Err(Failure::silent(Exit::Usage));
    }
    // clap suggests to escape the flag as a file name, which is never the right solution here.
    error.remove(ContextKind::Suggested);
    if !error.use_stderr() {
        // The help contains default values from config files, which must be escaped.
        terminal::print(&render(&error, terminal::stdout_style().has_color()))?;
        return Ok(Exit::Success);
    }
    let Some(hint) = suggest(&error) else { return Err(parse_failure(&error)) };
    // The hint is certain, while clap only guesses by similarity.
    error.remove(ContextKind::SuggestedSubcommand);
    if error.remove(ContextKind::SuggestedArg).is_some() {
        // The usage contains the guessed option too.
        error.remove(ContextKind::Usage);
    }
    Err(parse_failure(&error).hint(hint))
}

/// Converts the error for an invalid command line to the failure of the command.
pub fn parse_failure(error: &clap::Error) -> Failure {
    Failure::located(Exit::Usage, render(error, terminal::stderr_style().has_color()).trim_end())
}

fn render(error: &clap::Error, has_color: bool) -> String {
    let text = error.render();
    if has_color { text.ansi().to_string() } else { text.to_string() }
}

/// Adds the files that the user has given without `-f` to those with `-f`. Files from a config file
/// are only used if the command line names none.
pub fn merge_paths(files: &mut FileArgs, matches: &ArgMatches) -> Result<(), Failure> {
    let Some((command, line)) = matches.subcommand().filter(|_| !files.path.is_empty()) else {
        return Ok(());
    };
    for word in files.path.iter().filter_map(|path| path.to_str()) {
        let is_name = word != "-" && !word.contains(['/', '.', '~', '*']);
        if is_name && !Path::new(word).exists() {
            let hint = suggest_plural(&Cli::command(), command, word).unwrap_or_else(|| {
                format!("to select a Task or Pipeline in the files, use `tenon run --task {word}` or `tenon run --pipeline {word}`")
            });
            let message = format!("there is no file {word}");
            return Err(Failure::new(Exit::Usage, message).hint(hint));
        }
    }
    if line.value_source("file") != Some(ValueSource::CommandLine) {
        files.file.clear();
    }
    files.file.append(&mut files.path);
    Ok(())
}

/// Returns the help text of a command that was called without one of its subcommands.
fn subcommand_help(mut command: Command, error: &clap::Error) -> Option<String> {
    if error.kind() != ErrorKind::MissingSubcommand {
        return None;
    }
    let Some(ContextValue::String(path)) = error.get(ContextKind::InvalidSubcommand) else {
        return None;
    };
    command.build();
    let mut names = path.split(' ').skip(1);
    let found = names.try_fold(&mut command, |command, name| command.find_subcommand_mut(name))?;
    let help = found.render_help();
    Some(match terminal::stderr_style().has_color() {
        true => help.ansi().to_string(),
        false => help.to_string(),
    })
}

/// Returns a suggestion what the user should type instead, or `None` if it is not certain what the
/// user wants.
fn suggest(error: &clap::Error) -> Option<String> {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let Some(ContextValue::StyledStr(usage)) = error.get(ContextKind::Usage) else { return None };
    let usage = usage.to_string();
    let command = usage.split("tenon ").nth(1)?.split(' ').next()?;
    let tenon = Cli::command();
    if let Some(word) = text(ContextKind::InvalidSubcommand) {
        let typed: Vec<String> = std::env::args().skip_while(|typed| typed != word).collect();
        return suggest_command(&tenon, command, word, typed.get(1..).unwrap_or_default());
    }
    let word = text(ContextKind::InvalidArg)?;
    let of_others = || other_tools::flag(word).filter(|_| command == "run").map(str::to_owned);
    suggest_plural(&tenon, command, word).or_else(of_others)
}

/// Suggests the plural form of a command: `tenon run list` should be `tenon runs list`.
fn suggest_plural(tenon: &Command, command: &str, word: &str) -> Option<String> {
    let many = tenon.find_subcommand(format!("{command}s"))?;
    many.find_subcommand(word).map(|_| format!("`tenon {command}s {word}`"))
}

/// Returns the right name for a command that does not exist, or that belongs to another command.
/// `next` contains the words after it.
fn suggest_command(tenon: &Command, command: &str, word: &str, next: &[String]) -> Option<String> {
    if tenon.find_subcommand(command).is_some() {
        // The word after an existing command may be a different top-level command.
        return tenon.find_subcommand(word).map(|_| format!("`tenon {word}`"));
    }
    let is_of_runs = tenon.find_subcommand("runs")?.find_subcommand(word).is_some();
    // Several commands have these subcommands, so it is not clear which one the user wants.
    let is_clear = is_of_runs && !matches!(word, "list" | "ls" | "show" | "remove");
    is_clear.then(|| format!("`tenon runs {word}`")).or_else(|| other_tools::command(word, next))
}

/// Warns the user about environment variables that look like options of the command `name`, but do
/// not exist. They are probably misspelt.
pub fn warn_about_variables(tenon: &Command, name: &str) {
    let names = std::env::vars_os().filter_map(|(variable, _)| variable.into_string().ok());
    for warning in find_unknown_variables(tenon, name, names) {
        terminal::note(&warning);
    }
}

fn find_unknown_variables(
    tenon: &Command,
    name: &str,
    environment: impl Iterator<Item = String>,
) -> Vec<String> {
    let of = |command: &Command| -> Vec<String> {
        configurable_flags(command).map(|flag| flag.to_uppercase().replace('-', "_")).collect()
    };
    let own = tenon.find_subcommand(name).map(of).unwrap_or_default();
    let own: Vec<&str> = own.iter().map(String::as_str).collect();
    let all = of(tenon);
    let prefix = format!("TENON_{}_", name.to_uppercase());
    let mut warnings = Vec::new();
    for variable in environment {
        let Some(flag) = variable.strip_prefix(&prefix).filter(|flag| !own.contains(flag)) else {
            continue;
        };
        let meant = match all.iter().any(|global| global == flag) {
            true => Some(format!("TENON_{flag}")),
            false => nearest(flag, own.iter().copied()).map(|flag| format!("{prefix}{flag}")),
        };
        let help = match meant {
            Some(meant) => format!("did you mean {meant}?"),
            None => format!("`tenon {name} --help` lists the valid ones"),
        };
        warnings.push(format!("ignoring {variable}: `tenon {name}` has no such variable; {help}"));
    }
    warnings.sort();
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_only_suggested_if_there_is_one_choice() {
        let tenon = Cli::command();
        assert_eq!(suggest_plural(&tenon, "run", "list").unwrap(), "`tenon runs list`");
        assert_eq!(suggest_plural(&tenon, "agent", "drain").unwrap(), "`tenon agents drain`");
        assert_eq!(suggest_plural(&tenon, "run", "nosuch"), None);
        let suggestion = |command, word| suggest_command(&tenon, command, word, &[]);
        assert_eq!(suggestion("[OPTIONS]", "cancel").unwrap(), "`tenon runs cancel`");
        assert_eq!(suggestion("[OPTIONS]", "ps").unwrap(), "`tenon runs list`");
        assert_eq!(suggestion("runs", "logs").unwrap(), "`tenon logs`");
        assert_eq!(suggestion("runs", "nosuch"), None);
    }

    #[test]
    fn unknown_variables_cause_warnings() {
        let warnings = |name, given: &[&str]| {
            let given = given.iter().map(|name| (*name).to_owned());
            find_unknown_variables(&Cli::command(), name, given)
        };
        let known =
            ["TENON_AGENT_SLOTS", "TENON_AGENT_LABEL", "TENON_SERVER", "TENON_AGENTS", "PATH"];
        assert!(warnings("agent", &known).is_empty());
        for (name, given, end) in [
            ("agent", "TENON_AGENT_SLOT", "did you mean TENON_AGENT_SLOTS?"),
            ("agent", "TENON_AGENT_SERVER", "did you mean TENON_SERVER?"),
            ("agent", "TENON_AGENT_COLOUR", "`tenon agent --help` lists the valid ones"),
            ("coordinator", "TENON_COORDINATOR_LISTNE", "did you mean TENON_COORDINATOR_LISTEN?"),
        ] {
            let told = warnings(name, &[given]);
            assert!(told.len() == 1 && told[0].ends_with(end), "{told:?}");
        }
        assert!(warnings("coordinator", &["TENON_AGENT_SLOT"]).is_empty());
    }
}
