//! Lists the commands of a container without executing anything.
//!
//! This covers the shell syntax of typical CI scripts: quotes, variables, pipes, redirections,
//! here-documents and `$(…)`. A value that only exists at run time keeps its original text.

use std::collections::BTreeMap;
use std::mem::take;

use serde_json::Value;
use tenon_tekton::load::MAX_DEPTH;

use crate::objects::{fields, items, text};

/// Variables and nested scripts can add this many times the size of the container's text.
const EXPANSION_FACTOR: usize = 16;
const SHELLS: [&str; 5] = ["sh", "bash", "ash", "dash", "zsh"];
/// Words that can precede the name of a program.
const PREFIXES: [&str; 13] = [
    "!", "{", "do", "elif", "else", "env", "exec", "export", "sudo", "then", "time", "timeout",
    "xargs",
];

/// An argument without its quotes.
#[derive(Clone, Debug, Default)]
pub struct Word {
    pub text: String,
    /// Whether the text contains a variable or command whose value is unknown.
    pub is_computed: bool,
}

impl Word {
    pub fn known(text: &str) -> Word {
        Word { text: text.to_owned(), is_computed: false }
    }

    fn push_computed(&mut self, text: &str) {
        self.text.push_str(text);
        self.is_computed = true;
    }
}

#[derive(Debug, Default)]
pub struct ShellCommand {
    /// The program and its arguments.
    pub words: Vec<Word>,
    /// The text of a here-document, or the known output of the previous command in a pipe.
    pub input: Option<Word>,
    pub output_file: Option<String>,
    /// Whether the command is inside `if`, `case` or a loop.
    pub is_conditional: bool,
    /// Whether the variable `KUBECONFIG` is set.
    pub has_kubeconfig: bool,
}

impl ShellCommand {
    /// Returns the name of the program without its directory.
    pub fn program(&self) -> &str {
        self.words.first().and_then(|word| word.text.rsplit('/').next()).unwrap_or_default()
    }

    pub fn arguments(&self) -> impl Iterator<Item = &str> {
        self.words.iter().skip(1).map(|word| word.text.as_str())
    }

    /// Returns the output of `echo TEXT` or of `cat` with a here-document.
    pub fn output(&self) -> Option<Word> {
        match (self.program(), &self.words[..]) {
            ("cat", [_]) => self.input.clone(),
            ("echo", [_, text]) => Some(text.clone()),
            _ => None,
        }
    }
}

/// Returns the commands of a container or step, in the order in which they are written.
pub fn container_commands(container: &Value) -> Vec<ShellCommand> {
    let texts = fields(container).into_iter().filter_map(|(_, value)| text(value));
    let mut reader = Reader {
        remaining_bytes: texts.map(str::len).sum::<usize>() * EXPANSION_FACTOR,
        ..Reader::default()
    };
    for variable in items(&container["env"]) {
        let Some(name) = text(&variable["name"]) else { continue };
        let value = match variable.get("valueFrom") {
            Some(_) => Word { text: format!("${name}"), is_computed: true },
            None => reader.expand_references(text(&variable["value"]).unwrap_or_default()),
        };
        reader.variables.insert(name.to_owned(), value);
    }
    if let Some(script) = text(&container["script"]) {
        reader.read_commands(&mut Cursor(script), false);
        return reader.commands;
    }
    let mut words = Vec::new();
    if items(&container["command"]).is_empty() {
        words.extend(text(&container["image"]).and_then(entrypoint).map(Word::known));
    }
    let arguments = items(&container["command"]).iter().chain(items(&container["args"]));
    let arguments: Vec<Word> =
        arguments.filter_map(text).map(|word| reader.expand_references(word)).collect();
    // The image of curl accepts either arguments for curl or a command.
    let program = arguments.first().and_then(|word| word.text.rsplit('/').next());
    if program.is_some_and(|program| program == "curl" || SHELLS.contains(&program)) {
        words.clear();
    }
    words.extend(arguments);
    reader.add(ShellCommand { words, ..ShellCommand::default() });
    reader.commands
}

/// Guesses the entrypoint of an image from its name.
fn entrypoint(image: &str) -> Option<&'static str> {
    let name = image.rsplit('/').next()?.split([':', '@']).next()?;
    ["curl", "helm", "kubectl", "tkn"].into_iter().find(|program| name.ends_with(program))
}

/// The unread rest of a script.
struct Cursor<'a>(&'a str);

impl<'a> Cursor<'a> {
    fn peek(&self) -> Option<char> {
        self.0.chars().next()
    }

    fn advance(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.0 = &self.0[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.0.strip_prefix(prefix).map(|rest| self.0 = rest).is_some()
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.0.split_at(self.0.find(|c| !accepts(c)).unwrap_or(self.0.len()));
        self.0 = rest;
        taken
    }

    /// Returns the text before `end`, and skips both.
    fn take_until(&mut self, end: char) -> &'a str {
        let taken = self.take_while(|c| c != end);
        self.advance();
        taken
    }

    /// Returns the text that was read since the cursor was at `start`.
    fn since(&self, start: &'a str) -> &'a str {
        &start[..start.len() - self.0.len()]
    }
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

#[derive(Default)]
struct Reader {
    commands: Vec<ShellCommand>,
    variables: BTreeMap<String, Word>,
    remaining_bytes: usize,
    /// The number of enclosing `$(…)` and `sh -c`.
    depth: usize,
    /// The number of enclosing conditions and loops.
    open_blocks: usize,
}

impl Reader {
    /// Returns false if expansions may not add so many bytes.
    fn charge(&mut self, bytes: usize) -> bool {
        self.remaining_bytes.checked_sub(bytes).map(|rest| self.remaining_bytes = rest).is_some()
    }

    /// Appends the value of a variable, or `written` if it is unknown.
    fn push_variable(&mut self, name: &str, written: &str, word: &mut Word) {
        let size = self.variables.get(name).map_or(usize::MAX, |value| value.text.len());
        match self.charge(size).then(|| self.variables.get(name)).flatten() {
            Some(value) => {
                word.text.push_str(&value.text);
                word.is_computed |= value.is_computed;
            }
            None => word.push_computed(written),
        }
    }

    /// Replaces `$(NAME)` with environment variables, as Kubernetes does.
    fn expand_references(&mut self, text: &str) -> Word {
        let (mut cursor, mut word) = (Cursor(text), Word::default());
        while !cursor.0.is_empty() {
            word.text.push_str(cursor.take_while(|c| c != '$'));
            let start = cursor.0;
            cursor.advance();
            let name = if cursor.skip("(") { cursor.take_while(is_name_character) } else { "" };
            if self.variables.contains_key(name) && cursor.skip(")") {
                self.push_variable(name, cursor.since(start), &mut word);
            } else {
                word.text.push_str(cursor.since(start));
            }
        }
        word
    }

    /// Reads commands up to the end of the text or, in a substitution, its closing parenthesis.
    fn read_commands(&mut self, cursor: &mut Cursor<'_>, is_substitution: bool) {
        let mut command = ShellCommand::default();
        // The text after the here-documents of the current line.
        let mut next_line = None;
        let mut open_parentheses = 0_usize;
        while let Some(next) = cursor.peek() {
            if cursor.skip(" ") || cursor.skip("\t") || cursor.skip("\r") || cursor.skip("\\\n") {
                continue;
            }
            if next == '#' {
                cursor.take_while(|c| c != '\n');
            } else if cursor.skip("<<<") {
                command.input = Some(self.read_word(cursor));
            } else if cursor.skip("<<") {
                command.input = self.read_here_document(cursor, &mut next_line);
            } else if matches!(next, '<' | '>') {
                let operator = cursor.take_while(|c| matches!(c, '<' | '>' | '&'));
                let target = self.read_word(cursor);
                if operator == ">" {
                    command.output_file = Some(target.text);
                }
            } else if matches!(next, '\n' | ';' | '&' | '|' | '(' | ')') {
                cursor.advance();
                let is_pipe = next == '|' && !cursor.skip("|");
                let input = if is_pipe { command.output() } else { None };
                self.add(take(&mut command));
                command.input = input;
                match next {
                    '\n' => cursor.0 = next_line.take().unwrap_or(cursor.0),
                    '(' => open_parentheses += 1,
                    ')' if is_substitution && open_parentheses == 0 => return,
                    ')' => open_parentheses = open_parentheses.saturating_sub(1),
                    _ => {}
                }
            } else {
                let word = self.read_word(cursor);
                // The 2 in `2>file` is not an argument.
                if !(word.text == "2" && cursor.peek() == Some('>')) {
                    command.words.push(word);
                }
            }
        }
        self.add(command);
    }

    /// Reads the delimiter after `<<`, and returns the document that starts on the next line.
    fn read_here_document<'a>(
        &mut self,
        cursor: &mut Cursor<'a>,
        next_line: &mut Option<&'a str>,
    ) -> Option<Word> {
        cursor.skip("-");
        let start = cursor.0;
        let delimiter = self.read_word(cursor).text;
        let is_quoted = cursor.since(start).contains(['\'', '"', '\\']);
        if self.remaining_bytes == 0 {
            return None;
        }
        let mut lines = Cursor(cursor.0);
        lines.take_until('\n');
        lines.0 = next_line.filter(|rest| rest.len() < lines.0.len()).unwrap_or(lines.0);
        let start = lines.0;
        let mut body = "";
        while !lines.0.is_empty() && lines.take_until('\n').trim() != delimiter {
            body = lines.since(start);
        }
        *next_line = Some(lines.0);
        self.remaining_bytes = self.remaining_bytes.saturating_sub(lines.since(cursor.0).len());
        if is_quoted {
            return Some(Word::known(body));
        }
        let mut word = Word::default();
        self.read_quoted(&mut Cursor(body), None, &mut word);
        Some(word)
    }

    fn read_word(&mut self, cursor: &mut Cursor<'_>) -> Word {
        cursor.take_while(|c| c == ' ');
        let mut word = Word::default();
        while let Some(next) = cursor.peek().filter(|c| !" \t\r\n;&|<>()".contains(*c)) {
            if matches!(next, '$' | '`') {
                self.read_expansion(cursor, &mut word);
                continue;
            }
            cursor.advance();
            match next {
                '\'' => word.text.push_str(cursor.take_until('\'')),
                '"' => self.read_quoted(cursor, Some('"'), &mut word),
                '\\' => word.text.extend(cursor.advance().filter(|c| *c != '\n')),
                _ => word.text.push(next),
            }
        }
        word
    }

    /// Reads the text between double quotes, or a whole here-document if `end` is `None`.
    fn read_quoted(&mut self, cursor: &mut Cursor<'_>, end: Option<char>, word: &mut Word) {
        while let Some(next) = cursor.peek() {
            if matches!(next, '$' | '`') {
                self.read_expansion(cursor, word);
                continue;
            }
            cursor.advance();
            let is_escapable = |c| matches!(c, '$' | '`' | '\\' | '\n') || Some(c) == end;
            match next {
                _ if Some(next) == end => return,
                '\\' if cursor.peek().is_some_and(is_escapable) => {
                    word.text.extend(cursor.advance().filter(|c| *c != '\n'));
                }
                _ => word.text.push(next),
            }
        }
    }

    /// Reads a variable or a command substitution.
    fn read_expansion(&mut self, cursor: &mut Cursor<'_>, word: &mut Word) {
        let start = cursor.0;
        if cursor.skip("`") {
            let script = cursor.take_until('`');
            self.read_nested(&mut Cursor(script), false);
            word.push_computed(&format!("$({script})"));
        } else if cursor.skip("$((") {
            cursor.take_until(')');
            cursor.skip(")");
            word.push_computed(cursor.since(start));
        } else if cursor.skip("$(") {
            self.read_nested(cursor, true);
            word.push_computed(cursor.since(start));
        } else {
            cursor.advance();
            let name = if cursor.skip("{") {
                cursor.take_until('}')
            } else {
                cursor.take_while(is_name_character)
            };
            self.push_variable(name, cursor.since(start), word);
        }
    }

    fn read_nested(&mut self, cursor: &mut Cursor<'_>, is_substitution: bool) {
        if self.depth < MAX_DEPTH {
            self.depth += 1;
            self.read_commands(cursor, is_substitution);
            self.depth -= 1;
        }
    }

    /// Records a command, after applying its assignments and removing keywords such as `then`.
    fn add(&mut self, mut command: ShellCommand) {
        let mut skipped = 0;
        for word in &command.words {
            let assignment = word.text.split_once('=');
            let assignment = assignment.filter(|(name, _)| name.chars().all(is_name_character));
            match (word.text.as_str(), assignment) {
                (_, Some((name, _))) if self.open_blocks > 0 => {
                    let value = Word { text: format!("${name}"), is_computed: true };
                    self.variables.insert(name.to_owned(), value);
                }
                (_, Some((name, value))) => {
                    self.variables
                        .insert(name.to_owned(), Word { text: value.to_owned(), ..*word });
                }
                ("if" | "while" | "until" | "for" | "case", _) => self.open_blocks += 1,
                ("fi" | "done" | "esac", _) => {
                    self.open_blocks = self.open_blocks.saturating_sub(1);
                }
                (prefix, _) if PREFIXES.contains(&prefix) => {}
                // The options of `xargs` and `env`, or the duration of `timeout`.
                (option, _) if option.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => {}
                _ => break,
            }
            skipped += 1;
        }
        command.words.drain(..skipped);
        if SHELLS.contains(&command.program()) {
            let is_script_flag = |word: &str| word.starts_with('-') && word.contains('c');
            let mut rest = command.arguments().skip_while(|word| !is_script_flag(word));
            let script = rest.find(|word| !word.starts_with('-')).unwrap_or_default();
            if self.charge(script.len()) {
                self.read_nested(&mut Cursor(script), false);
            }
        } else if !command.words.is_empty() {
            command.is_conditional = self.open_blocks > 0;
            command.has_kubeconfig = self.variables.contains_key("KUBECONFIG");
            self.commands.push(command);
        }
    }
}
