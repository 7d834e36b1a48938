//! The colours of the output, and the rules for using them.
//!
//! Only the sixteen colours that the theme of the terminal defines are used, so that the output is
//! readable on light and dark backgrounds.

use std::ffi::OsString;

use tenon_engine::event::Status;

/// Determines whether the output contains colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Style {
    color: bool,
}

/// A colour or font weight, as the parameter of an SGR escape sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Paint(&'static str);

impl Paint {
    /// The colour of successful results.
    pub const GOOD: Paint = Paint("32");
    /// The colour of errors.
    pub const BAD: Paint = Paint("31");
    /// The colour of warnings.
    pub const WARN: Paint = Paint("33");
    /// The style of less important text.
    pub const DIM: Paint = Paint("2");
    /// The style of important text.
    pub const BOLD: Paint = Paint("1");
}

/// The colour palette for task names, chosen to be distinct from the success and error colours.
const TASKS: [Paint; 9] = [
    Paint("36"),
    Paint("35"),
    Paint("34"),
    Paint("33"),
    Paint("96"),
    Paint("95"),
    Paint("94"),
    Paint("93"),
    Paint("92"),
];

impl Style {
    /// Creates a style with or without colours.
    pub fn new(color: bool) -> Style {
        Style { color }
    }

    /// Decides from environment variables whether to use colours.
    ///
    /// A non-empty `NO_COLOR` disables colours. `FORCE_COLOR` enables them unless it is empty or
    /// `0`. By default, colours are used on all terminals except those of type `dumb`.
    pub fn from_env(terminal: bool, var: impl Fn(&str) -> Option<OsString>) -> Style {
        let set = |name| var(name).filter(|value| !value.is_empty());
        let color = if set("NO_COLOR").is_some() {
            false
        } else if let Some(force) = set("FORCE_COLOR") {
            force != "0"
        } else {
            terminal && var("TERM").is_none_or(|term| term != "dumb")
        };
        Style { color }
    }

    /// Returns whether colours are enabled.
    pub fn has_color(self) -> bool {
        self.color
    }

    /// Returns a text in the given colour.
    pub fn paint(self, paint: Paint, text: &str) -> String {
        if self.color && !text.is_empty() {
            format!("\x1b[{}m{text}\x1b[0m", paint.0)
        } else {
            text.to_owned()
        }
    }
}

/// Returns the colour for a task. It only depends on the name of the task, and is therefore the
/// same in every run.
pub fn task_paint(name: &str) -> Paint {
    // The hash function FNV-1a, which also distributes short names evenly.
    let hash = name
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    TASKS[hash as usize % TASKS.len()]
}

/// Returns the symbol, the name and the colour for a status.
pub fn status_words(status: Status) -> (&'static str, &'static str, Paint) {
    match status {
        Status::Succeeded => ("✓", "succeeded", Paint::GOOD),
        Status::Failed => ("✗", "failed", Paint::BAD),
        Status::InfraFailed => ("✗", "infrafailed", Paint::BAD),
        Status::Skipped => ("○", "skipped", Paint::DIM),
        Status::NotRun => ("○", "not run", Paint::DIM),
        Status::Timeout => ("✗", "timeout", Paint::BAD),
        Status::Cancelled => ("⊘", "cancelled", Paint::WARN),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_enables_colors() {
        type Case = (bool, &'static [(&'static str, &'static str)], bool);
        let cases: [Case; 7] = [
            (true, &[], true),
            (false, &[], false),
            (true, &[("NO_COLOR", "1")], false),
            (true, &[("NO_COLOR", "")], true),
            (false, &[("FORCE_COLOR", "1")], true),
            (false, &[("FORCE_COLOR", "1"), ("NO_COLOR", "1")], false),
            (true, &[("TERM", "dumb")], false),
        ];
        for (terminal, vars, want) in cases {
            let var = |name: &str| {
                let found = vars.iter().find(|(key, _)| *key == name)?;
                Some(OsString::from(found.1))
            };
            assert_eq!(Style::from_env(terminal, var).has_color(), want, "{terminal} {vars:?}");
        }
    }
}
