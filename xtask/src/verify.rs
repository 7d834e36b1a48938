//! `cargo xtask verify` and `cargo xtask fix`: formatting, lints and other checks of the source
//! code.

use std::path::Path;
use std::process::Command;

use crate::changes::Changes;
use crate::command::{Result, cargo, repository, run};
use crate::scope::Scope;
use crate::test_results::TestResults;
use crate::workspace::{Crate, Workspace};
use crate::{dependencies, features, lints, rules, scripts};

/// Checks the formatting, lints and other rules of the source code, without changing it.
pub fn verify(args: &[String], ask: bool) -> Result {
    let selection = parse_arguments(args)?;
    let workspace = Workspace::load()?;
    let (scope, changed_files) = match &selection {
        Selection::Everything | Selection::WithoutAdvisories => {
            (Scope::everything(&workspace), None)
        }
        Selection::Changed { base } => {
            let changes = Changes::find(repository(), base.as_deref())?;
            let scope = Scope::of_files(&workspace, &changes.files);
            let has_all = scope.changed.len() == workspace.crates.len();
            let changed = if has_all {
                "all, because a shared file such as Cargo.lock has changed".to_owned()
            } else {
                list_names(&scope.changed)
            };
            println!("crates that differ from {}: {changed}", changes.base);
            println!("crates that use them: {}", list_names(&scope.dependents));
            (scope, Some(changes.files))
        }
    };
    let mut results = TestResults::default();
    if !scope.changed.is_empty() {
        results.run_check("formatting", || check_formatting(&scope.changed));
        results.run_check("repository rules", || rules::check(&workspace, &scope.changed));
    }
    results.run_check("page of limits", || run(test_limits_page()));
    if scope.has_new_dependencies {
        results.run_check("dependencies", dependencies::check);
        results.run_check("features", features::check);
    }
    if selection == Selection::Everything {
        results
            .run_check("known vulnerabilities (needs github.com)", dependencies::check_advisories);
    }
    let is_selected = |file: &Path| {
        changed_files.as_ref().is_none_or(|files| files.iter().any(|changed| changed == file))
    };
    results.run_check("scripts", || scripts::check(is_selected, ask));
    if !scope.changed.is_empty() {
        let failed_before = results.failed;
        results.run_check("lints", || lints::check(&scope.changed));
        // These crates cannot be checked while a crate that they use has errors.
        if results.failed == failed_before && !scope.dependents.is_empty() {
            let name = "lints of the crates that use a changed crate";
            results.run_check(name, || lints::check(&scope.dependents));
        }
    }
    if results.failed == 0 {
        Ok(())
    } else {
        Err(format!("failed checks: {}", results.failures.join(", ")))
    }
}

/// The crates that the user wants to check.
#[derive(Debug, PartialEq)]
enum Selection {
    Everything,
    /// All crates, without the search for known vulnerabilities.
    WithoutAdvisories,
    /// The crates that have changed since a commit. Without a commit, the branch `main` is used.
    Changed {
        base: Option<String>,
    },
}

fn parse_arguments(args: &[String]) -> Result<Selection> {
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => Ok(Selection::Everything),
        ["--no-advisories"] => Ok(Selection::WithoutAdvisories),
        ["--changed"] => Ok(Selection::Changed { base: None }),
        ["--changed", base] if !base.is_empty() && !base.starts_with('-') => {
            Ok(Selection::Changed { base: Some(base.to_owned()) })
        }
        _ => Err(format!(
            "unexpected arguments \"{}\"; usage: cargo xtask verify [--changed [BASE] | --no-advisories]",
            args.join(" ")
        )),
    }
}

fn list_names(crates: &[&Crate]) -> String {
    let names: Vec<&str> = crates.iter().map(|listed| listed.name.as_str()).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// Formats the code, applies the suggestions of clippy, and updates the generated files in `docs/`.
pub fn fix() -> Result {
    run(cargo(&["fmt", "--all"]))?;
    let clippy = ["clippy", "--workspace", "--fix", "--allow-dirty", "--allow-staged"];
    // System tests need a separate run, because cargo ignores `--test` with `--all-targets`.
    for targets in [&["--all-targets"][..], &["--test", "*"]] {
        run(cargo(&[&clippy[..], targets].concat()))?;
    }
    let mut limits_page = test_limits_page();
    limits_page.env("TENON_REWRITE", "1");
    run(limits_page)?;
    let rewrite = |package, program, filter| {
        let mut tests = features::cargo_for(&["test", "--test", program, filter], &[package]);
        tests.env("TENON_REWRITE", "1");
        run(tests)
    };
    rewrite("tenon-engine-tests", "whole", "published_schema::")?;
    rewrite("tenon-node", "whole", "openapi")?;
    // The tests that generate docs/reference run the program, which contains docs/openapi.json.
    features::build(&["tenon"])?;
    rewrite("tenon-tests", "stories", "reference::")
}

/// Creates the command that compares `docs/reference/limits.md` with the constants in the code.
fn test_limits_page() -> Command {
    features::cargo_for(&["test", "--quiet"], &["tenon-limits-page"])
}

/// Returns an error if a file of these crates is not formatted correctly.
fn check_formatting(crates: &[&Crate]) -> Result {
    let mut fmt = cargo(&["fmt", "--check"]);
    fmt.args(crates.iter().flat_map(|checked| ["--package", &checked.name]));
    run(fmt).map_err(|_| "some files are not formatted; run `cargo fmt --all`".to_owned())
}
