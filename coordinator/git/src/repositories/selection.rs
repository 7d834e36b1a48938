//! Selects the PipelineRuns in a repository's files that an event starts, and gives the reason for
//! each of the others. Runs in a parser.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_fault::codes;
use tenon_forge::{Event, TriggerResult};
use tenon_intake::as_code::{
    self, ChangedDefinitions, RunPositions, TriggerDecision, TriggerEvent, annotations, answer,
    is_run, run_name, waits_for,
};
use tenon_service::parser::{Job, NoQuestion, Worker};
use tenon_tekton::Object;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{
    Diagnostic, Document, LoadResult, MAX_YAML_SIZE, PIPELINES_AS_CODE_PREFIX, Severity, Source,
    load,
};
use tenon_tekton::names::is_subdomain;

use super::annotation_event::AnnotationEvent;
use super::outcome::shorten;
use super::path_filters::PathFilters;

/// The maximum number of PipelineRuns in the files of one commit.
const MAX_DEFINED_RUNS: usize = 1_000;
/// The total size in bytes up to which pipeline files need little memory when they are parsed.
const SMALL_FILE_BYTES: usize = 128 << 10;
/// The maximum number of characters of a CEL expression in a message.
const MAX_EXPRESSION_CHARS: usize = 200;
/// The message for pipeline files that no event can start.
pub const NO_TRIGGERS: &str = "no PipelineRun in .tekton waits for an event; add one with the \
    annotations pipelinesascode.tekton.dev/on-event and on-target-branch, as `tenon init` does";

/// The job that loads the files of a commit, and selects their runs.
#[derive(Serialize, Deserialize)]
pub struct SelectRuns {
    pub sources: Vec<Source>,
    pub event: AnnotationEvent,
    pub filter: RunFilter,
}

/// The PipelineRuns to select.
#[derive(Serialize, Deserialize)]
pub enum RunFilter {
    /// Those whose triggers match the event.
    Matching,
    /// Those whose triggers match the event, without the path filters of the runs with these names.
    MatchingUnfiltered(BTreeSet<String>),
    /// The one with this name, regardless of its triggers.
    Named(String),
    All,
}

/// The job that finds the selected runs which another event starts too.
#[derive(Serialize, Deserialize)]
pub struct MatchRuns(pub AnnotationEvent);

/// The positions of the runs that [`MatchRuns`] has found, and the work for this.
#[derive(Serialize, Deserialize)]
pub struct Matches {
    pub positions: BTreeSet<usize>,
    pub operations: usize,
}

/// The state that [`SelectRuns`] leaves in its parser.
pub struct LoadedCommit {
    pub files: PipelineFiles,
    pub event: Event,
    pub trigger_event: TriggerEvent,
}

/// The YAML files of a commit. Their documents are not kept, because each run loads its own.
pub struct PipelineFiles {
    sources: Vec<Source>,
    positions: RunPositions,
    shared: OnceCell<Vec<Source>>,
    /// The selected runs by their positions.
    runs: BTreeMap<usize, RunDefinition>,
    /// The names and annotations of the runs that have path filters.
    pub filtered_runs: Vec<(String, BTreeMap<String, String>)>,
}

struct RunDefinition {
    /// The file that contains the run.
    source: Arc<Source>,
    annotations: BTreeMap<String, String>,
}

/// A PipelineRun that an event starts.
#[derive(Serialize, Deserialize)]
pub struct SelectedRun {
    /// The name of the PipelineRun in the files.
    pub name: String,
    /// The position of the PipelineRun among the documents of the files.
    pub position: usize,
    /// The value of the annotation `cancel-in-progress`.
    pub cancels: Option<bool>,
    /// The number of ended runs of this PipelineRun to keep. `None` for all.
    pub keep: Option<u32>,
    /// Whether annotations add Tasks or a Pipeline from other files.
    pub adds_files: bool,
    /// Whether the annotations mention pull requests.
    pub may_match_pull_request: bool,
    /// The estimated work to start this run, in bytes of files.
    pub parsed_bytes: usize,
}

impl Job for SelectRuns {
    const NAME: &str = "select";
    type Question = NoQuestion;
    type Output = Result<Selection, String>;

    fn execute(self, worker: &Worker) -> Result<Selection, String> {
        let trigger_event = self.event.decode();
        let (selection, files) = select_runs(&self.sources, &trigger_event, &self.filter)?;
        let commit = LoadedCommit { files, event: self.event.event, trigger_event };
        worker
            .commit
            .set(Box::new(commit))
            .map_err(|_| "the parser has already loaded a commit")?;
        Ok(selection)
    }
}

impl Job for MatchRuns {
    const NAME: &str = "match";
    type Question = NoQuestion;
    type Output = Option<Matches>;

    fn execute(self, worker: &Worker) -> Option<Matches> {
        let event = self.0.decode();
        let starts =
            |run: &RunDefinition| answer(&run.annotations, &event) == Ok(TriggerDecision::Starts);
        let runs = worker.commit.get()?.downcast_ref::<LoadedCommit>()?.files.runs.iter();
        let positions =
            runs.filter_map(|(position, run)| starts(run).then_some(*position)).collect();
        Some(Matches { positions, operations: event.budget.spent() })
    }
}

/// Returns whether parsing the files can need much memory, because of their size or their aliases.
pub fn may_be_large(sources: &[Source]) -> bool {
    let may_have_alias = |source: &Source| {
        let bytes_after = |mark: u8| {
            let pairs = source.text.as_bytes().windows(2);
            let pairs = pairs.filter(|pair| pair[0] == mark && !pair[1].is_ascii_whitespace());
            pairs.map(|pair| pair[1]).collect::<BTreeSet<u8>>()
        };
        // An alias `*name` needs an anchor `&name`.
        !bytes_after(b'&').is_disjoint(&bytes_after(b'*'))
    };
    sources.iter().map(|source| source.text.len()).sum::<usize>() > SMALL_FILE_BYTES
        || sources.iter().any(may_have_alias)
}

impl PipelineFiles {
    fn new(sources: &[Source], loaded: &LoadResult) -> PipelineFiles {
        PipelineFiles {
            sources: sources.to_vec(),
            positions: RunPositions::new(loaded),
            shared: OnceCell::new(),
            runs: BTreeMap::new(),
            filtered_runs: (loaded.bundle.documents.iter())
                .filter(|run| is_run(run) && as_code::has_path_filters(annotations(run)))
                .map(|run| (run_name(run).to_owned(), annotations(run).clone()))
                .collect(),
        }
    }

    /// Returns the files without any PipelineRuns. Removing them parses the files, so it is done once.
    fn shared_sources(&self) -> &[Source] {
        self.shared.get_or_init(|| self.positions.keep_only(&self.sources, None))
    }

    fn select(&mut self, position: usize, run: &Document) -> SelectedRun {
        let annotations = annotations(run);
        let source = Arc::clone(&run.source);
        self.runs.insert(position, RunDefinition { source, annotations: annotations.clone() });
        let as_code = || {
            let all = annotations.iter();
            all.filter_map(|(key, value)| {
                Some((key.strip_prefix(PIPELINES_AS_CODE_PREFIX)?, value))
            })
        };
        let shared: usize = self.shared_sources().iter().map(|source| source.text.len()).sum();
        SelectedRun {
            name: run_name(run).to_owned(),
            position,
            cancels: annotation(annotations, "cancel-in-progress").and_then(|it| it.parse().ok()),
            keep: annotation(annotations, "max-keep-runs").and_then(|it| it.trim().parse().ok()),
            adds_files: as_code()
                .any(|(name, _)| name.starts_with("task") || name.starts_with("pipeline")),
            may_match_pull_request: as_code().any(|(_, value)| value.contains("pull_request")),
            // The other runs in the same file are parsed once and not three times.
            parsed_bytes: shared + run.source.text.len() / 3,
        }
    }

    /// Returns the files of a selected run, with all other PipelineRuns removed.
    pub fn sources_of(&self, position: usize) -> Option<Vec<Source>> {
        let run = self.runs.get(&position)?;
        let mut selected = Vec::new();
        for (source, shared) in self.sources.iter().zip(self.shared_sources()) {
            if *source == *run.source {
                let own_file = std::slice::from_ref(source);
                selected.extend(self.positions.keep_only(own_file, Some(position)));
            } else {
                selected.push(shared.clone());
            }
        }
        Some(selected)
    }
}

/// The PipelineRuns that an event starts, and the reasons why the others do not start.
#[derive(Default, Serialize, Deserialize)]
pub struct Selection {
    /// The PipelineRuns to start.
    pub runs: Vec<SelectedRun>,
    /// The reasons why the other PipelineRuns do not start, and errors in the files.
    pub findings: Vec<TriggerResult>,
    /// The PipelineRuns that a pull request would start if it changed other files.
    pub skipped: Vec<String>,
    /// The PipelineRuns that only the changed files of a push or pull request keep from starting.
    pub filtered: Vec<String>,
    /// Whether any PipelineRun has patterns for paths.
    pub has_path_filters: bool,
    /// The valid names of the PipelineRuns that do not have the requested name.
    pub other_names: Vec<String>,
    /// Whether the files are valid, but contain no PipelineRun that waits for an event.
    pub lacks_triggers: bool,
    /// The size in bytes of the parsed values, with the copies of aliases.
    pub yaml_size: usize,
    /// The work for evaluating the annotations.
    pub operations: usize,
}

/// Selects the PipelineRuns that pass the filter. Fails if the files exceed a limit.
#[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
pub fn select_runs(
    sources: &[Source],
    event: &TriggerEvent,
    filter: &RunFilter,
) -> Result<(Selection, PipelineFiles), String> {
    let loaded = load(sources, &FeatureFlags::default());
    if loaded.yaml_size >= MAX_YAML_SIZE.as_usize() {
        return Err(format!(
            "the values in .tekton, with the copies of YAML anchors and aliases, exceed the limit \
             of {MAX_YAML_SIZE}"
        ));
    }
    let count = loaded.bundle.documents.iter().filter(|document| is_run(document)).count();
    if count > MAX_DEFINED_RUNS {
        return Err(format!(
            "the files in .tekton define {count} runs, but the limit is {MAX_DEFINED_RUNS}"
        ));
    }
    let mut files = PipelineFiles::new(sources, &loaded);
    let has_path_filters = !files.filtered_runs.is_empty();
    let mut selection =
        Selection { yaml_size: loaded.yaml_size, has_path_filters, ..Selection::default() };
    let mut twice = Vec::new();
    let documents = &loaded.bundle.documents;
    let names_by_position: BTreeMap<_, _> = documents
        .iter()
        .filter(|document| matches!(document.object, Object::PipelineRun(_)))
        .map(|run| ((&run.source.name, run.locate("metadata.name")), run.name()))
        .collect();
    for found in &loaded.diagnostics {
        // If two PipelineRuns have the same name, neither is started.
        let first = found.related.first().filter(|_| found.code == codes::DECODE_DUPLICATE);
        let name = first.and_then(|first| names_by_position.get(&(&first.source.name, first.span)));
        let is_run_twice = name.is_some();
        twice.extend(name.copied());
        let is_known = selection.findings.iter().any(|it| it.name == found.source.name);
        if (found.severity == Severity::Error || is_run_twice) && !is_known {
            selection.findings.push(create_failed_result(&found.source.name, found));
        }
    }
    let misspelt = as_code::find_misspelt_triggers(documents);
    let schedules = as_code::check_schedules(documents, tenon_schedule::check_cron);
    for found in misspelt.iter().chain(&schedules) {
        let is_known = selection.findings.iter().any(|it| it.name == found.source.name);
        if found.severity == Severity::Error && !is_known {
            selection.findings.push(create_failed_result(&found.source.name, found));
        }
    }
    let has_trigger = |run: &Document| is_run(run) && waits_for(annotations(run)).is_some();
    selection.lacks_triggers = selection.findings.is_empty() && !documents.iter().any(has_trigger);
    let definitions = ChangedDefinitions::find(documents, event, &str::to_owned);
    let mut path_filters = PathFilters::new(event);
    for (position, run) in documents.iter().enumerate().filter(|(_, run)| is_run(run)) {
        let name = run_name(run);
        if twice.contains(&name) {
            continue;
        }
        let annotations = annotations(run);
        let waits = |why: String| TriggerResult {
            name: name.to_owned(),
            why: shorten(&why),
            ..TriggerResult::default()
        };
        let answer = match filter {
            RunFilter::MatchingUnfiltered(names) if names.contains(name) => {
                as_code::answer_for_any_files(annotations, event)
            }
            RunFilter::Matching | RunFilter::MatchingUnfiltered(_) => definitions.decide(run),
            RunFilter::Named(named) if named.trim_end_matches('-') != name => {
                // A forge renders these names as Markdown, and turns `www.` into a link.
                if is_subdomain(name) && !name.starts_with("www.") {
                    selection.other_names.push(name.to_owned());
                }
                continue;
            }
            RunFilter::Named(_) | RunFilter::All => Ok(TriggerDecision::Starts),
        };
        match answer {
            // Runs with the same `generateName` would share one check, and only one would start.
            Ok(TriggerDecision::Starts)
                if matches!(filter, RunFilter::Matching | RunFilter::MatchingUnfiltered(_))
                    && selection.runs.iter().any(|other| other.name == name) =>
            {
                let file = &run.source.name;
                let why = format!(
                    "{file}: this event already starts a PipelineRun named {name}; rename one of them"
                );
                selection.findings.push(TriggerResult {
                    name: shorten(file),
                    failed: true,
                    ..waits(why)
                });
            }
            Ok(TriggerDecision::Starts) => {
                selection.runs.push(files.select(position, run));
            }
            Ok(TriggerDecision::Lacks(key)) => {
                selection.findings.push(waits(format!(
                    "it needs the annotation {PIPELINES_AS_CODE_PREFIX}{key} to start"
                )));
            }
            Ok(TriggerDecision::Waits(why)) => {
                let mut why = describe_expression(annotations, event).unwrap_or(why);
                if path_filters.may_be_only_obstacle(annotations) {
                    selection.filtered.push(name.to_owned());
                }
                match path_filters.are_only_obstacle(annotations) {
                    Ok(true) => selection.skipped.push(name.to_owned()),
                    Ok(false) => {}
                    Err(error) => {
                        why += &format!("; it gets no status \"skipped\": {}", error.message);
                    }
                }
                selection.findings.push(waits(why));
            }
            Err(wrong) => {
                let found = wrong.locate(run, Severity::Error);
                selection.findings.push(create_failed_result(name, &found));
            }
        }
    }
    selection.other_names.sort();
    selection.findings.extend(find_unknown_annotations(documents, &misspelt));
    selection.operations = event.budget.spent();
    Ok((selection, files))
}

/// Describes an event and the CEL expression that is false for it. Returns `None` if no expression
/// decides about the run.
fn describe_expression(
    annotations: &BTreeMap<String, String>,
    event: &TriggerEvent,
) -> Option<String> {
    annotation(annotations, "on-cel-expression").filter(|_| event.comment.is_none())?;
    let expression = waits_for(annotations)?;
    let (kind, branch) = (event.kind.as_str(), &event.target_branch);
    let uses_files = ["files.", "pathChanged"].iter().any(|word| expression.contains(word));
    let files = if uses_files { " with these changed files" } else { "" };
    let ellipsis = if expression.chars().count() > MAX_EXPRESSION_CHARS { "…" } else { "" };
    Some(format!(
        "its on-cel-expression is not true for event {kind:?} and target_branch {branch:?}{files}: \
         {expression:.MAX_EXPRESSION_CHARS$}{ellipsis}"
    ))
}

fn annotation<'a>(annotations: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
    annotations.get(&format!("{PIPELINES_AS_CODE_PREFIX}{name}")).map(String::as_str)
}

/// Creates a failed trigger result from a diagnostic that the user needs to fix.
fn create_failed_result(name: &str, found: &Diagnostic) -> TriggerResult {
    TriggerResult {
        name: shorten(name),
        why: shorten(&format_diagnostic(found)),
        failed: true,
        run: None,
    }
}

/// Returns the file, the line, the message and the hint of a diagnostic in one line.
pub fn format_diagnostic(found: &Diagnostic) -> String {
    let help = found.help.as_ref().map(|help| format!("; {help}")).unwrap_or_default();
    format!("{}:{}: {}{help}", found.source.name, found.span.line, found.text())
}

/// Returns a result for each unknown annotation that is not among the `errors`. A misspelt
/// annotation may be the reason why no run has started.
fn find_unknown_annotations(documents: &[Document], errors: &[Diagnostic]) -> Vec<TriggerResult> {
    let mut found = as_code::find_unknown(documents);
    found
        .retain(|it| errors.iter().all(|error| it.span != error.span || it.source != error.source));
    let warn = |it: &Diagnostic| TriggerResult {
        failed: false,
        ..create_failed_result(&it.source.name, it)
    };
    found.iter().map(warn).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_whose_aliases_are_too_large_together_start_nothing() {
        let text = format!("x: [&a {}, {}]", "x".repeat(10_000), "*a,".repeat(300));
        let files = vec![Source { name: "a.yaml".to_owned(), text: text.into() }; 20];
        let event = TriggerEvent::new(as_code::TriggerKind::Push, "main");
        let error = select_runs(&files, &event, &RunFilter::Matching).err().unwrap();
        assert!(error.contains("limit of 32 MiB"), "{error}");
    }

    #[test]
    fn only_valid_names_are_offered_after_a_typo() {
        let files = ["ci", "[Sign in](https://a.test)", "www.a.test"].map(|name| {
            let text = format!(
                "{{apiVersion: tekton.dev/v1, kind: PipelineRun, metadata: {{name: '{name}'}}, \
                 spec: {{pipelineRef: {{name: build}}}}}}"
            );
            Source { name: format!("{}.yaml", name.len()), text: text.into() }
        });
        let event = TriggerEvent::new(as_code::TriggerKind::Push, "main");
        let (selection, _) = select_runs(&files, &event, &RunFilter::Named("cj".into())).unwrap();
        assert_eq!(selection.other_names, ["ci"]);
    }

    #[test]
    fn long_files_and_aliases_count_as_large() {
        let is_large =
            |text: &str| may_be_large(&[Source { name: "a.yaml".to_owned(), text: text.into() }]);
        assert!(!is_large("script: make 2>&1 && rm *.o"));
        assert!(is_large("a: &steps [x]\nb: *steps"));
        assert!(is_large(&"x".repeat(SMALL_FILE_BYTES + 1)));
    }
}
