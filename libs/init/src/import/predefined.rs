//! Defines the variables that a CI system sets for every job, such as `GITHUB_WORKSPACE`, and finds
//! the uses of those that have no value outside of that system.

use std::collections::BTreeSet;

use super::Location;
use super::yaml::Node;
use crate::pipeline::Task;
use crate::project::Project;
use crate::{Note, codes, shell};

/// Shell code for the commit of the project.
pub const COMMIT: &str = "$(git rev-parse HEAD 2>/dev/null || echo unknown)";
/// The branch for which conditions are evaluated.
pub const BRANCH: &str = "local";
/// Maximum number of the project's shell scripts that are searched for each job.
const MAX_SEARCHED_SCRIPTS: usize = 20;
/// The line length above which an `export` command is continued in a new command.
const LINE_LENGTH: usize = 90;

/// The predefined variables of one job.
#[derive(Default)]
pub struct Predefined {
    /// The prefixes of all variables that the CI system defines.
    pub prefixes: &'static [&'static str],
    /// Names with their values, which are shell code for use between double quotes.
    pub values: Vec<(&'static str, String)>,
    /// The variables that the CI system does not set for this job either. A name that ends with `_`
    /// is a prefix.
    pub unset: Vec<&'static str>,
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

    /// Returns a gap for each unknown variable in the script of a job, or in a shell script of the
    /// project that the job names. Such a script is also a gap if it prints outputs to its log.
    pub fn find_gaps(
        &self,
        script: &str,
        task: &Task,
        job: &Node,
        project: &Project<'_>,
    ) -> Vec<Note> {
        let (mut gaps, mut command_gaps) = (Vec::new(), Vec::new());
        let mut search = |text: &str, locate: &dyn Fn(&str) -> Location| {
            // Comments and the titles of steps read no variables.
            let is_code = |line: &&str| {
                !line.trim_start().starts_with('#') && !line.starts_with("echo '--- ")
            };
            let names: BTreeSet<&str> =
                text.lines().filter(is_code).flat_map(shell::variables).collect();
            for name in names.into_iter().filter(|name| self.is_unknown(name)) {
                if project.budget.charge_operations(text.len() + script.len()).is_err() {
                    return;
                }
                let assignment = format!("{name}=");
                // An assignment such as `A=$A` only passes the unknown value on.
                let assigns = |text: &str| {
                    text.split(&assignment).skip(1).any(|rest| {
                        let value = rest.split(char::is_whitespace).next().unwrap_or_default();
                        shell::variables(value).all(|other| other != name)
                    })
                };
                if !assigns(text) && !assigns(script) && !task.has_env(name) {
                    let message = format!("the job reads ${name}, which is not set");
                    gaps.push(locate(name).note(codes::INIT_VARIABLE, message));
                }
            }
        };
        search(script, &|name| job.find_text(name).unwrap_or(job).location.clone());
        let words: BTreeSet<String> = shell::commands(script).into_iter().flatten().collect();
        let files = words.iter().filter(|word| word.ends_with(".sh"));
        for file in files.take(MAX_SEARCHED_SCRIPTS).map(|file| file.trim_start_matches("./")) {
            let text = project.text(file);
            if project.budget.charge_operations(text.len()).is_err() {
                break;
            }
            let locate = |part: &str| {
                let index = text.lines().position(|line| line.contains(part)).unwrap_or(0);
                Location { file: file.into(), line: index + 1 }
            };
            search(&text, &locate);
            if self.prefixes.contains(&"GITHUB_") && text.contains("::set-output") {
                let message = "the command `::set-output` is not translated";
                command_gaps.push(locate("::set-output").note(codes::INIT_COMMAND, message));
            }
        }
        gaps.extend(command_gaps);
        gaps
    }
}
