//! The crates of this repository and their folders, as reported by `cargo metadata`.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::command::{Result, cargo, read_output, repository};
use crate::features::FEATURES_PACKAGE;

/// The crates of this repository.
pub struct Workspace {
    pub crates: Vec<Crate>,
}

/// A crate of this repository.
#[derive(Default)]
pub struct Crate {
    pub name: String,
    /// The ID of the crate in cargo's output.
    pub id: String,
    /// The folder of the crate's `Cargo.toml`, relative to the root of the repository.
    pub folder: PathBuf,
    /// The names of all crates that this crate uses, including those for its build script and
    /// tests.
    pub dependencies: Vec<String>,
    pub targets: Vec<Target>,
    /// True if the crate must not use I/O, clocks or threads. Its `Cargo.toml` then has
    /// `metadata.pure = true`.
    pub is_pure: bool,
    /// A short description of the crate's system tests, from `metadata.system-tests`.
    pub system_tests: Option<String>,
    /// The services and programs that the system tests need, from `metadata.test-needs`.
    pub test_needs: Vec<String>,
    /// Another crate that contains tests of this one, from `metadata.tested-in`.
    pub tested_in: Option<String>,
}

/// A library, program, test program or example that belongs to a crate.
pub struct Target {
    pub name: String,
    pub kind: String,
    /// True if `cargo test` compiles and runs the tests in this target.
    pub is_tested: bool,
}

impl Workspace {
    /// Reads the crates of this repository with `cargo metadata`.
    pub fn load() -> Result<Workspace> {
        let args = ["metadata", "--no-deps", "--format-version", "1"];
        let metadata = read_output(cargo(&args))?;
        serde_json::from_str(&metadata)
            .ok()
            .and_then(|metadata| Workspace::from_metadata(&metadata))
            .ok_or_else(|| "`cargo metadata` printed JSON in an unknown format".to_owned())
    }

    fn from_metadata(metadata: &Value) -> Option<Workspace> {
        let root = Path::new(metadata["workspace_root"].as_str()?);
        let crates = metadata["packages"].as_array()?.iter();
        let crates = crates.filter(|package| package["name"] != FEATURES_PACKAGE);
        let crates = crates.map(|package| Crate::from_metadata(package, root));
        Some(Workspace { crates: crates.collect::<Option<_>>()? })
    }

    /// Returns the crate that contains a file, or `None` if the file belongs to no crate. The path
    /// is relative to the root of the repository.
    pub fn find_owner(&self, file: &Path) -> Option<&Crate> {
        let owners = self.crates.iter().filter(|owner| file.starts_with(&owner.folder));
        // The folder of a crate can contain other crates.
        owners.max_by_key(|owner| owner.folder.components().count())
    }
}

impl Crate {
    /// Returns the names of the test programs that `cargo test` leaves out by default.
    pub fn system_programs(&self) -> impl Iterator<Item = &str> {
        let programs =
            self.targets.iter().filter(|target| target.kind == "test" && !target.is_tested);
        programs.map(|target| target.name.as_str())
    }

    fn from_metadata(package: &Value, root: &Path) -> Option<Crate> {
        let manifest = Path::new(package["manifest_path"].as_str()?);
        let dependencies = package["dependencies"].as_array()?.iter();
        let dependencies = dependencies.filter_map(|dependency| dependency["name"].as_str());
        let targets = package["targets"].as_array()?.iter().map(|target| {
            Some(Target {
                name: target["name"].as_str()?.to_owned(),
                kind: target["kind"][0].as_str()?.to_owned(),
                is_tested: target["test"].as_bool()?,
            })
        });
        let needs = package["metadata"]["test-needs"].as_array().into_iter().flatten();
        Some(Crate {
            name: package["name"].as_str()?.to_owned(),
            id: package["id"].as_str()?.to_owned(),
            folder: manifest.parent()?.strip_prefix(root).ok()?.to_owned(),
            dependencies: dependencies.map(str::to_owned).collect(),
            targets: targets.collect::<Option<_>>()?,
            is_pure: package["metadata"]["pure"] == true,
            system_tests: package["metadata"]["system-tests"].as_str().map(str::to_owned),
            test_needs: needs.filter_map(Value::as_str).map(str::to_owned).collect(),
            tested_in: package["metadata"]["tested-in"].as_str().map(str::to_owned),
        })
    }
}

/// Returns the absolute path of the folder that contains a crate.
pub fn crate_folder(name: &str) -> Result<PathBuf> {
    let workspace = Workspace::load()?;
    let found = workspace.crates.iter().find(|found| found.name == name);
    let found = found.ok_or_else(|| format!("the workspace has no crate {name}"))?;
    Ok(repository().join(&found.folder))
}
