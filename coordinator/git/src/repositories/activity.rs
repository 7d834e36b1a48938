//! Records who started a run again and who approved its pull request, as annotations of the run.
//!
//! The annotations are read from the run's submission, which cannot be edited later. They are only
//! displayed, and never grant a permission.

use std::collections::BTreeMap;

use tenon_engine::origin::StarterKind;
use tenon_engine::{RunId, Time};
use tenon_fault::Result;
use tenon_forge::{CommentCommand, Event, Review};
use tenon_proto::control::v1::{Run, RunActivity, RunDecision};
use tenon_service::activity::{STARTED_BY, STARTED_WITH, annotate_start};
use tenon_service::{ReadState as _, to_api_run};

use crate::GitService;

/// The annotation with the approval of the run's pull request, as JSON.
const REVIEW: &str = "tenon.dev/review";

/// Records in a run's annotations who triggered and who approved the event. Removes such
/// annotations if the repository's files contain them, because a contributor could forge them.
pub fn annotate_event(annotations: &mut BTreeMap<String, String>, event: &Event) {
    annotations.retain(|key, _| ![STARTED_BY, STARTED_WITH, REVIEW].contains(&&**key));
    if let Some(Ok(review)) = event.review.as_ref().map(serde_json::to_string) {
        annotations.insert(REVIEW.to_owned(), review);
    }
    let action = match CommentCommand::parse(&event.comment) {
        Some(CommentCommand::Retest(_)) => "/retest",
        Some(CommentCommand::Test(_)) => "/test",
        Some(CommentCommand::OkToTest(_)) => "/ok-to-test",
        _ if event.is_comment() => "comment",
        _ if event.is_rerun => "rerun",
        _ => return,
    };
    annotate_start(annotations, &event.sender, action);
}

/// Returns the person or token that started a run, or a text such as `schedule nightly`. Empty if it
/// is unknown.
pub fn describe_starter(run: &Run) -> String {
    let Some(origin) = &run.origin else { return String::new() };
    match &*origin.kind {
        "schedule" => format!("schedule {}", origin.name),
        "listener" => format!("listener {}", origin.name),
        "parent-run" => format!("run {}", origin.name),
        // Polling does not reveal who has pushed, and anybody can write any author into a commit.
        "push" if origin.name.is_empty() && !run.author.is_empty() => {
            format!("a push (commit author: {})", run.author)
        }
        _ => origin.name.clone(),
    }
}

impl GitService {
    /// Returns who started a run, and the approval of its pull request. The result does not
    /// contain the answers to Approval tasks. Blocks the thread.
    pub fn submitted_activity(&self, run: RunId) -> Result<RunActivity> {
        let (submission, _, record) = self.state()?.submission(run)?;
        let annotations = &submission.run.metadata().annotations;
        let read = |key: &str| annotations.get(key).cloned().unwrap_or_default();
        let origin = record.origin();
        // A client can submit a run with any annotations.
        let is_submitted = matches!(
            origin.starter.kind,
            StarterKind::Person
                | StarterKind::Token
                | StarterKind::Anonymous
                | StarterKind::Schedule
                | StarterKind::Listener
                | StarterKind::ParentRun
        );
        let number = origin.pull_request.filter(|_| !is_submitted);
        let review = serde_json::from_str::<Review>(&read(REVIEW)).ok();
        let to_decision = |(number, review): (u64, Review)| RunDecision {
            subject: format!("pull request {number} at commit {:.7}", origin.commit),
            by: review.by,
            time: Time(review.time_ms).clamp_to_valid().to_seconds_string(),
            approved: review.approved,
            message: review.message,
            ..RunDecision::default()
        };
        let decisions = number.zip(review).map(to_decision).into_iter().collect();
        let starter = describe_starter(&to_api_run(&record));
        if is_submitted || !annotations.contains_key(STARTED_BY) {
            return Ok(RunActivity { started_by: starter, started_with: String::new(), decisions });
        }
        Ok(RunActivity {
            started_by: read(STARTED_BY),
            started_with: read(STARTED_WITH),
            decisions,
        })
    }
}
