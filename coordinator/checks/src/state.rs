//! The stored records. A *source* is a branch, a tag or a pull request.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_forge::{CommitState, Event, EventKind, Forge, Registration};

/// The pipeline name of the failed run that stands for unreadable or invalid pipeline files.
pub const FILES_PIPELINE: &str = ".tekton";

/// The maximum number of characters of a stored description.
const MAX_TEXT_CHARS: usize = 4_000;

/// The latest known state of an existing branch or tag, or of an open pull request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Head {
    /// The commit and, for a pull request, its target, its labels and whether it is a draft.
    pub event: Event,
    /// Other commits that may be the head, because the Git server could not tell their age.
    pub unconfirmed: BTreeSet<String>,
    pub registration: Registration,
    pub is_main: bool,
    /// Whether the commit was allowed to start runs.
    pub is_admitted: bool,
    /// Whether a comparison has stored this head without an event.
    pub is_baseline: bool,
    /// For the main branch, the names of the valid PipelineRuns in its files, and [`FILES_PIPELINE`]
    /// if the files have errors. `None` if they are unknown.
    pub pipelines: Option<BTreeSet<String>>,
    /// The last commit whose changes were matched against path filters, if that is not the head.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub untested_since: Option<String>,
    pub changed_ms: i64,
}

impl Head {
    /// Returns whether the main branch lacks a pipeline whose latest run has started at this time.
    /// A newer run can belong to a commit that no webhook has reported yet.
    pub fn has_removed(&self, pipeline: &str, started_ms: i64) -> bool {
        started_ms <= self.changed_ms
            && self.pipelines.as_ref().is_some_and(|names| !names.contains(pipeline))
    }

    /// Returns whether the pipeline files of the main branch have errors.
    pub fn has_invalid_files(&self) -> bool {
        self.pipelines.as_ref().is_some_and(|names| names.contains(FILES_PIPELINE))
    }

    /// Returns the commits that are or may be the head.
    pub(crate) fn commits(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.event.commit).chain(&self.unconfirmed)
    }
}

/// The checks of one commit, and the statuses that the forge shows for it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CommitChecks {
    pub commit: String,
    /// The beginning of the names of all statuses.
    pub prefix: String,
    pub forge: Option<Forge>,
    /// The name of the main branch, if the commit is or was its head.
    pub main_branch: Option<String>,
    /// One suite for each source that has had this commit, oldest first.
    pub suites: Vec<Suite>,
    /// The statuses that the forge has or may have received, by [`crate::Status::key`].
    pub shown: BTreeMap<String, ShownStatus>,
    /// The time of the latest event, in milliseconds since 1970.
    pub changed_ms: i64,
    /// Whether the forge agrees, and only a new event can change a status.
    pub is_settled: bool,
    /// Whether an earlier release has sent the final statuses. Nothing is sent until the next event.
    pub is_dormant: bool,
    /// Identifies the statuses of earlier releases that [`crate::import_reports`] has copied.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub imported: BTreeSet<String>,
    /// The later commits that show checks of this one, oldest first. See [`Check::carried_from`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub carried_to: Vec<String>,
}

impl CommitChecks {
    /// Returns the suite of an event's source.
    pub fn suite_of(&self, event: &Event) -> Option<&Suite> {
        self.suites.iter().find(|suite| suite.event.has_same_source(event))
    }

    pub(crate) fn suite_of_mut(&mut self, event: &Event) -> Option<&mut Suite> {
        self.suites.iter_mut().find(|suite| suite.event.has_same_source(event))
    }

    pub(crate) fn checks_mut(&mut self) -> impl Iterator<Item = &mut Check> {
        self.suites.iter_mut().flat_map(|suite| suite.checks.values_mut())
    }

    /// Returns the IDs of the runs whose results are still missing.
    pub fn unfinished_runs(&self) -> impl Iterator<Item = &String> {
        let checks = self.suites.iter().flat_map(|suite| suite.checks.values());
        checks.filter(|check| !check.verdict.is_final()).filter_map(|check| check.runs.last())
    }
}

/// The checks that one source needs for a commit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Suite {
    /// The state of the source for which the checks were selected. Never a comment.
    pub event: Event,
    /// The ID of the delivery that has set `coverage`.
    pub delivery: String,
    pub registration: Registration,
    /// A part of the idempotency keys of a pull request's runs. It changes when they must run again.
    pub round: String,
    /// Whether the source exists, and the commit is or may be its head.
    pub is_current: bool,
    /// Whether any event of the source was allowed to start runs for the commit.
    pub is_admitted: bool,
    pub coverage: Coverage,
    /// The description of the approval that has ended a wait.
    pub approval: Option<String>,
    /// Whether the pushed branch, or the target of the pull request, is the main branch.
    pub targets_main: bool,
    /// The summaries that the target requires besides its own, without the prefix of their names.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub other_summaries: BTreeSet<String>,
    /// Those of `other_summaries` on which their own branch relies. This suite cannot make them green.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub reserved_summaries: BTreeSet<String>,
    /// Whether no trigger has matched the source, so that only comments can have started its checks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_matches: bool,
    pub reads: EventFields,
    /// The checks by the name of their PipelineRun, or of a file with errors.
    pub checks: BTreeMap<String, Check>,
}

impl Suite {
    /// Returns whether an event for the same source and commit would select no further checks.
    pub(crate) fn covers(&self, event: &Event) -> bool {
        self.is_current
            && self.coverage != Coverage::Partial
            && covers(&self.event, event, self.reads)
    }

    /// Returns whether all checks that a merge needs are known.
    pub(crate) fn is_complete(&self) -> bool {
        self.coverage == Coverage::Complete && !(self.reads.draft && self.event.is_draft)
    }

    /// Returns whether the event that selects the checks of a pull request is still missing.
    pub(crate) fn awaits_event(&self) -> bool {
        self.is_current
            && self.is_admitted
            && self.coverage == Coverage::Partial
            && self.event.kind == EventKind::Request
    }
}

/// Returns whether a selection for `known` includes the checks for `event`. Removing a label or
/// returning to a draft removes no check, because that could hide a failure.
fn covers(known: &Event, event: &Event, reads: EventFields) -> bool {
    let is_main_unknown = known.main_branch.is_empty() || event.main_branch.is_empty();
    known.target_branch == event.target_branch
        && (is_main_unknown || known.other_target() == event.other_target())
        && event.labels.iter().all(|label| known.labels.contains(label))
        && (!reads.labels || known.labels.len() == event.labels.len())
        && (!reads.draft || event.is_draft || !known.is_draft)
        && (!reads.title || event.number.is_none() || known.title == event.title)
}

/// The properties of an event that the expressions in the pipeline files may read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventFields {
    pub draft: bool,
    pub title: bool,
    pub labels: bool,
    pub changed_files: bool,
}

impl EventFields {
    /// Adds the properties that a pipeline file mentions.
    pub fn add_file(&mut self, text: &str) {
        let mentions = |words: &[&str]| words.iter().any(|word| text.contains(word));
        self.draft |= mentions(&[
            ".draft",
            "['draft']",
            "[\"draft\"]",
            "work_in_progress",
            "ready_for_review",
        ]);
        self.title |= mentions(&["event_title", ".title"]);
        self.labels |= mentions(&[".labels"]);
        self.changed_files |= mentions(&["on-path-change", "pathChanged", "files."]);
    }
}

/// Says whether all PipelineRuns were matched against the state of a source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Coverage {
    /// At most some were matched, for example by a new label or by `/test NAME`.
    #[default]
    Partial,
    Complete,
    /// The commit message contains `[skip ci]`.
    Suppressed,
    /// The commit waits for an approval, or was rejected.
    Unapproved(Verdict),
    /// An error has prevented the selection.
    Failed(Verdict),
}

/// One PipelineRun that a source needs or skips.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Check {
    /// The ID of the delivery that has selected the check.
    pub delivery: String,
    /// The [`Suite::round`] in which it was selected.
    pub round: String,
    /// The ID of the run, followed by those of its reruns. The last one owns the check. Empty if the
    /// PipelineRun was skipped or has not started.
    pub runs: Vec<String>,
    /// The latest known result. It outlasts the deletion of the run.
    pub verdict: Verdict,
    /// The value of the annotation `max-keep-runs`.
    pub keep: Option<u32>,
    /// The help to show if the run of a fork lacks a Secret.
    pub secret_help: String,
    /// The earlier commit of the branch to which the runs belong. Empty if they are this commit's own.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub carried_from: String,
}

/// The content of a commit status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Verdict {
    pub state: CommitState,
    /// Whether nothing had to run. The state is then `Succeeded`.
    pub is_skipped: bool,
    pub text: String,
    /// The path of a web page with details. Empty for the page of the repository.
    pub page: String,
}

impl Default for Verdict {
    fn default() -> Verdict {
        Verdict::new(CommitState::Running, "the run is in progress")
    }
}

impl Verdict {
    pub fn new(state: CommitState, text: &str) -> Verdict {
        let text = text.chars().take(MAX_TEXT_CHARS).collect();
        Verdict { state, is_skipped: false, text, page: String::new() }
    }

    pub fn skipped(text: &str) -> Verdict {
        Verdict { is_skipped: true, ..Verdict::new(CommitState::Succeeded, text) }
    }

    #[must_use]
    pub fn with_page(self, page: String) -> Verdict {
        Verdict { page, ..self }
    }

    pub fn is_green(&self) -> bool {
        self.state == CommitState::Succeeded
    }

    pub fn is_final(&self) -> bool {
        self.state.is_final()
    }

    /// Returns the position in an order from the worst result to the best.
    pub(crate) fn rank(&self) -> u8 {
        match self.state {
            CommitState::Failed => 0,
            CommitState::Cancelled => 1,
            CommitState::Running => 2,
            CommitState::Held => 3,
            CommitState::Succeeded => 4 + u8::from(self.is_skipped),
        }
    }

    pub(crate) fn digest(&self) -> String {
        tenon_forge::hash(format!("{} {} {}", self.rank(), self.page, self.text).as_bytes())
    }
}

/// The branch to which a status is attached. GitLab keeps the statuses of each branch apart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Place {
    pub branch: String,
    pub request: Option<u64>,
    /// GitLab's project ID of the fork that contains the branch. Otherwise empty.
    pub source_project: String,
}

impl Place {
    pub(crate) fn of(event: &Event) -> Place {
        Place {
            branch: event.source_branch.clone(),
            request: event.number,
            source_project: event.source_project.clone(),
        }
    }
}

/// A status as the forge shows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ShownStatus {
    pub name: String,
    pub place: Place,
    /// `None` if the forge has not confirmed the latest request, so that its state is unknown.
    pub state: Option<CommitState>,
    /// A hash of the confirmed [`Verdict`], or empty.
    pub digest: String,
    /// The ID of an unfinished check run on GitHub, or empty.
    pub id: String,
    /// The reason why the forge has rejected the latest request, or empty.
    pub rejection: String,
}
