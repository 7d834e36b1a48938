//! Builds the commands that the report suggests. Text from the files always stays one argument.

use serde::{Serialize, Serializer};
use tenon_process::command_text;
use tenon_reporter::pretty::{escape_controls, width};
use tenon_tekton::load::MAX_NAME_BYTES;

/// A shell command, in parts between which a line can be broken.
#[derive(Default)]
pub struct CommandLine(Vec<String>);

impl CommandLine {
    pub fn new(start: &'static str) -> CommandLine {
        CommandLine(vec![start.to_owned()])
    }

    /// Appends shell code.
    pub fn code(mut self, code: &'static str) -> CommandLine {
        self.0.push(code.to_owned());
        self
    }

    /// Appends the parts of another command.
    pub fn append(mut self, other: CommandLine) -> CommandLine {
        self.0.extend(other.0);
        self
    }

    /// Appends a positional argument, or `placeholder` if the text is empty or looks like an option.
    pub fn argument(mut self, text: &str, placeholder: &'static str) -> CommandLine {
        let is_usable = !text.is_empty() && !text.starts_with('-');
        self.0.push(quote(if is_usable { text } else { placeholder }));
        self
    }

    /// Appends the name of an object, or `NAME` if no object can have this name.
    pub fn name(self, name: &str) -> CommandLine {
        self.argument(name_or(name, "NAME"), "NAME")
    }

    pub fn option(mut self, flag: &'static str, value: &str) -> CommandLine {
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.0.push(format!("{flag}{separator}{}", quote(value)));
        self
    }

    /// Appends an option once for each value.
    pub fn options(
        self,
        flag: &'static str,
        values: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> CommandLine {
        values.into_iter().fold(self, |command, value| command.option(flag, value.as_ref()))
    }

    /// Appends `-n`, if there is a namespace.
    pub fn namespace(self, namespace: Option<&str>) -> CommandLine {
        self.options("-n", namespace.map(|namespace| name_or(namespace, "NAMESPACE")))
    }

    /// Appends `-f` for each path, or a placeholder if there is none.
    pub fn files(self, paths: &[String]) -> CommandLine {
        if paths.is_empty() { self.code("-f PATH") } else { self.options("-f", paths) }
    }

    /// Breaks the command into lines of `columns`, which a shell joins again. A single argument is
    /// never broken.
    pub fn lines(&self, columns: usize) -> Vec<String> {
        const CONTINUATION: &str = " \\";
        let mut lines: Vec<String> = Vec::new();
        for part in &self.0 {
            match lines.last_mut() {
                Some(line) if width(line) + 1 + width(part) + CONTINUATION.len() <= columns => {
                    line.push(' ');
                    line.push_str(part);
                }
                Some(line) => {
                    line.push_str(CONTINUATION);
                    lines.push(format!("  {part}"));
                }
                None => lines.push(part.clone()),
            }
        }
        lines
    }
}

impl Serialize for CommandLine {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0.join(" "))
    }
}

fn quote(text: &str) -> String {
    if text.is_empty() { "''".to_owned() } else { command_text::quote(&escape_controls(text)) }
}

/// Returns `name` if an object or a key can have this name, and otherwise `placeholder`.
pub fn name_or<'a>(name: &'a str, placeholder: &'static str) -> &'a str {
    let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len())
        && !name.starts_with('-')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if is_valid { name } else { placeholder }
}
