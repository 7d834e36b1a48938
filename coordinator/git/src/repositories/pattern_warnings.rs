//! Finds the path filters that do not fit the files of a commit. They cannot skip a run, and
//! `tenon repos test` warns about them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_intake::as_code::PatternCheck;
use tenon_proto::control::v1::RepositoryCheck;
use tenon_service::StepError;
use tenon_service::parser::{Job, NoQuestion, Worker};

use super::check::unchecked;
use super::checkout::Checkout;
use super::commit_parser::CommitParser;
use super::outcome::shorten;
use super::selection::LoadedCommit;

/// The maximum number of warnings in the result of `tenon repos test`.
const MAX_LISTED_WARNINGS: usize = 20;

/// The job that compares the path filters of the loaded runs with the files of their commit.
#[derive(Serialize, Deserialize)]
pub struct CheckPatterns {
    /// The result of [`Checkout::list_all_paths`].
    paths: String,
    /// The runs whose filters must justify a skip. `None` checks all patterns of all runs.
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
            let messages: Vec<String> = match &self.skipped {
                Some(skipped) if !skipped.contains(name) => continue,
                Some(_) => check.find_doubt(annotations).into_iter().collect(),
                None => {
                    let unmatched = check.find_unmatched(annotations).into_iter();
                    unmatched.map(|warning| warning.message).collect()
                }
            };
            if !messages.is_empty() {
                warnings.entry(name.clone()).or_insert(messages);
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

    /// Returns the runs among `filtered` whose path filters cannot justify a skip, each with the reason.
    pub async fn find_doubts(
        parser: &CommitParser,
        checkout: &Checkout,
        filtered: &[String],
    ) -> Result<BTreeMap<String, String>, StepError> {
        if filtered.is_empty() {
            return Ok(BTreeMap::new());
        }
        let skipped = filtered.iter().cloned().collect();
        match PatternWarnings::find(parser, checkout, Some(skipped)).await {
            Ok(PatternWarnings(found)) => {
                Ok(found.into_iter().map(|(name, messages)| (name, messages.concat())).collect())
            }
            Err(StepError::Permanent(why)) => {
                let why = format!("its patterns could not be compared with all files: {why}");
                Ok(filtered.iter().map(|name| (name.clone(), why.clone())).collect())
            }
            Err(error) => Err(error),
        }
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
}
