//! Properties of the terminal, and the only access of commands to stdout and stderr.
//!
//! Text for people can contain anything that a step, a file or a stranger has written. All
//! functions that print such text escape its control characters. Data for programs is printed with
//! [`print_data`] or [`event_output`], and only changes if stdout is a terminal.

use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tenon_engine::Time;
use tenon_reporter::pretty::{
    DEFAULT_COLUMNS, Size, Style, TerminalText, is_terminal_control, truncate, width, wrap,
};
use textwrap::{WordSeparator, WordSplitter, WrapAlgorithm};

use crate::exit::{Exit, Failure};

/// Returns whether and how output to stdout is coloured.
pub fn stdout_style() -> Style {
    Style::from_env(io::stdout().is_terminal(), |name| std::env::var_os(name))
}

/// Returns whether and how output to stderr is coloured.
pub fn stderr_style() -> Style {
    Style::from_env(io::stderr().is_terminal(), |name| std::env::var_os(name))
}

/// Returns whether stdout is a terminal on which a live display can update its lines.
pub fn stdout_is_live() -> bool {
    io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// Returns whether stderr is a terminal on which [`show_progress`] can replace a line.
pub fn stderr_is_live() -> bool {
    io::stderr().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// Returns whether there is a terminal on which the user can read and answer a question.
pub fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Returns whether stdout is a pipe whose reader has exited.
pub fn is_stdout_closed() -> bool {
    let stdout = PollFd::from_borrowed_fd(rustix::stdio::stdout(), PollFlags::empty());
    poll(&mut [stdout], Some(&Timespec::default())) == Ok(1)
}

/// Returns the size of the terminal at stdout. If stdout is a pipe or a file, the width is
/// unlimited, so that lines are never cut, even if `COLUMNS` is set.
pub fn size() -> Size {
    size_of(io::stdout()).unwrap_or(Size { columns: usize::MAX, rows: 24 })
}

/// Returns the width of the terminal at stderr in columns.
pub fn stderr_columns() -> usize {
    size_of(io::stderr()).map_or(DEFAULT_COLUMNS, |size| size.columns)
}

/// Returns the width at which text for stderr is wrapped. In a pipe or a file, it is unlimited.
pub fn stderr_wrap_columns() -> usize {
    size_of(io::stderr()).map_or(usize::MAX, |size| size.columns)
}

fn size_of(file: impl AsFd) -> Option<Size> {
    let size = rustix::termios::tcgetwinsize(file).ok()?;
    // Some terminals report a width of 0.
    let columns = match size.ws_col {
        0 => columns().unwrap_or(DEFAULT_COLUMNS),
        known => usize::from(known),
    };
    Some(Size { columns, rows: usize::from(size.ws_row).max(1) })
}

/// Returns the terminal width from the environment variable `COLUMNS`, or `None` if the value is
/// missing or implausible.
fn columns() -> Option<usize> {
    let columns = std::env::var("COLUMNS").ok()?.parse().ok()?;
    (20..=1000).contains(&columns).then_some(columns)
}

/// Indents a text. On a terminal, also wraps it at the width of the terminal. In a pipe or a file,
/// lines are not wrapped, so that programs can search for whole sentences.
pub fn indent_text(text: &str, indent: usize) -> String {
    let columns = match io::stdout().is_terminal() {
        true => size().columns.saturating_sub(indent).max(20),
        false => usize::MAX,
    };
    let blanks = " ".repeat(indent);
    wrap(text, columns).into_iter().map(|line| format!("{blanks}{line}\n")).collect()
}

/// Appends a text to `start`, and wraps it at `columns`. All further lines are indented by `indent`
/// spaces. A line that fits keeps its spacing.
pub fn wrap_after(start: &str, text: &str, indent: usize, columns: usize) -> String {
    let blanks = " ".repeat(indent);
    let available = |prefix: &str| columns.saturating_sub(width(prefix)).max(20);
    let mut wrapped = String::new();
    for (number, line) in text.split('\n').enumerate() {
        let prefix = if number == 0 { start } else { &blanks };
        if width(line) <= available(prefix) {
            wrapped.push_str(&format!("{prefix}{line}\n"));
            continue;
        }
        let mut parts = wrap(line, available(prefix)).into_iter();
        wrapped.push_str(&format!("{prefix}{}\n", parts.next().unwrap_or_default()));
        for part in wrap(&parts.collect::<Vec<_>>().join(" "), available(&blanks)) {
            wrapped.push_str(&format!("{blanks}{part}\n"));
        }
    }
    wrapped
}

/// Joins the words of a text into lines of at most `columns`, which all begin with `indent`. Long
/// words, such as URLs, are never split.
pub fn fill(text: &str, columns: usize, indent: &str) -> String {
    let options = textwrap::Options::new(columns)
        .initial_indent(indent)
        .subsequent_indent(indent)
        .break_words(false)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit);
    textwrap::fill(&text.split_whitespace().collect::<Vec<_>>().join(" "), options)
}

/// Returns the current time.
pub fn now() -> Time {
    let since =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Time(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

fn escape(text: &str, style: Style) -> TerminalText {
    let mut escaped = TerminalText::new(style);
    escaped.push_str(text);
    escaped
}

/// Prints the result of a command to stdout, as text for people.
pub fn print(text: &str) -> Result<(), Failure> {
    print_text(&escape(text, stdout_style())).map(drop)
}

/// Prints text that is already escaped to stdout. Returns false if the reader has closed the pipe,
/// as `| head` does.
pub fn print_text(text: &TerminalText) -> Result<bool, Failure> {
    write_result(io::stdout().lock(), text.as_str().as_bytes())
}

/// Prints JSON, YAML or a file for programs to stdout. Returns false if the reader has closed the
/// pipe.
pub fn print_data(data: &str) -> Result<bool, Failure> {
    write_result(DataOutput::new(|character| matches!(character, '\n' | '\t')), data.as_bytes())
}

/// Returns stdout for the displays of events, which write JSON lines or escape their text
/// themselves.
pub fn event_output() -> impl Write + Send + 'static {
    DataOutput::new(|character| character.is_ascii())
}

/// Prints the complete output of a display of events.
pub fn print_events(output: &[u8]) -> Result<(), Failure> {
    write_result(event_output(), output).map(drop)
}

fn write_result(mut output: impl Write, bytes: &[u8]) -> Result<bool, Failure> {
    match output.write_all(bytes).and_then(|()| output.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => {
            Err(Failure::new(Exit::Environment, format!("cannot write to stdout: {error}")))
        }
    }
}

/// Writes data to stdout. On a terminal, control characters get the form `\uXXXX`, which has the
/// same meaning in JSON.
struct DataOutput {
    is_terminal: bool,
    /// Selects the control characters that are never escaped.
    keeps: fn(char) -> bool,
}

impl DataOutput {
    fn new(keeps: fn(char) -> bool) -> DataOutput {
        DataOutput { is_terminal: io::stdout().is_terminal(), keeps }
    }
}

impl Write for DataOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_terminal {
            return io::stdout().write_all(bytes).map(|()| bytes.len());
        }
        let mut text = String::with_capacity(bytes.len());
        for character in String::from_utf8_lossy(bytes).chars() {
            if is_terminal_control(character) && !(self.keeps)(character) {
                text.push_str(&format!("\\u{:04x}", u32::from(character)));
            } else {
                text.push(character);
            }
        }
        io::stdout().write_all(text.as_bytes()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

/// Writes text for people to stderr.
pub struct ErrorOutput;

impl Write for ErrorOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = escape(&String::from_utf8_lossy(bytes), stderr_style());
        io::stderr().write_all(text.as_str().as_bytes()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Replaces the last line of the terminal at stderr. An empty text erases the line.
pub fn show_progress(text: &str) {
    let line = truncate(text, stderr_columns().saturating_sub(1));
    // The command continues even if its progress cannot be printed.
    let _ = write!(io::stderr(), "\r\x1b[K{line}");
}

/// Prints a question to stderr, without a line break.
pub fn prompt(text: &str) {
    // There is no other way to report that printing failed.
    let _ = ErrorOutput.write_all(text.as_bytes());
}

/// Prints a note for the user to stderr, with the prefix `tenon:`.
pub fn note(text: &str) {
    remark(&format!("tenon: {text}"));
}

/// Like [`note`], but wraps the text at the width of the terminal.
pub fn wrapped_note(text: &str) {
    prompt(&wrap_after("tenon: ", text, 2, stderr_wrap_columns()));
}

/// Prints a line to stderr, without a prefix.
pub fn remark(text: &str) {
    prompt(&format!("{text}\n"));
}

/// Formats a value as indented JSON with a final line break.
pub fn to_json(value: &impl serde::Serialize) -> Result<String, Failure> {
    serde_json::to_string_pretty(value)
        .map(|text| text + "\n")
        .map_err(|error| Failure::new(Exit::Internal, format!("cannot write JSON: {error}")))
}
