//! Detects Python projects, their development dependencies, their test runner and their linters.

use std::collections::BTreeSet;

use toml::Value;

use super::task_runner::TaskRunner;
use super::{Recipe, capture, select_version};
use crate::project::Project;
use crate::toolchain::Language;
use crate::{Note, codes, shell, versions};

const VIRTUAL_ENV: &str = "/workspace/venv";
/// The cached directory into which uv is downloaded once a day.
const UV_DIRECTORY: &str = "/workspace/cache/pip/uv";
/// A command that passes pip's package indexes on to uv. The sorting lets variables override files.
const USE_PIP_INDEXES: &str = r#"eval "$(pip config list | LC_ALL=C sort -r | sed -n 's/\\n/ /g; s/^[^=]*[.]index-url=/export UV_INDEX_URL=/p; s/^[^=]*[.]extra-index-url=/export UV_EXTRA_INDEX_URL=/p')""#;
const PYTEST: &str = "python3 -m pytest";
/// The usual names of extras, dependency groups and requirements files for development.
const DEVELOPMENT_NAMES: [&str; 9] =
    ["dev", "develop", "development", "test", "tests", "testing", "lint", "linting", "typing"];
/// The Python tools that are installed from PyPI when a command uses them.
const TOOLS: [&str; 11] = [
    "pytest", "tox", "nox", "ruff", "flake8", "black", "isort", "mypy", "pylint", "coverage",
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
    // A file with nothing but the settings of linters does not install the projects below it.
    recipe.omits_subprojects = file == "pyproject.toml"
        && ["project", "tool.poetry", "tool.uv.workspace"]
            .iter()
            .all(|key| lookup(&settings, key).is_none())
        && project.first(&files[1..]).is_none();
    let has_subprojects = recipe.omits_subprojects
        && project.paths().any(|path| {
            path.contains('/') && files.contains(&file_name(path)) && !path.starts_with("doc")
        });
    if has_subprojects && !project.paths().any(|path| path.starts_with("test")) {
        return None;
    }
    // pytest at the root may be limited to some paths, and lacks the dependencies of other packages.
    recipe.is_standalone = project.has("setup.py")
        || project.first(&["uv.lock", "poetry.lock"]).is_some()
        || settings.get("project").is_some()
            && !project.source_text("pyproject.toml").contains("[tool.uv.workspace]");
    recipe.test.extend(test_command(project, &settings));
    recipe.check.push("python3 -m compileall -q -x '/(\\.|venv|node_modules)' .".to_owned());
    let pytest = pytest_command(project, &[]);
    // The exit code 5 means that pytest has found no tests.
    recipe.test_later_if(&format!("{pytest} --collect-only >/dev/null || [ $? != 5 ]"), &pytest);
    recipe.lint = lint_commands(project, &settings, file, notes);

    let mut commands =
        recipe.test.first().unwrap_or(&pytest).clone() + "\n" + &recipe.lint.join("\n");
    let runner = TaskRunner::find(project);
    if let Some(runner) = &runner {
        commands.extend(["\n", &runner.commands(&["test", "tests", "check", "lint"])]);
    }
    let is_used = |tool: &&str| commands.split_whitespace().any(|word| word == *tool);
    let mut tools: Vec<&str> = TOOLS.into_iter().filter(is_used).collect();
    let supports_uv = version.is_none_or(|version| versions::numbers(&version) >= vec![3, 8]);
    // `uv.lock` names its index, and would be outdated with another one.
    if supports_uv && !project.has("uv.lock") {
        recipe.install.push(USE_PIP_INDEXES.to_owned());
    }
    let pip = create_environment(&mut recipe, supports_uv);
    if project.has("uv.lock") {
        recipe.env.push(("UV_PROJECT_ENVIRONMENT", VIRTUAL_ENV.to_owned()));
    }
    // tox installs the dependencies into its own environments.
    if tools != ["tox"] || runner.is_some() || project.has("uv.lock") {
        recipe.install.extend(install_commands(project, &settings, pip, notes));
    }
    // With this plugin, tox creates its environments from the cache of uv. They do not contain pip.
    let tox_settings = project.text("tox.ini") + &project.text("tox.toml");
    if supports_uv && tools.contains(&"tox") && !tox_settings.contains("pip") {
        tools.push("tox-uv");
    }
    tools.extend(runner.filter(|runner| runner.program == "just").map(|_| "rust-just"));
    if !tools.is_empty() {
        // The versions that the project's own dependencies have installed are kept.
        let to_word = |tool: &&str| shell::quote(&tool_requirement(project, tool));
        let words: Vec<String> = tools.iter().map(to_word).collect();
        recipe.install.push(format!("{pip} install --quiet {}", words.join(" ")));
    }
    Some(recipe)
}

/// Adds the commands that create an empty environment. Returns the program that installs into it.
fn create_environment(recipe: &mut Recipe, supports_uv: bool) -> &'static str {
    recipe.env.push(("VIRTUAL_ENV", VIRTUAL_ENV.to_owned()));
    recipe.install.push(format!("export PATH=\"$VIRTUAL_ENV/bin:{UV_DIRECTORY}/bin:$PATH\""));
    if !supports_uv {
        recipe.install.push("python3 -m venv \"$VIRTUAL_ENV\"".to_owned());
        return "pip";
    }
    recipe.install.extend([
        format!("find {UV_DIRECTORY}/bin/uv -mtime -1 2>/dev/null | grep -q . || pip install -qq -U --target {UV_DIRECTORY} uv"),
        "uv venv --quiet --seed --python \"$(which python3)\" \"$VIRTUAL_ENV\"".to_owned(),
    ]);
    "uv pip"
}

/// Returns whether the files from which the task installs packages list a tool.
fn is_dependency(project: &Project<'_>, tool: &str) -> bool {
    let manifests = ["pyproject.toml", "setup.cfg", "setup.py", "Pipfile"];
    let is_manifest = |path: &&str| manifests.contains(path) || is_requirements_file(path);
    let lists_tool = |line: &str| {
        line.split_once(tool).is_some_and(|(before, after)| {
            (before.trim().is_empty() || before.ends_with(['"', '\'']))
                && after.trim_start().chars().next().is_none_or(|c| "<>=~!;#['\"".contains(c))
        })
    };
    project.paths().filter(is_manifest).any(|path| project.text(path).lines().any(lists_tool))
}

/// Returns the version of a tool's hook in the settings of pre-commit.
fn hook_version(project: &Project<'_>, tool: &str) -> Option<String> {
    let pattern = format!(r"[/-]{tool}(?:-pre-commit)?(?:\.git)?\W+rev:.*?v?(\d+\.[\d.]+)");
    capture(&pattern, &project.text(".pre-commit-config.yaml"))
}

/// Returns the argument with which pip installs a tool.
fn tool_requirement(project: &Project<'_>, tool: &str) -> String {
    let version = hook_version(project, tool).filter(|_| !is_dependency(project, tool));
    version.map_or_else(|| tool.to_owned(), |version| format!("{tool}=={version}"))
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

/// Returns the commands that install the dependencies. They read the project's files in each run.
fn install_commands(
    project: &Project<'_>,
    settings: &Value,
    pip: &str,
    notes: &mut Vec<Note>,
) -> Vec<String> {
    let extras = development_keys(settings, "project.optional-dependencies");
    let groups = options("--group", &development_keys(settings, "dependency-groups"));
    if project.has("uv.lock") {
        let locked = if project.has_lock_file("uv.lock") { " --locked" } else { "" };
        let scope = lookup(settings, "tool.uv.workspace").map_or("", |_| " --all-packages");
        let sync = format!("uv sync{locked}{scope}{}{groups}", options("--extra", &extras));
        return vec![sync];
    }
    // These tools install into the active environment. With `uvx`, they are not a part of it.
    let run_tool = |tool: &str, arguments: &str| match pip {
        "pip" => vec![format!("pip install --quiet {tool}"), format!("{tool} {arguments}")],
        _ => vec![format!("uvx --quiet {tool} {arguments}")],
    };
    if project.has("poetry.lock") || lookup(settings, "tool.poetry").is_some() {
        let installs_root = is_package(project, settings) && has_src_layout(project);
        let root = if installs_root { "" } else { " --no-root" };
        return run_tool("poetry", &format!("install --all-extras{root}"));
    }
    if project.has("Pipfile") {
        let locked = if project.has_lock_file("Pipfile.lock") { " --deploy" } else { "" };
        return run_tool("pipenv", &format!("install --dev{locked}"));
    }
    let files: Vec<&str> = project.paths().filter(|path| is_requirements_file(path)).collect();
    notes.extend(describe_unused_requirements(project, &files));
    let mut arguments: String =
        files.iter().map(|path| format!(" -r {}", shell::quote(path))).collect();
    arguments.extend([project_arguments(project, settings, extras), groups]);
    if arguments.is_empty() {
        return vec![format!("[ ! -e requirements.txt ] || {pip} install -r requirements.txt")];
    }
    vec![format!("{pip} install{arguments}")]
}

/// Returns the purpose in the path of a requirements file, such as `dev`, or `None` for other files.
fn requirements_name(path: &str) -> Option<&str> {
    let stem = path.strip_suffix(".txt")?;
    let name = stem.strip_prefix("requirements").or(stem.strip_suffix("requirements"))?;
    Some(name.trim_matches(['-', '_', '/', '.']))
}

fn is_requirements_file(path: &str) -> bool {
    requirements_name(path).is_some_and(|name| {
        ["", "all", "base", "common"].contains(&name) || DEVELOPMENT_NAMES.contains(&name)
    })
}

/// Returns a note for each requirements file that is neither used nor included by a used one.
fn describe_unused_requirements(project: &Project<'_>, used: &[&str]) -> Vec<Note> {
    let text: String = used.iter().map(|path| project.text(path)).collect();
    let is_unused = |path: &&str| {
        requirements_name(path).is_some() && !used.contains(path) && !text.contains(file_name(path))
    };
    let describe = |path: &str| Note {
        file: project.full_path(path),
        line: 1,
        code: codes::INIT_FIELD,
        message: format!(
            "these packages are not installed; if the tests need them, add `-r {path}` to the step install"
        ),
    };
    project.paths().filter(is_unused).map(describe).collect()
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
fn project_arguments(project: &Project<'_>, settings: &Value, mut extras: Vec<&str>) -> String {
    if !is_package(project, settings) {
        let arguments = format!(" -r pyproject.toml{}", options("--extra", &extras));
        return settings.get("project").map_or(String::new(), |_| arguments);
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
    format!(" -e {}", shell::quote(&target))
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

/// Returns the command that runs these test files with pytest, whatever their names are. It also
/// finds later files that have the usual names of pytest or unittest.
fn pytest_command(project: &Project<'_>, tests: &[&str]) -> String {
    let is_other_module = |path: &str| {
        file_name(path).starts_with("test") && path.ends_with(".py") && !tests.contains(&path)
    };
    // Importing a module such as `testing.py` can fail or have side effects.
    let prefix = if project.paths().any(is_other_module) { "test_" } else { "test" };
    let names = tests.iter().map(|path| file_name(path));
    let unusual: BTreeSet<&str> =
        names.filter(|name| !has_pytest_name(name) && !name.starts_with(prefix)).collect();
    let usual = format!("{prefix}*.py *_test.py");
    let patterns: Vec<&str> = [usual.as_str()].into_iter().chain(unusual).collect();
    format!("{PYTEST} -o {}", shell::quote(&format!("python_files={}", patterns.join(" "))))
}

/// Returns the command that runs the project's tests, or `None` if it has no tests.
fn test_command(project: &Project<'_>, settings: &Value) -> Option<String> {
    let tests: Vec<&str> = project.paths().filter(|path| is_test_file(project, path)).collect();
    let has_pytest_settings =
        project.first(&["pytest.ini", "conftest.py", "tests/conftest.py"]).is_some()
            || lookup(settings, "tool.pytest").is_some()
            || project.text("tox.ini").contains("[pytest]")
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
        Some(pytest_command(project, &tests))
    }
}

/// Returns the commands of the linters for which the project has settings. A linter is omitted
/// unless the project also selects its version, because each release can add findings.
fn lint_commands(
    project: &Project<'_>,
    settings: &Value,
    file: &str,
    notes: &mut Vec<Note>,
) -> Vec<String> {
    let ini = project.text("setup.cfg") + &project.text("tox.ini");
    let has_ruff = project.first(&["ruff.toml", ".ruff.toml"]).is_some();
    let linters = [
        (ini.contains("[testenv:lint]"), "tox run -e lint --workdir /tmp/tox"),
        (has_ruff || lookup(settings, "tool.ruff").is_some(), "ruff check --no-fix ."),
        (project.has(".flake8") || ini.contains("[flake8]"), "flake8"),
    ];
    let mut commands: Vec<String> =
        linters.iter().filter(|(is_used, _)| *is_used).take(1).map(|it| it.1.to_owned()).collect();
    // Without `files`, the project's own command line decides what mypy checks.
    if lookup(settings, "tool.mypy.files").is_some() {
        commands.push("mypy".to_owned());
    }
    commands.retain(|command| {
        let tool = command.split(' ').next().unwrap_or_default();
        let is_selected =
            tool == "tox" || is_dependency(project, tool) || hook_version(project, tool).is_some();
        if !is_selected {
            let message = format!(
                "`{command}` is not used, because {tool} is not among the project's dependencies"
            );
            notes.push(super::note_at(project, file, tool, codes::INIT_COMMAND, message));
        }
        is_selected
    });
    commands
}
