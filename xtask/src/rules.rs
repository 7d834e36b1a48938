//! Rules of this repository that no other tool checks.

use std::path::Path;

use crate::command::{Result, list_files, repository};
use crate::workspace::{Crate, Workspace};

/// Code patterns that indicate I/O, clock or thread use. Pure crates may contain them only in tests.
const IMPURE_CODE: [&str; 9] = [
    "std::fs",
    "std::net",
    "std::process",
    "env::var",
    "Instant::now",
    "std::time::Instant",
    "SystemTime",
    "tokio::",
    "std::thread",
];

/// Checks the Rust files of these crates for rules that no other tool checks.
pub fn check(workspace: &Workspace, crates: &[&Crate]) -> Result {
    let files = list_files()?;
    let mut violations = Vec::new();
    for file in files.iter().filter_map(|file| file.to_str()).filter(|file| file.ends_with(".rs")) {
        let Some(owner) = workspace.find_owner(Path::new(file)) else { continue };
        if !crates.iter().any(|selected| selected.name == owner.name) {
            continue;
        }
        let text = std::fs::read_to_string(repository().join(file))
            .map_err(|error| format!("cannot read {file}: {error}"))?;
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
    let is_pure = owner.is_pure && Path::new(file).starts_with(owner.folder.join("src"));
    let is_test = file.ends_with("/tests.rs") || file.contains("/tests/");
    if is_pure && !is_test {
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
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

#[cfg(test)]
mod tests {
    use super::find_violations;
    use crate::workspace::Workspace;

    #[test]
    fn a_pure_crate_may_only_read_files_in_its_tests() {
        let workspace = Workspace::load().unwrap();
        let count = |file: &str, code: &str| {
            let owner = workspace.find_owner(file.as_ref()).unwrap();
            find_violations(file, &format!("//! A file.\n{code}"), owner).len()
        };
        assert_eq!(count("libs/labels/src/new.rs", "use std::fs;"), 1);
        assert_eq!(count("libs/labels/src/new.rs", "#[cfg(test)]\nmod tests;\nuse std::fs;"), 1);
        assert_eq!(count("libs/labels/src/new.rs", "#[cfg(test)]\nmod tests {\nuse std::fs;"), 0);
        assert_eq!(count("libs/journal/src/new.rs", "use std::fs;"), 0);
    }
}
