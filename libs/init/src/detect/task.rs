//! Converts a recipe to a task.

use super::{C_EXTENSIONS, Recipe, find_test_file, find_unused_tests, lines, working_directory};
use crate::pipeline::{CACHE, EnvValue, INCREMENTAL_PARAM, SOURCE, Step, Task};
use crate::project::Project;
use crate::tool_caches;
use crate::toolchain::{Language, install_missing_programs};

/// The last command of a task without tests, so that every run shows that it has tested nothing.
const NO_TESTS_COMMAND: &str = "echo 'No tests have run.'";
/// A shell condition that prints the files whose names suggest tests.
const HAS_TEST_FILES: &str = "find . -maxdepth 5 -type f | grep -vE '/([.]|node_modules/|vendor/|build/|dist/)' | grep -iE '[^a-z]tests?[^a-z]|[.]spec[.]'";
const UNUSED_TESTS_COMMAND: &str = "echo 'These files seem to be tests. Add the command that runs them to this step. [init/no-tests]'; exit 1";
const REMOVE_OWN_CRATES: &str = "/workspace/remove-own-crates";

pub(super) fn create_task(
    project: &Project<'_>,
    name: String,
    directory: &str,
    recipe: Recipe,
) -> Task {
    let test = if recipe.test.is_empty() { search_tests(project, &recipe) } else { recipe.test };
    let working_dir = working_directory(directory);
    let mut task =
        Task { name, image: recipe.image, working_dir, has_clean_copy: true, ..Task::default() };
    let script = [&recipe.install[..], &recipe.build, &test, &recipe.lint].concat().join("\n");
    let mut tools = tool_caches::find_tools(recipe.language.as_slice(), &script);
    if tools.contains(&"npm") && !tools.contains(&"cypress") {
        tools.extend(project.text("package.json").contains("\"cypress\"").then_some("cypress"));
    }
    tool_caches::keep_directories(&mut task, &tools);
    let mut before = Vec::new();
    for tool in tools {
        before.extend(tool_caches::inline_function(&mut task, &format!("_use_{tool}")));
    }
    let builds_crate = recipe.file == "Cargo.toml";
    if builds_crate {
        before.extend(use_compiled_crates(&mut task));
    }
    for (name, value) in recipe.env {
        task.set_default_env(name, EnvValue::Text(value));
    }
    let mut steps = vec![
        ("install", recipe.install),
        ("build", recipe.build),
        ("test", test),
        ("lint", recipe.lint),
    ];
    steps.retain(|(_, commands)| !commands.is_empty());
    // Debian packages are lost at the end of a step, so steps that share one are merged.
    let needs_packages = |(_, commands): &&(&str, Vec<String>)| {
        !install_missing_programs(&commands.join("\n"), &task.image).is_empty()
    };
    if steps.iter().filter(needs_packages).count() > 1 {
        let later = steps.split_off(usize::from(steps[0].0 == "install"));
        steps.push(("test", later.into_iter().flat_map(|(_, commands)| commands).collect()));
    }
    if let Some((_, commands)) = steps.last_mut() {
        commands.extend(recipe.later_lint);
        commands.extend(builds_crate.then(|| format!("sh -e {REMOVE_OWN_CRATES}")));
    }
    task.steps.extend(recipe.first_step);
    for (name, commands) in steps {
        let mut lines = std::mem::take(&mut before);
        lines.extend_from_slice(&recipe.activate);
        lines.extend(install_missing_programs(&commands.join("\n"), &task.image));
        lines.extend(commands);
        task.steps.push(Step::new(name, &lines));
    }
    task
}

/// Returns the commands that give Cargo the compiled dependencies of earlier runs, and that enforce
/// the lock file even if a Makefile runs Cargo.
fn use_compiled_crates(task: &mut Task) -> Vec<String> {
    tool_caches::keep_compiled_crates(task);
    task.set_default_env("CARGO_BUILD_INCREMENTAL", EnvValue::Param(INCREMENTAL_PARAM.to_owned()));
    let mut commands = vec![
        "# This script deletes all cached output except that of downloaded crates.".to_owned(),
        format!("cat > {REMOVE_OWN_CRATES} <<'END'"),
    ];
    commands.extend(tool_caches::inline_function(task, "remove_own_crates"));
    commands.extend([
        "END".to_owned(),
        format!("sh -e {REMOVE_OWN_CRATES}"),
        format!("[ -e target ] || [ ! -d {CACHE}/target ] || ln -s {CACHE}/target target"),
        "[ ! -e Cargo.lock ] || cargo tree --locked --depth 0".to_owned(),
    ]);
    [tool_caches::inline_function(task, "_check_cargo_settings"), commands].concat()
}

/// Returns the commands that look for tests in each run, for a project that has none yet.
fn search_tests(project: &Project<'_>, recipe: &Recipe) -> Vec<String> {
    let mut branches = recipe.later_tests.clone();
    // pytest searches all files. Those that already look like tests are reported by `tenon init`.
    if recipe.language != Some(Language::Python) && find_unused_tests(project).is_none() {
        branches.push((HAS_TEST_FILES.to_owned(), UNUSED_TESTS_COMMAND.to_owned()));
    } else if recipe.program == "cc" && find_test_file(project, &C_EXTENSIONS).is_none() {
        let condition = format!("{HAS_TEST_FILES} | grep -E '[.]c(c|pp|xx)?$'");
        branches.push((condition, UNUSED_TESTS_COMMAND.to_owned()));
    }
    let mut commands = recipe.check.clone();
    for (index, (condition, command)) in branches.iter().enumerate() {
        let keyword = if index == 0 { "if" } else { "elif" };
        commands.push(format!("{keyword} {condition}; then\n  {command}"));
    }
    let otherwise = format!("else {NO_TESTS_COMMAND}; fi");
    commands.push(if branches.is_empty() { NO_TESTS_COMMAND.to_owned() } else { otherwise });
    commands
}

/// Returns the task for a project without known build files.
pub(super) fn example_task(project: &Project<'_>) -> Task {
    let check = lines(&["echo 'The steps see these files of the project:'", "ls"]);
    let commands = search_tests(project, &Recipe { check, ..Recipe::default() });
    Task {
        name: "hello".to_owned(),
        image: "busybox:1.37".to_owned(),
        working_dir: SOURCE.to_owned(),
        has_clean_copy: true,
        steps: vec![Step::new("test", &commands)],
        ..Task::default()
    }
}
