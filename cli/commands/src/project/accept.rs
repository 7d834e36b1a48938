//! The command `tenon init --accept`, which accepts differences between a pipeline and the CI files
//! from which it was imported.

use serde::Serialize;
use tenon_init::codes::INIT_ACCEPT;
use tenon_init::{ACCEPTED_PATH, Acceptance, Difference};
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::Source;

use super::{files, watchdog};
use crate::args::InitProjectArgs;
use crate::output::print_output;

const RECORD_HEADING: &str = "\
# The pipeline does not check these parts of the CI files. `tenon init --accept` has added them.
# A later import accepts them again, unless you delete their lines.
";

#[derive(Default, Serialize)]
struct AcceptReport {
    accepted: Vec<Difference>,
    remaining: Vec<Difference>,
}

pub fn accept(args: &InitProjectArgs) -> Result<Exit, Failure> {
    let paths = files::find_existing_pipelines();
    if paths.is_empty() {
        let failure = Failure::new(Exit::Usage, "this directory has no pipeline");
        return Err(failure.code(INIT_ACCEPT).hint("run `tenon init` first"));
    }
    let mut report = AcceptReport::default();
    let mut changed = Vec::new();
    for path in &paths {
        let result = watchdog::with_limits(|| accept_in_file(path, &args.accept))?;
        changed.extend((!result.accepted.is_empty()).then_some((path.as_str(), result.text)));
        report.accepted.extend(result.accepted);
        report.remaining.extend(result.remaining);
    }
    let is_used = |selector: &str| report.accepted.iter().any(|found| found.matches(selector));
    if let Some(unused) = args.accept.iter().find(|text| *text != "all" && !is_used(text)) {
        let message = format!("the pipeline lists no difference at {unused}");
        let hint = "use `all`, or a FILE:LINE that a step not-imported prints";
        return Err(Failure::new(Exit::Usage, message).code(INIT_ACCEPT).hint(hint));
    }
    if !changed.is_empty() {
        let record = files::read_if_present(ACCEPTED_PATH)?;
        let lines = report.accepted.iter().map(Difference::record);
        let record = files::add_lines(record.as_deref().unwrap_or(RECORD_HEADING), lines);
        // The record comes first, so that the command can be repeated after an interruption.
        changed.insert(0, (ACCEPTED_PATH, record));
        files::replace_files(&changed)?;
    }
    print_output(args.output, &report, || format_report(&report))?;
    Ok(Exit::Success)
}

fn accept_in_file(path: &str, selectors: &[String]) -> Result<Acceptance, Failure> {
    let text = files::read_if_present(path)?.unwrap_or_default();
    let has_errors = |text: &str| {
        let source = Source { name: path.to_owned(), text: text.into() };
        tenon_intake::check(&[source], &FeatureFlags::default()).has_errors()
    };
    let is_intact = |result: &Acceptance| {
        result.accepted.is_empty() || !has_errors(&result.text) || has_errors(&text)
    };
    tenon_init::accept(&text, selectors).filter(is_intact).ok_or_else(|| {
        let message = format!(
            "cannot remove not-imported from {path}, because it was edited or another task needs it"
        );
        let hint = "delete that step or task yourself; no file was changed";
        Failure::new(Exit::Validation, message).code(INIT_ACCEPT).hint(hint)
    })
}

fn format_report(report: &AcceptReport) -> String {
    let list = |differences: &[Difference]| -> String {
        differences.iter().map(|found| format!("  {found} (task {})\n", found.task)).collect()
    };
    if report.accepted.is_empty() {
        return "The pipeline lists no differences.\n".to_owned();
    }
    let mut text =
        format!("Accepted, and recorded in {ACCEPTED_PATH}:\n{}", list(&report.accepted));
    if report.accepted.iter().any(Difference::is_missing_program) {
        text.push_str(
            "\nA task still fails when it calls a missing program. Install the program in the task, \
             remove the call,\nor replace the pipeline with `tenon init --detect --force`.\n",
        );
    }
    if !report.remaining.is_empty() {
        text.push_str(&format!("\nThese differences remain:\n{}", list(&report.remaining)));
    }
    text
}
