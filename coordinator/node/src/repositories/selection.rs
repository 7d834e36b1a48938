//! Selects the PipelineRuns in a repository's files that an event starts, and gives the reason for
//! each of the others. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use tenon_fault::codes;
use tenon_forge::TriggerResult;
use tenon_intake::as_code::{
    self, RunPositions, TriggerDecision, TriggerEvent, annotations, answer, is_run, run_name,
    waits_for,
};
use tenon_tekton::Object;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{
    Diagnostic, Document, LoadResult, MAX_YAML_SIZE, PIPELINES_AS_CODE_PREFIX, Severity, Source,
    load,
};

use super::StepError;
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

/// The YAML files of a commit. Their documents are not kept, because each run loads its own.
struct PipelineFiles {
    sources: Vec<Source>,
    positions: RunPositions,
    shared: OnceLock<Vec<Source>>,
}

impl PipelineFiles {
    fn new(sources: &[Source], loaded: &LoadResult) -> Arc<PipelineFiles> {
        let positions = RunPositions::new(loaded);
        Arc::new(PipelineFiles { sources: sources.to_vec(), positions, shared: OnceLock::new() })
    }

    /// Returns the files without any PipelineRuns. Removing them parses the files, so it is done once.
    fn shared_sources(&self) -> &[Source] {
        self.shared.get_or_init(|| self.positions.keep_only(&self.sources, None))
    }
}

/// A PipelineRun that an event starts.
pub struct SelectedRun {
    /// The name of the PipelineRun in the files.
    pub name: String,
    files: Arc<PipelineFiles>,
    /// The file that contains the PipelineRun.
    source: Arc<Source>,
    /// The position of the PipelineRun among the documents of the files.
    position: usize,
    /// Whether this run cancels older runs of the same PipelineRun for the same branch or pull
    /// request.
    pub cancels: bool,
    /// The number of ended runs of this PipelineRun to keep. `None` for all.
    pub keep: Option<u32>,
    /// The annotations of the PipelineRun.
    pub annotations: BTreeMap<String, String>,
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

impl SelectedRun {
    fn new(files: &Arc<PipelineFiles>, position: usize, run: &Document) -> SelectedRun {
        let annotations = annotations(run);
        let keep = annotation(annotations, "max-keep-runs");
        SelectedRun {
            name: run_name(run).to_owned(),
            files: Arc::clone(files),
            source: Arc::clone(&run.source),
            position,
            cancels: annotation(annotations, "cancel-in-progress") == Some("true"),
            keep: keep.and_then(|count| count.trim().parse().ok()),
            annotations: annotations.clone(),
        }
    }

    /// Returns whether annotations add Tasks or a Pipeline from other files.
    pub fn adds_files(&self) -> bool {
        let mut names =
            self.annotations.keys().filter_map(|key| key.strip_prefix(PIPELINES_AS_CODE_PREFIX));
        names.any(|name| name.starts_with("task") || name.starts_with("pipeline"))
    }

    /// Estimates the work to start this run, in bytes of files. The other runs in its own file count
    /// for less, because they are parsed once and not three times.
    pub fn parsed_bytes(&self) -> usize {
        let shared: usize =
            self.files.shared_sources().iter().map(|source| source.text.len()).sum();
        shared + self.source.text.len() / 3
    }

    /// Returns a copy of the repository's YAML files, with all other PipelineRuns removed.
    pub fn sources(&self) -> Vec<Source> {
        let PipelineFiles { sources, positions, .. } = &*self.files;
        let mut selected = Vec::new();
        for (source, shared) in sources.iter().zip(self.files.shared_sources()) {
            if *source == *self.source {
                let own_file = std::slice::from_ref(source);
                selected.extend(positions.keep_only(own_file, Some(self.position)));
            } else {
                selected.push(shared.clone());
            }
        }
        selected
    }
}

/// The PipelineRuns that an event starts, and the reasons why the others do not start.
#[derive(Default)]
pub struct Selection {
    /// The PipelineRuns to start.
    pub runs: Vec<SelectedRun>,
    /// The reasons why the other PipelineRuns do not start, and errors in the files.
    pub findings: Vec<TriggerResult>,
    /// The PipelineRuns that a pull request would start if it changed other files.
    pub skipped: Vec<String>,
    /// Whether the files are valid, but contain no PipelineRun that waits for an event.
    pub lacks_triggers: bool,
    /// The size in bytes of the parsed values, with the copies of aliases.
    pub yaml_size: usize,
}

/// Selects the PipelineRuns that match an event. With a name, selects the PipelineRun with this
/// name, even if it does not match.
pub fn select_runs(
    sources: &[Source],
    flags: &FeatureFlags,
    event: &TriggerEvent,
    named: Option<&str>,
) -> Result<Selection, StepError> {
    let loaded = load(sources, flags);
    if loaded.yaml_size >= MAX_YAML_SIZE {
        return Err(StepError::Permanent(format!(
            "the values in .tekton, with the copies of YAML anchors and aliases, exceed the limit \
             of {} MiB",
            MAX_YAML_SIZE >> 20
        )));
    }
    let count = loaded.bundle.documents.iter().filter(|document| is_run(document)).count();
    if count > MAX_DEFINED_RUNS {
        return Err(StepError::Permanent(format!(
            "the files in .tekton define {count} runs, but the limit is {MAX_DEFINED_RUNS}"
        )));
    }
    let files = PipelineFiles::new(sources, &loaded);
    let mut selection = Selection { yaml_size: loaded.yaml_size, ..Selection::default() };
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
    let has_trigger = |run: &Document| is_run(run) && waits_for(annotations(run)).is_some();
    selection.lacks_triggers = selection.findings.is_empty() && !documents.iter().any(has_trigger);
    let mut path_filters = PathFilters::new(event);
    for (position, run) in documents.iter().enumerate().filter(|(_, run)| is_run(run)) {
        let name = run_name(run);
        if twice.contains(&name) {
            continue;
        }
        let annotations = annotations(run);
        let waits =
            |why: String| TriggerResult { name: name.to_owned(), why, ..TriggerResult::default() };
        let answer = match named {
            Some(named) if named.trim_end_matches('-') == name => Ok(TriggerDecision::Starts),
            Some(_) => continue,
            None => answer(annotations, event),
        };
        match answer {
            Ok(TriggerDecision::Starts) => {
                selection.runs.push(SelectedRun::new(&files, position, run));
            }
            Ok(TriggerDecision::Lacks(key)) => {
                selection.findings.push(waits(format!(
                    "it needs the annotation {PIPELINES_AS_CODE_PREFIX}{key} to start"
                )));
            }
            Ok(TriggerDecision::Waits(why)) => {
                let mut why = describe_expression(annotations, event).unwrap_or(why);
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
    selection.findings.extend(find_unknown_annotations(documents));
    Ok(selection)
}

/// Selects all PipelineRuns of the files, regardless of their triggers.
pub fn select_all_runs(sources: &[Source]) -> Vec<SelectedRun> {
    let loaded = load(sources, &FeatureFlags::default());
    let files = PipelineFiles::new(sources, &loaded);
    let runs = loaded.bundle.documents.iter().enumerate().filter(|(_, run)| is_run(run));
    runs.map(|(position, run)| SelectedRun::new(&files, position, run)).collect()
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
pub fn create_failed_result(name: &str, found: &Diagnostic) -> TriggerResult {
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

/// Returns a result for each unknown annotation. A misspelt annotation may be the reason why no run
/// has started.
fn find_unknown_annotations(documents: &[Document]) -> impl Iterator<Item = TriggerResult> {
    let found = as_code::find_unknown(documents).into_iter();
    found.map(|it| TriggerResult { failed: false, ..create_failed_result(&it.source.name, &it) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_whose_aliases_are_too_large_together_start_nothing() {
        let text = format!("x: [&a {}, {}]", "x".repeat(10_000), "*a,".repeat(300));
        let files = vec![Source { name: "a.yaml".to_owned(), text: text.into() }; 20];
        let event = TriggerEvent::new(as_code::TriggerKind::Push, "main");
        let error = select_runs(&files, &FeatureFlags::default(), &event, None).err().unwrap();
        assert!(error.to_string().contains("limit of 32 MiB"), "{error}");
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
