//! Runs linters and type checkers on JavaScript, shell and Python files.
//!
//! All files are checked, except those in `xtask/exempt_files.txt`. Tests are linted, but their
//! types are not checked.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::command::{Result, command, list_files, repository, run};
use crate::{debian_packages, python, web};

/// The list of files that are not checked, relative to the root of the repository.
const EXEMPT_LIST: &str = "xtask/exempt_files.txt";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Language {
    JavaScript,
    Python,
    Shell,
}

/// Checks the files for which `is_selected` returns true. Installs the tools that they need.
pub fn check(is_selected: impl Fn(&Path) -> bool, ask: bool) -> Result {
    let list = std::fs::read_to_string(repository().join(EXEMPT_LIST))
        .map_err(|error| format!("cannot read {EXEMPT_LIST}: {error}"))?;
    let exempt: Vec<&Path> =
        list.lines().filter(|line| !line.starts_with('#')).map(Path::new).collect();
    // Otherwise, a new file with the name of a deleted one would be exempt.
    let deleted = exempt.iter().filter(|file| !repository().join(file).exists());
    let mut errors: Vec<String> = deleted
        .map(|file| format!("{} does not exist; remove it from {EXEMPT_LIST}", file.display()))
        .collect();

    let mut scripts: BTreeMap<Language, Vec<PathBuf>> = BTreeMap::new();
    for file in list_files()? {
        if exempt.contains(&file.as_path()) || !is_selected(&file) {
            continue;
        }
        // Binary files are not scripts.
        let text = std::fs::read_to_string(repository().join(&file)).unwrap_or_default();
        if let Some(language) = detect_language(&file, &text) {
            scripts.entry(language).or_default().push(file);
        }
    }
    for (language, files) in scripts {
        println!("    {language:?} files: {}", files.len());
        let results = match language {
            Language::JavaScript => check_javascript(&files)?,
            Language::Python => check_python(&files, ask)?,
            Language::Shell => {
                debian_packages::install_missing(ask, &[("shellcheck", "shellcheck")])?;
                vec![run(command("shellcheck", make_absolute(&files)))]
            }
        };
        errors.extend(results.into_iter().filter_map(Result::err));
    }
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n    ")) }
}

fn check_javascript(files: &[PathBuf]) -> Result<Vec<Result>> {
    web::install_npm_packages()?;
    let biome = web::test_folder()?.join("node_modules/.bin/biome");
    let mut lint = command(&biome.to_string_lossy(), ["lint", "--error-on-warnings"]);
    lint.args(make_absolute(files));
    let mut results = vec![run(lint)];
    // `web::check` checks the types of the page, with the types of the API and of Preact.
    let is_in_page = |file: &Path| file.parent() == Some(Path::new("web/page"));
    let sources = make_absolute(files.iter().filter(|file| !is_test(file) && !is_in_page(file)));
    if !sources.is_empty() {
        let mut tsc = web::create_test_command("node", [web::TYPE_CHECKER, "--ignoreConfig"])?;
        tsc.args(["--allowJs", "--checkJs", "--noEmit", "--strict", "--skipLibCheck"]);
        tsc.args(["--target", "es2023", "--module", "preserve", "--types", "node"]).args(sources);
        results.push(run(tsc));
    }
    Ok(results)
}

/// Checks Python files with the settings of the package for executors.
fn check_python(files: &[PathBuf], ask: bool) -> Result<Vec<Result>> {
    python::prepare_interpreter(ask)?;
    let mut ruff = python::create_module_command(&["ruff", "check", "--quiet"])?;
    // As in the package, tests need no docstrings.
    ruff.args(["--config", "pyproject.toml", "--extend-per-file-ignores", "/**/tests/**:D1"]);
    ruff.args(make_absolute(files));
    let mut results = vec![run(ruff)];
    // mypy rejects two modules with the same name, so each folder is checked separately.
    let mut folders: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for file in files.iter().filter(|file| !is_test(file)) {
        folders.entry(file.parent()).or_default().push(file);
    }
    for (folder, sources) in folders {
        let mut mypy = python::create_module_command(&["mypy", "--no-error-summary"])?;
        // A new file may use an exempt file, which has no types.
        mypy.args(["--follow-imports=silent", "--allow-untyped-calls", "--scripts-are-modules"]);
        // The dependencies of the example projects are only installed in their pipelines.
        if folder.is_some_and(|folder| folder.starts_with("examples")) {
            mypy.arg("--ignore-missing-imports");
        }
        mypy.args(make_absolute(sources));
        results.push(run(mypy));
    }
    Ok(results)
}

fn make_absolute<'a>(files: impl IntoIterator<Item = &'a PathBuf>) -> Vec<PathBuf> {
    files.into_iter().map(|file| repository().join(file)).collect()
}

/// Detects the language of a file by its extension, or else by the interpreter in its first line.
fn detect_language(file: &Path, text: &str) -> Option<Language> {
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("js" | "mjs" | "cjs" | "ts" | "mts" | "cts") => return Some(Language::JavaScript),
        Some("py" | "pyi") => return Some(Language::Python),
        Some("sh" | "bash") => return Some(Language::Shell),
        _ => {}
    }
    text.lines().next()?.strip_prefix("#!")?.split(['/', ' ']).find_map(|word| match word {
        "node" => Some(Language::JavaScript),
        "python" | "python3" => Some(Language::Python),
        "sh" | "bash" | "dash" => Some(Language::Shell),
        _ => None,
    })
}

fn is_test(file: &Path) -> bool {
    file.iter().any(|name| name == "tests")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{Language, detect_language};

    #[test]
    fn scripts_are_detected_by_their_extension_or_interpreter() {
        for (file, text, language) in [
            ("web/page/new.js", "", Some(Language::JavaScript)),
            ("deploy/new.py", "#!/bin/sh", Some(Language::Python)),
            ("deploy/debian/preinst", "#!/bin/sh -e\n", Some(Language::Shell)),
            (".ci/nightly", "#!/usr/bin/env python3\n", Some(Language::Python)),
            ("src/lib.rs", "#![no_std]\n", None),
            ("LICENSE", "Run sh\n#!/bin/sh", None),
        ] {
            assert_eq!(detect_language(Path::new(file), text), language, "{file}");
        }
    }
}
