//! Detects the languages of a project from its build files, and creates a task for each of them.
//!
//! A task has the steps `install`, `build`, `test` and `lint`, as far as the project needs them.
//! Steps are separate containers: only the project directory and `/workspace` keep their files from
//! one step to the next.

mod compiled;
pub mod dockerfile;
mod node;
mod php;
mod python;
mod ruby;
pub mod task_runner;

use std::collections::BTreeSet;

use crate::pipeline::{EnvValue, Pipeline, SOURCE, Step, Task, reserve_name, to_name};
use crate::project::{Project, is_generated_directory};
use crate::toolchain::{Language, install_missing_programs};
use crate::{Note, TaskOrigin, codes, versions};
use task_runner::TaskRunner;

/// The image and the commands that build and test the code of one language.
#[derive(Default)]
struct Recipe {
    /// The project file that identified the language.
    file: &'static str,
    language: Option<Language>,
    image: String,
    /// The program that must be installed if the task runs without containers.
    program: &'static str,
    env: Vec<(&'static str, String)>,
    /// The directories that are kept between runs, in addition to the language's package caches.
    cache_paths: Vec<String>,
    /// A step that fetches a tool from another image.
    first_step: Option<Step>,
    /// Setup commands that are prepended to the `build`, `test` and `lint` steps.
    activate: Vec<String>,
    install: Vec<String>,
    build: Vec<String>,
    test: Vec<String>,
    /// Commands that only check the syntax. They run if the project has no tests.
    check: Vec<String>,
    lint: Vec<String>,
    /// The commands that check the formatting. They get their own task, which is skipped while the
    /// files in `format_inputs` are unchanged.
    format: Vec<String>,
    format_inputs: Vec<&'static str>,
    /// The steps whose commands the project defines explicitly, for example in `package.json`.
    /// Makefile targets do not override them.
    declared: Vec<&'static str>,
}

impl Recipe {
    fn new(file: &'static str, language: Language, version: Option<&str>) -> Recipe {
        let (image, program) = (language.image(version), language.programs()[0]);
        Recipe { file, language: Some(language), image, program, ..Recipe::default() }
    }
}

/// The last command of a task without tests, so that every run shows that it has tested nothing.
const NO_TESTS_COMMAND: &str = "echo 'No tests have run. Add them to .tekton/pipeline.yaml.'";

/// The number of tasks after which no further subdirectories are searched.
const MAX_TASKS: usize = 200;

type Detector = fn(&Project<'_>, &mut Vec<Note>) -> Option<Recipe>;

/// The supported project types, as `(task name, display name, detection function)`.
const DETECTORS: [(&str, &str, Detector); 8] = [
    ("rust", "Rust", compiled::detect_rust),
    ("python", "Python", python::detect),
    ("node", "Node.js", node::detect),
    ("go", "Go", compiled::detect_go),
    ("java", "Java", compiled::detect_java),
    ("php", "PHP", php::detect),
    ("ruby", "Ruby", ruby::detect),
    ("c", "C or C++", compiled::detect_c),
];

/// Generates a pipeline from a project's build files. Subdirectories are only searched if the root
/// has no language-specific build file.
pub fn detect(project: &Project<'_>, notes: &mut Vec<Note>) -> Pipeline {
    let mut pipeline = Pipeline::default();
    add_tasks(project, "", &mut pipeline, notes);
    let mut searched = vec![""];
    if pipeline.tasks.is_empty() {
        let directories: BTreeSet<&str> =
            project.paths().filter_map(|path| Some(path.split_once('/')?.0)).collect();
        for name in directories.into_iter().filter(|name| !is_generated_directory(name)) {
            if pipeline.tasks.len() >= MAX_TASKS {
                let message = format!(
                    "this directory and the following ones are omitted, because the limit is {MAX_TASKS} tasks"
                );
                let (file, code) = (name.to_owned(), codes::INIT_INVALID_FILE);
                pipeline.gaps.push(Note { file, line: 1, code, message });
                break;
            }
            add_tasks(&project.subdirectory(name), name, &mut pipeline, notes);
            searched.push(name);
        }
    }
    if pipeline.tasks.is_empty()
        && let Some(recipe) = task_runner::detect(project, notes)
    {
        let (name, what) = (recipe.program, format!("a project for {}", recipe.program));
        add_task(project, "", (name, &what), recipe, &mut pipeline, notes);
    }
    if pipeline.tasks.is_empty() {
        let message = "no tests were found, so the pipeline succeeds without running any".into();
        let file = ".tekton/pipeline.yaml".to_owned();
        notes.push(Note { file, line: 1, code: codes::INIT_NO_TESTS, message });
    }
    if !pipeline.tasks.iter().flat_map(|task| &task.steps).any(|step| step.name == "test") {
        pipeline.gaps.extend(find_unused_tests(project));
    }
    dockerfile::add_tasks(project, &searched, &mut pipeline, notes);
    if pipeline.tasks.is_empty() {
        pipeline.tasks.push(example_task());
    }
    pipeline
}

/// Returns a gap for the first file whose path suggests that the project has tests after all.
fn find_unused_tests(project: &Project<'_>) -> Option<Note> {
    let is_test = |path: &&str| {
        let mut words = path.split(|c: char| !c.is_ascii_alphabetic());
        !path.starts_with('.') && words.any(|word| word.to_ascii_lowercase().starts_with("test"))
    };
    let file = project.paths().find(is_test)?.to_owned();
    let message = "the project seems to have tests, but no command that runs them was found".into();
    Some(Note { file, line: 1, code: codes::INIT_NO_TESTS, message })
}

fn add_tasks(
    project: &Project<'_>,
    directory: &str,
    pipeline: &mut Pipeline,
    notes: &mut Vec<Note>,
) {
    let mut recipes: Vec<_> = DETECTORS
        .iter()
        .filter_map(|(name, what, detect)| Some((*name, *what, detect(project, notes)?)))
        .collect();
    let languages = recipes.iter().filter(|(.., recipe)| recipe.language.is_some()).count();
    // Next to another language, a Makefile and C files usually belong to a native extension.
    if languages > 0 {
        recipes.retain(|(name, _, recipe)| *name != "c" || recipe.file == "CMakeLists.txt");
    }
    for (name, what, mut recipe) in recipes {
        // With several languages, `make test` needs tools that no single image has.
        if languages == 1 && recipe.language.is_some() || languages == 0 && name == "c" {
            TaskRunner::find(project).inspect(|runner| runner.apply(&mut recipe, notes));
        }
        add_task(project, directory, (name, what), recipe, pipeline, notes);
    }
}

/// Adds the task for a recipe. `what` describes the kind of project to users.
fn add_task(
    project: &Project<'_>,
    directory: &str,
    (name, what): (&str, &str),
    mut recipe: Recipe,
    pipeline: &mut Pipeline,
    notes: &mut Vec<Note>,
) {
    let mut used = pipeline.tasks.iter().map(|task| task.name.clone()).collect();
    let name = reserve_name(&to_name(&format!("{name} {directory}"), name), &mut used);
    let file = project.full_path(recipe.file);
    if recipe.test.is_empty() {
        let message = format!("no tests were found, so task {name} succeeds without running any");
        notes.push(Note { file: file.clone(), line: 1, code: codes::INIT_NO_TESTS, message });
    }
    let format_task = (!recipe.format.is_empty()).then(|| Task {
        name: reserve_name(&format!("{name}-format"), &mut used),
        comments: vec!["Only runs again after one of its inputs has changed.".to_owned()],
        inputs: std::mem::take(&mut recipe.format_inputs),
        is_source_read_only: true,
        image: recipe.image.clone(),
        working_dir: working_directory(directory),
        steps: vec![Step::new("check", &recipe.format)],
        ..Task::default()
    });
    pipeline.programs.push(recipe.program);
    for task in [create_task(project, name, directory, recipe)].into_iter().chain(format_task) {
        let (what, file) = (what.to_owned(), file.clone());
        pipeline.found.push(TaskOrigin { what, file, task: task.name.clone(), enabled: true });
        pipeline.tasks.push(task);
    }
}

/// Returns the path at which steps see a directory of the project.
fn working_directory(directory: &str) -> String {
    format!("{SOURCE}/{directory}").trim_end_matches('/').to_owned()
}

fn create_task(project: &Project<'_>, name: String, directory: &str, recipe: Recipe) -> Task {
    let working_dir = working_directory(directory);
    let mut task = Task { name, image: recipe.image, working_dir, ..Task::default() };
    if let Some(language) = recipe.language {
        let commands = [&recipe.install[..], &recipe.build, &recipe.test, &recipe.lint].concat();
        let dependencies = project.text("package.json");
        let cypress = if dependencies.contains("\"cypress\"") { " cypress" } else { "" };
        language.configure_cache(&mut task, &(commands.join("\n") + cypress));
    }
    recipe.cache_paths.into_iter().for_each(|path| task.add_cache_path(path));
    for (name, value) in recipe.env {
        task.set_default_env(name, EnvValue::Text(value));
    }
    task.steps.extend(recipe.first_step);
    let lacks_tests = recipe.test.is_empty();
    let tests = if lacks_tests { ("check", recipe.check) } else { ("test", recipe.test) };
    let steps =
        [("install", recipe.install), ("build", recipe.build), tests, ("lint", recipe.lint)];
    for (name, commands) in steps.into_iter().filter(|(_, commands)| !commands.is_empty()) {
        let mut lines = if name == "install" { Vec::new() } else { recipe.activate.clone() };
        lines.extend(install_missing_programs(&commands.join("\n"), &task.image));
        lines.extend(commands);
        task.steps.push(Step::new(name, &lines));
    }
    task.steps.extend(lacks_tests.then(|| Step::new("no-tests", &[NO_TESTS_COMMAND])));
    task
}

/// Returns the task for a project without known build files.
fn example_task() -> Task {
    Task {
        name: "hello".to_owned(),
        image: "busybox:1.37".to_owned(),
        working_dir: SOURCE.to_owned(),
        steps: vec![Step::new(
            "test",
            &["echo 'The steps see these files of the project:'", "ls", NO_TESTS_COMMAND],
        )],
        ..Task::default()
    }
}

/// Returns the lines of a script file, without its first two lines, which Tekton adds by default.
fn script_lines(script: &str) -> Vec<String> {
    script.lines().skip(2).map(str::to_owned).collect()
}

fn lines(lines: &[&str]) -> Vec<String> {
    lines.iter().map(|line| (*line).to_owned()).collect()
}

/// Returns the first group of the first match of a regular expression.
fn capture(pattern: &str, text: &str) -> Option<String> {
    let captures = regex_lite::Regex::new(pattern).ok()?.captures(text)?;
    Some(captures.get(1)?.as_str().to_owned())
}

/// Creates a note about the first line of a file that contains `part`.
fn note_at(
    project: &Project<'_>,
    file: &str,
    part: &str,
    code: &'static str,
    message: String,
) -> Note {
    let line = project.text(file).lines().position(|line| line.contains(part)).unwrap_or(0) + 1;
    Note { file: project.full_path(file), line, code, message }
}

/// Selects the language version: the project's pinned version, or else a release that satisfies the
/// constraint in `file`. Returns `None` to use the default version.
fn select_version(
    project: &Project<'_>,
    language: Language,
    (file, constraint): (&str, Option<&str>),
    notes: &mut Vec<Note>,
) -> Option<String> {
    language.pinned_version(project).or_else(|| {
        let constraint = constraint.filter(|it| !it.trim().is_empty())?;
        let selected = versions::select(constraint, language.releases());
        if selected.is_none() {
            let image = language.image(None);
            let message = format!("no known image satisfies `{constraint}`; the task uses {image}");
            notes.push(note_at(project, file, constraint, codes::INIT_VERSION, message));
        }
        selected.map(str::to_owned)
    })
}

/// Parses a JSON file. If the file is invalid, adds a note and returns null.
fn read_json(project: &Project<'_>, file: &str, notes: &mut Vec<Note>) -> serde_json::Value {
    serde_json::from_str(&project.text(file)).unwrap_or_else(|error| {
        let message = format!("the file is not valid JSON, so its settings are ignored: {error}");
        let (file, line) = (project.full_path(file), error.line().max(1));
        notes.push(Note { file, line, code: codes::INIT_INVALID_FILE, message });
        serde_json::Value::Null
    })
}
