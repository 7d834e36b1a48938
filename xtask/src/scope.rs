//! Selects the crates that `cargo xtask verify` checks.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use crate::workspace::{Crate, Workspace};

/// Files whose changes can affect all crates, so that all crates must be checked.
const SHARED_FILES: [&str; 5] =
    ["Cargo.toml", "Cargo.lock", ".cargo/config.toml", "clippy.toml", "rustfmt.toml"];

/// Folders of a crate with code that other crates cannot use. Changes there only affect the crate
/// itself.
const PRIVATE_FOLDERS: [&str; 3] = ["tests", "examples", "benches"];

/// The crates that `cargo xtask verify` checks after a change.
pub struct Scope<'a> {
    /// The crates that contain changed files. All checks include them.
    pub changed: Vec<&'a Crate>,
    /// The crates that depend on a changed crate. They are only linted, because a change can break
    /// their build but not their formatting.
    pub dependents: Vec<&'a Crate>,
    /// True if the external dependencies or the rules for them have changed, so that they must be
    /// checked.
    pub has_new_dependencies: bool,
}

impl<'a> Scope<'a> {
    /// Selects all crates of this repository for the checks.
    pub fn everything(workspace: &'a Workspace) -> Scope<'a> {
        let changed = workspace.crates.iter().collect();
        Scope { changed, dependents: Vec::new(), has_new_dependencies: true }
    }

    /// Selects the crates that changes in these files can affect.
    pub fn of_files(workspace: &'a Workspace, files: &[PathBuf]) -> Scope<'a> {
        if files.iter().any(|file| affects_all_crates(file)) {
            return Scope::everything(workspace);
        }
        let (mut changed, mut has_new_interface) = (Vec::new(), Vec::new());
        for file in files.iter().filter(|file| is_code(file)) {
            let Some(owner) = workspace.find_owner(file) else { continue };
            changed.push(owner.name.as_str());
            let path = file.strip_prefix(&owner.folder).unwrap_or(file);
            if !PRIVATE_FOLDERS.iter().any(|folder| path.starts_with(folder)) {
                has_new_interface.push(owner.name.as_str());
            }
        }
        let is_changed = |candidate: &&Crate| changed.contains(&candidate.name.as_str());
        let uses_changed = |candidate: &&Crate| {
            candidate.dependencies.iter().any(|name| has_new_interface.contains(&name.as_str()))
        };
        let (changed, others): (Vec<_>, Vec<_>) = workspace.crates.iter().partition(is_changed);
        let has_name = |file: &PathBuf, name: &str| file.file_name() == Some(OsStr::new(name));
        Scope {
            changed,
            dependents: others.into_iter().filter(uses_changed).collect(),
            has_new_dependencies: files
                .iter()
                .any(|file| has_name(file, "Cargo.toml") || has_name(file, "deny.toml")),
        }
    }
}

/// Returns true if this file contains settings of all crates.
pub fn affects_all_crates(file: &Path) -> bool {
    SHARED_FILES.iter().any(|shared| file == Path::new(shared))
}

/// Returns true if a change to this file can cause a compile error.
fn is_code(file: &Path) -> bool {
    file.extension()
        .is_some_and(|extension| ["rs", "toml", "proto"].iter().any(|e| extension == *e))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::Scope;
    use crate::workspace::{Crate, Workspace};

    fn workspace() -> Workspace {
        let crates = [
            ("language", "language", &[][..]),
            ("engine", "engine", &["language"][..]),
            // Its folder is inside the folder of another crate.
            ("intake", "engine/intake", &["engine"]),
            ("program", "cli", &["intake"]),
        ];
        let crates = crates.map(|(name, folder, dependencies)| Crate {
            name: name.to_owned(),
            id: name.to_owned(),
            folder: folder.into(),
            dependencies: dependencies.iter().map(|name| (*name).to_owned()).collect(),
            ..Crate::default()
        });
        Workspace { crates: crates.into() }
    }

    /// Returns the names of the crates that contain these files, and of the crates that use them.
    fn select(files: &[&str]) -> (String, String) {
        let workspace = workspace();
        let files: Vec<PathBuf> = files.iter().map(PathBuf::from).collect();
        let scope = Scope::of_files(&workspace, &files);
        let names = |crates: &[&Crate]| {
            crates.iter().map(|selected| selected.name.as_str()).collect::<Vec<_>>().join(" ")
        };
        (names(&scope.changed), names(&scope.dependents))
    }

    fn expected(changed: &str, dependents: &str) -> (String, String) {
        (changed.to_owned(), dependents.to_owned())
    }

    #[test]
    fn a_changed_library_includes_the_crates_that_use_it() {
        assert_eq!(select(&["engine/src/state.rs"]), expected("engine", "intake"));
        assert_eq!(select(&["engine/intake/Cargo.toml"]), expected("intake", "program"));
        let both = ["language/src/lib.rs", "engine/tests/main.rs"];
        assert_eq!(select(&both), expected("language engine", ""));
    }

    #[test]
    fn other_crates_are_not_affected_by_tests_and_documents() {
        assert_eq!(select(&["engine/tests/cancel.rs"]), expected("engine", ""));
        assert_eq!(select(&["engine/README.md", "docs/reference/api.md"]), expected("", ""));
    }

    #[test]
    fn shared_settings_affect_all_crates() {
        for file in ["Cargo.lock", "clippy.toml"] {
            assert_eq!(select(&[file]), expected("language engine intake program", ""));
        }
    }
}
