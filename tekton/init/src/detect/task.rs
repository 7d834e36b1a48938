//! Converts a recipe to a task.

use super::{C_EXTENSIONS, Recipe, find_test_file, find_unused_tests, lines, working_directory};
use crate::codes::INIT_NO_TESTS;
use crate::pipeline::{EnvValue, SOURCE, Step, Task};
use crate::project::Project;
use crate::tool_caches;
use crate::toolchain::{Language, install_missing_programs};

/// The last command of a task without tests, so that every run shows that it has tested nothing.
const NO_TESTS_COMMAND: &str = "echo 'No tests have run.'";
/// A shell condition that prints the files whose names suggest tests.
const HAS_TEST_FILES: &str = "find . -maxdepth 5 -type f | grep -vE '/([.]|node_modules/|vendor/|build/|dist/)' | grep -iE '[^a-z]tests?[^a-z]|[.]spec[.]'";
const UNUSED_TESTS_MESSAGE: &str =
    "These files seem to be tests. Add the command that runs them to this step.";

pub(super) fn create_task(
    project: &Project<'_>,
    name: String,
    directory: &str,
    recipe: Recipe,
) -> Task {
    let test = if recipe.test.is_empty() { search_tests(project, &recipe) } else { recipe.test };
    let working_dir = working_directory(directory);
    let mut task = Task {
        name,
        image: recipe.image,
        working_dir,
        has_clean_copy: true,
        is_job: true,
        ..Task::default()
    };
    let script = [&recipe.install[..], &recipe.build, &test, &recipe.lint].concat().join("\n");
    let mut tools = tool_caches::find_tools(recipe.language.as_slice(), &script);
    if tools.contains(&"npm") && !tools.contains(&"cypress") {
        tools.extend(project.text("package.json").contains("\"cypress\"").then_some("cypress"));
    }
    tool_caches::keep_directories(&mut task, &tools);
    let mut install = Vec::new();
    if !tools.is_empty() {
        install.extend(["keep_variables".to_owned(), format!("use_cache {}", tools.join(" "))]);
    }
    let builds_crate = recipe.file == "Cargo.toml";
    if builds_crate {
        tool_caches::keep_compiled_crates(&mut task);
        install.push("use_compiled_crates target".to_owned());
    }
    install.extend(recipe.install);
    install.extend(install_missing_programs(&script, &task.image));
    for (name, value) in recipe.env {
        task.set_default_env(name, EnvValue::Text(value));
    }
    let steps = [
        ("install", install),
        ("build", recipe.build),
        ("test", test),
        ("lint", [recipe.lint, recipe.later_lint].concat()),
    ];
    let steps = steps.iter().filter(|(_, commands)| !commands.is_empty());
    task.steps.extend(recipe.first_step);
    task.steps.extend(steps.map(|(name, commands)| Step::new(name, commands)));
    task.steps.extend(builds_crate.then(|| Step::new("trim-cache", &["remove_own_crates"])));
    task
}

/// Returns the commands that look for tests in each run, for a project that has none yet.
fn search_tests(project: &Project<'_>, recipe: &Recipe) -> Vec<String> {
    let mut branches = recipe.later_tests.clone();
    let failure = format!("echo '{UNUSED_TESTS_MESSAGE} [{INIT_NO_TESTS}]'; exit 1");
    // pytest searches all files. Those that already look like tests are reported by `tenon init`.
    if recipe.language != Some(Language::Python) && find_unused_tests(project).is_none() {
        branches.push((HAS_TEST_FILES.to_owned(), failure));
    } else if recipe.program == "cc" && find_test_file(project, &C_EXTENSIONS).is_none() {
        let condition = format!("{HAS_TEST_FILES} | grep -E '[.]c(c|pp|xx)?$'");
        branches.push((condition, failure));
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
