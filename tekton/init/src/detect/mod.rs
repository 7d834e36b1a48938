//! Detects the languages of a project from its build files, and creates a task for each of them.
//!
//! A task has the steps `install`, `build`, `test` and `lint`, as far as the project needs them.
//! The step `test` always exists, so that it finds tests that are added later. The steps run in
//! the job shell, and share a container and a clean copy of the project.

mod compiled;
mod directories;
pub mod dockerfile;
mod new_projects;
mod node;
mod php;
mod python;
mod ruby;
pub mod services;
mod task;
pub mod task_runner;

use crate::pipeline::{Pipeline, SOURCE, Step, reserve_name, to_name};
use crate::project::Project;
use crate::toolchain::Language;
use crate::{Note, TaskOrigin, codes, versions};
use directories::FoundProjects;
use task::{create_task, example_task};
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
    /// True if the commands do not test the projects of the same language in subdirectories.
    omits_subprojects: bool,
    /// The patterns of the subprojects that the commands test. `!` excludes directories, and the last
    /// match decides. Empty if they test all.
    members: Vec<String>,
    /// True if the project cannot be a member of a workspace above it.
    is_standalone: bool,
    /// A step that fetches a tool from another image.
    first_step: Option<Step>,
    /// The commands that install dependencies. Later steps get the variables that they export.
    install: Vec<String>,
    build: Vec<String>,
    test: Vec<String>,
    /// The commands that run instead of `test` if the project has no tests yet.
    check: Vec<String>,
    /// Pairs of a shell condition and a command, for tests that are added after `tenon init`.
    /// After the commands in `check`, the task runs the first command whose condition is true.
    later_tests: Vec<(String, String)>,
    lint: Vec<String>,
    /// The commands that run linters which are added later. A Makefile does not replace them.
    later_lint: Vec<String>,
    /// The steps whose commands the project defines explicitly, for example in `package.json`.
    /// Makefile targets do not override them.
    declared: Vec<&'static str>,
}

impl Recipe {
    fn new(file: &'static str, language: Language, version: Option<&str>) -> Recipe {
        let (image, program) = (language.image(version), language.programs()[0]);
        Recipe { file, language: Some(language), image, program, ..Recipe::default() }
    }

    fn test_later_if(&mut self, condition: &str, command: &str) {
        self.later_tests.push((condition.to_owned(), command.to_owned()));
    }
}

/// The number of tasks after which no further subdirectories are searched.
const MAX_TASKS: usize = 200;

const C_EXTENSIONS: [&str; 4] = [".c", ".cc", ".cpp", ".cxx"];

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

/// Generates a pipeline from the build files in a project's root and in the directories of its
/// services.
pub fn detect(project: &Project<'_>, notes: &mut Vec<Note>) -> Pipeline {
    let mut pipeline = Pipeline::default();
    let mut found = FoundProjects::default();
    let mut build_contexts = Vec::new();
    for directory in directories::list(project) {
        if !found.may_have_project(directory) {
            continue;
        }
        let earlier_tasks = pipeline.tasks.len();
        if earlier_tasks >= MAX_TASKS {
            let message = format!(
                "this directory and the following ones are omitted, because the limit is {MAX_TASKS} tasks"
            );
            let (file, code) = (directory.to_owned(), codes::INIT_INVALID_FILE);
            pipeline.gaps.push(Note { file, line: 1, code, message });
            break;
        }
        let subdirectory = (!directory.is_empty()).then(|| project.subdirectory(directory));
        add_tasks(
            subdirectory.as_ref().unwrap_or(project),
            directory,
            &mut found,
            &mut pipeline,
            notes,
        );
        let has_root_task = pipeline.tasks.first().is_some_and(|task| task.working_dir == SOURCE);
        if pipeline.tasks.len() > earlier_tasks || !has_root_task && !directory.contains('/') {
            build_contexts.push(directory);
        }
    }
    if !found.has_tests()
        && pipeline.tasks.iter().all(|task| task.working_dir != SOURCE)
        && let Some(recipe) = task_runner::detect(project, notes)
    {
        found.add("", &recipe);
        let (name, what) = (recipe.program, format!("a project for {}", recipe.program));
        add_task(project, "", (name, &what), recipe, &mut pipeline, notes);
    }
    if pipeline.tasks.is_empty() {
        let message = "no tests were found, so the pipeline succeeds without running any".into();
        let file = ".tekton/pipeline.yaml".to_owned();
        notes.push(Note { file, line: 1, code: codes::INIT_NO_TESTS, message });
    }
    if !found.has_tests() {
        pipeline.gaps.extend(find_unused_tests(project));
        // Each of these gaps would only repeat that of the whole project.
        pipeline.tasks.iter_mut().for_each(|task| task.gaps.clear());
    }
    new_projects::add_checks(project, &found, &mut pipeline.tasks);
    dockerfile::add_tasks(project, &build_contexts, &mut pipeline, notes);
    if pipeline.tasks.is_empty() {
        pipeline.tasks.push(example_task(project));
    }
    pipeline
}

/// Returns a gap for the first file whose path suggests that the project has tests after all.
fn find_unused_tests(project: &Project<'_>) -> Option<Note> {
    find_test_file(project, &[""])
}

/// Like [`find_unused_tests`], but only for the files with one of these extensions.
fn find_test_file(project: &Project<'_>, extensions: &[&str]) -> Option<Note> {
    let has_extension = |path: &&str| extensions.iter().any(|end| path.ends_with(end));
    let is_test = |path: &&str| {
        let mut words = path.split(|c: char| !c.is_ascii_alphabetic());
        !path.starts_with('.') && words.any(|word| word.to_ascii_lowercase().starts_with("test"))
    };
    let file = project.full_path(project.paths().filter(has_extension).find(is_test)?);
    let message = "the project seems to have tests, but no command that runs them was found".into();
    Some(Note { file, line: 1, code: codes::INIT_NO_TESTS, message })
}

fn add_tasks<'a>(
    project: &Project<'_>,
    directory: &'a str,
    found: &mut FoundProjects<'a>,
    pipeline: &mut Pipeline,
    notes: &mut Vec<Note>,
) {
    let mut recipes = Vec::new();
    for (name, what, detect) in DETECTORS {
        let mut own_notes = Vec::new();
        let recipe = detect(project, &mut own_notes);
        if let Some(recipe) = recipe.filter(|recipe| found.is_separate(directory, recipe)) {
            if found.is_helper(project, directory, &recipe) {
                let message = "this project gets no task, because no tests were found in it".into();
                notes.push(note_at(project, recipe.file, "", codes::INIT_NO_TESTS, message));
                continue;
            }
            recipes.push((name, what, recipe));
            notes.append(&mut own_notes);
        }
    }
    let is_alone = recipes.len() == 1;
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
        found.add(directory, &recipe);
        let owns_all_files = is_alone && !directory.is_empty();
        let lacks_tests = recipe.test.is_empty() && (owns_all_files || name == "c");
        let extensions: &[&str] = if owns_all_files { &[""] } else { &C_EXTENSIONS };
        add_task(project, directory, (name, what), recipe, pipeline, notes);
        if let Some(task) = pipeline.tasks.last_mut().filter(|_| lacks_tests) {
            task.gaps.extend(find_test_file(project, extensions));
        }
    }
}

/// Adds the task for a recipe. `what` describes the kind of project to users.
fn add_task(
    project: &Project<'_>,
    directory: &str,
    (name, what): (&str, &str),
    recipe: Recipe,
    pipeline: &mut Pipeline,
    notes: &mut Vec<Note>,
) {
    let mut used = pipeline.tasks.iter().map(|task| task.name.clone()).collect();
    let name = reserve_name(&to_name(&format!("{name} {directory}"), name), &mut used);
    let file = project.full_path(recipe.file);
    if recipe.test.is_empty() {
        let message = format!("no tests were found, so task {name} runs none until you add some");
        notes.push(Note { file: file.clone(), line: 1, code: codes::INIT_NO_TESTS, message });
    }
    pipeline.programs.push(recipe.program);
    let what = what.to_owned();
    pipeline.found.push(TaskOrigin { what, file, task: name.clone(), enabled: true });
    pipeline.tasks.push(create_task(project, name, directory, recipe));
}

/// Returns the path at which steps see a directory of the project.
fn working_directory(directory: &str) -> String {
    format!("{SOURCE}/{directory}").trim_end_matches('/').to_owned()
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
