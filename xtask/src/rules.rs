//! Rules of this repository that no other tool checks.

use std::path::Path;

use crate::command::{Result, command, read_output, repository};
use crate::workspace::{Crate, Workspace};

/// The names of the crates that must not use I/O, clocks or threads (see docs/develop/architecture.md).
const PURE_CRATES: [&str; 3] = ["tenon-tekton", "tenon-engine", "tenon-init"];

/// Code patterns that indicate I/O, clock or thread use. The crates in `PURE_CRATES` may contain
/// them only in tests.
const IMPURE_CODE: [&str; 6] =
    ["std::fs", "std::net", "std::time::Instant", "SystemTime", "tokio::", "std::thread"];

/// Checks the Rust files of these crates for rules that no other tool checks.
pub fn check(workspace: &Workspace, crates: &[&Crate]) -> Result {
    let list = ["ls-files", "--cached", "--others", "--exclude-standard", "*.rs"];
    let files = read_output(command("git", list))?;
    let mut violations = Vec::new();
    for file in files.lines() {
        let Some(owner) = workspace.find_owner(Path::new(file)) else { continue };
        if !crates.iter().any(|selected| selected.name == owner.name) {
            continue;
        }
        // Git also lists files that were deleted without a commit.
        let Ok(text) = std::fs::read_to_string(repository().join(file)) else { continue };
        let found = find_violations(file, &text, owner);
        violations.extend(found.into_iter().map(|violation| format!("{file}: {violation}")));
    }
    if violations.is_empty() { Ok(()) } else { Err(violations.join("\n    ")) }
}

fn find_violations(file: &str, text: &str, owner: &Crate) -> Vec<String> {
    let mut violations = Vec::new();
    if !text.starts_with("//!") {
        violations
            .push("the first line must be a `//!` comment that describes the file".to_owned());
    }
    if let Some(module) = find_missing_module(file) {
        violations.push(format!(
            "the tests in this file never run; add `mod {module};` to main.rs in the same folder"
        ));
    }
    let is_pure = PURE_CRATES.contains(&owner.name.as_str())
        && Path::new(file).starts_with(owner.folder.join("src"));
    let is_test = file.ends_with("/tests.rs") || file.contains("/tests/");
    if is_pure && !is_test {
        let code = text.split("#[cfg(test)]").next().unwrap_or_default();
        let impure = IMPURE_CODE.iter().filter(|word| code.contains(**word));
        violations.extend(impure.map(|word| {
            format!("`{word}` is not allowed in {}, because the crate is pure", owner.name)
        }));
    }
    violations
}

/// Detects a test file that never runs because its crate's test binary does not declare it as a
/// module. Returns the module name, or `None` for other files.
fn find_missing_module(file: &str) -> Option<&str> {
    let (folder, name) = file.rsplit_once('/').filter(|(folder, _)| folder.ends_with("tests"))?;
    let module = name.strip_suffix(".rs").filter(|module| *module != "main")?;
    // Without a main.rs, each file is a test program of its own.
    let main = std::fs::read_to_string(repository().join(folder).join("main.rs")).ok()?;
    let declaration = format!("mod {module};");
    (!main.lines().any(|line| line == declaration)).then_some(module)
}
