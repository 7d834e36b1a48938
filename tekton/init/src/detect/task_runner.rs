//! Finds the build, test and lint commands that a project defines in a Makefile or a justfile.

use std::collections::{BTreeMap, BTreeSet};

use super::Recipe;
use crate::deployment::find_deployment_command;
use crate::project::Project;
use crate::toolchain::{GENERAL_IMAGE, Language, install_missing_programs};
use crate::{Note, codes, shell};

pub const MAKEFILES: [&str; 3] = ["GNUmakefile", "Makefile", "makefile"];
pub const JUSTFILES: [&str; 3] = ["justfile", "Justfile", ".justfile"];
/// Programs that are unavailable to steps: the images lack them, and Debian packages cannot provide
/// them.
const UNAVAILABLE_PROGRAMS: [&str; 7] =
    ["docker", "docker-compose", "podman", "golangci-lint", "staticcheck", "hadolint", "nix"];

/// The usual names of the target that runs the tests.
const TEST_TARGETS: [&str; 3] = ["test", "tests", "check"];

/// Detects a project whose only build file is a Makefile or a justfile with a test target.
pub(super) fn detect(project: &Project<'_>, notes: &mut Vec<Note>) -> Option<Recipe> {
    let runner = TaskRunner::find(project)?;
    let script = runner.commands(&TEST_TARGETS);
    let language = Language::ALL.into_iter().find(|used| shell::runs(&script, used.programs()));
    let image = language.map_or(GENERAL_IMAGE.to_owned(), |language| language.image(None));
    let (file, program) = (runner.file, runner.program);
    let mut recipe = Recipe { file, language, image, program, ..Recipe::default() };
    runner.apply(&mut recipe, notes);
    (!recipe.test.is_empty()).then_some(recipe)
}

/// A Makefile or a justfile.
pub struct TaskRunner {
    pub program: &'static str,
    file: &'static str,
    path: String,
    lines: Vec<String>,
    /// The index of the line that defines each target.
    targets: BTreeMap<String, usize>,
}

impl TaskRunner {
    pub fn find(project: &Project<'_>) -> Option<TaskRunner> {
        let runners = [("make", MAKEFILES), ("just", JUSTFILES)];
        let mut runners = runners.into_iter().filter_map(|(program, files)| {
            let file = project.first(&files)?;
            let lines: Vec<String> = project.text(file).lines().map(str::to_owned).collect();
            let mut targets = BTreeMap::new();
            for (index, line) in lines.iter().enumerate() {
                for name in defined_targets(program, line) {
                    targets.entry(name.to_owned()).or_insert(index);
                }
            }
            Some(TaskRunner { program, file, path: project.full_path(file), lines, targets })
        });
        let targets = ["build", "test", "tests", "check", "lint"];
        runners.find(|runner| targets.iter().any(|name| runner.find_target(name).is_some()))
    }

    pub(super) fn has_tests(&self) -> bool {
        TEST_TARGETS.iter().any(|name| self.targets.contains_key(*name))
    }

    /// Returns the line index and the prerequisites of a target.
    fn find_target(&self, name: &str) -> Option<(usize, &str)> {
        let index = *self.targets.get(name)?;
        Some((index, self.lines.get(index)?.split_once(':')?.1))
    }

    /// Returns the commands of these targets and of all their prerequisites.
    pub fn commands(&self, targets: &[&str]) -> String {
        let (mut pending, mut seen) = (targets.to_vec(), BTreeSet::new());
        let mut commands = String::new();
        while let Some(name) = pending.pop() {
            let is_new = self.targets.get(name).is_some_and(|index| seen.insert(*index));
            let Some((index, rest)) = is_new.then(|| self.find_target(name)).flatten() else {
                continue;
            };
            pending.extend(rest.split('#').next().unwrap_or_default().split_whitespace());
            let body = self.lines.iter().skip(index + 1);
            for line in body.take_while(|line| line.is_empty() || line.starts_with([' ', '\t'])) {
                commands.extend([line.trim_start_matches([' ', '\t', '@', '-']), "\n"]);
            }
        }
        commands
    }

    /// Replaces a language's default commands with the matching targets of this Makefile or
    /// justfile.
    pub(super) fn apply(&self, recipe: &mut Recipe, notes: &mut Vec<Note>) {
        let steps: [(&str, &[&str], &mut Vec<String>); 3] = [
            ("build", &["build"], &mut recipe.build),
            ("test", &TEST_TARGETS, &mut recipe.test),
            ("lint", &["lint"], &mut recipe.lint),
        ];
        for (step, targets, commands) in steps {
            // In Python and C projects, `build` usually creates a package or a directory.
            let is_other_build =
                step == "build" && matches!(recipe.language, None | Some(Language::Python));
            let target = targets.iter().find_map(|name| Some((name, self.find_target(name)?.0)));
            let Some((target, index)) = target else { continue };
            if is_other_build || recipe.declared.contains(&step) {
                continue;
            }
            let (script, command) =
                (self.commands(&[target]), format!("{} {target}", self.program));
            let missing = UNAVAILABLE_PROGRAMS.into_iter().find(|it| shell::runs(&script, &[it]));
            if let Some(reason) = missing.map(str::to_owned).or(find_deployment_command(&script)) {
                let message = format!("`{command}` is not used, because it runs `{reason}`");
                let file = self.path.clone();
                notes.push(Note { file, line: index + 1, code: codes::INIT_COMMAND, message });
                continue;
            }
            *commands = install_missing_programs(&script, &recipe.image);
            // The Node.js images are based on a Debian release that has no package for `just`.
            let is_from_npm = self.program == "just" && recipe.language == Some(Language::Node);
            commands.push(if is_from_npm { format!("npx --yes rust-{command}") } else { command });
            if recipe.language == Some(Language::Rust) {
                let components = [("cargo clippy", "clippy"), ("cargo fmt", "rustfmt")];
                for (usage, component) in components.into_iter().filter(|it| script.contains(it.0))
                {
                    commands.insert(0, super::compiled::add_rust_component(usage, component));
                }
            }
        }
    }
}

/// Returns the targets that a line of the file for `program` defines.
fn defined_targets<'a>(program: &str, line: &'a str) -> Vec<&'a str> {
    let Some((names, rest)) = line.split_once(':') else { return Vec::new() };
    let mut names = names.trim_start_matches('@').split_whitespace();
    if line.starts_with([' ', '\t', '#']) || rest.starts_with('=') {
        return Vec::new();
    }
    if program == "make" {
        return if line.contains('=') { Vec::new() } else { names.collect() };
    }
    // The other words are parameters, which must be optional.
    Vec::from_iter(names.next().filter(|_| names.all(|word| word.contains(['=', '*']))))
}
