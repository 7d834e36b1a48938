//! Defines the variables that a CI system sets for every job, such as `GITHUB_WORKSPACE`.

use crate::pipeline::Task;
use crate::shell;

/// Shell code for the commit of the project.
pub const COMMIT: &str = "${TRIGGER_COMMIT:-$(git rev-parse HEAD 2>/dev/null || echo unknown)}";
/// The branch that is assumed if no push or pull request has started the run.
pub const BRANCH: &str = "local";
/// The line length above which an `export` command is continued in a new command.
const LINE_LENGTH: usize = 90;

/// The predefined variables of one job.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Predefined {
    /// The prefixes of all variables that the CI system defines.
    pub prefixes: &'static [&'static str],
    /// Names with their values, which are shell code for use between double quotes.
    pub values: Vec<(&'static str, String)>,
    /// The variables that the CI system does not set for this job either. A name that ends with `_`
    /// is a prefix.
    pub unset: Vec<&'static str>,
    /// The definition and the call of a shell function that replaces the assumed values with those
    /// of the real event.
    pub event_reader: Option<(&'static str, &'static str)>,
}

impl Predefined {
    /// Returns whether the CI system may set this variable, to a value that is not known here.
    pub fn is_unknown(&self, name: &str) -> bool {
        let is_match =
            |unset: &&str| name == *unset || unset.ends_with('_') && name.starts_with(unset);
        self.prefixes.iter().any(|prefix| name.starts_with(prefix))
            && self.values.iter().all(|(known, _)| *known != name)
            && !self.unset.iter().any(is_match)
    }

    /// Returns the commands that export the variables, except for those that the task sets itself.
    pub fn export_commands(&self, task: &Task) -> Vec<String> {
        let mut commands: Vec<String> = Vec::new();
        for (name, value) in self.values.iter().filter(|(name, _)| !task.has_env(name)) {
            let assignment = format!("{name}={}", shell::to_word(value));
            match commands.last_mut().filter(|last| last.len() + assignment.len() < LINE_LENGTH) {
                Some(last) => last.extend([" ", &assignment]),
                None => commands.push(format!("export {assignment}")),
            }
        }
        commands
    }
}
