//! Detects Python projects, their development dependencies, their test runner and their linters.

use std::collections::BTreeSet;

use toml::Value;

use super::task_runner::TaskRunner;
use super::{Recipe, capture, script_lines, select_version};
use crate::project::Project;
use crate::toolchain::Language;
use crate::{Note, codes, shell};

/// The cached directory that `reuse_environment.sh` empties when its files are outdated.
const ENVIRONMENT_CACHE: &str = "/workspace/cache/python";
const VIRTUAL_ENV: &str = "/workspace/cache/python/venv";
/// The line of `reuse_environment.sh` that stands for the commands that install packages.
const INSTALL_MARKER: &str = "# INSTALL";
const PYTEST: &str = "python3 -m pytest -p no:cacheprovider";
/// The usual names of extras, dependency groups and requirements files for development.
const DEVELOPMENT_NAMES: [&str; 8] =
    ["dev", "develop", "development", "test", "tests", "testing", "lint", "typing"];
/// The Python tools that are installed from PyPI when a command uses them.
const TOOLS: [&str; 12] = [
    "pytest", "tox", "nox", "ruff", "flake8", "black", "isort", "mypy", "pylint", "coverage", "uv",
    "poetry",
];

pub(super) fn detect(project: &Project<'_>, notes: &mut Vec<Note>) -> Option<Recipe> {
    let files = ["pyproject.toml", "requirements.txt", "setup.py", "setup.cfg", "Pipfile"];
    let file = project.first(&files).or(project.first(&["main.py", "app.py", "manage.py"]))?;
    let settings = read_pyproject(project, notes);
    let setup = project.text("setup.cfg") + &project.text("setup.py") + &project.text("Pipfile");
    let declared = lookup(&settings, "project.requires-python")
        .or(lookup(&settings, "tool.poetry.dependencies.python"))
        .and_then(|value| value.as_str().map(str::to_owned));
    let pattern = r#"(?m)(?:python_requires|^python_version)\s*=\s*['"]?([<>=!~\d][^'"\n]*)"#;
    let constraint = declared.or(capture(pattern, &setup));
    let version = select_version(project, Language::Python, (file, constraint.as_deref()), notes);
    let mut recipe = Recipe::new(file, Language::Python, version.as_deref());
    // The bytecode cache must not be written into the project.
    recipe.env.push(("PYTHONPYCACHEPREFIX", format!("{ENVIRONMENT_CACHE}/bytecode")));
    recipe.test.extend(test_command(project, &settings));
    recipe.check.push("python3 -m compileall -q -x '/(\\.|venv|node_modules)' .".to_owned());
    recipe.lint = lint_commands(project, &settings);

    let mut install = install_commands(project, &settings);
    let mut commands = [recipe.test.join("\n"), recipe.lint.join("\n")].join("\n");
    let runner = TaskRunner::find(project);
    commands.extend(
        runner.iter().map(|it| format!("\n{}", it.commands(&["test", "tests", "check", "lint"]))),
    );
    let mut tools: Vec<&str> = TOOLS
        .into_iter()
        .filter(|tool| commands.split_whitespace().any(|it| it == *tool))
        .collect();
    tools.extend(runner.filter(|it| it.program == "just").map(|_| "rust-just"));
    if !tools.is_empty() {
        // pip keeps the versions that the project's own dependencies have installed.
        install.push(install_tools("pip", &tools.join(" ")));
    }
    if !install.is_empty() {
        recipe.activate.push(format!(". {VIRTUAL_ENV}/bin/activate"));
        recipe.cache_paths.push(ENVIRONMENT_CACHE.to_owned());
        recipe.env.push(("MYPY_CACHE_DIR", format!("{ENVIRONMENT_CACHE}/mypy")));
        let install = [recipe.activate.clone(), install].concat().join("\n");
        let script = script_lines(include_str!("reuse_environment.sh")).into_iter();
        recipe.install =
            script.map(|it| if it == INSTALL_MARKER { install.clone() } else { it }).collect();
    }
    if project.has("uv.lock") {
        recipe.env.push(("UV_PROJECT_ENVIRONMENT", VIRTUAL_ENV.to_owned()));
        recipe.env.push(("UV_LINK_MODE", "copy".to_owned()));
    }
    Some(recipe)
}

fn read_pyproject(project: &Project<'_>, notes: &mut Vec<Note>) -> Value {
    let text = project.text("pyproject.toml");
    Value::Table(text.parse().unwrap_or_else(|error: toml::de::Error| {
        let before = text.get(..error.span().unwrap_or_default().start).unwrap_or_default();
        notes.push(Note {
            file: project.full_path("pyproject.toml"),
            line: before.matches('\n').count() + 1,
            code: codes::INIT_INVALID_FILE,
            message: format!(
                "the file is not valid TOML, so its settings are ignored: {}",
                error.message()
            ),
        });
        toml::Table::new()
    }))
}

/// Returns the value at a path of keys that are separated by dots.
fn lookup<'a>(settings: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(settings, |value, key| value.get(key))
}

/// Returns the keys of `table` that conventionally name development dependencies.
fn development_keys(settings: &Value, table: &str) -> Vec<&'static str> {
    let is_present = |name: &&str| lookup(settings, &format!("{table}.{name}")).is_some();
    DEVELOPMENT_NAMES.into_iter().filter(is_present).collect()
}

fn options(option: &str, values: &[&str]) -> String {
    values.iter().flat_map(|value| [" ", option, " ", value]).collect()
}

/// Returns a command that installs tools, unless the environment of an earlier run has them.
fn install_tools(pip: &str, packages: &str) -> String {
    format!("$reused || {pip} install --quiet {packages}")
}

fn install_commands(project: &Project<'_>, settings: &Value) -> Vec<String> {
    let extras = development_keys(settings, "project.optional-dependencies");
    let groups = options("--group", &development_keys(settings, "dependency-groups"));
    if project.has("uv.lock") {
        let sync = format!("uv sync --frozen --inexact{}{groups}", options("--extra", &extras));
        return vec![install_tools("pip", "uv"), sync];
    }
    if project.has("poetry.lock") || lookup(settings, "tool.poetry").is_some() {
        // Poetry installs into the active environment, and must not change its own dependencies.
        let root = if is_package(project, settings) && has_src_layout(project) {
            ""
        } else {
            " --no-root"
        };
        let poetry = format!("{ENVIRONMENT_CACHE}/poetry");
        return vec![
            format!("$reused || python3 -m venv {poetry}"),
            install_tools(&format!("{poetry}/bin/pip"), "poetry"),
            format!("{poetry}/bin/poetry install --all-extras{root}"),
        ];
    }
    if project.has("Pipfile") {
        return vec![install_tools("pip", "pipenv"), "pipenv install --dev".to_owned()];
    }
    let files = project.paths().filter(|path| is_requirements_file(path));
    let mut arguments: String = files.map(|path| format!(" -r {}", shell::quote(path))).collect();
    arguments
        .extend(project_arguments(project, settings, extras).iter().map(|it| format!(" {it}")));
    let mut commands = Vec::new();
    if !groups.is_empty() {
        commands.push(install_tools("pip", "'pip>=25.1'"));
    }
    if !arguments.is_empty() || !groups.is_empty() {
        commands.push(format!("pip install --quiet{arguments}{groups}"));
    }
    commands
}

fn is_requirements_file(path: &str) -> bool {
    let Some(stem) = path.strip_suffix(".txt") else { return false };
    let name = stem.strip_prefix("requirements").or(stem.strip_suffix("requirements"));
    name.map(|name| name.trim_matches(['-', '_', '/', '.']))
        .is_some_and(|name| ["", "base"].contains(&name) || DEVELOPMENT_NAMES.contains(&name))
}

fn has_src_layout(project: &Project<'_>) -> bool {
    project.paths().any(|path| path.starts_with("src/") && path.ends_with(".py"))
}

/// Returns whether pip can install the project itself. Many applications only list dependencies.
fn is_package(project: &Project<'_>, settings: &Value) -> bool {
    project.has("setup.py")
        || settings.get("build-system").is_some()
        || settings.get("project").is_some() && has_src_layout(project)
}

/// Returns the arguments with which pip installs the project and its extras for development.
fn project_arguments(
    project: &Project<'_>,
    settings: &Value,
    mut extras: Vec<&str>,
) -> Vec<String> {
    if !is_package(project, settings) {
        let tables = extras.iter().map(|name| format!("project.optional-dependencies.{name}"));
        let tables = ["project.dependencies".to_owned()].into_iter().chain(tables);
        let lists = tables.filter_map(|path| lookup(settings, &path)?.as_array());
        return lists.flatten().filter_map(Value::as_str).map(shell::quote).collect();
    }
    let setup = project.text("setup.cfg") + &project.text("setup.py");
    if let Some((_, declared)) = setup.split_once("extras_require") {
        let pattern = |name: &str| format!(r#"(?m)(['"]{name}['"]\s*:|^{name}\s*=)"#);
        extras.extend(
            DEVELOPMENT_NAMES.iter().filter(|it| capture(&pattern(it), declared).is_some()),
        );
    }
    let target =
        if extras.is_empty() { ".".to_owned() } else { format!(".[{}]", extras.join(",")) };
    vec![format!("-e {}", shell::quote(&target))]
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// Returns whether pytest collects a file with this name by default.
fn has_pytest_name(name: &str) -> bool {
    name.ends_with(".py") && (name.starts_with("test_") || name.ends_with("_test.py"))
}

fn is_test_file(project: &Project<'_>, path: &str) -> bool {
    let name = file_name(path);
    // Modules such as `testing.py` and `tests/helpers.py` often contain no tests.
    let may_have_tests = name.starts_with("test")
        || name.ends_with("tests.py")
        || path.split('/').any(|part| ["test", "tests"].contains(&part));
    has_pytest_name(name)
        || name.ends_with(".py") && may_have_tests && project.text(path).contains("def test")
}

/// Returns the command that runs these test files without pytest, or `None` if it would miss tests.
fn unittest_command(project: &Project<'_>, tests: &[&str]) -> Option<String> {
    let directory_of =
        |path: &str| path.rsplit_once('/').map(|(directory, _)| directory.to_owned());
    let directory = directory_of(tests.first()?);
    let is_discovered = |path: &&str| {
        let text = project.text(path);
        let needs_pytest = text.contains("pytest") || text.contains("\ndef test");
        let is_found = file_name(path).starts_with("test") && directory_of(path) == directory;
        is_found && text.contains("TestCase") && !needs_pytest
    };
    let start = directory.as_ref().map(|directory| format!(" -s {}", shell::quote(directory)));
    let command = format!("python3 -m unittest discover{}", start.unwrap_or_default());
    tests.iter().all(is_discovered).then_some(command)
}

/// Returns the command that runs these test files with pytest, whatever their names are.
fn pytest_command(tests: &[&str]) -> String {
    let names = tests.iter().map(|path| file_name(path));
    let unusual: BTreeSet<&str> = names.filter(|name| !has_pytest_name(name)).collect();
    if unusual.is_empty() {
        return PYTEST.to_owned();
    }
    let patterns: Vec<&str> = ["test_*.py", "*_test.py"].into_iter().chain(unusual).collect();
    format!("{PYTEST} -o {}", shell::quote(&format!("python_files={}", patterns.join(" "))))
}

/// Returns the command that runs the project's tests, or `None` if it has no tests.
fn test_command(project: &Project<'_>, settings: &Value) -> Option<String> {
    let tests: Vec<&str> = project.paths().filter(|path| is_test_file(project, path)).collect();
    let has_pytest_settings =
        project.first(&["pytest.ini", "conftest.py", "tests/conftest.py"]).is_some()
            || lookup(settings, "tool.pytest").is_some()
            || project.text("setup.cfg").contains("[tool:pytest]");
    let has_tox = project.text("tox.ini").contains("[testenv]")
        || project.has("tox.toml")
        || lookup(settings, "tool.tox").is_some();
    if has_tox {
        Some("tox run -e py --workdir /tmp/tox".to_owned())
    } else if has_pytest_settings {
        Some(PYTEST.to_owned())
    } else if project.has("manage.py") {
        Some("python3 manage.py test --noinput".to_owned())
    } else if tests.is_empty() {
        None
    } else {
        unittest_command(project, &tests).or_else(|| Some(pytest_command(&tests)))
    }
}

/// Returns the commands of the linters for which the project has settings.
fn lint_commands(project: &Project<'_>, settings: &Value) -> Vec<String> {
    let ini = project.text("setup.cfg") + &project.text("tox.ini");
    let has_ruff = project.first(&["ruff.toml", ".ruff.toml"]).is_some();
    let linters = [
        (ini.contains("[testenv:lint]"), "tox run -e lint --workdir /tmp/tox"),
        (has_ruff || lookup(settings, "tool.ruff").is_some(), "ruff check --no-cache ."),
        (project.has(".flake8") || ini.contains("[flake8]"), "flake8 --extend-exclude .venv,venv"),
    ];
    let mut commands: Vec<String> =
        linters.iter().filter(|(is_used, _)| *is_used).take(1).map(|it| it.1.to_owned()).collect();
    // Without `files`, the project's own command line decides what mypy checks.
    if lookup(settings, "tool.mypy.files").is_some() {
        commands.push("mypy".to_owned());
    }
    commands
}
