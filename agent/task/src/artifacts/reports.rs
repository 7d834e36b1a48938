//! Recognises the reports in an artifact that the web page shows: HTML pages, and line coverage in
//! the formats Cobertura and LCOV.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read as _};
use std::path::Path;

use quick_xml::Reader;
use quick_xml::events::Event;

use super::select::SelectedFiles;

/// The maximum number of files in an artifact that are checked for coverage data.
const MAX_CANDIDATES: usize = 1_000;
/// The maximum size of a coverage report in bytes. Larger reports are ignored.
const MAX_REPORT_BYTES: u64 = 64 << 20;
/// The number of bytes that are read from a Cobertura report to find its root element.
const MAX_PROLOGUE_BYTES: u64 = 64 << 10;
/// The maximum number of bytes that are read from all artifacts of an attempt. An artifact that
/// would exceed it gets no coverage.
const MAX_TOTAL_BYTES: u64 = 256 << 20;
/// The maximum number of source files in an LCOV report. Reports with more are ignored.
const MAX_SOURCES: u32 = 200_000;

/// Returns the start page of the HTML report in an artifact. This is the HTML file that is closest
/// to the root, preferably an `index.html`.
pub fn find_page(selected: &SelectedFiles) -> Option<String> {
    let pages = selected.files.keys().filter(|path| has_extension(path, &["html", "htm"]));
    let page = pages.min_by_key(|path| (path.iter().count(), !path.ends_with("index.html")))?;
    page.to_str().map(str::to_owned)
}

/// Returns the numbers of executed and of executable lines in the coverage reports of an artifact.
///
/// Reports of the same format are added up. Tools often write the same data in both formats, so LCOV
/// reports are only used if there is no Cobertura report. All artifacts of an attempt share
/// `read_bytes`.
pub fn measure_coverage(selected: &SelectedFiles, read_bytes: &mut u64) -> Option<(u64, u64)> {
    sum_reports(selected, &["xml"], parse_cobertura, read_bytes)
        .or_else(|| sum_reports(selected, &["info", "lcov"], parse_lcov, read_bytes))
}

fn sum_reports(
    selected: &SelectedFiles,
    extensions: &[&str],
    parse: fn(&mut dyn BufRead) -> Option<(u64, u64)>,
    read_bytes: &mut u64,
) -> Option<(u64, u64)> {
    let files = selected.files.iter();
    let files =
        files.filter(|(path, size)| has_extension(path, extensions) && **size <= MAX_REPORT_BYTES);
    let mut reports = Vec::new();
    for (path, size) in files.take(MAX_CANDIDATES) {
        if *read_bytes + size > MAX_TOTAL_BYTES {
            return None;
        }
        let Ok(file) = selected.root.open_file(path) else { continue };
        let mut file = file.take(MAX_REPORT_BYTES);
        reports.extend(parse(&mut BufReader::new(&mut file)));
        *read_bytes += MAX_REPORT_BYTES - file.limit();
    }
    let valid = reports.into_iter().filter(|(covered, total)| *total > 0 && covered <= total);
    valid.reduce(|sum, next| (sum.0.saturating_add(next.0), sum.1.saturating_add(next.1)))
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|found| extensions.iter().any(|it| found.eq_ignore_ascii_case(it)))
}

/// Reads the line counts from the root element of a Cobertura report.
fn parse_cobertura(input: &mut dyn BufRead) -> Option<(u64, u64)> {
    let mut start = Vec::new();
    input.take(MAX_PROLOGUE_BYTES).read_to_end(&mut start).ok()?;
    // The parser refuses other encodings than UTF-8, even in a comment.
    let start = String::from_utf8_lossy(&start);
    let mut reader = Reader::from_str(&start);
    loop {
        match reader.read_event().ok()? {
            Event::Start(root) | Event::Empty(root) => {
                let number = |name: &str| root.try_get_attribute(name).ok()??.value.parse().ok();
                let counts = number("lines-covered").zip(number("lines-valid"));
                return counts.filter(|_| root.name().as_ref() == "coverage");
            }
            Event::Eof => return None,
            _ => {}
        }
    }
}

/// Counts the lines in an LCOV tracefile. A source file can have several records, one for each test.
fn parse_lcov(input: &mut dyn BufRead) -> Option<(u64, u64)> {
    let mut sources: HashMap<String, u32> = HashMap::new();
    let mut current = None;
    // The source file, the line number, and whether the record has missed the line.
    let mut lines: Vec<(u32, u32, bool)> = Vec::new();
    for line in input.lines() {
        let line = line.ok()?;
        if let Some(path) = line.strip_prefix("SF:") {
            let next = u32::try_from(sources.len()).ok().filter(|count| *count < MAX_SOURCES)?;
            current = Some(*sources.entry(path.to_owned()).or_insert(next));
        } else if let (Some(data), Some(source)) = (line.strip_prefix("DA:"), current) {
            let mut fields = data.trim().split(',');
            lines.push((source, fields.next()?.parse().ok()?, fields.next()? == "0"));
        }
    }
    // Of the records for one line, a hit comes first and is kept.
    lines.sort_unstable();
    lines.dedup_by_key(|(source, number, _)| (*source, *number));
    Some((lines.iter().filter(|(.., is_missed)| !is_missed).count() as u64, lines.len() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cobertura_reports_are_recognised_by_their_root_element() {
        let parse = |text: &str| parse_cobertura(&mut text.as_bytes());
        let report = "<?xml version=\"1.0\"?>\n<!DOCTYPE coverage SYSTEM \"coverage-04.dtd\">\n\
                      <coverage lines-valid=\"8\" lines-covered=\"6\"><packages/></coverage>";
        assert_eq!(parse(report), Some((6, 8)));
        let in_latin_1 = b"<!-- \xe4 --><coverage lines-valid='8' lines-covered='6'/>";
        assert_eq!(parse_cobertura(&mut &in_latin_1[..]), Some((6, 8)));
        for other in ["", "<testsuite/>", "<coverage lines-valid=\"x\"/>", "<coverage"] {
            assert_eq!(parse(other), None, "{other}");
        }
    }

    #[test]
    fn a_line_in_several_lcov_records_counts_once() {
        let report = "SF:a.c\nDA:1,0\nDA:2,0\nend_of_record\nSF:b.c\nDA:1,3,hash\nend_of_record\n\
                      SF:a.c\nDA:1,2\nend_of_record\n";
        assert_eq!(parse_lcov(&mut report.as_bytes()), Some((2, 3)));
        assert_eq!(parse_lcov(&mut "SF:a.c\nDA:x".as_bytes()), None);
    }

    #[test]
    fn the_artifacts_of_an_attempt_share_the_limit_for_reports() {
        let (dir, report) = (tempfile::tempdir().unwrap(), "SF:a.c\nDA:1,1\n");
        std::fs::write(dir.path().join("lcov.info"), report).unwrap();
        let root = tenon_confined::ConfinedDir::open(dir.path()).unwrap();
        let files = [("lcov.info".into(), report.len() as u64)].into();
        let selected = SelectedFiles { root, files, links: tenon_blobs::ConfinedLinks::default() };
        let mut read_bytes = MAX_TOTAL_BYTES - 20;
        assert_eq!(measure_coverage(&selected, &mut read_bytes), Some((1, 1)));
        assert_eq!(measure_coverage(&selected, &mut read_bytes), None);
    }

    #[test]
    fn an_lcov_report_with_too_many_source_files_is_ignored() {
        let parse = |count| {
            let records: Vec<String> = (0..count).map(|at| format!("SF:{at}\nDA:1,1\n")).collect();
            parse_lcov(&mut records.concat().as_bytes())
        };
        assert_eq!(parse(1_000), Some((1_000, 1_000)));
        assert_eq!(parse(MAX_SOURCES + 1), None);
    }
}
