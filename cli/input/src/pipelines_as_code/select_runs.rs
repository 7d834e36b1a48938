//! Selects which runs in the files for Pipelines-as-Code are started. The user can name an event or
//! a run, or is asked.

use std::io::{self, BufRead};
use std::path::Path;

use tenon_intake::as_code::{
    ChangedDefinitions, PatternCheck, RunPositions, TriggerDecision, TriggerEvent, TriggerKind,
    WebhookPayload, annotations, answer_for_any_files, common, has_path_filters, is_only_for_tags,
    is_run, run_name as name, waits_for,
};
use tenon_intake::did_you_mean;
use tenon_process::exit::{self, Exit, Failure};
use tenon_process::terminal;
use tenon_reporter::pretty::truncate;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Diagnostic, Document, LoadResult, Severity, Source, load};

use super::checkout::UnknownProperties;
use super::project_git::ProjectGit;
use super::{Checkout, RunSelection, undecided_runs};

/// The reason for asking the user if the runs do not belong together.
pub const DIFFERENT_EVENTS: &str = "the runs in the files are for different events";

/// The runs that `tenon run` starts, and the event for which it starts them.
pub struct SelectedRuns {
    /// The pipeline files, with one set per selected run. The sets are separate because two runs
    /// can refer to different Tasks with the same name.
    ///
    /// Empty if no run was selected, in which case the reason has already been printed.
    pub files: Vec<Vec<Source>>,
    /// The push or pull request that is simulated for these runs. Placeholders get their values
    /// from it.
    pub event: TriggerEvent,
}

/// Selects the runs to start.
///
/// If the user made no selection, all runs start, provided that they share a trigger event or have
/// none. Otherwise, the user is prompted. With `--task` or `--pipeline`, the files are left
/// unchanged.
pub fn select_runs(
    selection: &RunSelection,
    flags: &FeatureFlags,
    sources: Vec<Source>,
    checkout: &Checkout,
) -> Result<SelectedRuns, Failure> {
    let loaded = load(&sources, flags);
    let runs: Vec<&Document> = loaded.bundle.documents.iter().filter(|it| is_run(it)).collect();
    let payload = selection.payload.as_deref().map(read_payload).transpose()?;
    let event = |runs: &[&Document]| {
        let kind = selection.event.or_else(|| common_event_kind(runs)).unwrap_or(TriggerKind::Push);
        simulate_event(selection, checkout, kind, payload.as_ref())
    };
    let is_made = selection.pipeline.is_some() || selection.task.is_some();
    let asked = selection.event.map(|_| event(&[]));
    let meant: Vec<&Document> = match (&selection.run, &asked) {
        (Some(name), _) => find_by_name(&runs, name, &loaded)?,
        (None, Some(event)) if !is_made => {
            if checkout.has_skip_marker() {
                let what = describe_event(event);
                terminal::note(&format!(
                    "{what} starts no run, because the message of the latest commit contains a marker like [skip ci]; --run NAME starts a run anyway"
                ));
                return Ok(SelectedRuns { files: Vec::new(), event: event.clone() });
            }
            let unknown = || checkout.unknown_properties(event.kind, selection.branch.as_deref());
            let to_path = |file: &str| checkout.path_in_repository(file);
            let definitions = ChangedDefinitions::find(&loaded.bundle.documents, event, &to_path);
            find_by_event(&runs, event, &definitions, &checkout.repository, &unknown, &loaded)?
        }
        _ => {
            let waiting: Vec<&Document> =
                runs.iter().copied().filter(|run| waits_for(annotations(run)).is_some()).collect();
            let is_one = waiting.len() < 2 || common_event_kind(&waiting).is_some();
            if is_made || is_one || loaded.has_errors() {
                let event = asked.unwrap_or_else(|| event(&waiting));
                if is_made || runs.len() < 2 || loaded.has_errors() {
                    return Ok(SelectedRuns { files: vec![sources], event });
                }
                return Ok(SelectedRuns { files: files_of_runs(&sources, &loaded, &runs), event });
            }
            ask_user(DIFFERENT_EVENTS, &runs)?
        }
    };
    let event = asked.unwrap_or_else(|| event(&meant));
    // Errors in other documents do not prevent the selected runs from starting.
    let errors = loaded.diagnostics.iter().filter(|found| found.severity == Severity::Error);
    errors.for_each(print_diagnostic);
    Ok(SelectedRuns { files: files_of_runs(&sources, &loaded, &meant), event })
}

/// Simulates a push or pull request with the branch, labels and params from the command line.
pub fn simulate_event(
    selection: &RunSelection,
    checkout: &Checkout,
    kind: TriggerKind,
    payload: Option<&WebhookPayload>,
) -> TriggerEvent {
    let mut event = checkout.event(kind, selection.branch.as_deref());
    let labels =
        selection.params.iter().filter_map(|param| param.strip_prefix("pull_request_labels="));
    event.labels = labels.flat_map(|list| list.split(',')).map(str::to_owned).collect();
    event.payload = payload.cloned();
    let params = selection.params.iter().filter_map(|param| param.split_once('='));
    let params = params.map(|(name, value)| (name.to_owned(), value.to_owned()));
    event.params = params.collect();
    event.assumed_payload = Some(checkout.assume_payload(&event));
    event
}

/// Returns a copy of the files for each run, without the other runs and invalid documents.
fn files_of_runs(sources: &[Source], loaded: &LoadResult, runs: &[&Document]) -> Vec<Vec<Source>> {
    let positions = RunPositions::new(loaded);
    let index = |run| loaded.bundle.documents.iter().position(|it| std::ptr::eq(it, run));
    runs.iter().map(|run| positions.keep_only(sources, index(*run))).collect()
}

/// Describes an event in words, such as `push to main`.
fn describe_event(event: &TriggerEvent) -> String {
    format!("{} to {}", event.kind.as_str(), event.target_branch)
}

fn read_payload(file: &Path) -> Result<WebhookPayload, Failure> {
    let refuse = |why: String| {
        Failure::new(Exit::Usage, format!("--payload {}: {why}", file.display()))
            .hint("the file must contain the JSON body of a webhook delivery, which the forge shows on its webhook page")
    };
    let text = crate::read_text(file).map_err(|error| refuse(error.to_string()))?;
    WebhookPayload::parse(&text).map_err(refuse)
}

/// Returns the kind of event that starts all of these runs, such as a push, or `None` if no kind
/// starts all of them.
fn common_event_kind(runs: &[&Document]) -> Option<TriggerKind> {
    let all: Vec<_> = runs.iter().map(|run| annotations(run)).collect();
    common(&all)
}

fn find_by_name<'d>(
    runs: &[&'d Document],
    wanted: &str,
    loaded: &LoadResult,
) -> Result<Vec<&'d Document>, Failure> {
    let is_meant = |run: &&&Document| name(run) == wanted.trim_end_matches('-');
    let found: Vec<&Document> = runs.iter().filter(is_meant).copied().collect();
    if !found.is_empty() {
        return Ok(found);
    }
    if loaded.has_errors() {
        return Err(exit::diagnostics_failure(&loaded.diagnostics));
    }
    let names: Vec<&str> = runs.iter().map(|run| name(run)).collect();
    let failure = Failure::new(Exit::Usage, format!("no run \"{wanted}\" in the files"));
    Err(match (did_you_mean(wanted, &names), names.is_empty()) {
        (Some(help), _) => failure.hint(help),
        (None, true) => failure.hint("the files contain no PipelineRun and no TaskRun"),
        (None, false) => failure.hint(format!("runs in the files: {}", names.join(", "))),
    })
}

/// Returns the runs that an event triggers. If there are none, prints why each run did not match.
///
/// Fails if a match depends on event details that the local Git repository cannot provide.
fn find_by_event<'d>(
    runs: &[&'d Document],
    event: &TriggerEvent,
    definitions: &ChangedDefinitions<'_>,
    git: &ProjectGit,
    unknown: &dyn Fn() -> UnknownProperties,
    loaded: &LoadResult,
) -> Result<Vec<&'d Document>, Failure> {
    let mut meant = Vec::new();
    let mut others: Vec<(&Document, String)> = Vec::new();
    let mut faults = 0;
    for run in runs {
        match definitions.decide(run) {
            Ok(TriggerDecision::Starts) => meant.push(*run),
            Ok(TriggerDecision::Lacks(key)) => {
                terminal::note(&format!(
                    "{} has no {key}: Pipelines-as-Code would not start it for any event",
                    name(run)
                ));
                meant.push(*run);
            }
            Ok(TriggerDecision::Waits(why)) => others.push((run, why)),
            Err(fault) => {
                faults += 1;
                print_diagnostic(&fault.locate(run, Severity::Error));
            }
        }
    }
    let unfiltered = find_unfiltered_runs(&others, event, git);
    others.retain(|(run, _)| !unfiltered.iter().any(|other| std::ptr::eq(*other, *run)));
    meant.extend(unfiltered);
    let waiting: Vec<&Document> = others.iter().map(|(run, _)| *run).collect();
    let undecided = if waiting.is_empty() {
        None
    } else {
        undecided_runs::find_undecided_runs(&waiting, event, &unknown())
    };
    if !meant.is_empty() {
        if let Some(undecided) = undecided {
            let hint = undecided.hint.unwrap_or_default();
            terminal::note(&format!("{}: {hint}", undecided.message));
        }
        return Ok(meant);
    }
    if loaded.has_errors() {
        return Err(exit::diagnostics_failure(&loaded.diagnostics));
    }
    if faults > 0 {
        return Err(Failure::new(Exit::Validation, "no other run matches the event"));
    }
    if let Some(undecided) = undecided {
        return Err(undecided);
    }
    let what = describe_event(event);
    if !runs.iter().any(|run| waits_for(annotations(run)).is_some()) {
        return Err(Failure::new(Exit::Usage, "no run in the files has annotations for an event")
            .hint("`tenon run` without --event starts them"));
    }
    let width = others.iter().map(|(run, _)| name(run).chars().count()).max().unwrap_or_default();
    let lines = others.iter().map(|(run, why)| format!("\n  {:width$}  {why}", name(run)));
    terminal::note(&format!("{what} starts no run:{}", lines.collect::<String>()));
    Ok(meant)
}

/// Returns the runs among `waiting` that must start although their path filters reject the event,
/// because a pattern of these filters matches no file of the repository.
fn find_unfiltered_runs<'d>(
    waiting: &[(&'d Document, String)],
    event: &TriggerEvent,
    git: &ProjectGit,
) -> Vec<&'d Document> {
    let is_filtered = |run: &&Document| {
        has_path_filters(annotations(run))
            && answer_for_any_files(annotations(run), event) == Ok(TriggerDecision::Starts)
    };
    let mut runs: Vec<&Document> =
        waiting.iter().map(|(run, _)| *run).filter(is_filtered).collect();
    let Some(list) = runs.first().and_then(|_| git.list_paths()) else { return Vec::new() };
    let paths: Vec<&str> = list.split_terminator('\0').collect();
    let mut check = PatternCheck::new(&paths);
    runs.retain(|run| {
        let Some(why) = check.find_doubt(annotations(run)) else { return false };
        terminal::note(&format!("{} starts despite its path filter, because {why}", name(run)));
        true
    });
    runs
}

fn print_diagnostic(found: &Diagnostic) {
    terminal::remark(&found.render(terminal::stderr_style().has_color()));
}

/// Prompts the user to choose a run. Without a terminal, fails with instructions for selecting one.
pub fn ask_user<'d>(problem: &str, runs: &[&'d Document]) -> Result<Vec<&'d Document>, Failure> {
    let width = runs.iter().map(|run| name(run).chars().count()).max().unwrap_or_default();
    let room = terminal::stderr_columns().saturating_sub(width + 9).max(20);
    let line = |run: &&Document| {
        let waits = waits_for(annotations(run)).unwrap_or_else(|| "no event".to_owned());
        format!("{:width$}  {}", name(run), truncate(&waits, room))
    };
    let lines: Vec<String> = runs.iter().map(line).collect();
    if !terminal::can_ask() {
        let example =
            runs.iter().find(|run| !is_only_for_tags(annotations(run))).unwrap_or(&runs[0]);
        let message = format!("{problem}:\n  {}", lines.join("\n  "));
        return Err(Failure::new(Exit::Usage, message).hint(format!(
            "select runs by event with --event push or --event pull_request, or by name with --run {}",
            name(example)
        )));
    }
    terminal::note(&format!("{problem}:"));
    for (number, line) in lines.iter().enumerate() {
        terminal::remark(&format!("  {:>2}  {line}", number + 1));
    }
    let mut answers = io::stdin().lock().lines();
    loop {
        terminal::prompt("Number or name of the run to start: ");
        let Some(Ok(answer)) = answers.next() else {
            return Err(Failure::silent(Exit::Cancelled));
        };
        let answer = answer.trim();
        let number = answer.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let by_name = || runs.iter().position(|run| name(run) == answer);
        if let Some(run) = number.or_else(by_name).and_then(|at| runs.get(at)) {
            return Ok(vec![run]);
        }
    }
}
