//! Generates the list of error codes from the tables in `src/codes.rs` of all crates, and checks
//! that the source code takes its codes from these tables.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::{assert_page_is_current, repository};

const INTRODUCTION: &str = "\
# Error codes

Errors, warnings and the reasons in [events](events.md) have codes that do not change in later releases. Programs should
compare codes instead of messages. In the [API](api.md#errors), the prefix of a code determines the status of the response.
";

/// The prefixes of codes that media types also use.
const MEDIA_TYPE_PREFIXES: [&str; 2] = ["image", "text"];

/// A line of a table.
struct Entry {
    constant: String,
    code: String,
    meaning: String,
}

/// Returns the paths of all Rust files in `src` folders, except for files with tests.
fn source_files(folder: &Path, is_in_src: bool) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_skipped = ["node_modules", "target", "tests", "xtask"].contains(&name.as_str());
        if entry.file_type().unwrap().is_dir() && !is_skipped && !name.starts_with('.') {
            files.extend(source_files(&entry.path(), is_in_src || name == "src"));
        } else if is_in_src && name.ends_with(".rs") && !name.ends_with("tests.rs") {
            files.push(entry.path());
        }
    }
    files
}

fn is_table(path: &Path) -> bool {
    path.ends_with("src/codes.rs")
}

fn parse_entry(line: &str) -> Option<Entry> {
    let (constant, rest) = line.strip_prefix("pub const ")?.split_once(": &str = \"")?;
    let (code, meaning) = rest.split_once("\"; // ")?;
    Some(Entry { constant: constant.into(), code: code.into(), meaning: meaning.into() })
}

/// Returns the entries of all tables, sorted by their codes.
fn read_tables() -> Vec<Entry> {
    let mut entries = Vec::new();
    for path in source_files(&repository(), false).iter().filter(|path| is_table(path)) {
        let table = fs::read_to_string(path).unwrap();
        for line in table.lines().filter(|line| line.contains("const ")) {
            let format = "pub const PREFIX_NAME: &str = \"prefix/name\"; // Meaning.";
            entries.push(parse_entry(line).unwrap_or_else(|| panic!("{line}\nis not\n{format}")));
        }
    }
    entries.sort_by(|one, other| one.code.cmp(&other.code));
    entries
}

/// Returns each line of code outside of tables, comments and tests, with its position.
fn code_lines() -> Vec<(String, String)> {
    let mut found = Vec::new();
    let root = repository();
    for path in source_files(&root, false).iter().filter(|path| !is_table(path)) {
        let text = fs::read_to_string(path).unwrap();
        let file = path.strip_prefix(&root).unwrap().display();
        let lines = (1..).zip(text.lines());
        let lines = lines.take_while(|(_, line)| !line.ends_with("mod tests {"));
        let lines = lines.filter(|(_, line)| !line.trim_start().starts_with("//"));
        found.extend(lines.map(|(number, line)| (format!("{file}:{number}"), line.to_owned())));
    }
    found
}

fn prefix(code: &str) -> &str {
    code.split('/').next().unwrap()
}

/// Returns whether a line has a code in quotation marks or brackets. An unknown or incomplete code
/// also counts if it has a known prefix.
fn has_literal_code(line: &str, entries: &[Entry]) -> bool {
    line.split(['"', '[', ']']).any(|text| {
        let Some((start, rest)) = text.split_once('/') else { return false };
        let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-{}".contains(c);
        let may_be_code =
            !rest.is_empty() && rest.chars().all(is_name) && !MEDIA_TYPE_PREFIXES.contains(&start);
        entries
            .iter()
            .any(|entry| entry.code == text || may_be_code && prefix(&entry.code) == start)
    })
}

#[test]
fn the_page_lists_all_error_codes() {
    let entries = read_tables();
    let mut groups: BTreeMap<&str, String> = BTreeMap::new();
    for Entry { code, meaning, .. } in &entries {
        groups.entry(prefix(code)).or_default().push_str(&format!("| `{code}` | {meaning} |\n"));
    }
    let mut page = INTRODUCTION.to_owned();
    for (prefix, rows) in groups {
        page.push_str(&format!("\n## {prefix}\n\n| code | meaning |\n|---|---|\n{rows}"));
    }
    assert_page_is_current("errors.md", &page);
}

#[test]
fn each_error_code_is_declared_once_and_used() {
    let lines = code_lines();
    let uses = lines.iter().flat_map(|(_, line)| line.split("codes::").skip(1));
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_';
    let used: BTreeSet<&str> = uses.filter_map(|rest| rest.split(is_separator).next()).collect();
    let mut declared = BTreeSet::new();
    for Entry { constant, code, meaning } in read_tables() {
        assert_eq!(constant, code.replace(['/', '-'], "_").to_uppercase(), "the name of {code}");
        let is_retired = meaning.ends_with("Only older coordinators return this code.");
        let is_used = used.contains(constant.as_str());
        assert!(is_used || is_retired, "no source code uses `codes::{constant}`");
        assert!(declared.insert(code), "{constant} is declared twice");
    }
}

#[test]
fn source_code_takes_error_codes_from_the_tables() {
    let entries = read_tables();
    for line in [r#"new("not-found/run")"#, r#""no [image/store]""#, r#"format!("infra/{why}")"#] {
        assert!(has_literal_code(line, &entries), "{line}");
    }
    let lines = code_lines().into_iter().filter(|(_, line)| has_literal_code(line, &entries));
    // The engine has to recognize these codes of agents, but must not depend on their crates.
    let copies = [
        ("INFRA_WORKSPACE_RESTORE", "RESTORE_FAILURE"),
        ("INFRA_IMAGE_PULL", "IMAGE_PULL_FAILURE"),
    ]
    .map(|(constant, copy)| {
        let entry = entries.iter().find(|entry| entry.constant == constant).unwrap();
        format!("const {copy}: &str = {:?};", entry.code)
    });
    let is_list_of_failures = |position: &str, line: &str| {
        let mut texts = line.split('"').skip(1).step_by(2);
        position.starts_with("engine/src/run/claims/restarts.rs:")
            && texts.all(|text| entries.iter().any(|entry| entry.code == text))
    };
    let lines = lines
        .filter(|(position, line)| !copies.contains(line) && !is_list_of_failures(position, line));
    let found: Vec<String> = lines.map(|(position, line)| format!("{position}: {line}")).collect();
    assert!(found.is_empty(), "use constants from `src/codes.rs` instead:\n{}", found.join("\n"));
}
