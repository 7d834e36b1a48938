//! Detects Node.js projects, their package manager and their scripts.

use super::{Recipe, read_json, select_version};
use crate::Note;
use crate::project::Project;
use crate::toolchain::{
    Language, USE_NPM_TOOLS, install_npm_tool, package_manager_package, reuse_npm_packages,
};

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
        ("lint", &["lint", "typecheck", "type-check", "format:check"], &mut recipe.lint),
    ];
    for (step, scripts, commands) in steps {
        let scripts = scripts.iter().filter(|name| has_script(name));
        commands.extend(scripts.map(|name| format!("{manager} run {name}")));
        if !commands.is_empty() {
            recipe.declared.push(step);
        }
    }
    let is_test =
        |path: &str| [".test.js", ".test.mjs", ".test.cjs"].iter().any(|it| path.ends_with(it));
    if recipe.test.is_empty() && project.paths().any(is_test) {
        recipe.test.push("node --test".to_owned());
    } else if recipe.declared.is_empty() {
        recipe.check.push("npm pkg get name version".to_owned());
    }
    Some(recipe)
}

/// Adds the commands that install all dependencies, and returns the package manager.
fn add_installation(
    project: &Project<'_>,
    package: &serde_json::Value,
    recipe: &mut Recipe,
) -> &'static str {
    let declared = package["packageManager"].as_str().unwrap_or_default();
    let (manager, install) = if project.has("pnpm-lock.yaml") || declared.starts_with("pnpm@") {
        ("pnpm", "pnpm install")
    } else if project.has(".yarnrc.yml") || project.text("yarn.lock").contains("__metadata:") {
        ("yarn", "yarn install --immutable")
    } else if project.has("yarn.lock") || declared.starts_with("yarn@") {
        ("yarn", "yarn install --frozen-lockfile")
    } else if project.first(&["package-lock.json", "npm-shrinkwrap.json"]).is_some() {
        ("npm", "npm ci --prefer-offline --no-audit --no-fund")
    } else {
        ("npm", "npm install --no-package-lock --no-audit --no-fund")
    };
    if manager != "npm" {
        recipe.activate.push(USE_NPM_TOOLS.to_owned());
        let tool = install_npm_tool(&package_manager_package(project, manager));
        recipe.install.extend([tool, USE_NPM_TOOLS.to_owned()]);
    }
    let has_entries = |key: &&str| package[*key].as_object().is_some_and(|it| !it.is_empty());
    let has_dependencies = ["dependencies", "devDependencies"].iter().any(has_entries);
    if manager != "npm" || !package["workspaces"].is_null() {
        recipe.install.push(install.to_owned());
    } else if has_dependencies {
        recipe.install.extend([reuse_npm_packages(), install.to_owned()]);
    }
    manager
}
