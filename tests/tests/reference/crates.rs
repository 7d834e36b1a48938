//! Generates `docs/reference/crates.md` from the manifests and the `//!` comments of all crates.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::{assert_page_is_current, repository};

const INTRODUCTION: &str = "# Crates

This page lists the crates of the repository. A *pure* crate uses no I/O, clocks or threads, which `cargo xtask verify`
checks. The last column lists the other crates that a crate uses outside of its tests. Their names are shown without the
prefix `tenon-`.

| folder | crate | description | pure | uses |
|---|---|---|---|---|
";

/// Returns the first paragraph of the `//!` comment of a crate, without the brackets of links.
fn read_description(folder: &Path) -> String {
    let read = |file| fs::read_to_string(folder.join(file));
    let code = ["src/lib.rs", "src/main.rs", "main.rs"].into_iter().flat_map(read).next().unwrap();
    let lines: Vec<&str> = code.lines().map_while(|line| line.strip_prefix("//! ")).collect();
    lines.join(" ").replace("[`", "`").replace("`]", "`")
}

fn format_name(package: &Value) -> &str {
    package["name"].as_str().unwrap().trim_start_matches("tenon-")
}

#[test]
fn the_page_of_crates_is_current() {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    cargo.args(["metadata", "--no-deps", "--format-version", "1"]).current_dir(repository());
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let root = metadata["workspace_root"].as_str().unwrap();

    let mut rows = Vec::new();
    for package in metadata["packages"].as_array().unwrap() {
        let folder = Path::new(package["manifest_path"].as_str().unwrap()).parent().unwrap();
        let dependencies = package["dependencies"].as_array().unwrap().iter();
        let own = dependencies.filter(|used| used["path"].is_string() && used["kind"] != "dev");
        let mut uses: Vec<&str> = own.map(format_name).collect();
        uses.sort_unstable();
        uses.dedup();
        let relative = folder.strip_prefix(root).unwrap();
        let row = format!(
            "| `{}/` | {} | {} | {} | {} |\n",
            relative.display(),
            format_name(package),
            read_description(folder),
            if package["metadata"]["pure"] == true { "yes" } else { "no" },
            if uses.is_empty() { "–".to_owned() } else { uses.join(", ") },
        );
        rows.push((relative, row));
    }
    rows.sort();
    let table: String = rows.into_iter().map(|(_, row)| row).collect();
    assert_page_is_current("crates.md", &format!("{INTRODUCTION}{table}"));
}
