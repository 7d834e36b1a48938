//! Help texts for common YAML syntax errors: missing spaces and colons, wrong indentation, and text
//! that needs quotes. The parser often reports these errors too late and in technical terms.
//!
//! The help texts never repeat text of the file, because it can contain Secrets.

use super::likely_cause::{LikelyCause, offset, place};

/// Number of lines above a syntax error to search for an unclosed quote or bracket.
const LINES_ABOVE: usize = 200;

/// Common field names of Tekton objects. A line that starts with one of them was probably meant as
/// a field, even if its syntax is wrong.
const FIELDS: [&str; 24] = [
    "apiVersion",
    "args",
    "command",
    "default",
    "description",
    "env",
    "image",
    "kind",
    "metadata",
    "name",
    "namespace",
    "params",
    "results",
    "runAfter",
    "script",
    "spec",
    "steps",
    "taskRef",
    "taskSpec",
    "tasks",
    "type",
    "value",
    "workingDir",
    "workspaces",
];

/// The line with a YAML syntax error, and the text around it.
struct ErrorContext<'t> {
    text: &'t str,
    line: &'t str,
    /// The text on the line before the error position. `rest` holds the remainder of the line.
    before: &'t str,
    rest: &'t str,
    above: Option<&'t str>,
}

/// Returns the likely cause of a YAML syntax error, or `None` if it is unclear. `at` is the byte
/// offset of the error, and `message` the error message of the parser.
pub fn find(text: &str, at: usize, message: &str) -> Option<LikelyCause> {
    let start = text.get(..at)?.rfind('\n').map_or(0, |at| at + 1);
    let end = text[at..].find('\n').map_or(text.len(), |it| at + it);
    let context = ErrorContext {
        text,
        line: &text[start..end],
        before: &text[start..at],
        rest: &text[at..end],
        above: lines_above(text, start).next(),
    };
    context
        .merge_conflict()
        .or_else(|| context.missing_space_or_colon())
        .or_else(|| context.explain_message(message))
}

/// Returns the lines before an offset, starting with the nearest one. Empty lines and comments are
/// omitted.
fn lines_above(text: &str, start: usize) -> impl Iterator<Item = &str> {
    let says_something = |line: &&str| !matches!(line.trim_start().as_bytes(), [] | [b'#', ..]);
    text[..start].lines().rev().take(LINES_ABOVE).filter(says_something)
}

impl ErrorContext<'_> {
    /// Creates the likely cause of a syntax error. The first character of `part` is marked as wrong
    /// in the source.
    fn cause(&self, part: &str, message: &str, help: &str) -> LikelyCause {
        let length = part.chars().next().map_or(0, char::len_utf8);
        LikelyCause {
            message: message.to_owned(),
            span: place(self.text, offset(self.text, part), length),
            help: help.to_owned(),
        }
    }

    /// Adds a help text to a syntax error, but keeps the message and the position that the parser
    /// reported.
    fn help(&self, help: &str) -> Option<LikelyCause> {
        Some(self.cause(self.rest, "", help))
    }

    /// Returns the likely cause if the syntax error comes from an unresolved merge conflict of Git.
    fn merge_conflict(&self) -> Option<LikelyCause> {
        let is_mark = |line: &&str| {
            line.starts_with("<<<<<<< ") || line.starts_with(">>>>>>> ") || *line == "======="
        };
        let mark = [Some(self.line), self.above].into_iter().flatten().find(is_mark)?;
        let help =
            "keep one of the two versions, and remove the lines with <<<<<<<, ======= and >>>>>>>";
        Some(self.cause(mark, "this file contains an unresolved Git merge conflict", help))
    }

    /// Detects a syntax error caused by a missing space or colon on this line or the previous one.
    fn missing_space_or_colon(&self) -> Option<LikelyCause> {
        let known = |word: &str| FIELDS.contains(&word);
        [Some(self.line), self.above].into_iter().flatten().find_map(|line| {
            let item = line.trim_start();
            if let Some(rest) = item.strip_prefix('-')
                && rest.split_once(':').is_some_and(|(word, _)| known(word))
            {
                return Some(self.cause(item, "a space is missing after this `-`", "write `- `"));
            }
            let field = item.trim_start_matches(['-', ' ']);
            let end = field.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(field.len());
            let (word, rest) = field.split_at(end);
            if !known(word) || rest.contains(": ") {
                return None;
            }
            match rest.as_bytes() {
                [b':', after, ..] if !after.is_ascii_whitespace() => {
                    Some(self.cause(rest, "a space is missing after this colon", "write `: `"))
                }
                // The line above can be the start of a text that spans several lines.
                [b' ', ..] if std::ptr::eq(line, self.line) && !rest.contains(':') => {
                    let message = "a colon is missing after the first word of this line";
                    Some(self.cause(field, message, "write `: ` after this word"))
                }
                _ => None,
            }
        })
    }

    fn explain_message(&self, message: &str) -> Option<LikelyCause> {
        const QUOTES: &str = "put the text in quotes, or on separate lines after `|`";
        if message.contains("unknown anchor") {
            return self.unknown_alias();
        }
        if message.contains("quoted scalar") || message == "unclosed quote" {
            return match message {
                _ if message.contains("unknown escape") => self.help(
                    "in double quotes, \\ starts an escape sequence; write \\\\ or use single quotes",
                ),
                _ if message.contains("trailing content") => self.late_closing_quote().or_else(|| {
                    self.help("the text continues after the closing quote; put all of it in quotes")
                }),
                _ => self.unclosed_quote(),
            };
        }
        if message.starts_with("unexpected character") || message.contains("anchor or alias") {
            return self.help(&format!("text cannot start with this character; {QUOTES}"));
        }
        if message.contains("inside a block") {
            return self.help(
                "in brackets, separate the items with commas, and do not write `- ` before them",
            );
        }
        if self.before.trim_end().ends_with([']', '}']) && !self.rest.starts_with([',', ':']) {
            return self.help(&format!(
                "YAML reads a value that starts with [ or {{ as a list or mapping; if this is text, {QUOTES}"
            ));
        }
        if self.rest.starts_with(':') && self.before.contains(": ") {
            return self
                .help(&format!("YAML reads the `: ` in this text as the end of a key; {QUOTES}"));
        }
        if message.starts_with("unclosed bracket") {
            return self.help(&format!("add the closing bracket; if this is text, {QUOTES}"));
        }
        let is_no_key = message.starts_with("simple key");
        let no_key =
            || self.help("each line must be `NAME: VALUE`, or an item that starts with `- `");
        let found = self.unclosed_bracket().or_else(|| self.indentation());
        found.or_else(|| if is_no_key { no_key() } else { None })
    }

    fn unknown_alias(&self) -> Option<LikelyCause> {
        let name = self.rest.strip_prefix('*')?;
        let end = name.find(|c: char| c.is_whitespace() || ",]}".contains(c));
        let anchor = format!("&{}", &name[..end.unwrap_or(name.len())]);
        let above = &self.text[..offset(self.text, self.line)];
        match anchor.len() > 1 && above.contains(&anchor) {
            true => self.help(
                "an anchor is only valid until the next `---`; define it again in this document",
            ),
            false => self.help(
                "a value that starts with * refers to an anchor such as &name; if this is text, put it in quotes",
            ),
        }
    }

    /// Detects an unclosed quote on an earlier line. The parser takes the first quote of the current
    /// line as its closing quote, and therefore reports the error too late.
    fn late_closing_quote(&self) -> Option<LikelyCause> {
        let is_first_quote = self.before.matches(['"', '\'']).count() == 1;
        is_first_quote.then(|| self.unclosed_quote())?
    }

    /// Detects a syntax error caused by an unclosed quote on this line or an earlier one.
    fn unclosed_quote(&self) -> Option<LikelyCause> {
        let start = offset(self.text, self.line);
        let mut lines = std::iter::once(self.line).chain(lines_above(self.text, start));
        let open = lines.find_map(|line| {
            let after = |mark: &str| line.find(mark).map(|at| at + mark.len());
            let value =
                after(": ").or_else(|| after("- ")).map_or(line, |at| line[at..].trim_start());
            let quote = value.chars().next().filter(|c| matches!(c, '"' | '\''))?;
            let is_open = value[1..].matches(quote).count() % 2 == 0;
            is_open.then_some(value)
        })?;
        let message = "this quote is never closed";
        Some(self.cause(open, message, "add the same quote at the end of the text"))
    }

    /// Detects a syntax error caused by a bracket that is still open when the next key begins.
    fn unclosed_bracket(&self) -> Option<LikelyCause> {
        let above = self.above?;
        let at = above.rfind(['[', '{'])?;
        let is_open = !above[at..].contains([']', '}']) && self.rest.starts_with(':');
        let message = "this bracket is never closed";
        is_open
            .then(|| self.cause(&above[at..], message, "close a list with ], and a mapping with }"))
    }

    fn indentation(&self) -> Option<LikelyCause> {
        let above = self.above?;
        let depth = |line: &str| line.len() - line.trim_start_matches(' ').len();
        let own = depth(self.line);
        // A block scalar ends at the first line with less indentation than its first line.
        let start = offset(self.text, self.line);
        let around = lines_above(self.text, start).find(|line| depth(line) <= own)?;
        if is_block(around) {
            return self.help(
                "indent all lines after `|` or `>` by the same amount, and more than the line above them",
            );
        }
        let key = above.trim_start_matches([' ', '-']);
        let has_value = key.split_once(": ").is_some_and(|(_, value)| !value.trim().is_empty());
        if has_value && own > above.len() - key.len() {
            return self
                .help("the line above already has a value; start both lines in the same column");
        }
        let mut columns = lines_above(self.text, start)
            .flat_map(|line| [depth(line), line.len() - line.trim_start_matches([' ', '-']).len()]);
        match columns.any(|column| column == own) {
            true => None,
            false => self
                .help("no line above starts in this column; indent this line like its neighbours"),
        }
    }
}

/// Returns true if the line ends with `|` or `>`, so that a text of several lines follows.
fn is_block(line: &str) -> bool {
    let header = line.split(" #").next().unwrap_or_default().trim_end();
    let header = header.trim_end_matches(|c: char| matches!(c, '+' | '-') || c.is_ascii_digit());
    [": |", ": >", "- |", "- >"].iter().any(|end| header.ends_with(end))
}
