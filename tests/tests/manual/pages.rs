//! Tests of the links and the metric names in the manual.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use regex_lite::Regex;

use super::repository;
use crate::reference::metrics::read_documented;

/// Returns the path and the text of the repository's text files that match these patterns of Git.
fn read_files(patterns: &[&str]) -> Vec<(String, String)> {
    let mut git = Command::new("git");
    git.args(["ls-files", "--cached", "--others", "--exclude-standard", "-z", "--"]).args(patterns);
    let output = git.current_dir(repository()).output().unwrap();
    assert!(output.status.success() && !output.stdout.is_empty(), "{output:?}");
    let names = String::from_utf8(output.stdout).unwrap();
    let read =
        |name: &str| Some((name.to_owned(), fs::read_to_string(repository().join(name)).ok()?));
    names.split_terminator('\0').filter_map(read).collect()
}

/// Returns the lines of a Markdown page that are not in a code block.
fn prose_lines(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// Returns the anchors that GitHub creates for the headings of a page.
fn find_anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in prose_lines(page).filter(|line| line.starts_with('#')) {
        let mut name = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        name.retain(|letter| letter.is_alphanumeric() || ['-', '_'].contains(&letter));
        // Repeated headings get a number.
        let (mut anchor, mut number) = (name.clone(), 0);
        while !anchors.insert(anchor) {
            number += 1;
            anchor = format!("{name}-{number}");
        }
    }
    anchors
}

/// Returns whether a file exists and, if the anchor is not empty, has a heading with this anchor.
fn target_exists(file: &Path, anchor: &str) -> bool {
    if anchor.is_empty() {
        return file.exists();
    }
    fs::read_to_string(file).is_ok_and(|page| find_anchors(&page).contains(anchor))
}

#[test]
fn all_relative_links_have_a_target() {
    // The first alternative skips code spans. The last one matches definitions of links.
    let link = Regex::new(r"`[^`]*`|\]\(([^)\s]+)\)|^\[[^\]]+\]: (\S+)").unwrap();
    let (mut checked, mut broken) = (0, Vec::new());
    for (name, page) in read_files(&["*.md"]) {
        let path = repository().join(&name);
        let links = prose_lines(&page).flat_map(|line| link.captures_iter(line));
        let targets = links.filter_map(|found| Some(found.get(1).or(found.get(2))?.as_str()));
        for target in targets.filter(|target| !target.contains(':')) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            if !target_exists(&file, anchor) {
                broken.push(format!("{name}: {target}"));
            }
            checked += 1;
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    assert!(checked > 200, "only {checked} links were found");
}

#[test]
fn all_pages_that_the_source_code_names_exist() {
    // Test data uses file names with a single letter.
    let mention = Regex::new(r"\b(docs/(?:[\w-]+/)*[\w-]{2,}\.md)(?:#([\w-]+))?").unwrap();
    let (mut checked, mut broken) = (0, Vec::new());
    for (name, text) in read_files(&[":!*.md"]) {
        let lines = text.lines().filter(|line| line.contains("docs/"));
        for found in lines.flat_map(|line| mention.captures_iter(line)) {
            let anchor = found.get(2).map_or("", |anchor| anchor.as_str());
            if !target_exists(&repository().join(&found[1]), anchor) {
                broken.push(format!("{name}: {}", &found[0]));
            }
            checked += 1;
        }
    }
    assert!(broken.is_empty(), "missing pages:\n{}", broken.join("\n"));
    assert!(checked > 20, "only {checked} paths were found");
}

#[test]
fn all_metrics_that_the_manual_names_exist() {
    let metrics = read_documented();
    let mention = Regex::new(r"\b(tenon|tekton_pipelines)_[a-z_]+").unwrap();
    let pages = read_files(&["docs/operate/*.md"]);
    let names: Vec<_> = pages.iter().flat_map(|(_, page)| mention.find_iter(page)).collect();
    assert!(!names.is_empty());
    for name in names.iter().map(|name| name.as_str()) {
        assert!(metrics.contains_key(name), "there is no metric {name}");
    }
}
