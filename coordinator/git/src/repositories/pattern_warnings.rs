//! Warns about the patterns of path filters that match no file of a commit: in the status
//! "skipped", in the delivery, and in `tenon repos test`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_forge::TriggerResult;
use tenon_intake::as_code::PatternCheck;
use tenon_proto::control::v1::RepositoryCheck;
use tenon_service::StepError;
use tenon_service::parser::{Job, NoQuestion, Worker};

use super::check::unchecked;
use super::checkout::Checkout;
use super::commit_parser::CommitParser;
use super::outcome::shorten;
use super::selection::{LoadedCommit, Selection};

/// The description of the status of a PipelineRun that path filters have skipped.
const SKIPPED_BY_PATHS: &str =
    "Skipped: no changed file matches the path filter, so nothing was run";
/// The maximum number of warnings in the result of `tenon repos test`.
const MAX_LISTED_WARNINGS: usize = 20;

/// The job that compares the path filters of the loaded runs with the files of their commit.
#[derive(Serialize, Deserialize)]
pub struct CheckPatterns {
    /// The result of [`Checkout::list_all_paths`].
    paths: String,
    /// The runs whose skip needs a reason. `None` checks all patterns of all runs.
    skipped: Option<BTreeSet<String>>,
}

/// The messages about patterns that match no file, by the names of their runs.
#[derive(Default, Serialize, Deserialize)]
pub struct PatternWarnings(BTreeMap<String, Vec<String>>);

impl Job for CheckPatterns {
    const NAME: &str = "patterns";
    type Question = NoQuestion;
    type Output = Option<PatternWarnings>;

    fn execute(self, worker: &Worker) -> Option<PatternWarnings> {
        let commit = worker.commit.get()?.downcast_ref::<LoadedCommit>()?;
        let paths: Vec<&str> = self.paths.split_terminator('\0').collect();
        let mut check = PatternCheck::new(&paths);
        let mut warnings = BTreeMap::new();
        for (name, annotations) in &commit.files.filtered_runs {
            if self.skipped.as_ref().is_some_and(|skipped| !skipped.contains(name)) {
                continue;
            }
            let mut unmatched = check.find_unmatched(annotations);
            unmatched.retain(|pattern| pattern.may_skip_run || self.skipped.is_none());
            if !unmatched.is_empty() {
                let messages = unmatched.into_iter().map(|pattern| pattern.warning.message);
                warnings.insert(name.clone(), messages.collect());
            }
        }
        Some(PatternWarnings(warnings))
    }
}

impl PatternWarnings {
    async fn find(
        parser: &CommitParser,
        checkout: &Checkout,
        skipped: Option<BTreeSet<String>>,
    ) -> Result<PatternWarnings, StepError> {
        let job = CheckPatterns { paths: checkout.list_all_paths().await?, skipped };
        parser.run(&job, &mut NoQuestion::answer)
    }

    /// Finds the patterns that may have caused a wrong skip. A commit with too many files gets no
    /// warnings, because its runs must still start.
    pub async fn of_skipped_runs(
        parser: &CommitParser,
        checkout: &Checkout,
        selection: &Selection,
    ) -> PatternWarnings {
        if selection.skipped.is_empty() || !selection.has_path_filters {
            return PatternWarnings::default();
        }
        let skipped = selection.skipped.iter().cloned().collect();
        PatternWarnings::find(parser, checkout, Some(skipped)).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot compare the path filters with the files of the commit");
            PatternWarnings::default()
        })
    }

    /// Returns a check for each pattern that matches no file. Its files may be added later, so the
    /// check does not fail.
    pub async fn check_all_runs(
        parser: &CommitParser,
        checkout: &Checkout,
    ) -> Vec<RepositoryCheck> {
        let warnings = match PatternWarnings::find(parser, checkout, None).await {
            Ok(warnings) => warnings,
            Err(error) => {
                let message = format!("the path filters were not compared with the files: {error}");
                return vec![unchecked("filters", message)];
            }
        };
        let messages = warnings.0.iter().flat_map(|(name, messages)| {
            messages.iter().map(move |message| {
                format!("warning: {name}: {message} of the default branch; correct or remove it")
            })
        });
        let checks = messages.map(|message| unchecked("filters", shorten(&message)));
        checks.take(MAX_LISTED_WARNINGS).collect()
    }

    /// Returns whether a run has a warning.
    pub fn concern(&self, run: &str) -> bool {
        self.0.contains_key(run)
    }

    /// Returns the description of the status of a skipped run.
    pub fn describe_skip(&self, run: &str) -> String {
        match self.0.get(run).and_then(|messages| messages.first()) {
            Some(message) => format!("Skipped, but {message} of this commit; correct or remove it"),
            None => SKIPPED_BY_PATHS.to_owned(),
        }
    }

    /// Adds the warnings to the reasons why their runs have not started.
    pub fn add_to_findings(&self, findings: &mut [TriggerResult]) {
        for finding in findings.iter_mut().filter(|finding| !finding.failed) {
            if let Some(messages) = self.0.get(&finding.name) {
                let warnings = messages.join(", and ");
                finding.why = format!("{}; warning: {warnings} of this commit", finding.why);
            }
        }
    }
}
