//! The annotations that record who has started a run again. They never grant a permission.

use std::collections::BTreeMap;

use tenon_engine::Submission;

/// The annotation with the name of the person who started the run with a rerun or a comment.
pub const STARTED_BY: &str = "tenon.dev/started-by";
/// The annotation with the action that started the run, such as `rerun` or `/retest`.
pub const STARTED_WITH: &str = "tenon.dev/started-with";

/// Records in the annotations of a rerun who started it.
pub fn annotate_rerun(submission: &mut Submission, by: &str) {
    annotate_start(&mut submission.run.metadata_mut().annotations, by, "rerun");
}

/// Records who has started a run, and with which action.
pub fn annotate_start(annotations: &mut BTreeMap<String, String>, by: &str, action: &str) {
    annotations.insert(STARTED_BY.to_owned(), by.to_owned());
    annotations.insert(STARTED_WITH.to_owned(), action.to_owned());
}
