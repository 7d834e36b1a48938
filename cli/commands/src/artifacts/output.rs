//! Formats artifacts, their storage and their limits for the terminal.

use std::collections::BTreeMap;

use tenon_proto::control::v1::{Artifact, ArtifactStorage, LineCoverage, NamespaceArtifacts};
use tenon_reporter::pretty::format_size;

use crate::output::format_table;

/// The length of the date at the start of an RFC 3339 time.
const DATE_LENGTH: usize = "2000-01-01".len();

/// Formats a table of artifacts, followed by the reasons why some of them were not saved.
/// `run_names` has the name for each run ID. Without names, the table omits their column.
pub fn format_list(artifacts: &[Artifact], run_names: &BTreeMap<&str, String>) -> String {
    if artifacts.is_empty() {
        return "no artifacts\n".to_owned();
    }
    let to_row = |artifact: &Artifact| {
        [
            artifact.name.clone(),
            artifact.files.to_string(),
            format_artifact_size(artifact),
            artifact.coverage.map(format_coverage).unwrap_or_default(),
            artifact.expires_at.chars().take(DATE_LENGTH).collect(),
            run_names.get(artifact.run.as_str()).cloned().unwrap_or_default(),
            artifact.task.clone(),
        ]
    };
    let rows: Vec<_> = artifacts.iter().map(to_row).collect();
    let heading = ["NAME", "FILES", "SIZE", "COVERAGE", "EXPIRES", "RUN", "TASK"];
    let mut text = format_table(&heading, &rows);
    for artifact in artifacts.iter().filter(|artifact| artifact.problem.is_some()) {
        text += &format!("{}\n", describe_problem(artifact));
    }
    if artifacts.iter().any(|artifact| artifact.lost) {
        text +=
            "lost: the cluster no longer has the files; `tenon runs rerun` creates them again\n";
    }
    text
}

fn format_artifact_size(artifact: &Artifact) -> String {
    if artifact.lost {
        return "lost".to_owned();
    }
    if artifact.problem.is_some() { "-".to_owned() } else { format_size(artifact.bytes) }
}

/// Formats a coverage as a percentage. It is rounded down, as on the web page, so that an incomplete
/// coverage never appears as 100%.
fn format_coverage(coverage: LineCoverage) -> String {
    let permille = (coverage.covered as f64 * 1000.0 / coverage.total as f64).floor();
    format!("{:.1}%", permille / 10.0)
}

/// Explains why an artifact has no files. Control characters are replaced, because the message can
/// contain file names.
pub fn describe_problem(artifact: &Artifact) -> String {
    let problem = artifact.problem.as_deref().unwrap_or("its snapshot is invalid");
    format!("artifact {} was not saved: {}", artifact.name, problem.replace(char::is_control, " "))
}

/// Formats the storage in use. `limit` is the limit of each namespace in bytes.
pub fn format_usage(namespaces: &[NamespaceArtifacts], limit: Option<u64>) -> String {
    if namespaces.is_empty() {
        return "no artifacts\n".to_owned();
    }
    let to_row = |usage: &NamespaceArtifacts| {
        let limit = limit.map(format_size).unwrap_or_default();
        [usage.namespace.clone(), usage.artifacts.to_string(), format_size(usage.bytes), limit]
    };
    let rows: Vec<_> = namespaces.iter().map(to_row).collect();
    format_table(&["NAMESPACE", "ARTIFACTS", "SIZE", "LIMIT"], &rows)
}

pub fn format_limits(storage: &ArtifactStorage) -> String {
    let rows = [
        ("size of one artifact", format_size(storage.max_artifact_bytes)),
        ("size per namespace", format_size(storage.max_namespace_bytes)),
        ("size in the cluster", format_size(storage.max_cluster_bytes)),
        ("default retention", count(storage.default_retention_days.into(), "day")),
        ("maximum retention", count(storage.max_retention_days.into(), "day")),
    ];
    format_table(&["LIMIT", "VALUE"], &rows.map(|(name, value)| [name.to_owned(), value]))
}

/// Formats a number with a noun in singular or plural.
pub fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_coverage_is_rounded_down() {
        let format = |covered, total| format_coverage(LineCoverage { covered, total });
        assert_eq!(
            [format(2, 3), format(9999, 10_000), format(7, 7)],
            ["66.6%", "99.9%", "100.0%"]
        );
    }
}
