//! Limits the size of agents' reports before the leader proposes them.
//!
//! Steps and run files control parts of a report. An agent repeats a report until it is stored, so
//! one that does not fit into the Raft log would block all later reports of its agent.

use tenon_engine::Report;
use tenon_engine::cluster_run::Observation;
use tenon_engine::host_use::HostUse;
use tenon_engine::report::{Ending, Outcome, StepEnd};
use tenon_journal::output::format_size;

/// The maximum length of a message or the name of an image, in bytes.
const MAX_TEXT_BYTES: usize = 16 << 10;
/// The size in bytes that a proposal needs besides its report.
const ENVELOPE_BYTES: usize = 8 << 10;

/// Shortens the texts of a report. If it still does not fit into a proposal, its step or attempt
/// fails. Secrets must be masked first, because a part of a Secret cannot be recognized.
pub(crate) fn limit_report(report: &mut Report, max_proposal_bytes: usize) {
    let shorten = |text: &mut String| text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
    match report {
        Report::StepEnded { end, .. } => shorten(&mut end.message),
        Report::Warning { message, .. } => shorten(message),
        Report::Hosts { hosts, .. } => hosts.limit_values(),
        Report::Prepared { prepared, .. } => {
            prepared.pulls.iter_mut().for_each(|pull| shorten(&mut pull.image));
        }
        Report::Ended { outcome, workspaces, .. } => {
            workspaces.iter_mut().filter_map(|used| used.message.as_mut()).for_each(shorten);
            if let Outcome::Refused { message, .. } | Outcome::Infra { message, .. } = outcome {
                shorten(message);
            }
        }
        Report::Observed { observation, .. } => match observation.as_mut() {
            Observation::Created => {}
            Observation::TaskRun(task_run) => shorten(&mut task_run.display_name),
            Observation::Skip { reason, .. } => shorten(reason),
            Observation::Verdict(verdict) => {
                shorten(&mut verdict.reason);
                shorten(&mut verdict.message);
            }
        },
        _ => return,
    }
    let max_bytes = max_proposal_bytes.saturating_sub(ENVELOPE_BYTES);
    if serde_json::to_vec(report).is_ok_and(|json| json.len() <= max_bytes) {
        return;
    }
    let limit = format_size(max_bytes as u64);
    match report {
        Report::StepEnded { end, .. } => {
            let message = format!(
                "the results and artifacts of the step exceed the limit of {limit}: pass large \
                 values in a workspace"
            );
            fail_step(end, message);
        }
        Report::Prepared { prepared, .. } => prepared.pulls.clear(),
        Report::Hosts { hosts, .. } => **hosts = HostUse { truncated: true, ..HostUse::default() },
        Report::Observed { observation, .. } => match observation.as_mut() {
            Observation::TaskRun(task_run) => {
                (task_run.params, task_run.steps, task_run.sidecars) = Default::default();
            }
            Observation::Verdict(verdict) => {
                verdict.results.clear();
                verdict.message += &format!(" (the results exceed {limit}, and are not shown)");
            }
            Observation::Created | Observation::Skip { .. } => {}
        },
        Report::Ended { time, .. } => {
            let message = format!(
                "the report about the task's workspaces exceeds the limit of {limit}: use fewer \
                 claims, or shorter names"
            );
            let reason = "PodCreationFailed".to_owned();
            *report = Report::ended(*time, Outcome::Refused { reason, message });
        }
        _ => {}
    }
}

/// Makes a step fail, and drops its results and artifacts.
pub(crate) fn fail_step(end: &mut StepEnd, message: String) {
    end.task_results.clear();
    end.step_results.clear();
    end.artifacts = None;
    (end.ending, end.exit_code, end.message) = (Ending::Error, 1, message);
}

#[cfg(test)]
mod tests {
    use tenon_engine::Time;
    use tenon_engine::report::WorkspaceUse;

    use super::*;

    const LIMIT: usize = 1 << 20;

    fn limited(end: StepEnd) -> StepEnd {
        let mut report = Report::StepEnded { time: Time(1), end };
        limit_report(&mut report, LIMIT);
        let Report::StepEnded { end, .. } = report else { panic!("another kind of report") };
        end
    }

    #[test]
    fn a_step_fails_only_if_its_results_do_not_fit_into_a_proposal() {
        let with_result = |text: &str| StepEnd {
            task_results: [("r".to_owned(), text.repeat(LIMIT / 2))].into(),
            message: "é".repeat(LIMIT),
            ..StepEnd::default()
        };
        let kept = limited(with_result("x"));
        assert_eq!((kept.ending, kept.task_results.len()), (Ending::Completed, 1));
        assert_eq!(kept.message.len(), MAX_TEXT_BYTES);
        // This character needs six bytes in JSON.
        let failed = limited(with_result("\u{1}"));
        assert_eq!((failed.ending, failed.task_results.len()), (Ending::Error, 0));
        assert!(failed.message.contains("exceed the limit"), "{}", failed.message);
    }

    #[test]
    fn the_end_of_an_attempt_always_fits_into_a_proposal() {
        let refused = Outcome::Refused { reason: String::new(), message: "x".repeat(LIMIT) };
        let claim = WorkspaceUse { claim: "x".repeat(LIMIT), ..WorkspaceUse::default() };
        for mut report in [
            Report::ended(Time(1), refused),
            Report::ended_with(Time(1), Outcome::Ran, vec![claim]),
        ] {
            limit_report(&mut report, LIMIT);
            assert!(matches!(report, Report::Ended { outcome: Outcome::Refused { .. }, .. }));
            assert!(serde_json::to_vec(&report).unwrap().len() < LIMIT / 2);
        }
    }
}
