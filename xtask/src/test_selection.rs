//! Selects the tests that `cargo xtask test` runs, and determines what they need.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::command::Result;
use crate::scope::affects_all_crates;
use crate::workspace::{Crate, Workspace};

const USAGE: &str =
    "usage: cargo xtask test [--system | --all] [WORD]... [--package CRATE]... [--changed [BASE]]";

/// Folders outside a crate with tests or test data, and the crate whose tests use them.
const TEST_FOLDERS: [(&str, &str); 3] = [
    ("tests/replay", "tenon-replica"),
    ("tests/stored-formats", "tenon-node"),
    ("tests/web", "tenon-web"),
];

/// The kinds of tests to run.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum TestKinds {
    /// The tests that work for every user on every machine.
    #[default]
    Default,
    /// The tests that need root, Docker, servers or a browser.
    System,
    All,
}

impl TestKinds {
    pub fn has_default_tests(self) -> bool {
        self != TestKinds::System
    }

    pub fn has_system_tests(self) -> bool {
        self != TestKinds::Default
    }
}

/// The arguments of `cargo xtask test`.
#[derive(Debug, Default, PartialEq)]
pub struct TestArguments {
    pub kinds: TestKinds,
    /// Only tests whose names contain one of these words run. If empty, all tests run.
    pub words: Vec<String>,
    pub packages: Vec<String>,
    pub only_changed: bool,
    /// The commit with which `--changed` compares the files, instead of `main`.
    pub base: Option<String>,
}

impl TestArguments {
    pub fn parse(args: &[String]) -> Result<TestArguments> {
        let mut parsed = TestArguments::default();
        let mut args = args.iter().cloned().peekable();
        let is_value = |arg: &String| !arg.is_empty() && !arg.starts_with('-');
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--system" if parsed.kinds != TestKinds::All => parsed.kinds = TestKinds::System,
                "--system" | "--all" => parsed.kinds = TestKinds::All,
                "--changed" => {
                    parsed.only_changed = true;
                    parsed.base = args.next_if(is_value);
                }
                "--package" | "-p" => {
                    let name = args.next_if(is_value);
                    parsed.packages.push(name.ok_or(format!("{arg} needs a crate; {USAGE}"))?);
                }
                _ if is_value(&arg) => parsed.words.push(arg),
                _ => return Err(format!("unexpected argument \"{arg}\"; {USAGE}")),
            }
        }
        Ok(parsed)
    }

    /// Returns whether no word or option limits the crates and tests.
    pub fn selects_everything(&self) -> bool {
        self.words.is_empty() && self.packages.is_empty() && !self.only_changed
    }
}

/// A requirement of a crate's system tests. Its `Cargo.toml` lists them in `metadata.test-needs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// Chromium, in which the tests of the web page run.
    Browser,
    /// A Docker daemon with the images of the tests.
    Docker,
    /// Tools from Debian packages, such as iptables.
    Packages,
    /// `tenon` itself, and the other programs of this repository that tests start.
    Programs,
    /// The environment in which the tests of the Python package run.
    Python,
    /// Container registries, and programs such as Gitea and Prometheus that tests start.
    Servers,
}

impl Need {
    fn parse(name: &str) -> Option<Need> {
        Some(match name {
            "browser" => Need::Browser,
            "docker" => Need::Docker,
            "packages" => Need::Packages,
            "programs" => Need::Programs,
            "python" => Need::Python,
            "servers" => Need::Servers,
            _ => return None,
        })
    }
}

/// The crates whose tests run.
pub struct TestSelection<'a> {
    /// The crates, sorted by name.
    pub crates: Vec<&'a Crate>,
    pub needs: BTreeSet<Need>,
    /// The changed files that belong to no crate, and therefore select no tests.
    pub ignored_files: Vec<&'a Path>,
}

impl<'a> TestSelection<'a> {
    /// Selects the crates that the arguments name, and those that contain `changed_files`.
    pub fn new(
        workspace: &'a Workspace,
        arguments: &TestArguments,
        changed_files: &'a [PathBuf],
    ) -> Result<TestSelection<'a>> {
        let find = |name: &str| {
            let found = workspace.crates.iter().find(|found| found.name == name);
            found
                .ok_or_else(|| format!("unknown crate \"{name}\"; use a name such as tenon-engine"))
        };
        let mut selected: Vec<&Crate> =
            arguments.packages.iter().map(|name| find(name)).collect::<Result<_>>()?;
        let mut ignored_files = Vec::new();
        for file in changed_files {
            let user = TEST_FOLDERS.iter().find(|(folder, _)| file.starts_with(folder));
            match user.map(|(_, name)| find(name)).transpose()?.or(workspace.find_owner(file)) {
                Some(owner) => selected.push(owner),
                None => ignored_files.push(file.as_path()),
            }
        }
        for owner in selected.clone() {
            selected.extend(owner.tested_in.as_deref().map(find).transpose()?);
        }
        let is_unlimited = arguments.packages.is_empty() && !arguments.only_changed;
        if is_unlimited || changed_files.iter().any(|file| affects_all_crates(file)) {
            selected = workspace.crates.iter().collect();
            ignored_files.clear();
        }
        let mut needs = BTreeSet::new();
        for owner in &selected {
            for name in &owner.test_needs {
                let unknown =
                    || format!("{} has the unknown value \"{name}\" in test-needs", owner.name);
                needs.insert(Need::parse(name).ok_or_else(unknown)?);
            }
        }
        if !arguments.words.is_empty() {
            // Words only select tests that are written in Rust.
            needs.retain(|need| !matches!(need, Need::Browser | Need::Python));
        }
        selected.sort_by_key(|owner| &owner.name);
        selected.dedup_by_key(|owner| &owner.name);
        Ok(TestSelection { crates: selected, needs, ignored_files })
    }

    pub fn names(&self) -> Vec<&'a str> {
        self.crates.iter().map(|selected| selected.name.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(workspace: &Workspace, args: &str, files: &str) -> Result<String> {
        let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
        let files: Vec<PathBuf> = files.split_whitespace().map(PathBuf::from).collect();
        let selection = TestSelection::new(workspace, &TestArguments::parse(&args)?, &files)?;
        let is_all = selection.crates.len() == workspace.crates.len();
        let crates = if is_all { "all".to_owned() } else { selection.names().join(" ") };
        Ok(format!("{crates} {:?}", selection.needs))
    }

    #[test]
    fn a_change_selects_only_the_tests_and_services_of_its_crates() {
        let workspace = Workspace::load().unwrap();
        let everything = "all {Browser, Docker, Packages, Programs, Python, Servers}";
        for (args, files, expected) in [
            (
                "--changed",
                "engine/src/lib.rs engine/tests/data.yaml",
                "tenon-engine tenon-engine-tests {}",
            ),
            ("--changed HEAD", "agent/src/lib.rs", "tenon-agent {Docker, Packages}"),
            ("--changed", "coordinator/local/src/lib.rs", "tenon-local tenon-node {}"),
            ("--changed", "coordinator/git/src/lib.rs", "tenon-git {}"),
            ("--changed", "tests/web/world.js", "tenon-web {Browser, Docker, Programs}"),
            ("--changed", "README.md", " {}"),
            ("--changed", "Cargo.lock", everything),
            ("retries -p tenon-engine", "", "tenon-engine tenon-engine-tests {}"),
            ("retries", "", "all {Docker, Packages, Programs, Servers}"),
            ("", "", everything),
        ] {
            assert_eq!(select(&workspace, args, files).unwrap(), expected, "{args} {files}");
        }
    }

    #[test]
    fn wrong_arguments_are_explained() {
        let workspace = Workspace::load().unwrap();
        for (args, expected) in [
            ("--chnaged", "unexpected argument \"--chnaged\"; usage:"),
            ("-p --changed", "-p needs a crate"),
            ("-p engin", "unknown crate \"engin\""),
        ] {
            let error = select(&workspace, args, "").unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
