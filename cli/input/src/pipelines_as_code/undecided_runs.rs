//! Detects runs that may or may not start for a simulated push or pull request, because Git does
//! not know enough about it.

use tenon_intake::as_code::{TriggerDecision, TriggerEvent, annotations, answer, run_name};
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::load::{Document, PIPELINES_AS_CODE_PREFIX};

use super::checkout::UnknownProperties;

/// A property of a push or pull request that can decide whether a run starts, such as the branch.
struct EventProperty {
    annotations: &'static [&'static str],
    /// Substrings of an `on-cel-expression` annotation that indicate that it uses this property.
    expressions: &'static [&'static str],
    message: &'static str,
    hint: &'static str,
}

const BRANCH: EventProperty = EventProperty {
    annotations: &["on-target-branch"],
    expressions: &["target_branch", "source_branch"],
    message: "no branch is checked out, so it is unknown whether these runs start",
    hint: "name the branch: --branch main",
};

const FILES: EventProperty = EventProperty {
    annotations: &["on-path-change", "on-path-change-ignore"],
    expressions: &["pathChanged", "files."],
    message: "this directory lacks the Git history that shows which files have changed, so it is unknown whether these runs start",
    hint: "use a complete clone, fetch the history of the target branch with git fetch --unshallow, or select a run with --run NAME",
};

/// Returns an error listing the runs whose trigger depends on unknown properties of the event, or
/// `None` if there are no such runs.
pub fn find_undecided_runs(
    waiting: &[&Document],
    event: &TriggerEvent,
    unknown: &UnknownProperties,
) -> Option<Failure> {
    let aspects = [(unknown.branch, BRANCH), (unknown.files, FILES)];
    let aspects: Vec<EventProperty> =
        aspects.into_iter().filter(|(is_unknown, _)| *is_unknown).map(|(_, it)| it).collect();
    let undecided: Vec<&Document> =
        waiting.iter().copied().filter(|run| may_start(run, event, &aspects)).collect();
    aspects.iter().find_map(|aspect| {
        let names = undecided.iter().filter(|run| aspect.is_used_by(run)).map(|run| run_name(run));
        let names: Vec<&str> = names.collect();
        let (message, hint) = match &unknown.problem {
            Some(problem) => ("it is unknown whether these runs start", problem.as_str()),
            None => (aspect.message, aspect.hint),
        };
        let message = format!("{message}: {}", names.join(", "));
        (!names.is_empty()).then(|| Failure::new(Exit::Usage, message).hint(hint))
    })
}

/// Returns whether a run could start for the event if these unknown properties had other values.
fn may_start(run: &Document, event: &TriggerEvent, aspects: &[EventProperty]) -> bool {
    if annotations(run).contains_key(&annotation_key("on-cel-expression")) {
        return aspects.iter().any(|aspect| aspect.is_used_by(run));
    }
    let mut others = annotations(run).clone();
    for name in aspects.iter().flat_map(|aspect| aspect.annotations) {
        others.remove(&annotation_key(name));
    }
    matches!(answer(&others, event), Ok(TriggerDecision::Starts | TriggerDecision::Lacks(_)))
}

impl EventProperty {
    fn is_used_by(&self, run: &Document) -> bool {
        let annotations = annotations(run);
        match annotations.get(&annotation_key("on-cel-expression")) {
            Some(expression) => self.expressions.iter().any(|part| expression.contains(part)),
            None => {
                self.annotations.iter().any(|name| annotations.contains_key(&annotation_key(name)))
            }
        }
    }
}

fn annotation_key(name: &str) -> String {
    format!("{PIPELINES_AS_CODE_PREFIX}{name}")
}
