//! Checks the keys and values of a config file, and reports errors with their positions.

use std::sync::Arc;

use clap::builder::Resettable;
use clap::{Arg, ArgAction, Command};
use tenon_intake::did_you_mean;
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::load::{Diagnostic, Severity, Source, Span};
use toml::de::{DeTable, DeValue};

use super::values::{format_scalar, format_values};
use super::{configurable_flags, is_configurable};
use crate::codes;

/// Maximum number of values of one key. Each value can name a file that must be read.
const MAX_VALUES: usize = 256;

/// Checks that every key of a config file is a flag or a command, and that its value has the right
/// type.
pub(super) fn check_keys(
    command: &Command,
    table: &DeTable<'_>,
    source: &Arc<Source>,
) -> Result<(), Failure> {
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
        let texts = format_values(value.get_ref());
        if texts.len() > MAX_VALUES {
            let message = format!("\"{name}\" has more than {MAX_VALUES} values");
            return Err(failure_at(source, value.span(), &message, None));
        }
        for text in texts {
            check_value(flag, &text, value.span(), source)?;
        }
    }
    Ok(())
}

/// Fails if a value in a config file would be invalid for the same option on the command line.
fn check_value(
    flag: &Arg,
    text: &str,
    span: std::ops::Range<usize>,
    source: &Arc<Source>,
) -> Result<(), Failure> {
    let probe = flag.clone().required(false).id("value").long("value").global(false);
    // The probe has no other options to refer to.
    let probe = probe.requires(Resettable::Reset).conflicts_with(Resettable::Reset);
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
                true => std::error::Error::source(&error).map(ToString::to_string),
                false => Some(format!("possible values: {}", possible.join(", "))),
            };
            let name = flag.get_long().unwrap_or_default();
            Err(failure_at(source, span, &format!("invalid value {text:?} for \"{name}\""), help))
        }
        _ => Ok(()),
    }
}

/// Creates the error for an invalid key or value, with its position in the config file.
pub(super) fn failure_at(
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
    let text = diagnostic.render(tenon_process::terminal::stderr_style().has_color());
    Failure::located(Exit::Usage, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_that_depends_on_others_can_be_checked_alone() {
        let flag = Arg::new("payload").long("payload").requires("event").conflicts_with("task");
        let source = Arc::new(Source { name: "tenon.toml".to_owned(), text: "a".into() });
        assert!(check_value(&flag, "a", 0..1, &source).is_ok());
    }
}
