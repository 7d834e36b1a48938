//! Parses the annotation `tenon.dev/schedule`, with which a run in a repository declares its schedules.
//!
//! Each line has a cron expression and an optional time zone. The caller checks them, because the
//! known time zones depend on the machine.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_tekton::annotations::suggest;
use tenon_tekton::load::{Diagnostic, Document};
use tenon_tekton::names::is_subdomain;

use super::annotations::get;
use super::choose::{annotations, is_run, run_name};
use crate::codes;

pub const SCHEDULE_ANNOTATION: &str = "tenon.dev/schedule";
/// The maximum number of schedules in the files of one repository.
const MAX_DECLARED_SCHEDULES: usize = 50;
/// The number of fields of a cron expression.
const CRON_FIELDS: usize = 5;
const SYNTAX_HELP: &str = "write five cron fields and an optional time zone in each line; \
    \"0 3 * * * Europe/Berlin\" means 3:00 every night";

/// A function that checks a cron expression and its time zone.
pub type CronCheck = fn(&str, &str) -> Result<(), String>;

/// The schedules of a run, or the first error in them.
type ParsedLines = Result<Vec<CronLine>, Box<Diagnostic>>;

/// A line of the annotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CronLine {
    pub cron: String,
    /// Empty for UTC.
    pub zone: String,
}

/// Returns whether a run has a schedule, and no Git event starts it.
pub fn is_only_scheduled(annotations: &BTreeMap<String, String>) -> bool {
    let triggers = ["on-event", "on-cel-expression", "on-comment"];
    annotations.contains_key(SCHEDULE_ANNOTATION)
        && triggers.iter().all(|name| get(annotations, name).is_none())
}

/// Returns each run with its distinct schedules, or with the first error in them.
pub fn find_schedules(documents: &[Document], check: CronCheck) -> Vec<(&Document, ParsedLines)> {
    let mut count = 0;
    let runs = documents.iter().filter(|document| is_run(document));
    runs.map(|run| (run, parse_annotation(run, check, &mut count))).collect()
}

/// Returns the errors in the schedules of runs.
pub fn check_schedules(documents: &[Document], check: CronCheck) -> Vec<Diagnostic> {
    let runs = find_schedules(documents, check).into_iter();
    let errors = runs.filter_map(|(_, lines)| Some(*lines.err()?));
    errors.filter(|error| error.code == codes::ANNOTATION_SCHEDULE).collect()
}

/// Parses the annotation of a run. `count` is the number of lines in all runs so far.
fn parse_annotation(run: &Document, check: CronCheck, count: &mut usize) -> ParsedLines {
    let Some(text) = annotations(run).get(SCHEDULE_ANNOTATION) else {
        return find_misspelt_key(run).map_or(Ok(Vec::new()), |error| Err(Box::new(error)));
    };
    let mut lines = Vec::new();
    for written in text.lines().map(strip_comment).filter(|line| !line.is_empty()) {
        let fail = |message: &str, help: &str| {
            let error = create_error(run, message, help);
            Box::new(Diagnostic { span: run.locate_in(&error.path, written), ..error })
        };
        *count += 1;
        if *count > MAX_DECLARED_SCHEDULES {
            let message =
                format!("the files exceed the limit of {MAX_DECLARED_SCHEDULES} schedules");
            return Err(fail(&message, "combine times in one expression, as in \"0 3,15 * * *\""));
        }
        if !is_subdomain(run_name(run)) {
            let help = "use lower-case letters, digits, dashes and dots in metadata.name";
            return Err(fail("a run with a schedule needs a valid name", help));
        }
        let mut words: Vec<&str> = written.split_whitespace().collect();
        let zone = if words.len() == CRON_FIELDS + 1 { words.pop() } else { None };
        let line = CronLine { cron: words.join(" "), zone: zone.unwrap_or_default().to_owned() };
        check(&line.cron, &line.zone).map_err(|why| fail(&why, SYNTAX_HELP))?;
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    Ok(lines)
}

/// Returns the error of a run whose schedule has a misspelt key. Such a run never starts, so it would
/// not report the error itself.
fn find_misspelt_key(run: &Document) -> Option<Diagnostic> {
    let metadata = run.object.metadata()?;
    let mut keys = metadata.annotations.keys().chain(metadata.labels.keys());
    let is_meant = |key: &&String| {
        *key == SCHEDULE_ANNOTATION || suggest(key).is_some_and(|it| it == SCHEDULE_ANNOTATION)
    };
    keys.find(is_meant)?;
    tenon_tekton::annotations::check(std::slice::from_ref(run)).into_iter().next()
}

/// Removes a comment from a line. Inside a field, `#` selects a weekday of the month, as in `5#3`.
fn strip_comment(line: &str) -> &str {
    let line = line.trim();
    if line.starts_with('#') {
        return "";
    }
    line.split_once(" #").map_or(line, |(before, _)| before.trim_end())
}

fn create_error(document: &Document, message: &str, help: &str) -> Diagnostic {
    let message = format!("{SCHEDULE_ANNOTATION}: {message}");
    let path = format!("metadata.annotations[{SCHEDULE_ANNOTATION}]");
    let error = document.diagnostic(codes::ANNOTATION_SCHEDULE, message, path);
    Diagnostic { help: Some(help.to_owned()), ..error }
}

#[cfg(test)]
mod tests {
    use tenon_tekton::flags::FeatureFlags;
    use tenon_tekton::load::{Source, load};

    use super::*;

    /// Returns the schedules of a run with these lines, or the position and message of the error.
    fn parse(lines: &str) -> Result<Vec<String>, String> {
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: a\n  annotations:\n    \
             tenon.dev/schedule: |\n      {}\nspec: {{pipelineRef: {{name: a}}}}\n",
            lines.replace('\n', "\n      ")
        );
        let source = Source { name: "a.yaml".to_owned(), text: text.into() };
        let loaded = load(&[source], &FeatureFlags::default());
        let check: CronCheck =
            |cron, _| if cron.contains("61") { Err("no".into()) } else { Ok(()) };
        match find_schedules(&loaded.bundle.documents, check).remove(0).1 {
            Ok(lines) => {
                Ok(lines.iter().map(|line| format!("{}|{}", line.cron, line.zone)).collect())
            }
            Err(error) => Err(format!("{}: {}", error.span.line, error.message)),
        }
    }

    #[test]
    fn each_line_has_a_cron_expression_and_may_have_a_zone_or_a_comment() {
        let lines = parse("# nightly\n0  3 * * *\n\n0 4 * * 5#3 Asia/Tokyo # monthly\n0 3 * * *");
        assert_eq!(lines.unwrap(), ["0 3 * * *|", "0 4 * * 5#3|Asia/Tokyo"]);
    }

    #[test]
    fn a_misspelt_key_is_an_error_instead_of_no_schedule() {
        let text = "{apiVersion: tekton.dev/v1, kind: PipelineRun, spec: {}, \
                    metadata: {name: a, annotations: {tenon.dev/schedules: '0 3 * * *'}}}";
        let source = Source { name: "a.yaml".to_owned(), text: text.into() };
        let documents = load(&[source], &FeatureFlags::default()).bundle.documents;
        let error = find_schedules(&documents, |_, _| Ok(())).remove(0).1.unwrap_err();
        assert_eq!(error.code, codes::ANNOTATION_UNKNOWN);
    }

    #[test]
    fn an_error_points_to_its_line() {
        assert_eq!(parse("0 3 * * *\n61 3 * * *").unwrap_err(), "8: tenon.dev/schedule: no");
        assert!(parse(&"0 3 * * *\n".repeat(51)).unwrap_err().contains("limit of 50"));
    }
}
