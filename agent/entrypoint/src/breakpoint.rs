//! Files with which a step at a breakpoint and the user communicate. They have the same names as in
//! Tekton, and are in the directory of the step's post file.

use std::fmt;
use std::path::Path;

use tenon_confined::ConfinedDir;

/// The name of the file that exists while a step waits at a breakpoint. It contains the reason; see
/// [`BreakpointKind`].
pub const HELD: &str = "held";
/// Maximum size of the file [`HELD`] in bytes.
const MAX_HELD_BYTES: u64 = 64;

/// The reason why a step waits at a breakpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BreakpointKind {
    /// The step is paused before its command starts.
    Before,
    /// The step is paused after its command failed with this exit code.
    Failed(i32),
}

impl BreakpointKind {
    /// Reads why a step is paused at a breakpoint, given the step's directory. Returns `None` if
    /// the step is not paused.
    #[must_use]
    pub fn read(directory: &Path) -> Option<Self> {
        let bytes = ConfinedDir::open(directory).ok()?.read(HELD, MAX_HELD_BYTES).ok()?;
        match std::str::from_utf8(&bytes).ok()?.trim() {
            "before" => Some(Self::Before),
            code => code.parse().ok().map(Self::Failed),
        }
    }

    /// Returns the two debug commands that resume a step from this breakpoint. The first continues
    /// normally, and the second fails the step.
    #[must_use]
    pub fn releases(self) -> [Release; 2] {
        let [go_on, fail, go_on_before, fail_before] = RELEASES;
        if self == Self::Before { [go_on_before, fail_before] } else { [go_on, fail] }
    }

    /// Returns the file name suffix of the marker file that resumes the step. The suffix is
    /// appended to the name of the step's post file, which signals that the step has finished.
    #[must_use]
    pub fn suffix(self) -> &'static str {
        match self {
            Self::Before => ".beforestepexit",
            Self::Failed(_) => ".breakpointexit",
        }
    }
}

impl fmt::Display for BreakpointKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Before => f.write_str("before"),
            Self::Failed(code) => write!(f, "{code}"),
        }
    }
}

/// A Tekton debug command that resumes a step paused at a breakpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// The name of the command, as the user enters it.
    pub command: &'static str,
    /// `true` if the command applies to breakpoints before a step, `false` if it applies to
    /// breakpoints after a failure.
    pub before: bool,
    /// Whether this command marks the paused step as failed.
    pub fails: bool,
}

/// All Tekton debug commands that resume a step from a breakpoint.
pub const RELEASES: [Release; 4] = [
    Release { command: "debug-continue", before: false, fails: false },
    Release { command: "debug-fail-continue", before: false, fails: true },
    Release { command: "debug-beforestep-continue", before: true, fails: false },
    Release { command: "debug-beforestep-fail-continue", before: true, fails: true },
];

impl Release {
    /// Returns the path and content of the marker file that this command writes to resume the step.
    /// `post_file` is the path of the file that signals that the step has finished.
    #[must_use]
    pub fn file(self, post_file: &str) -> (String, &'static str) {
        let suffix =
            if self.before { BreakpointKind::Before } else { BreakpointKind::Failed(1) }.suffix();
        let more = if self.before && self.fails { ".err" } else { "" };
        (format!("{post_file}{suffix}{more}"), if self.fails { "1" } else { "0" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_have_the_same_names_as_in_tekton() {
        let files = RELEASES.map(|release| release.file("/tekton/run/0/out"));
        assert_eq!(
            files.each_ref().map(|(file, content)| (&file["/tekton/run/0/".len()..], *content)),
            [
                ("out.breakpointexit", "0"),
                ("out.breakpointexit", "1"),
                ("out.beforestepexit", "0"),
                ("out.beforestepexit.err", "1"),
            ]
        );
    }
}
