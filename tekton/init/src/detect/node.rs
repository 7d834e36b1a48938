//! Detects Node.js projects, their package manager and their scripts.

use super::{Recipe, read_json, select_version};
use crate::Note;
use crate::import::yaml;
use crate::project::Project;
use crate::toolchain::{Language, USE_NPM_TOOLS, install_npm_tool, package_manager_package};

const LINT_SCRIPTS: [&str; 4] = ["lint", "typecheck", "type-check", "format:check"];
/// The installation for a project that has no lock file yet.
const UNLOCKED_INSTALLATION: &str = "if [ -e package-lock.json ]; then npm ci --no-audit\n\
    elif grep -qiE 'dependencies|scripts|workspaces' package.json; then npm install --prefer-online --no-audit; fi";
/// A shell condition for a test script, other than the failing one that `npm init` creates.
const HAS_TEST_SCRIPT: &str = r#"node -p 'require("./package.json").scripts?.test' | grep -qvE '^undefined$|no test specified'"#;

pub(super) fn detect(project: &Project<'_>, notes: &mut Vec<Note>) -> Option<Recipe> {
    let file = project.first(&["package.json"])?;
    let package = read_json(project, file, notes);
    let constraint = package["volta"]["node"].as_str().or(package["engines"]["node"].as_str());
    let version = select_version(project, Language::Node, (file, constraint), notes);
    let mut recipe = Recipe::new(file, Language::Node, version.as_deref());
    // Test runners such as Vitest and Jest wait for changes unless this variable is set.
    recipe.env.push(("CI", "true".to_owned()));
    let manager = add_installation(project, &package, &mut recipe);
    // `npm init` creates a test script that always fails.
    let has_script = |name: &str| {
        package["scripts"][name].as_str().is_some_and(|it| !it.contains("no test specified"))
    };
    let steps: [(_, &[&str], _); 3] = [
        ("build", &["build"], &mut recipe.build),
        ("test", &["test"], &mut recipe.test),
        ("lint", &LINT_SCRIPTS, &mut recipe.lint),
    ];
    for (step, scripts, commands) in steps {
        let scripts = scripts.iter().filter(|name| has_script(name));
        commands.extend(scripts.map(|name| format!("{manager} run {name}")));
        if !commands.is_empty() {
            recipe.declared.push(step);
        }
    }
    let missing = |names: &[&'static str]| -> Vec<&str> {
        names.iter().copied().filter(|name| !has_script(name)).collect()
    };
    recipe.install.extend(run_if_present(manager, &missing(&["build"])));
    recipe.later_lint.extend(run_if_present(manager, &missing(&LINT_SCRIPTS)));
    recipe.members = workspace_patterns(project, &package);
    let has_workspaces = !recipe.members.is_empty();
    recipe.omits_subprojects = !has_workspaces;
    if has_workspaces {
        for (script, commands) in [("build", &mut recipe.build), ("test", &mut recipe.test)] {
            if commands.is_empty() && (script == "build" || has_tested_member(project)) {
                commands.push(run_in_workspaces(project, manager, script));
            }
        }
        recipe.check.push(run_in_workspaces(project, manager, "test"));
    }
    recipe.test_later_if(HAS_TEST_SCRIPT, &format!("{manager} run test"));
    let has_members = project.paths().any(|path| path.ends_with("/package.json"));
    let is_test =
        |path: &str| [".test.js", ".test.mjs", ".test.cjs"].iter().any(|end| path.ends_with(end));
    if recipe.test.is_empty() && !has_members {
        if project.paths().any(is_test) {
            recipe.test.push(format!(
                "if {HAS_TEST_SCRIPT}; then {manager} run test\nelse node --test; fi"
            ));
        }
        let has_files =
            "find . -name node_modules -prune -o -print | grep -qE '[.]test[.][cm]?js$'";
        recipe.test_later_if(has_files, "node --test");
    }
    Some(recipe)
}

/// Returns a command that runs those of these scripts that exist. Unlike `--if-present`, it also
/// works with Yarn, and does not start the package manager for each missing script.
fn run_if_present(manager: &str, scripts: &[&str]) -> Option<String> {
    let list = r#"node -e 'for (name in require("./package.json").scripts) console.log(name)'"#;
    let names = scripts.join("|");
    (!scripts.is_empty())
        .then(|| format!("{list} | grep -xE '{names}' | xargs -r -n 1 {manager} run"))
}

fn workspace_patterns(project: &Project<'_>, package: &serde_json::Value) -> Vec<String> {
    if let Some(Ok(settings)) =
        project.first(&["pnpm-workspace.yaml"]).map(|file| yaml::read(project, file))
    {
        return settings.texts_of("packages").into_iter().map(str::to_owned).collect();
    }
    let workspaces = &package["workspaces"];
    let patterns = workspaces.as_array().or(workspaces["packages"].as_array());
    patterns
        .into_iter()
        .flatten()
        .filter_map(|pattern| Some(pattern.as_str()?.to_owned()))
        .collect()
}

fn has_tested_member(project: &Project<'_>) -> bool {
    let mut files = project.paths().filter(|path| path.ends_with("/package.json"));
    files.any(|path| project.text(path).contains("\"test\":"))
}

fn uses_modern_yarn(project: &Project<'_>) -> bool {
    project.has(".yarnrc.yml") || project.text("yarn.lock").contains("__metadata:")
}

/// Returns the command that runs a script in all packages of a workspace that have it.
fn run_in_workspaces(project: &Project<'_>, manager: &str, script: &str) -> String {
    match manager {
        "pnpm" => format!("pnpm --recursive --if-present run {script}"),
        "yarn" if uses_modern_yarn(project) => {
            format!("yarn workspaces foreach --all --topological-dev run {script}")
        }
        // Yarn 1 fails if a package lacks the script.
        _ => format!("npm run {script} --workspaces --if-present"),
    }
}

/// Adds the commands that install all dependencies, and returns the package manager.
fn add_installation(
    project: &Project<'_>,
    package: &serde_json::Value,
    recipe: &mut Recipe,
) -> &'static str {
    let declared = package["packageManager"].as_str().unwrap_or_default();
    let (manager, install) = if project.has("pnpm-lock.yaml") || declared.starts_with("pnpm@") {
        // With the variable CI, pnpm enforces the lock file if there is one.
        ("pnpm", "pnpm install")
    } else if uses_modern_yarn(project) {
        ("yarn", "yarn install --immutable")
    } else if project.has("yarn.lock") || declared.starts_with("yarn@") {
        ("yarn", "yarn install --frozen-lockfile")
    } else if project.has_lock_file("package-lock.json") || project.has("npm-shrinkwrap.json") {
        ("npm", "npm ci --prefer-offline --no-audit --no-fund")
    } else {
        ("npm", UNLOCKED_INSTALLATION)
    };
    if manager != "npm" {
        recipe.install.push(USE_NPM_TOOLS.to_owned());
        recipe.install.push(install_npm_tool(&package_manager_package(project, manager)));
    }
    recipe.install.push(install.to_owned());
    manager
}
