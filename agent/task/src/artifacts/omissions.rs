//! Describes the files that an artifact lacks although its paths name them.

use std::path::Path;

/// The number of paths that a warning lists by name.
const MAX_LISTED_PATHS: usize = 3;

/// A number of paths, with the first of them as examples.
#[derive(Default)]
pub struct PathSample {
    count: usize,
    first: Vec<String>,
}

impl PathSample {
    pub fn add(&mut self, path: &Path) {
        self.count += 1;
        if self.first.len() < MAX_LISTED_PATHS {
            self.first.push(path.to_string_lossy().replace(char::is_control, "?"));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns a warning with the singular or plural of a noun and a verb, unless there is no path.
    fn describe(&self, noun: &str, verbs: [&str; 2], advice: &str) -> Option<String> {
        let ([one, many], names) = (verbs, self.first.join(", "));
        match self.count {
            0 => None,
            1 => Some(format!("the {noun} {names} {one}; {advice}")),
            count => Some(format!("{count} {noun}s {many}, such as {names}; {advice}")),
        }
    }
}

/// The parts of an artifact that are not saved.
#[derive(Default)]
pub struct Omissions {
    /// The symbolic links that lead to no part of the artifact.
    pub links: PathSample,
    /// The files and directories whose names start with a dot.
    pub hidden: PathSample,
    /// The declared paths that select no file, while others do.
    pub unmatched: PathSample,
}

impl Omissions {
    pub fn describe_links(&self) -> Option<String> {
        self.links.describe(
            "symbolic link",
            ["leads to no file of the artifact", "lead to no file of the artifact"],
            "add the targets to its paths, exclude such links with `!`, or copy the files with \
             `cp -L`",
        )
    }

    pub fn warnings(&self) -> Vec<String> {
        let left_out = ["is left out", "are left out"];
        let unmatched = ["matches no file", "match no file"];
        let hidden_advice = "set `include-hidden-files: true`, or exclude such paths with `!`";
        let warnings = [
            self.unmatched.describe("path", unmatched, "the artifact has only the other paths"),
            self.hidden.describe("hidden path", left_out, hidden_advice),
            self.describe_links(),
        ];
        warnings.into_iter().flatten().collect()
    }
}
