//! Finds the paths that the commands of a step remove with `rm`. This module does no I/O.
//!
//! Removing a file that is not in the view leaves no trace, so the view must contain these paths.
//! A path that is found by mistake can only cause a cache miss.

use std::path::Path;

use tenon_proto::agent::v1::TaskInvocation;
use tenon_tekton::pod::Pod;
use tenon_tekton::v1::Step;

use crate::pod::PodPlan;
use crate::pod::paths::clean;

/// The maximum number of patterns for one step.
const MAX_PATTERNS: usize = 64;

/// Returns patterns for the files that the steps must see although they may not be inputs: those
/// that they remove, and those that have kept a cached directory from being mounted.
pub fn find_replaced_paths(task: &TaskInvocation, pod: &Pod, plan: &PodPlan) -> Vec<String> {
    let mut patterns = Vec::new();
    for (step, planned) in pod.steps.iter().zip(&plan.steps) {
        let directory = planned.working_dir.as_deref().unwrap_or("/workspace");
        patterns.extend(find_removed_paths(step, directory));
        let cached = task.directory_caches.iter().map(|cache| &cache.path);
        patterns.extend(cached.map(|path| match &planned.working_dir {
            Some(directory) => join(directory, path),
            None => path.clone(),
        }));
    }
    patterns.sort_unstable();
    patterns.dedup();
    patterns
}

/// Returns patterns for the arguments of `rm` that contain no variables. `directory` is the step's
/// working directory.
fn find_removed_paths(step: &Step, directory: &str) -> Vec<String> {
    let arguments: Vec<&str> = step.command.iter().chain(&step.args).map(String::as_str).collect();
    let text = format!("{}\n{}", step.script, arguments.join(" ")).replace("\\\n", " ");
    // A `cd` can be in a subshell or a branch, so the working directory remains a possibility.
    let (mut current, mut patterns) = (directory.to_owned(), Vec::new());
    for command in text.split(['\n', ';', '&', '|', '(', ')']) {
        let words = command.split_whitespace().take_while(|word| !word.starts_with('#'));
        let mut words = words.map(|word| word.replace(['"', '\''], ""));
        let Some(program) = words.find(|word| matches!(word.as_str(), "cd" | "rm" | "/bin/rm"))
        else {
            continue;
        };
        let is_literal = |word: &String| {
            !word.is_empty() && !word.starts_with(['-', '~']) && !word.contains(['$', '`', '>'])
        };
        for word in words.filter(is_literal) {
            if program == "cd" {
                current = join(&current, &word);
                break;
            }
            for pattern in [join(&current, &word), join(directory, &word)] {
                if patterns.len() == MAX_PATTERNS {
                    return patterns;
                }
                if !patterns.contains(&pattern) {
                    patterns.push(pattern);
                }
            }
        }
    }
    patterns
}

/// Returns the absolute path for a path in a container.
fn join(directory: &str, path: &str) -> String {
    clean(&Path::new(directory).join(path).to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_literal_arguments_of_rm_are_found() {
        for (script, expected) in [
            ("rm -rf dist; mkdir out", "/w/dist"),
            ("if true; then rm -f \"a\" \\\n *.o 2>/dev/null; fi # rm b", "/w/a /w/*.o"),
            ("(cd api && rm -r ../out /tmp/x)", "/w/out /out /tmp/x"),
            ("rm -rf \"$DIR\"/* ~/.npm; confirm x", ""),
        ] {
            let step = Step { script: script.to_owned(), ..Step::default() };
            assert_eq!(find_removed_paths(&step, "/w").join(" "), expected, "{script}");
        }
    }
}
